//! `usher dns explain`.

use std::{collections::BTreeMap, process::ExitCode};

use serde_json::Value;
use usher_client::{ApiClient, flags::HttpFlags};
use usher_model::api::{Explanation, InstanceExplanation, NodeService, plain_head, plain_reason, plain_step};

use super::names;
use crate::{
    commands::{
        access_hint,
        error::{CommandError, ErrorContext},
        format::FormatFlags,
    },
    output::{
        Output,
        fitted_table::{fit_table, labelled},
        style::{StyledText, TextStyle},
    },
};

/// Exit code with `-fail` if the reply has no record.
const NO_RECORD: u8 = 2;

/// Explain the response to a DNS query
///
/// Queries the agent's own DNS server, as a client on the agent's host would, and prints each step: how the name is
/// interpreted, which instances are considered, which are excluded and why, and the response. To test the system's
/// resolver, use 'usher dns check'.
///
/// Examples:
///     usher dns explain web
///     usher dns explain web.service.consul SRV
///     usher dns explain -fail web > /dev/null
#[derive(clap::Args, Debug)]
#[command(verbatim_doc_comment)]
pub struct Args {
    /// Name to query, such as web.service.consul. web and v2.web stand for a service and its tag, unless they end in a dot.
    #[arg(value_name = "name")]
    name: String,
    /// Type of the query. The default is A.
    #[arg(value_name = "type", default_value = "A", hide_default_value = true)]
    qtype: String,
    /// Respond as over TCP.
    #[arg(long)]
    tcp: bool,
    /// Exit with 2 if the response has no record of the name.
    #[arg(long)]
    fail: bool,
    #[command(flatten)]
    format: FormatFlags,
    #[command(flatten)]
    pub(super) http: HttpFlags,
}

pub(super) async fn run(args: &Args, client: &ApiClient, out: &mut Output) -> Result<ExitCode, CommandError> {
    // Without the permission to ask, the default domain is the best guess, and the agent completes the name.
    let agent = client.agent_self().await.ok();
    let domain = agent.as_ref().map_or(names::DEFAULT_DOMAIN, names::domain_of);
    let name = names::complete(&args.name, domain, client).await;
    let mut request = client.agent_request("/v1/agent/dns/explain").with("name", &name).with("type", &args.qtype);
    if agent.is_none() && name != args.name {
        request = request.with("service", &args.name);
    }
    if args.tcp {
        request = request.with_flag("tcp");
    }
    let response: Value = client.get(request).await.context("Error explaining the answer")?;
    let reply = response.get("Reply").and_then(Value::as_array);
    let has_record = reply.into_iter().flatten().filter_map(Value::as_str).any(|line| line.starts_with("answer "));
    let code = if args.fail && !has_record { ExitCode::from(NO_RECORD) } else { ExitCode::SUCCESS };
    let Some(explanation) = args.format.print_or_parse::<Explanation>(out, response)? else { return Ok(code) };
    out.styled(&render_explanation(&explanation, has_record, out.width()))?;
    access_hint::explain_filtered(client, out);
    if has_record && out.is_terminal() {
        out.styled(
            &TextStyle::Faint.paint(format!("\nIf applications cannot resolve it: usher dns check {}", args.name)),
        )?;
    } else if !has_record && explanation.instances.is_empty() {
        if let Some(service) = unlisted_service(&name, client).await {
            out.problem(format!(
                "\nThis agent has an instance of \"{service}\" that is not in the catalog. If the servers refuse it, \
                 'usher status' shows the reason."
            ));
        } else if let Some(meant) = names::suggest(&name, domain, client).await {
            out.line(format!("\nDid you mean {meant}?"))?;
        }
    }
    Ok(code)
}

/// A service that the name mentions, and that is registered at the agent but not in the catalog.
async fn unlisted_service(name: &str, client: &ApiClient) -> Option<String> {
    let own: BTreeMap<String, NodeService> = client.get(client.agent_request("/v1/agent/services")).await.ok()?;
    let is_named =
        |service: &String| name.split('.').any(|label| label.trim_start_matches('_').eq_ignore_ascii_case(service));
    let service = own.into_values().map(|it| it.service.to_string()).find(is_named)?;
    let listed = names::catalog_services(client).await?;
    (!listed.contains(&service.to_ascii_lowercase())).then_some(service)
}

fn render_explanation(explanation: &Explanation, has_record: bool, width: Option<usize>) -> StyledText {
    let line = |label: &str, text: &str| labelled(label.into(), TextStyle::Plain, text, width);
    let mut lines = vec![line("Query:     ", &explanation.question), line("Read as:   ", &explanation.read_as)];
    lines.extend(explanation.steps.iter().map(|step| line("           ", &plain_step(step))));
    let mut text = StyledText::from_lines(lines);
    if !explanation.instances.is_empty() {
        let header = ["Node", "ID", "Address", "Returned", "Details"].map(|it| TextStyle::Strong.paint(it));
        text += StyledText::from("\n\n")
            + fit_table([header].into_iter().chain(explanation.instances.iter().map(row)), width);
    }
    if let Some((head, records)) = explanation.reply.split_first() {
        let style = if has_record { TextStyle::Good } else { TextStyle::Bad };
        text += StyledText::from("\n\nReply:     ") + style.paint(plain_head(head));
        records.iter().for_each(|record| text += StyledText::from("\n") + line("    ", record));
    }
    if let Some(reason) = &explanation.reason {
        text += StyledText::from("\n") + line("Reason:    ", &plain_reason(reason));
    }
    text
}

fn row(instance: &InstanceExplanation) -> [StyledText; 5] {
    let InstanceExplanation { node, id, address, port, answerable, why, .. } = instance;
    let returned = if *answerable { TextStyle::Good.paint("yes") } else { TextStyle::Bad.paint("no") };
    [node.as_str().into(), id.as_str().into(), format!("{address}:{port}").into(), returned, why.trim().into()]
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_explanation_is_formatted() {
        let instance = |id: &str, answerable, why: &str| InstanceExplanation {
            node: "n1".into(),
            id: id.into(),
            status: String::new(),
            address: "10.0.0.1".into(),
            port: 80,
            answerable,
            why: why.into(),
        };
        let explanation = Explanation {
            question: "web.service.consul. A".into(),
            read_as: "instances of service \"web\"".into(),
            steps: vec!["1 of 2 instances may be answered".into()],
            instances: vec![instance("a", true, "weight 1"), instance("b", false, "critical: check \"x\"")],
            reply: vec!["No Error aa".into(), "answer web.service.consul. 0 A 10.0.0.1".into()],
            ..Explanation::default()
        };
        let wanted = "\
Query:     web.service.consul. A
Read as:   instances of service \"web\"
           DNS may return 1 of 2 instances

Node  ID  Address      Returned  Details
n1    a   10.0.0.1:80  yes       weight 1
n1    b   10.0.0.1:80  no        critical: check \"x\"

Reply:     NOERROR (authoritative)
    answer web.service.consul. 0 A 10.0.0.1";
        assert_eq!(render_explanation(&explanation, true, None).to_string(), wanted);
    }
}
