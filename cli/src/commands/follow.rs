//! `usher follow`: mirrors a running Consul into Usher, and vice versa.

use std::{process::ExitCode, time::Duration};

use serde_json::json;
use tokio::time::{Instant, sleep_until};
use usher_client::{
    ApiClient, ClientError,
    flags::{ClusterFlags, HttpFlags},
    request_target::RequestTarget,
    settings::ClientSettings,
    subprocess::listen_for_signals,
};
use usher_mirror::{Options, sync_status::SyncStatus};
use usher_model::api::AgentSelf;

use crate::{
    commands::{CommandError, error::ErrorContext},
    output::Output,
};

/// Service that shows the status of the mirror.
const SERVICE: &str = "usher-follow";
/// Interval at which the check of this service is updated. Its TTL is three times as long.
const REPORT_INTERVAL: Duration = Duration::from_secs(10);

/// Mirror nodes, services and checks of a running Consul into Usher
///
/// With -both the data of Usher is mirrored into Consul as well, so that hosts
/// can move one by one while both clusters answer every name. Runs until it is
/// interrupted. The check of the service "usher-follow", which it registers at
/// its agent, shows the lag of the mirror.
///
/// Examples:
///     usher follow -both http://consul.example:8500
///     usher follow -once -keys=app/ http://consul.example:8500
#[derive(clap::Args, Debug)]
#[command(verbatim_doc_comment, override_usage = "usher follow [OPTIONS] ADDRESS")]
pub struct Args {
    /// Mirror the data of Usher into Consul as well.
    #[arg(long)]
    both: bool,
    /// Also mirror the keys with this prefix, which belong to Consul: changes to them in Usher are undone. May be given
    /// several times.
    #[arg(long, value_name = "prefix", action = clap::ArgAction::Append)]
    keys: Vec<String>,
    /// Mirror the keys with this prefix into Consul. They belong to Usher. May be given several times.
    #[arg(long, value_name = "prefix", action = clap::ArgAction::Append)]
    keys_back: Vec<String>,
    /// Exit as soon as both sides are in sync.
    #[arg(long)]
    once: bool,
    /// ACL token to send to Consul. It needs permission to read all nodes, services and keys, and with -both to write
    /// them, too.
    #[arg(long, value_name = "value")]
    consul_token: Option<String>,
    /// File with the ACL token for Consul.
    #[arg(long, value_name = "file")]
    consul_token_file: Option<std::path::PathBuf>,
    /// File with the CA certificates to trust for Consul.
    #[arg(long, value_name = "file")]
    consul_ca_file: Option<std::path::PathBuf>,
    /// Address of a Consul agent.
    #[arg(value_name = "address")]
    consul: Vec<String>,
    #[command(flatten)]
    pub(super) cluster: ClusterFlags,
}

pub async fn run(args: &Args, usher: &ApiClient, out: &mut Output) -> Result<ExitCode, CommandError> {
    let [address] = &*args.consul else {
        return Err(CommandError::Usage("Give the address of one Consul agent.".into()));
    };
    let flags = HttpFlags {
        http_addr: Some(address.clone()),
        token: args.consul_token.clone(),
        token_file: args.consul_token_file.clone(),
        ca_file: args.consul_ca_file.clone(),
        ..HttpFlags::default()
    };
    // The environment variables are for Usher's agent.
    let consul =
        ClientSettings::from_flags(&flags, &|_| None).and_then(ApiClient::new).map_err(CommandError::Client)?;
    let [consul_id, usher_id] = [
        fetch_node_id(&consul).await.context("Error querying Consul")?,
        fetch_node_id(usher).await.context("Error querying agent")?,
    ];
    if consul_id == usher_id {
        let text = "Both addresses belong to the same agent. Set the address of Usher's agent with -http-addr or \
                    USHER_HTTP_ADDR.";
        return Err(CommandError::Usage(text.into()));
    }
    let options = Options { both: args.both, keys: args.keys.clone(), keys_back: args.keys_back.clone() };
    let sync_status = SyncStatus::default();
    let mut signals = listen_for_signals().map_err(|error| CommandError::Other(format!("cannot listen: {error}")))?;
    tokio::select! {
        () = usher_mirror::run(&consul, usher, &options, &sync_status) => {}
        () = wait_until_in_sync(&sync_status), if args.once => {}
        () = report(&sync_status, usher, out), if !args.once => {}
        _ = signals.next() => {}
    }
    if args.once {
        let (_, text) = sync_status.render();
        out.line(text.trim_end())?;
    } else {
        // If this fails, the check removes the service.
        let _gone = usher.put(RequestTarget::new("/v1/agent/service/deregister").segment(SERVICE), None).await;
    }
    Ok(ExitCode::SUCCESS)
}

/// ID of an agent's node.
async fn fetch_node_id(client: &ApiClient) -> Result<String, ClientError> {
    let agent: AgentSelf = client.get(client.agent_request("/v1/agent/self")).await?;
    Ok(agent.config.node_id)
}

async fn wait_until_in_sync(sync_status: &SyncStatus) {
    while !sync_status.is_in_sync() {
        sync_status.changed().await;
    }
}

/// Reports the status by a check, and prints a line when it changes.
async fn report(sync_status: &SyncStatus, usher: &ApiClient, out: &mut Output) {
    let mut last = "";
    let mut next = Instant::now();
    let mut is_registered = false;
    loop {
        let (status, text) = sync_status.render();
        let has_changed = last != status && (sync_status.is_in_sync() || status != "passing");
        if has_changed {
            out.problem(format!("{status}: {}", usher_syntax::one_line(&text)));
            last = status;
        }
        if has_changed || Instant::now() >= next {
            next = Instant::now() + REPORT_INTERVAL;
            let result = update_check(usher, status, &text, is_registered).await;
            is_registered = result.is_ok();
        }
        tokio::select! {
            () = sync_status.changed() => {}
            () = sleep_until(next) => {}
        }
    }
}

/// The check is at the agent, whatever datacenter is followed.
async fn update_check(usher: &ApiClient, status: &str, text: &str, is_registered: bool) -> Result<(), ClientError> {
    if !is_registered {
        let check = json!({
            "CheckID": SERVICE, "Name": "In sync with Consul", "TTL": format!("{}s", 3 * REPORT_INTERVAL.as_secs()),
            "DeregisterCriticalServiceAfter": "1h",
        });
        let service = json!({"Name": SERVICE, "Check": check});
        usher.put(RequestTarget::new("/v1/agent/service/register"), Some(&service)).await?;
    }
    let result = json!({"Status": status, "Output": text});
    usher.put(RequestTarget::new("/v1/agent/check/update").segment(SERVICE), Some(&result)).await
}
