//! Warnings of requests that succeed. They go to the log, and to the caller in a header: Consul's clients expect the
//! bodies unchanged.

use usher_cluster::agent::Agent;
use usher_model::api::{WARNING_HEADER, WARNING_SEPARATOR};

use super::reply::Reply;

/// Maximum number of warnings of one request, and of characters of each. The rest is left out, because proxies limit
/// the size of headers.
const MAX_WARNINGS: usize = 8;
const MAX_WARNING_CHARS: usize = 300;

/// Logs the warnings and adds them to the reply.
pub fn report(reply: Reply, warnings: &[String]) -> Reply {
    let lines: Vec<String> = warnings.iter().take(MAX_WARNINGS).map(|warning| ascii_line(warning)).collect();
    for line in &lines {
        tracing::warn!(target: "agent", "{line}");
    }
    if lines.is_empty() { reply } else { reply.with_header(WARNING_HEADER, lines.join(WARNING_SEPARATOR)) }
}

/// The reply to a change of this agent's registrations, with a warning if the catalog or the disk does not have it yet.
pub fn report_unsent(agent: &Agent) -> Reply {
    report(Reply::empty(), unsent(agent).as_slice())
}

/// That warning.
pub fn unsent(agent: &Agent) -> Option<String> {
    let unsent = agent.local().unsent_reason().map(|reason| agent.role().last_call_error().unwrap_or(reason));
    let unstored = agent.local().unstored_reason().map(|reason| {
        format!("The agent cannot store this yet, so a restart would undo it. It keeps trying: {reason}")
    });
    let effect = "The catalog does not have this yet, so at most the hosts that this agent reaches by gossip follow it";
    match (unsent, unstored) {
        (Some(reason), None) => {
            Some(format!("{effect}. The agent has stored it, and sends it as soon as it can: {reason}"))
        }
        (Some(reason), Some(unstored)) => Some(format!("{effect}: {reason}. {unstored}")),
        (None, unstored) => unstored,
    }
}

/// A warning with escapes for the characters that a header cannot have.
fn ascii_line(warning: &str) -> String {
    let escape = |character: char| match character {
        ' '..='~' => character.to_string(),
        _ => character.escape_default().to_string(),
    };
    let mut line: String = warning.chars().take(MAX_WARNING_CHARS).map(escape).collect();
    line.truncate(MAX_WARNING_CHARS);
    line
}
