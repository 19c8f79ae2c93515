//! `usher dns top`.

use std::process::ExitCode;

use usher_client::{ApiClient, flags::HttpFlags};
use usher_model::api::{ClientStatsView, NameStatsView, TopNamesView};

use crate::{
    commands::{
        error::{CommandError, ErrorContext},
        format::FormatFlags,
    },
    output::{Output, columns::columns},
};

/// Maximum number of clients that are shown for each name.
const ASKERS: usize = 3;

/// List the names that are queried most
///
/// Shows the names that the agent's own DNS server was queried for in the last
/// hour, with the clients. Names that do not exist are listed separately, each
/// with the name that may have been meant.
///
/// Example:
///     usher dns top -limit=5
#[derive(clap::Args, Debug)]
#[command(verbatim_doc_comment)]
pub struct Args {
    /// Maximum number of names in each list. The default is 20.
    #[arg(long, value_name = "number")]
    limit: Option<usize>,
    #[command(flatten)]
    format: FormatFlags,
    #[command(flatten)]
    pub(super) http: HttpFlags,
}

/// Runs the command.
pub(super) async fn run(args: &Args, client: &ApiClient, out: &mut Output) -> Result<ExitCode, CommandError> {
    let mut request = client.agent_request("/v1/agent/dns/top");
    if let Some(limit) = args.limit {
        request = request.with("limit", &limit.to_string());
    }
    let response = client.get(request).await.context("Error listing queries")?;
    let Some(top) = args.format.print_or_parse::<TopNamesView>(out, response)? else {
        return Ok(ExitCode::SUCCESS);
    };
    out.line(render_top(&top))?;
    Ok(ExitCode::SUCCESS)
}

fn render_top(top: &TopNamesView) -> String {
    let TopNamesView { names, missing } = top;
    if names.is_empty() && missing.is_empty() {
        return "This agent received no queries for its domain in the last hour.".to_owned();
    }
    let mut parts = Vec::new();
    if !names.is_empty() {
        let head = ["Name", "Queries", "Last", "Clients"];
        parts.push(table(head, names, |queried| join_clients(&queried.askers)));
    }
    if !missing.is_empty() {
        let head = ["Nonexistent name", "Queries", "Last", "Similar name"];
        parts.push(table(head, missing, |queried| queried.nearest.clone().unwrap_or_default()));
    }
    parts.join("\n\n")
}

fn table(head: [&str; 4], names: &[NameStatsView], last: impl Fn(&NameStatsView) -> String) -> String {
    let mut rows = vec![head.map(str::to_owned)];
    rows.extend(names.iter().map(|it| [it.name.clone(), it.questions.to_string(), it.last.clone(), last(it)]));
    columns(rows)
}

fn join_clients(askers: &[ClientStatsView]) -> String {
    let mut named: Vec<String> =
        askers.iter().take(ASKERS).map(|client| format!("{} ({})", client.address, client.questions)).collect();
    if askers.len() > ASKERS {
        named.push(format!("{} more", askers.len() - ASKERS));
    }
    named.join(", ")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn queries_are_formatted() {
        let client =
            |address: &str, questions| ClientStatsView { address: address.into(), questions, last: String::new() };
        let queried = |name: &str, askers: Vec<ClientStatsView>, nearest: Option<&str>| NameStatsView {
            name: name.into(),
            questions: 7,
            last: "2026-01-01T00:00:00Z".into(),
            askers,
            nearest: nearest.map(str::to_owned),
        };
        let askers = vec![client("10.0.0.1", 4), client("10.0.0.2", 1), client("10.0.0.3", 1), client("10.0.0.4", 1)];
        let top = TopNamesView {
            names: vec![queried("web.service.consul.", askers, None)],
            missing: vec![queried("wbe.service.consul.", vec![], Some("web.service.consul."))],
        };
        let wanted = "\
Name                 Queries  Last                  Clients
web.service.consul.  7        2026-01-01T00:00:00Z  10.0.0.1 (4), 10.0.0.2 (1), 10.0.0.3 (1), 1 more

Nonexistent name     Queries  Last                  Similar name
wbe.service.consul.  7        2026-01-01T00:00:00Z  web.service.consul.";
        assert_eq!(render_top(&top), wanted);
        let nothing = "This agent received no queries for its domain in the last hour.";
        assert_eq!(render_top(&TopNamesView::default()), nothing);
    }
}
