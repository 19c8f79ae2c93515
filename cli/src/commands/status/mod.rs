//! `usher status`.

mod render;

use std::{path::PathBuf, process::ExitCode, time::Duration};

use serde::de::DeserializeOwned;
use usher_agent::ready_socket;
use usher_client::{
    ApiClient, ClientError, flags::ClusterFlags, request_target::RequestTarget, settings::process_environment,
};
use usher_model::api::{ReadinessView, StatusReport, StatusVerdict};

pub use self::render::{describe_source, time_since};
use super::{
    error::{CommandError, ErrorContext},
    format::FormatFlags,
};
use crate::output::{Output, style::TextStyle};

/// Exit code if there are problems. 1 is that of errors.
const HAS_PROBLEMS: u8 = 2;
/// Pause between the requests of `-watch`.
const WATCH_INTERVAL: Duration = Duration::from_secs(2);
/// Time limit of a request. An agent that reaches no server gives up sooner, so beyond it the agent itself hangs.
const RESPONSE_TIMEOUT: Duration = Duration::from_secs(15);

/// Show cluster health and current problems
///
/// Shows a summary of the leader, hosts and services, then the problems grouped by cause, each with a suggested
/// command. It also works without a leader, and on an agent that reaches no server.
/// On the agent's host, root needs no token.
///
/// The exit code is 0 if the cluster is healthy, 2 if there are problems, and 1 if
/// the agent is unreachable. Maintenance and draining are notices, which leave the
/// exit code at 0 while the service has a healthy instance.
///
/// Examples:
///     usher status
///     usher status -watch
///     usher status -format=json
///     usher status -ready
#[derive(clap::Args, Debug)]
#[command(verbatim_doc_comment)]
pub struct Args {
    /// Keep running, and print the status again whenever the problems change. With -format=json, prints one line per
    /// change.
    #[arg(long)]
    watch: bool,
    /// Only test whether this agent can answer queries, for a health check: exit code 0, or 1 with the reason. Needs no
    /// token.
    #[arg(long)]
    pub(super) ready: bool,
    /// With -ready: also require that the agent is in contact with a leader.
    #[arg(long)]
    current: bool,
    #[command(flatten)]
    format: FormatFlags,
    #[command(flatten)]
    pub(super) cluster: ClusterFlags,
}

pub async fn run(args: &Args, client: &ApiClient, out: &mut Output) -> Result<ExitCode, CommandError> {
    match (args.ready, args.current, args.watch) {
        (true, _, false) => test_readiness(args, client, out).await,
        (true, _, true) => Err(CommandError::Usage("Give -ready or -watch, not both.".to_owned())),
        (false, true, _) => Err(CommandError::Usage("-current needs -ready.".to_owned())),
        (false, false, true) => watch(args, client, out).await,
        (false, false, false) => {
            let report = fetch_report(client).await?;
            if !args.format.print_if_json(out, &report)? {
                out.styled(&render::render(&report, out.width()))?;
            }
            Ok(if report.healthy { ExitCode::SUCCESS } else { ExitCode::from(HAS_PROBLEMS) })
        }
    }
}

/// Never ends with 2, which Docker reserves in health checks.
async fn test_readiness(args: &Args, client: &ApiClient, out: &mut Output) -> Result<ExitCode, CommandError> {
    let view = match own_socket(args) {
        Some(path) => {
            let response = tokio::time::timeout(RESPONSE_TIMEOUT, ready_socket::request(&path)).await;
            let response = response.unwrap_or_else(|elapsed| Err(elapsed.into()));
            response.map_err(|error| CommandError::Other(format!("Not ready: {}: {error}", path.display())))?
        }
        None => fetch_readiness(client).await?,
    };
    args.format.print_if_json(out, &view)?;
    let is_enough = if args.current { view.current } else { view.ready };
    if is_enough { Ok(ExitCode::SUCCESS) } else { Err(CommandError::Other(format!("Not ready: {}", view.reason))) }
}

/// The socket of the agent in this container, unless the flag names an agent.
fn own_socket(args: &Args) -> Option<PathBuf> {
    let path = PathBuf::from(process_environment(ready_socket::VARIABLE)?);
    (args.cluster.http.http_addr.is_none() && path.exists()).then_some(path)
}

async fn fetch_readiness(client: &ApiClient) -> Result<ReadinessView, CommandError> {
    match fetch(client, client.agent_report_request("/v1/status/ready")).await {
        Err(CommandError::Request { source: ClientError::Status { code: 503, text }, .. }) => {
            // A proxy may have answered in place of the agent.
            Ok(serde_json::from_str(&text).unwrap_or(ReadinessView { reason: text, ..ReadinessView::default() }))
        }
        result => result,
    }
}

/// Prints each report that differs from the one before, until it is interrupted. Only the first request must succeed.
async fn watch(args: &Args, client: &ApiClient, out: &mut Output) -> Result<ExitCode, CommandError> {
    let mut result = Ok(fetch_report(client).await?);
    let mut shown = None;
    loop {
        let essence = result.as_ref().map(render::essence).map_err(CommandError::to_string);
        if shown.as_ref() != Some(&essence) {
            match &result {
                Ok(report) if args.format.is_json() => out.line(serde_json::json!(report).to_string())?,
                Ok(report) => {
                    let time = TextStyle::Faint.paint(&*report.source.time);
                    out.styled(&(time + "\n" + render::render(report, out.width()) + "\n"))?;
                }
                Err(error) => out.problem(usher_syntax::one_line(&error.to_string())),
            }
        }
        shown = Some(essence);
        tokio::time::sleep(WATCH_INTERVAL).await;
        result = fetch_report(client).await;
    }
}

async fn fetch_report(client: &ApiClient) -> Result<StatusReport, CommandError> {
    let report: StatusReport = fetch(client, client.cluster_request("/v1/status/problems")).await?;
    if report.verdict == StatusVerdict::Unknown {
        return Err(CommandError::Other(
            "The status is not known: it needs node:read and service:read. Set a token that has them \
             with -token or USHER_HTTP_TOKEN, or run this as root without a token."
                .to_owned(),
        ));
    }
    Ok(report)
}

/// Requests a route below `/v1/status`.
pub async fn fetch<T: DeserializeOwned>(client: &ApiClient, request: RequestTarget) -> Result<T, CommandError> {
    let context = "Error reading the status";
    if let Ok(response) = tokio::time::timeout(RESPONSE_TIMEOUT, client.get(request)).await {
        return response.context(context);
    }
    let problem = format!(
        "the agent has not responded within {} s. Its process may be hung: query another agent with -http-addr.",
        RESPONSE_TIMEOUT.as_secs()
    );
    Err(CommandError::Other(format!("{context}: {problem}")))
}
