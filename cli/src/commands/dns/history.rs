//! `usher dns history`.

use std::process::ExitCode;

use usher_client::{ApiClient, flags::HttpFlags};
use usher_model::api::{ChangeView, ClientStatsView, NameHistoryView};
use usher_syntax::counted;

use crate::{
    commands::{
        error::{CommandError, ErrorContext},
        format::FormatFlags,
    },
    output::{
        Output,
        fitted_table::fit_table,
        style::{StyledText, TextStyle, paint_state},
    },
};

/// Maximum number of a service's names that are listed.
const MAX_NAMES: usize = 5;

/// Show how a name's instances changed in the last hour, and which clients queried it
///
/// Lists the clients of all agents in the datacenter, those with failed queries first. A service name covers all its
/// DNS names, including tags and prepared queries.
///
/// Examples:
///     usher dns history web
///     usher dns history v2.web.service.consul
///     usher dns history -limit=1000 web
#[derive(clap::Args, Debug)]
#[command(verbatim_doc_comment)]
pub struct Args {
    /// DNS name, or the name of a service.
    #[arg(value_name = "name")]
    name: String,
    /// Maximum number of clients in the table. The default is 50.
    #[arg(long, value_name = "number", default_value_t = 50, hide_default_value = true)]
    limit: usize,
    /// Count only the queries to the agent itself.
    #[arg(long)]
    local: bool,
    #[command(flatten)]
    format: FormatFlags,
    #[command(flatten)]
    pub(super) http: HttpFlags,
}

pub(super) async fn run(args: &Args, client: &ApiClient, out: &mut Output) -> Result<ExitCode, CommandError> {
    let request = client.agent_request("/v1/agent/dns/history").with("name", &args.name);
    let request = request.with("cluster", &(!args.local).to_string());
    let response = client.get(request).await.context("Error reading the history")?;
    if let Some(history) = args.format.print_or_parse::<NameHistoryView>(out, response)? {
        out.styled(&render_history(&history, args.limit, out.width()))?;
    }
    crate::commands::access_hint::explain_filtered(client, out);
    Ok(ExitCode::SUCCESS)
}

fn render_history(history: &NameHistoryView, limit: usize, width: Option<usize>) -> StyledText {
    let mut text = render_changes(history, width) + "\n\n" + describe_queries(history) + "\n";
    let shown = history.askers.len().min(limit);
    if shown > 0 {
        let head = ["Client", "Queries", "Last", "Node", "Failed", "Last failed"].map(StyledText::from);
        text += "\n";
        text += fit_table([head].into_iter().chain(history.askers.iter().take(shown).map(client_row)), width) + "\n";
        if history.clients > shown {
            text += format!("{}; see them with -limit.\n", counted(history.clients - shown, "more client"));
        }
        text += "\n";
    }
    text + TextStyle::Faint.paint(history.coverage.describe())
}

fn render_changes(history: &NameHistoryView, width: Option<usize>) -> StyledText {
    match (history.service.as_str(), history.since.as_str()) {
        ("", _) => format!("{} is not the name of a service.", history.name).into(),
        (service, _) if !history.changes_error.is_empty() => {
            format!("The changes of {service} are not known: {}.", history.changes_error).into()
        }
        (service, "") => {
            format!("The changes of {service} are not known: no server responds, or none records them.").into()
        }
        (service, since) if history.changes.is_empty() => {
            format!("No instance of {service} has changed in the last hour. Changes are recorded since {since}.").into()
        }
        _ => {
            let head = ["Time", "Node", "ID", "Change", "Why"].map(StyledText::from);
            fit_table([head].into_iter().chain(history.changes.iter().map(change_row)), width)
        }
    }
}

fn describe_queries(history: &NameHistoryView) -> String {
    let mut names: Vec<String> = history.names.iter().take(MAX_NAMES).cloned().collect();
    let more = history.names.len() - names.len();
    names.extend((more > 0).then(|| counted(more, "more name")));
    let names = if names.is_empty() { history.name.clone() } else { names.join(", ") };
    let queries = counted(history.questions, "query");
    match (history.questions, history.failed) {
        (0, _) => format!("Agents received no queries for {names}"),
        (_, 0) => format!("Agents received {queries} for {names}"),
        (_, failed) => format!("Agents received {queries} ({failed} failed) for {names}"),
    }
}

fn change_row(change: &ChangeView) -> [StyledText; 5] {
    let ChangeView { time, node, service_id, before, after, why, .. } = change;
    let transition = if before == after {
        "changed".into()
    } else {
        paint_state(before.text_or("new")) + " > " + paint_state(after.text_or("gone"))
    };
    [time.as_str().into(), node.as_str().into(), service_id.as_str().into(), transition, why.as_str().into()]
}

fn client_row(client: &ClientStatsView) -> [StyledText; 6] {
    let ClientStatsView { node, address, questions, failed, last, last_failed } = client;
    let text = |text: &str| StyledText::from(if text.is_empty() { "-" } else { text });
    let style = if *failed > 0 { TextStyle::Bad } else { TextStyle::Plain };
    [
        text(address),
        questions.to_string().into(),
        text(last),
        text(node),
        style.paint(failed.to_string()),
        text(last_failed),
    ]
}

#[cfg(test)]
mod tests {
    use usher_model::api::QueryCoverage;

    use super::*;

    #[test]
    fn a_history_is_formatted() {
        let change = |before: &str, after: &str, why: &str| ChangeView {
            time: "2026-01-01T00:00:00.5Z".into(),
            node: "n1".into(),
            service_id: "w1".into(),
            before: before.into(),
            after: after.into(),
            why: why.into(),
            ..ChangeView::default()
        };
        let client = ClientStatsView {
            node: "app1".into(),
            address: "10.0.0.1".into(),
            questions: 2,
            failed: 1,
            last: "2026-01-01T00:00:01Z".into(),
            last_failed: "2026-01-01T00:00:01Z".into(),
        };
        let history = NameHistoryView {
            name: "web.service.consul.".into(),
            service: "web".into(),
            since: "2026-01-01T00:00:00Z".into(),
            changes: vec![
                change("passing", "critical", "check \"http\""),
                change("passing", "passing", "tag \"v2\" added"),
                change("", "passing", "registered"),
            ],
            names: vec!["web.service.consul.".into(), "v2.web.service.consul.".into()],
            questions: 3,
            failed: 1,
            askers: vec![client, ClientStatsView::default()],
            clients: 2,
            coverage: QueryCoverage { cluster: true, nodes: 1, silent: vec!["old".into()], ..QueryCoverage::default() },
            ..NameHistoryView::default()
        };
        let wanted = "\
Time                    Node  ID  Change              Why
2026-01-01T00:00:00.5Z  n1    w1  passing > critical  check \"http\"
2026-01-01T00:00:00.5Z  n1    w1  changed             tag \"v2\" added
2026-01-01T00:00:00.5Z  n1    w1  new > passing       registered

Agents received 3 queries (1 failed) for web.service.consul., v2.web.service.consul.

Client    Queries  Last                  Node  Failed  Last failed
10.0.0.1  2        2026-01-01T00:00:01Z  app1  1       2026-01-01T00:00:01Z
1 more client; see them with -limit.

Counted at 1 node in the last hour. No current report from old.";
        assert_eq!(render_history(&history, 1, None).to_string(), wanted);
        let nothing = NameHistoryView { name: "a.consul.".into(), ..NameHistoryView::default() };
        let wanted = "\
a.consul. is not the name of a service.

Agents received no queries for a.consul.
Counted at this agent in the last hour.";
        assert_eq!(render_history(&nothing, 1, None).to_string(), wanted);
    }
}
