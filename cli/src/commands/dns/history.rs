//! `usher dns history`.

use std::process::ExitCode;

use usher_client::{ApiClient, flags::HttpFlags};
use usher_model::api::{ChangeView, NameHistoryView};

use crate::{
    commands::{
        error::{CommandError, ErrorContext},
        format::FormatFlags,
    },
    output::{Output, columns::columns},
};

/// Show how a name's instances changed in the last hour, and which clients queried it
///
/// Changes are those in the whole datacenter, queries those to this agent's own
/// DNS server.
///
/// Examples:
///     usher dns history web.service.consul
///     usher dns history web
#[derive(clap::Args, Debug)]
#[command(verbatim_doc_comment)]
pub struct Args {
    /// DNS name, or the name of a service.
    #[arg(value_name = "name")]
    name: String,
    #[command(flatten)]
    format: FormatFlags,
    #[command(flatten)]
    pub(super) http: HttpFlags,
}

/// Runs the command.
pub(super) async fn run(args: &Args, client: &ApiClient, out: &mut Output) -> Result<ExitCode, CommandError> {
    let request = client.agent_request("/v1/agent/dns/history").with("name", &args.name);
    let response = client.get(request).await.context("Error reading the history")?;
    let Some(history) = args.format.print_or_parse::<NameHistoryView>(out, response)? else {
        return Ok(ExitCode::SUCCESS);
    };
    out.line(render_history(&history))?;
    Ok(ExitCode::SUCCESS)
}

fn render_history(history: &NameHistoryView) -> String {
    let mut parts = vec![match (history.service.as_str(), history.since.as_str()) {
        ("", _) => format!("{} is not the name of a service.", history.name),
        (service, "") => format!("No server has recorded changes of {service}."),
        (service, since) if history.changes.is_empty() => {
            format!("No instance of {service} has changed in the last hour. Changes are recorded since {since}.")
        }
        _ => {
            let mut rows = vec![["Time", "Node", "ID", "Change", "Why"].map(str::to_owned)];
            rows.extend(history.changes.iter().map(row));
            columns(rows)
        }
    }];
    parts.push(match history.questions {
        0 => format!("This agent received no queries for {} in the last hour.", history.name),
        questions => {
            let mut rows = vec![["Client", "Queries", "Last"].map(str::to_owned)];
            rows.extend(
                history.askers.iter().map(|it| [it.address.clone(), it.questions.to_string(), it.last.clone()]),
            );
            format!(
                "This agent received {questions} queries for {} in the last hour.\n\n{}",
                history.name,
                columns(rows)
            )
        }
    });
    parts.join("\n\n")
}

fn row(change: &ChangeView) -> [String; 5] {
    let ChangeView { time, node, service_id, before, after, why, .. } = change;
    let word = |state: &str, none: &str| if state.is_empty() { none.to_owned() } else { state.to_owned() };
    let transition = format!("{} > {}", word(before, "new"), word(after, "gone"));
    [time.clone(), node.clone(), service_id.clone(), transition, why.clone()]
}

#[cfg(test)]
mod tests {
    use usher_model::api::ClientStatsView;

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
        let client_queries =
            ClientStatsView { address: "10.0.0.1".into(), questions: 3, last: "2026-01-01T00:00:01Z".into() };
        let history = NameHistoryView {
            name: "web.service.consul.".into(),
            service: "web".into(),
            since: "2026-01-01T00:00:00Z".into(),
            changes: vec![change("passing", "critical", "check \"http\""), change("", "passing", "registered")],
            questions: 3,
            minutes: Vec::new(),
            askers: vec![client_queries],
        };
        let wanted = "\
Time                    Node  ID  Change              Why
2026-01-01T00:00:00.5Z  n1    w1  passing > critical  check \"http\"
2026-01-01T00:00:00.5Z  n1    w1  new > passing       registered

This agent received 3 queries for web.service.consul. in the last hour.

Client    Queries  Last
10.0.0.1  3        2026-01-01T00:00:01Z";
        assert_eq!(render_history(&history), wanted);
        let nothing = NameHistoryView { name: "a.consul.".into(), ..NameHistoryView::default() };
        assert_eq!(
            render_history(&nothing),
            "a.consul. is not the name of a service.\n\nThis agent received no queries for a.consul. in the last hour."
        );
    }
}
