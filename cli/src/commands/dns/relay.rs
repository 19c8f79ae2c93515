//! `usher dns relay`: the processes that `usher dns install` starts on a host without a resolver.

use std::{io, net::SocketAddr, process::ExitCode};

use usher_host_resolver::{DnsRelay, DnsRoute, DomainName, keep_relay_first};
use usher_platform::{
    service::{self, OwnState},
    user::{NeededFiles, ProcessUser},
};

use crate::{
    commands::{block_on, error::CommandError},
    output::Output,
};

/// Run the name server that 'usher dns install' sets up
///
/// Listens on 127.0.0.1:53, and sends the domains to the agent, and all other queries to the other name servers of
/// /etc/resolv.conf. You need not run it yourself.
///
/// Examples:
///     sudo usher dns relay -agent=127.0.0.1:8600 -domain=consul
#[derive(clap::Args, Debug)]
#[command(verbatim_doc_comment)]
pub struct Args {
    /// IP address and port of the agent's DNS.
    #[arg(long, value_name = "address", required_unless_present = "keep_first")]
    agent: Option<SocketAddr>,
    /// Domain to send to the agent. Can be repeated.
    #[arg(long, value_name = "name")]
    domain: Vec<DomainName>,
    /// Instead of answering queries, put 127.0.0.1 first whenever NetworkManager rewrites /etc/resolv.conf.
    #[arg(long, conflicts_with = "agent")]
    keep_first: bool,
}

pub(super) fn run(args: Args, out: &mut Output) -> Result<ExitCode, CommandError> {
    let Some(server) = args.agent else {
        let Err(error) = keep_relay_first();
        return Err(CommandError::Other(format!("Error updating /etc/resolv.conf: {error}")));
    };
    let failed = |error: io::Error| CommandError::Other(format!("Error serving 127.0.0.1:53: {error}"));
    service::take_handover().map_err(failed)?;
    usher_agent::open_files::raise_limit();
    block_on(async {
        let relay = DnsRelay::bind(&DnsRoute { domains: args.domain, server }).await.map_err(failed)?;
        // A container may have no other user than root.
        if let Err(error) = ProcessUser::NOBODY.assume(NeededFiles::default()) {
            out.problem(error.to_string());
        }
        service::notify(OwnState::Ready).map_err(failed)?;
        let Err(error) = relay.serve().await;
        Err(failed(error))
    })
}
