//! `usher secure rotate`.

use std::{process::ExitCode, time::Duration};

use hyper::Method;
use serde_json::{Value, json};
use tokio::time::{Instant, sleep};
use usher_client::{ApiClient, flags::HttpFlags};
use usher_model::api::{KeyringResponse, WaitingAgents};

use crate::{
    commands::{CommandError, IgnoredArgs, error::ErrorContext},
    output::Output,
};

/// Time for client agents to get their new secrets.
const DEADLINE: Duration = Duration::from_secs(120);
const PAUSE: Duration = Duration::from_secs(1);

/// Replace the keys, certificates and tokens of a secured cluster
///
/// For clusters whose agents were started with -secure. Everything keeps working meanwhile, as the former
/// secrets are valid until all agents have new ones. An interrupted command continues when it is run
/// again. Tokens that you have made yourself stay valid.
///
/// Examples:
///     usher secure rotate
///     usher secure rotate -gossip
#[derive(clap::Args, Debug)]
#[command(verbatim_doc_comment)]
pub struct Args {
    /// Replace the gossip key alone. Agents that are down get it from a server when they return.
    #[arg(long)]
    gossip: bool,
    #[command(flatten)]
    ignored: IgnoredArgs,
    #[command(flatten)]
    pub(super) http: HttpFlags,
}

/// Runs the command.
pub(super) async fn run(args: &Args, client: &ApiClient, out: &mut Output) -> Result<ExitCode, CommandError> {
    if args.gossip {
        replace_gossip_key(client).await?;
        out.line("Gossip has a new key")?;
        return Ok(ExitCode::SUCCESS);
    }
    let request = || client.agent_request("/v1/operator/secrets");
    let _begun: Value = client.put_and_read(request(), &json!({})).await.context("Error replacing the secrets")?;
    out.step("==> All servers have new certificates, and a new authority and tokens")?;
    replace_gossip_key(client).await?;
    out.step("==> Gossip has a new key")?;
    let until = Instant::now() + DEADLINE;
    let down = loop {
        let finish = request().with("finish", "");
        let agents: WaitingAgents =
            client.put_and_read(finish, &json!({})).await.context("Error ending the replacement")?;
        let waiting = agents.waiting.join(", ");
        if waiting.is_empty() {
            break agents.down.join(", ");
        }
        if Instant::now() >= until {
            let text = format!(
                "These client agents have the former secrets: {waiting}. Their logs say why; agents of an older version \
                 need an update. Then run this command again: until it ends, the former secrets are valid, too"
            );
            return Err(CommandError::Other(text));
        }
        sleep(PAUSE).await;
    };
    out.step("==> All client agents have new tokens and certificates. The former secrets are refused")?;
    if !down.is_empty() {
        out.line(format!("These agents are down, and need a ticket to return (usher secure ticket -node=…): {down}"))?;
    }
    out.line("The token with all permissions is a new one: it is in secure/token, in each server's data directory")?;
    Ok(ExitCode::SUCCESS)
}

/// Makes all agents use a new gossip key, and removes the others.
pub(super) async fn replace_gossip_key(client: &ApiClient) -> Result<(), CommandError> {
    const FAILED: &str = "Error replacing the gossip key";
    let request = || client.agent_request("/v1/operator/keyring");
    let pools: Vec<KeyringResponse> = client.get(request()).await.context(FAILED)?;
    let new = usher_gossip::generate_key();
    let former = pools.iter().flat_map(|pool| pool.keys.keys());
    let mut former: Vec<&String> = former.collect();
    former.sort_unstable();
    former.dedup();
    let removals = former.into_iter().map(|key| (Method::DELETE, key));
    for (method, key) in [(Method::POST, &new), (Method::PUT, &new)].into_iter().chain(removals) {
        client.send_json(method, request(), Some(&json!({"Key": key}))).await.context(FAILED)?;
    }
    Ok(())
}
