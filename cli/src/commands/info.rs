//! `usher info`: statistics of an agent.

use std::{collections::BTreeMap, process::ExitCode};

use usher_client::{ApiClient, flags::HttpFlags};

use super::{CommandError, error::ErrorContext, format::FormatFlags};
use crate::output::Output;

/// Show statistics of a running agent, for operators
///
/// Prints counters and state in groups: agent, consensus, gossip and so on.
///
/// Examples:
///     usher info
///     usher info -format=json
#[derive(clap::Args, Debug)]
#[command(verbatim_doc_comment)]
pub struct Args {
    #[command(flatten)]
    format: FormatFlags,
    #[command(flatten)]
    pub(super) http: HttpFlags,
}

pub async fn run(args: &Args, client: &ApiClient, out: &mut Output) -> Result<ExitCode, CommandError> {
    let agent = client.agent_self().await.context("Error querying agent")?;
    if args.format.print_if_json(out, &agent.stats)? {
        return Ok(ExitCode::SUCCESS);
    }
    let text = render_stats(&agent.stats);
    if !text.is_empty() {
        out.line(text)?;
    }
    Ok(ExitCode::SUCCESS)
}

fn render_stats(stats: &BTreeMap<String, BTreeMap<String, String>>) -> String {
    let mut lines = Vec::new();
    for (group, figures) in stats {
        lines.push(format!("{group}:"));
        lines.extend(figures.iter().map(|(name, value)| format!("\t{name} = {value}")));
    }
    lines.join("\n")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn groups_are_sorted() {
        let stats = [
            ("raft".to_owned(), [("term".to_owned(), "2".to_owned()), ("state".to_owned(), String::new())].into()),
            ("agent".to_owned(), BTreeMap::new()),
        ];
        assert_eq!(render_stats(&stats.into()), "agent:\nraft:\n\tstate = \n\tterm = 2");
        assert_eq!(render_stats(&BTreeMap::new()), "");
    }
}
