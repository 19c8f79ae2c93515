//! `usher dns top`.

use std::process::ExitCode;

use usher_client::{ApiClient, flags::HttpFlags};
use usher_model::api::{NameStatsView, TopNamesView};

use crate::{
    commands::{
        error::{CommandError, ErrorContext},
        format::FormatFlags,
    },
    output::{
        Output,
        fitted_table::fit_table,
        style::{StyledText, TextStyle},
    },
};

/// Maximum number of clients that are shown for each name.
const MAX_CLIENTS: usize = 3;

/// List the most queried names and their clients
///
/// Shows the queries of the last hour at all nodes of the datacenter. Names whose
/// last query has failed come first. Names that do not exist are listed
/// separately, each with a suggested correction.
///
/// With ACLs, the names of a service need service:read, other names agent:read, and clients node:read. A resolver
/// between a client and the agent appears as the client.
///
/// Examples:
///     usher dns top
///     usher dns top -node=app1
///     usher dns top -local -limit=5
#[derive(clap::Args, Debug)]
#[command(verbatim_doc_comment)]
pub struct Args {
    /// Maximum number of names in each list. The default is 20.
    #[arg(long, value_name = "number")]
    limit: Option<usize>,
    /// Count only the queries at this node: the names that it depends on.
    #[arg(long, value_name = "name", conflicts_with = "local")]
    node: Option<String>,
    /// Count only the queries to the agent itself.
    #[arg(long)]
    local: bool,
    #[command(flatten)]
    format: FormatFlags,
    #[command(flatten)]
    pub(super) http: HttpFlags,
}

pub(super) async fn run(args: &Args, client: &ApiClient, out: &mut Output) -> Result<ExitCode, CommandError> {
    let request = client
        .agent_request("/v1/agent/dns/top")
        .with("cluster", &(!args.local).to_string())
        .with_nonempty("node", args.node.as_deref().unwrap_or_default())
        .with_nonempty("limit", &args.limit.map_or_default(|limit| limit.to_string()));
    let response: serde_json::Value = client.get(request).await.context("Error listing queries")?;
    if let Some(top) = args.format.print_or_parse::<TopNamesView>(out, response)? {
        out.styled(&render_top(&top, out.width()))?;
    }
    Ok(ExitCode::SUCCESS)
}

fn render_top(top: &TopNamesView, width: Option<usize>) -> StyledText {
    let TopNamesView { names, missing, coverage } = top;
    let mut text = StyledText::default();
    if !names.is_empty() {
        text += table(["Name", "Queries", "Last", "Clients", "Failed"], names, width, |name| {
            [clients(name), failures(name)]
        }) + "\n\n";
    }
    if !missing.is_empty() {
        let nearest = |name: &NameStatsView| name.nearest.clone().unwrap_or_else(|| "-".to_owned()).into();
        text += table(["Nonexistent name", "Queries", "Last", "Similar name", "Clients"], missing, width, |name| {
            [nearest(name), clients(name)]
        }) + "\n\n";
    }
    if names.is_empty() && missing.is_empty() {
        text += "No name of the cluster's domain was queried.\n";
    }
    text + TextStyle::Faint.paint(coverage.describe())
}

fn table(
    head: [&str; 5],
    names: &[NameStatsView],
    width: Option<usize>,
    last_cells: impl Fn(&NameStatsView) -> [StyledText; 2],
) -> StyledText {
    let row = |name: &NameStatsView| {
        let cells = [name.name.clone(), name.questions.to_string(), name.last.clone()];
        cells.into_iter().map(StyledText::from).chain(last_cells(name)).collect::<Vec<_>>()
    };
    fit_table([head.map(StyledText::from).to_vec()].into_iter().chain(names.iter().map(row)), width)
}

fn failures(name: &NameStatsView) -> StyledText {
    match name.failing {
        true => TextStyle::Bad.paint(format!("{} (failing)", name.failed)),
        false => name.failed.to_string().into(),
    }
}

fn clients(name: &NameStatsView) -> StyledText {
    let shown = name.askers.iter().take(MAX_CLIENTS);
    let mut named: Vec<String> = shown.map(|client| format!("{} ({})", client.label(), client.questions)).collect();
    let more = name.clients.saturating_sub(named.len());
    named.extend((more > 0).then(|| format!("{more} more")));
    named.join(", ").into()
}

#[cfg(test)]
mod tests {
    use usher_model::api::{ClientStatsView, QueryCoverage};

    use super::*;

    #[test]
    fn queries_are_formatted() {
        let client = |node: &str, address: &str, questions| ClientStatsView {
            node: node.into(),
            address: address.into(),
            questions,
            ..ClientStatsView::default()
        };
        let queried = |name: &str, askers: Vec<ClientStatsView>| NameStatsView {
            name: name.into(),
            questions: 7,
            last: "2026-01-01T00:00:00Z".into(),
            askers,
            ..NameStatsView::default()
        };
        let askers = vec![client("a", "127.0.0.1", 4), client("s", "10.0.0.2", 1), client("b", "::1", 1)];
        let typo = queried("wbe.service.consul.", vec![client("a", "127.0.0.7", 7)]);
        let top = TopNamesView {
            names: vec![NameStatsView {
                failed: 2,
                failing: true,
                clients: 4,
                ..queried("web.service.consul.", askers)
            }],
            missing: vec![NameStatsView { nearest: Some("web.service.consul.".into()), ..typo }],
            coverage: QueryCoverage { cluster: true, nodes: 3, ..QueryCoverage::default() },
        };
        let wanted = "\
Name                 Queries  Last                  Clients                                   Failed
web.service.consul.  7        2026-01-01T00:00:00Z  a (4), 10.0.0.2 via s (1), b (1), 1 more  2 (failing)

Nonexistent name     Queries  Last                  Similar name         Clients
wbe.service.consul.  7        2026-01-01T00:00:00Z  web.service.consul.  127.0.0.7 on a (7)

Counted at 3 nodes in the last hour.";
        assert_eq!(render_top(&top, None).to_string(), wanted);
        let nothing = "No name of the cluster's domain was queried.\nCounted at this agent in the last hour.";
        assert_eq!(render_top(&TopNamesView::default(), None).to_string(), nothing);
    }
}
