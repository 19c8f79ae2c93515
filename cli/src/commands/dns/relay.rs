//! `usher dns relay`: the processes that `usher dns install` starts on a host without a resolver.

use std::{future::pending, io, net::SocketAddr, path::PathBuf, process::ExitCode, time::Duration};

use usher_host_resolver::{
    DnsRelay, DnsRoute, DomainName, RelayPlacement, close_firewall, keep_relay_alone, keep_relay_first,
};
use usher_platform::{
    process::{Signal, SignalListener},
    service::{self, ManagerHandover, OwnState},
    user::{NeededFiles, ProcessUser},
};
use usher_telemetry::logging::{self, LogHub};

use crate::commands::{block_on, error::CommandError};

/// Signs of life that the service manager gets within its timeout.
const SIGNS_PER_TIMEOUT: u32 = 4;

/// Run the name server that 'usher dns install' sets up
///
/// Listens on 127.0.0.1:53, and sends the domains to the agent, and all other queries to the other name servers of
/// /etc/resolv.conf. You need not run it yourself.
///
/// Examples:
///     sudo usher dns relay -agent=127.0.0.1:8600 -domain=consul
#[derive(clap::Args, Debug)]
#[command(verbatim_doc_comment)]
#[command(group = clap::ArgGroup::new("task").required(true).args(["agent", "keep_first", "keep_alone", "close_firewall"]))]
pub struct Args {
    /// IP address and port of the agent's DNS.
    #[arg(long, value_name = "address")]
    agent: Option<SocketAddr>,
    /// Domain to send to the agent. Can be repeated.
    #[arg(long, value_name = "name")]
    domain: Vec<DomainName>,
    /// Also listen on 169.254.86.53:53, for this host and its containers, and use the name servers that -keep-alone hides.
    #[arg(long, requires = "agent")]
    alone: bool,
    /// Instead of answering queries, put 127.0.0.1 first whenever NetworkManager rewrites /etc/resolv.conf.
    #[arg(long)]
    keep_first: bool,
    /// Instead of answering queries, keep 169.254.86.53 the only name server in this file, and the firewall open for it.
    #[arg(long, value_name = "path")]
    keep_alone: Option<PathBuf>,
    /// Instead of answering queries, remove the firewall rules of -keep-alone.
    #[arg(long)]
    close_firewall: bool,
}

pub(super) fn run(args: Args) -> Result<ExitCode, CommandError> {
    let failed = |error: io::Error| CommandError::Other(format!("Error running the relay: {error}"));
    let handover = service::take_handover().map_err(failed)?;
    block_on(async {
        let stop = until_stopped(handover.watchdog_timeout).map_err(failed)?;
        let result = match (args.agent, &args.keep_alone) {
            (Some(server), _) => {
                let placement = if args.alone { RelayPlacement::Alone } else { RelayPlacement::First };
                serve(&DnsRoute { domains: args.domain, server }, placement, handover, stop).await
            }
            (None, Some(path)) => with_log(keep_relay_alone(path, stop)).await,
            (None, None) if args.keep_first => with_log(keep_relay_first(stop)).await,
            (None, None) => close_firewall().await.map_err(io::Error::other),
        };
        result.map(|()| ExitCode::SUCCESS).map_err(failed)
    })
}

async fn serve(
    route: &DnsRoute,
    placement: RelayPlacement,
    handover: ManagerHandover,
    stop: impl Future<Output = ()>,
) -> io::Result<()> {
    usher_agent::open_files::raise_limit();
    let sockets = handover.sockets.into_iter().map(|(_, socket)| socket).collect();
    let relay = DnsRelay::bind(route, placement, sockets).await?;
    let user = ProcessUser::NOBODY.assume(NeededFiles::default());
    with_log(async {
        // A container may have no other user than root.
        if let Err(error) = user {
            tracing::warn!(target: "agent.relay", "{error}");
        }
        service::notify(OwnState::Ready)?;
        relay.serve(stop).await
    })
    .await
}

/// The future resolves at SIGTERM, and gives the service manager signs of life until then.
fn until_stopped(watchdog_timeout: Option<Duration>) -> io::Result<impl Future<Output = ()>> {
    let mut signals = SignalListener::listen(&[Signal::Terminate])?;
    Ok(async move {
        tokio::select! {
            _ = signals.next() => {}
            () = report_liveness(watchdog_timeout) => {}
        }
    })
}

/// Never resolves. It shares its thread with the work, so it stalls when that does.
async fn report_liveness(watchdog_timeout: Option<Duration>) {
    let Some(timeout) = watchdog_timeout else { return pending().await };
    loop {
        if let Err(error) = service::notify(OwnState::Responsive) {
            tracing::warn!(target: "agent.relay", %error, "Cannot notify the service manager");
        }
        tokio::time::sleep(timeout / SIGNS_PER_TIMEOUT).await;
    }
}

/// Runs `work` with a log on standard output, for which it never waits.
async fn with_log<T>(work: impl Future<Output = io::Result<T>>) -> io::Result<T> {
    let log = LogHub::open(logging::Options { level: tracing::Level::INFO, json: false, file: None, syslog: None })?;
    log.install();
    log.release_stdout();
    let result = work.await;
    log.flush();
    result
}
