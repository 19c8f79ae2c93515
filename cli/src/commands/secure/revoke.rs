//! `usher secure revoke`.

use std::process::ExitCode;

use serde_json::json;
use usher_client::{ApiClient, flags::HttpFlags};
use usher_model::api::RevokedHost;

use super::rotate::follow;
use crate::{
    commands::{CommandError, error::ErrorContext},
    output::Output,
};

/// Revoke the token and the certificates of a lost host
///
/// Servers close the connections of the host's agent and reject its certificates, and the gossip key is replaced. The
/// host can rejoin only with a ticket that is created afterwards.
///
/// Examples:
///     usher secure revoke db7
#[derive(clap::Args, Debug)]
#[command(verbatim_doc_comment, override_usage = "usher secure revoke [OPTIONS] NAME")]
pub struct Args {
    /// Node name of the host.
    #[arg(value_name = "name")]
    names: Vec<String>,
    #[command(flatten)]
    pub(super) http: HttpFlags,
}

pub(super) async fn run(args: &Args, client: &ApiClient, out: &mut Output) -> Result<ExitCode, CommandError> {
    let [node] = args.names.as_slice() else {
        return Err(CommandError::Usage("A single node name must be given".into()));
    };
    let request = client.agent_request("/v1/operator/revoke").segment(node);
    let RevokedHost { had_token, tickets, gossip_error } =
        client.put_and_read(request, &json!({})).await.context("Error revoking the host")?;
    out.step(format!("==> Revoked the token and the certificates of {node}"))?;
    if !tickets.is_empty() {
        out.line(format!(
            "If {node} has one of these reusable tickets, anyone with access to the host can join under another name. \
             Delete it then (usher secure ticket -delete=…): {}",
            tickets.join(", ")
        ))?;
    }
    if !gossip_error.is_empty() {
        let advice = "Replace it with `usher keyring`, or run this command again";
        return Err(CommandError::Other(format!("{node} still knows the gossip key: {gossip_error}. {advice}")));
    }
    follow(client, out, true).await?;
    out.line(format!("Gossip has a new key, which {node} does not know"))?;
    if !had_token {
        return Err(CommandError::Other(format!(
            "Host {node} had no token of its own: it joined with the string in join-clients, whose token is still \
             valid. Disconnect the host from the network, and run `usher secure rotate`"
        )));
    }
    Ok(ExitCode::SUCCESS)
}
