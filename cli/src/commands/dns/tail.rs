//! `usher dns tail`.

use std::process::ExitCode;

use usher_client::{ApiClient, flags::HttpFlags};
use usher_model::api::{AnsweredQueryView, TailEvent};
use usher_syntax::counted;

use crate::{
    commands::{
        error::{CommandError, ErrorContext},
        format::FormatFlags,
    },
    output::{
        Output,
        style::{StyledText, TextStyle},
    },
};

/// Maximum number of an answer's records that a line shows.
const MAX_RECORDS: usize = 4;

/// Follow an agent's DNS queries with their answers until Ctrl-C
///
/// Prints a line for each query: time, client, transport, name, type, response
/// code, and the records or the reason why there are none. If queries come faster
/// than they can be shown, a line says how many were dropped. With -format=json
/// each line is an object.
///
/// Examples:
///     usher dns tail
///     usher dns tail web.service
///     usher dns tail -failed
#[derive(clap::Args, Debug)]
#[command(verbatim_doc_comment)]
pub struct Args {
    /// Show only names that contain this text.
    #[arg(value_name = "text")]
    name: Option<String>,
    /// Show only queries that get an error, such as NXDOMAIN or SERVFAIL.
    #[arg(long)]
    failed: bool,
    #[command(flatten)]
    format: FormatFlags,
    #[command(flatten)]
    pub(super) http: HttpFlags,
}

pub(super) async fn run(args: &Args, client: &ApiClient, out: &mut Output) -> Result<ExitCode, CommandError> {
    tokio::select! {
        result = print_queries(args, client, out) => result,
        _ = tokio::signal::ctrl_c() => Ok(ExitCode::SUCCESS),
    }
}

async fn print_queries(args: &Args, client: &ApiClient, out: &mut Output) -> Result<ExitCode, CommandError> {
    let request = client.agent_request("/v1/agent/dns/tail").with("failed", &args.failed.to_string());
    let request = request.with_nonempty("name", args.name.as_deref().unwrap_or_default());
    let mut stream = client.stream(request).await.context("Error following queries")?;
    out.problem("Following the agent's DNS queries. Press Ctrl-C to stop.");
    let mut received = Vec::new();
    while let Some(bytes) = stream.next().await.context("Error reading queries")? {
        received.extend_from_slice(&bytes);
        let complete = received.iter().rposition(|byte| *byte == b'\n').map_or(0, |at| at + 1);
        let lines: Vec<u8> = received.drain(..complete).collect();
        for line in String::from_utf8_lossy(&lines).lines() {
            if args.format.is_json() {
                out.line(line)?;
                continue;
            }
            let unreadable = |error| CommandError::Other(format!("the agent's response cannot be parsed: {error}"));
            out.styled(&render_event(&serde_json::from_str(line).map_err(unreadable)?))?;
        }
    }
    Err(CommandError::Other(
        "The agent closed the connection: it has stopped, or the token has lost agent:read.".into(),
    ))
}

fn render_event(event: &TailEvent) -> StyledText {
    let query = match event {
        TailEvent::Query(query) => query,
        TailEvent::Dropped { queries } => {
            let dropped = counted(queries, "query");
            return TextStyle::Warning
                .paint(format!("{dropped} dropped: too many to show. Select some by name or with -failed."));
        }
    };
    let AnsweredQueryView { time, client, transport, name, qtype, code, .. } = query;
    let style = if code == "NOERROR" { TextStyle::Good } else { TextStyle::Bad };
    // Records and reasons may contain line breaks.
    let answer = describe_answer(query).replace('\n', "\\n").replace('\r', "\\r");
    TextStyle::Faint.paint(format!("{time:<24}"))
        + format!("  {client:<15}  {transport}  {name} {qtype}  ")
        + style.paint(code)
        + if answer.is_empty() { answer } else { format!("  {answer}") }
}

fn describe_answer(query: &AnsweredQueryView) -> String {
    let mut records: Vec<String> = query.answers.iter().take(MAX_RECORDS).cloned().collect();
    let more = query.answers.len() - records.len();
    records.extend((more > 0).then(|| format!("{more} more")));
    let notes = [
        (query.hidden, "(the token may not read the answer)".to_owned()),
        (!records.is_empty(), records.join(", ")),
        (records.is_empty() && !query.hidden && query.code == "NOERROR", "no records".to_owned()),
        (query.truncated, "(truncated)".to_owned()),
        (!query.reason.is_empty(), format!("({})", query.reason)),
    ];
    notes.into_iter().filter_map(|(applies, note)| applies.then_some(note)).collect::<Vec<_>>().join(" ")
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn each_event_is_one_line() {
        for (event, end) in [
            (json!({"Code": "NOERROR", "Answers": ["1", "2", "3", "4\n", "5", "6"]}), "NOERROR  1, 2, 3, 4\\n, 2 more"),
            (json!({"Code": "NOERROR", "Truncated": true}), "NOERROR  no records (truncated)"),
            (json!({"Code": "NXDOMAIN", "Reason": "no service"}), "NXDOMAIN  (no service)"),
            (json!({"Code": "NOERROR", "Hidden": true}), "NOERROR  (the token may not read the answer)"),
            (json!({"Dropped": 1}), "1 query dropped: too many to show. Select some by name or with -failed."),
        ] {
            let line = render_event(&serde_json::from_value(event).unwrap()).to_string();
            assert!(line.ends_with(end), "{line}");
        }
    }
}
