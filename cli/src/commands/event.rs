//! `usher event`: sends a user event to all agents.

use std::process::ExitCode;

use bytes::Bytes;
use clap::builder::NonEmptyStringValueParser;
use usher_client::{ApiClient, flags::HttpFlags};
use usher_model::api::ApiEvent;

use super::{CommandError, error::ErrorContext, format::FormatFlags};
use crate::output::Output;

/// Send an event to all agents
///
/// An event has a name and an optional payload. Agents list it at /v1/event/list, and 'usher watch -type=event' runs a
/// command for it. Delivery is best effort. Agents keep recent events in memory only.
///
/// Examples:
///     usher event -name=deploy v1.2.3
///     usher event -name=restart -service=web -tag=blue
#[derive(clap::Args, Debug)]
#[command(verbatim_doc_comment, override_usage = "usher event [OPTIONS] [payload]")]
pub struct Args {
    /// Name of the event.
    #[arg(long, value_name = "name", default_value = "", hide_default_value = true)]
    name: String,
    /// Send it only to agents whose node name matches this regular expression.
    #[arg(long, value_name = "regexp", value_parser = NonEmptyStringValueParser::new())]
    node: Option<String>,
    /// Send it only to agents with a service whose ID matches this regular expression.
    #[arg(long, value_name = "regexp", value_parser = NonEmptyStringValueParser::new())]
    service: Option<String>,
    /// Send it only if that service has a tag that matches this regular expression.
    #[arg(long, value_name = "regexp", value_parser = NonEmptyStringValueParser::new())]
    tag: Option<String>,
    /// Payload of the event.
    #[arg(value_name = "payload")]
    payload: Option<String>,
    #[command(flatten)]
    format: FormatFlags,
    #[command(flatten)]
    pub(super) http: HttpFlags,
}

pub async fn run(args: &Args, client: &ApiClient, out: &mut Output) -> Result<ExitCode, CommandError> {
    if args.name.is_empty() {
        return Err(CommandError::Usage("Event name must be specified".into()));
    }
    if args.tag.is_some() && args.service.is_none() {
        return Err(CommandError::Usage("Cannot provide tag filter without service filter.".into()));
    }
    let request = client.agent_request("/v1/event/fire").segment(&args.name);
    let filters = [("node", &args.node), ("service", &args.service), ("tag", &args.tag)];
    let request = filters
        .into_iter()
        .fold(request, |request, (key, value)| request.with_nonempty(key, value.as_deref().unwrap_or_default()));
    let payload = Bytes::from(args.payload.clone().unwrap_or_default());
    let response = client.put_bytes(request, payload).await.context("Error firing event")?;
    if let Some(fired) = args.format.print_or_parse::<ApiEvent>(out, response)? {
        out.line(format!("Event ID: {}", fired.id))?;
    }
    Ok(ExitCode::SUCCESS)
}
