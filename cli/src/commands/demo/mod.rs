//! `usher demo`: a cluster on loopback, in which every agent and application is a child process of this binary.

mod application;
mod keyboard;
mod layout;
mod ports;
mod processes;

use std::{process::ExitCode, time::Duration};

use tokio::{
    sync::mpsc::Receiver,
    time::{sleep, timeout},
};
use usher_client::{ApiClient, flags::HttpFlags, settings::ClientSettings};
use usher_model::api::StatusReport;
use usher_platform::process::{Signal, SignalListener, is_ignored};

use self::{layout::DemoLayout, processes::DemoProcesses};
use super::{CommandError, process_environment};
use crate::output::Output;

/// Longest time that the cluster may take to start. It usually takes less than a second.
const MAX_START_TIME: Duration = Duration::from_secs(60);
const POLL_INTERVAL: Duration = Duration::from_millis(50);
const CTRL_C_HINT: &str = "Press Ctrl-C to stop all processes and remove their data.";

/// Run a small cluster on this machine, to try failures and deploys
///
/// Starts three servers, two client agents and four HTTP services with health
/// checks, each as a process on 127.0.0.1. The first client agent serves DNS,
/// the HTTP API and the UI, so every other command works with it. In a terminal,
/// Enter restarts the processes that have exited. Ctrl-C stops all processes and
/// removes their data.
///
/// Examples:
///     usher demo
///     usher demo -http-port=9500 -dns-port=9600
#[derive(clap::Args, Debug)]
#[command(verbatim_doc_comment)]
pub struct Args {
    /// Port of the HTTP API and the UI.
    #[arg(long, value_name = "port", default_value_t = 8500, value_parser = clap::value_parser!(u16).range(1..))]
    http_port: u16,
    /// Port of DNS.
    #[arg(long, value_name = "port", default_value_t = 8600, value_parser = clap::value_parser!(u16).range(1..))]
    dns_port: u16,
    /// Run only an application at the HTTP port, which responds with this text.
    #[arg(long, hide = true)]
    application: Option<String>,
}

pub async fn run(args: &Args, out: &mut Output) -> Result<ExitCode, CommandError> {
    if let Some(text) = &args.application {
        return application::serve(args.http_port, text).await;
    }
    let mut signals = vec![Signal::Interrupt, Signal::Terminate];
    if !is_ignored(Signal::Hangup) {
        signals.push(Signal::Hangup);
    }
    let mut signals = SignalListener::listen(&signals)
        .map_err(|error| CommandError::Other(format!("Cannot listen for signals: {error}")))?;
    let (ports, _claim) = ports::find(args.http_port, args.dns_port)?;
    let layout = DemoLayout::new(args.http_port, args.dns_port, ports);
    let mut processes = DemoProcesses::new()?;
    let result = tokio::select! {
        result = supervise(&layout, &mut processes, out) => result,
        _ = signals.next() => Ok(()),
    };
    let stopped = processes.stop().await;
    result.and(stopped).map(|()| ExitCode::SUCCESS)
}

/// Starts all processes, and reports on them. Without a terminal it ends when none is left.
async fn supervise(layout: &DemoLayout, processes: &mut DemoProcesses, out: &mut Output) -> Result<(), CommandError> {
    let flags = HttpFlags { http_addr: Some(layout.http_address()), ..HttpFlags::default() };
    // The demo reports on its start as a whole, not on single requests.
    let client =
        ClientSettings::from_flags(&flags, &|_| None).and_then(ApiClient::new).map_err(CommandError::Client)?;
    for member in &layout.members {
        processes.start(member)?;
    }
    let leader = tokio::select! {
        leader = timeout(MAX_START_TIME, wait_for_leader(layout, &client)) => leader.map_err(|_| {
            CommandError::Other(format!("The cluster has not become healthy within {} s.", MAX_START_TIME.as_secs()))
        })?,
        Some((name, status)) = processes.next_exit() => {
            return Err(CommandError::Other(format!("{name} has not started ({status}):\n{}", processes.log_end(name))));
        }
    };
    // Commands in the user's shell must not go to another cluster.
    let is_default = ClientSettings::from_flags(&HttpFlags::default(), &process_environment)
        .is_ok_and(|settings| settings.address == *client.address());
    out.step(layout.describe(&leader, |name| processes.id_of(name), processes.directory(), is_default))?;
    if let Some(enter_key) = keyboard::enter_key() {
        out.step("Press Enter to restart what you have killed.")?;
        out.step(CTRL_C_HINT)?;
        return restart_on_enter(enter_key, layout, processes, out).await;
    }
    out.step(CTRL_C_HINT)?;
    while let Some((name, status)) = processes.next_exit().await {
        out.step(format!("{name} has exited ({status})."))?;
    }
    Ok(())
}

async fn restart_on_enter(
    mut enter_key: Receiver<()>,
    layout: &DemoLayout,
    processes: &mut DemoProcesses,
    out: &mut Output,
) -> Result<(), CommandError> {
    loop {
        tokio::select! {
            // A process that has exited before the key was pressed is restarted by it.
            biased;
            Some((name, status)) = processes.next_exit() => {
                out.step(format!("{name} has exited ({status}). Press Enter to restart it."))?;
            }
            Some(()) = enter_key.recv() => restart_exited(layout, processes, out)?,
            else => return Ok(()),
        }
    }
}

fn restart_exited(layout: &DemoLayout, processes: &mut DemoProcesses, out: &mut Output) -> Result<(), CommandError> {
    let exited: Vec<_> = layout.members.iter().filter(|member| processes.id_of(member.name) == 0).collect();
    if exited.is_empty() {
        out.step("No process has exited.")?;
    }
    for member in exited {
        processes.start(member)?;
        out.step(format!("Restarted {} with PID {}.", member.name, processes.id_of(member.name)))?;
    }
    Ok(())
}

/// Waits until all agents and instances are healthy, and returns the name of the leader.
async fn wait_for_leader(layout: &DemoLayout, client: &ApiClient) -> String {
    loop {
        match client.get::<StatusReport>(client.agent_request("/v1/status/problems")).await {
            Ok(report) if layout.is_ready(&report) => return report.leader,
            // Requests fail until the agent listens.
            Ok(_) | Err(_) => sleep(POLL_INTERVAL).await,
        }
    }
}
