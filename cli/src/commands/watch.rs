//! `usher watch`: prints data of the cluster, or runs a command when it changes.

use std::{process::ExitCode, time::Duration};

use usher_client::{
    ApiClient, ClientError,
    flags::ClusterFlags,
    subprocess::ChildCommand,
    watch::{
        command_handler::{self, HandlerError, HandlerOutput},
        engine::{self, WatchObserver, WatchUpdate},
        spec::{WatchParameters, WatchSpec},
    },
};
use usher_platform::process::{Signal, SignalListener};

use super::error::{CommandError, ErrorContext};
use crate::output::Output;

/// Run a command whenever the catalog or a KV key changes
///
/// Without a command, prints the current data as JSON and exits. With one, runs
/// it at once and after every change, with the JSON on its standard input and the
/// index in CONSUL_INDEX, until it fails or the watch is interrupted.
///
/// Examples:
///     usher watch -type=service -service=web -passingonly
///     usher watch -type=checks -state=critical 'jq -r .[].CheckID'
///     usher watch -type=key -key=config/web/port 'jq -r .Value | base64 -d'
///     usher watch -type=nodes -shell=false /usr/local/bin/update-hosts --quiet
#[derive(clap::Args, Debug)]
#[command(verbatim_doc_comment, override_usage = "usher watch [OPTIONS] [CHILD]...")]
pub struct Args {
    /// Type of the watch: key, keyprefix, services, nodes, service, checks or event.
    #[arg(long, value_name = "kind", default_value = "", hide_default_value = true)]
    r#type: String,
    /// Name of the service, for the types service and checks.
    #[arg(long, value_name = "name", default_value = "", hide_default_value = true)]
    service: String,
    /// Include only instances with this tag, for the type service. May be given several times.
    #[arg(long, value_name = "tag")]
    tag: Vec<String>,
    /// Include only instances whose checks all pass, for the type service.
    #[arg(long)]
    passingonly: bool,
    /// Include only checks in this state, for the type checks.
    #[arg(long, value_name = "state", default_value = "", hide_default_value = true)]
    state: String,
    /// Key to watch, for the type key.
    #[arg(long, value_name = "key", default_value = "", hide_default_value = true)]
    key: String,
    /// Prefix of the keys to watch, for the type keyprefix.
    #[arg(long, value_name = "prefix", default_value = "", hide_default_value = true)]
    prefix: String,
    /// Name of the event, for the type event.
    #[arg(long, value_name = "name", default_value = "", hide_default_value = true)]
    name: String,
    /// Filter expression, for the types services, nodes, service and checks.
    #[arg(long, value_name = "expression", default_value = "", hide_default_value = true)]
    filter: String,
    /// Run the command in a shell. Otherwise it is executed directly.
    #[arg(long, action = clap::ArgAction::Set, num_args = 0..=1, default_value_t = true, default_missing_value = "true")]
    shell: bool,
    /// Command to run.
    #[arg(last = true)]
    child: Vec<String>,
    #[command(flatten)]
    pub(super) cluster: ClusterFlags,
}

pub async fn run(args: &Args, client: &ApiClient, out: &mut Output) -> Result<ExitCode, CommandError> {
    let watch = WatchSpec::new(&parameters(args)?).map_err(|error| CommandError::Usage(error.to_string()))?;
    if args.child.is_empty() {
        let change = engine::query_once(client, &watch).await.context("Error querying agent")?;
        out.line(render_json(&change)?)?;
        return Ok(ExitCode::SUCCESS);
    }
    // An agent that is missing at the start is an error. Later the watch waits for it to return.
    let _agent: serde_json::Value =
        client.get(client.agent_request("/v1/agent/self")).await.context("Error querying agent")?;
    let command = ChildCommand::from_words(&args.child, args.shell);
    let mut observer = CommandObserver { command, out };
    let cannot_listen = |error| CommandError::Other(format!("cannot listen for signals: {error}"));
    let mut signals = SignalListener::listen(&[Signal::Interrupt, Signal::Terminate]).map_err(cannot_listen)?;
    tokio::select! {
        error = engine::run(client, &watch, &mut observer) => {
            Err(CommandError::Other(format!("Error executing handler: {error}")))
        }
        // The command ends with the watch.
        _ = signals.next() => Ok(ExitCode::SUCCESS),
    }
}

fn parameters(args: &Args) -> Result<WatchParameters, CommandError> {
    Ok(WatchParameters {
        r#type: args.r#type.clone(),
        // The client adds the token.
        datacenter: args.cluster.datacenter.clone().unwrap_or_default(),
        token: String::new(),
        stale: args.cluster.stale,
        key: args.key.clone(),
        prefix: args.prefix.clone(),
        service: args.service.clone(),
        // As in Consul, only configuration files can set it.
        service_id: String::new(),
        tag: args.tag.clone(),
        passingonly: args.passingonly,
        state: args.state.clone(),
        name: args.name.clone(),
        filter: args.filter.clone(),
    })
}

/// Formats the JSON for people.
fn render_json(change: &WatchUpdate) -> Result<String, CommandError> {
    let broken = |error: serde_json::Error| CommandError::Other(format!("unexpected response: {error}"));
    let value: serde_json::Value = serde_json::from_str(&change.json).map_err(broken)?;
    let mut text = Vec::new();
    let formatter = serde_json::ser::PrettyFormatter::with_indent(b"    ");
    let mut serializer = serde_json::Serializer::with_formatter(&mut text, formatter);
    serde::Serialize::serialize(&value, &mut serializer).map_err(broken)?;
    Ok(String::from_utf8_lossy_owned(text))
}

/// Runs the command at every change, until it fails.
struct CommandObserver<'a> {
    command: ChildCommand,
    out: &'a mut Output,
}

impl WatchObserver for CommandObserver<'_> {
    type Stop = HandlerError;

    async fn on_update(&mut self, change: &WatchUpdate) -> Result<(), HandlerError> {
        command_handler::run_command(&self.command, change, HandlerOutput::Inherit).await.map(drop)
    }

    fn on_error(&mut self, error: &ClientError, wait: Duration) {
        self.out.problem(format!("Watch errored: {error}, retry in {} s", wait.as_secs()));
    }
}
