//! `usher services drain`.

use std::{process::ExitCode, time::Duration};

use clap::builder::NonEmptyStringValueParser;
use usher_client::{ApiClient, ClientError, flags::ClusterFlags};
use usher_model::api::{ActionKind, RemoteAction};
use usher_syntax::duration;

use crate::{
    commands::{
        error::{CommandError, ErrorContext},
        remote_action,
    },
    output::Output,
};

/// Stop sending new clients to an instance
///
/// A draining instance keeps its connections, and gets no new clients while another instance is healthy. It drains until
/// -off or its deregistration, also after a reload, a restart of the agent or another registration. Use the agent with
/// which the service was registered, or -node.
///
/// Examples:
///     usher services drain -id=web
///     usher services drain -id=web -off
///     usher services drain -id=web -node=app1
#[derive(clap::Args, Debug)]
#[command(verbatim_doc_comment)]
pub struct Args {
    /// ID of the service, or its name if it was registered without an ID.
    #[arg(long, value_name = "id")]
    id: String,
    /// Node that has the service. The default is that of the agent.
    #[arg(long, value_name = "name", value_parser = NonEmptyStringValueParser::new())]
    node: Option<String>,
    /// End the draining.
    #[arg(long)]
    off: bool,
    #[command(flatten)]
    pub(super) cluster: ClusterFlags,
}

pub async fn run(args: &Args, client: &ApiClient, out: &mut Output) -> Result<ExitCode, CommandError> {
    let Args { id, off, .. } = args;
    let mut warnings = Vec::new();
    if let Some(node) = &args.node {
        let kind = if *off { ActionKind::Undrain } else { ActionKind::Drain };
        remote_action::require_target(node, id, client).await?;
        remote_action::perform(&RemoteAction::new(kind, node, id), client, out).await?;
    } else {
        let result = set_draining(id, !off, None, client).await;
        remote_action::locate_if_missing(&result, id, client, out).await;
        warnings = result.context(format!("Error changing service \"{id}\""))?;
    }
    out.step(if *off { format!("Stopped draining service: {id}") } else { format!("Draining service: {id}") })?;
    warnings.into_iter().for_each(|warning| out.problem(warning));
    Ok(ExitCode::SUCCESS)
}

/// Returns the agent's warnings. The status for a service that does not exist is 404.
pub(super) async fn set_draining(
    id: &str,
    enable: bool,
    ttl: Option<Duration>,
    client: &ApiClient,
) -> Result<Vec<String>, ClientError> {
    let request = client.agent_request("/v1/agent/service/drain").segment(id).with("enable", &enable.to_string());
    let request = request.with_nonempty("ttl", &ttl.map_or_default(duration::format));
    client.put_for_warnings(request, None).await
}
