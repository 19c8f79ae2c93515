//! `usher dns explain`.

use std::process::ExitCode;

use serde_json::Value;
use usher_client::{ApiClient, flags::HttpFlags};
use usher_model::api::{Explanation, InstanceExplanation};

use crate::{
    commands::{
        error::{CommandError, ErrorContext},
        format::FormatFlags,
    },
    output::{Output, columns::columns},
};

/// Explain the response to a DNS query
///
/// Queries the agent's own DNS server, as a program on the agent's host would,
/// and prints each step: how the name is interpreted, which instances are
/// considered, which are left out and why, and the response.
///
/// Example:
///     usher dns explain web.service.consul SRV
#[derive(clap::Args, Debug)]
#[command(verbatim_doc_comment)]
pub struct Args {
    /// Name to query, such as web.service.consul. A name without dots is that of a service.
    #[arg(value_name = "name")]
    name: String,
    /// Type of the query. The default is A.
    #[arg(value_name = "type", default_value = "A", hide_default_value = true)]
    qtype: String,
    /// Respond as over TCP.
    #[arg(long)]
    tcp: bool,
    #[command(flatten)]
    format: FormatFlags,
    #[command(flatten)]
    pub(super) http: HttpFlags,
}

/// Runs the command.
pub(super) async fn run(args: &Args, client: &ApiClient, out: &mut Output) -> Result<ExitCode, CommandError> {
    let name = complete_name(&args.name, client).await;
    let mut request = client.agent_request("/v1/agent/dns/explain").with("name", &name).with("type", &args.qtype);
    if args.tcp {
        request = request.with_flag("tcp");
    }
    let response = client.get(request).await.context("Error explaining the answer")?;
    let Some(explanation) = args.format.print_or_parse::<Explanation>(out, response)? else {
        return Ok(ExitCode::SUCCESS);
    };
    out.line(render_explanation(&explanation))?;
    Ok(ExitCode::SUCCESS)
}

/// The name to query. For a service's name it is the one that programs use.
async fn complete_name(name: &str, client: &ApiClient) -> String {
    if name.contains('.') {
        return name.to_owned();
    }
    // Without the permission to ask, the default domain is the best guess.
    let agent = client.agent_self().await.unwrap_or_default();
    let domain = agent.debug_config.get("DNSDomain").and_then(Value::as_str).unwrap_or("consul.");
    format!("{name}.service.{domain}")
}

fn render_explanation(explanation: &Explanation) -> String {
    let mut lines = vec![format!("Query:     {}", explanation.question), format!("Read as:   {}", explanation.read_as)];
    lines.extend(explanation.steps.iter().map(|step| format!("           {step}")));
    if !explanation.instances.is_empty() {
        lines.push(String::new());
        let mut rows = vec![["Node", "ID", "Address", "Answerable", "Why"].map(str::to_owned).to_vec()];
        rows.extend(explanation.instances.iter().map(row));
        lines.push(columns(rows));
    }
    lines.push(String::new());
    lines.push("Reply:".to_owned());
    lines.extend(explanation.reply.iter().map(|line| format!("    {line}")));
    if let Some(reason) = &explanation.reason {
        lines.push(format!("Reason:    {reason}"));
    }
    lines.join("\n")
}

fn row(instance: &InstanceExplanation) -> Vec<String> {
    let InstanceExplanation { node, id, address, port, answerable, why, .. } = instance;
    let answerable = if *answerable { "yes" } else { "no" };
    vec![node.clone(), id.clone(), format!("{address}:{port}"), answerable.to_owned(), why.clone()]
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
           1 of 2 instances may be answered

Node  ID  Address      Answerable  Why
n1    a   10.0.0.1:80  yes         weight 1
n1    b   10.0.0.1:80  no          critical: check \"x\"

Reply:
    No Error aa
    answer web.service.consul. 0 A 10.0.0.1";
        assert_eq!(render_explanation(&explanation), wanted);
    }
}
