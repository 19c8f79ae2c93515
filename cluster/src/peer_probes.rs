//! Each server probes every voter the way it would forward a write: on a connection that it opens, with a full packet.
//! Raft's own traffic shows neither, since the leader opens its connections and heartbeats are small.

use std::{net::SocketAddr, time::Duration};

use futures_util::future::join_all;
use tokio::time::sleep;
use usher_model::STALL_TIME;
use usher_net::transport::AgentTransport;
use usher_platform::ticks::sleep_to_tick;
use usher_raft::{Consensus, ProgressReport};
use usher_rpc::{
    ServerConnections,
    message::{RpcRequest, RpcResponse},
};

const INTERVAL: Duration = Duration::from_secs(1);
const RETRY_PAUSE: Duration = Duration::from_millis(250);

/// Runs on every server, until it is dropped.
pub(crate) async fn run(consensus: Consensus, transport: AgentTransport) {
    // Behind forwarded writes, a probe would take a busy connection for a dead one.
    let connections = ServerConnections::with_short_timeouts(transport);
    loop {
        let voters = consensus.other_voters();
        consensus.retain_probes(|id| voters.iter().any(|(voter, _)| *voter == id));
        let probes = voters.iter().map(async |(id, address)| {
            loop {
                let works = consensus.record_probe(*id, probe(&connections, *address)).await;
                sleep(if works { INTERVAL } else { RETRY_PAUSE }).await;
            }
        });
        let change = async {
            while consensus.other_voters() == voters {
                sleep_to_tick(INTERVAL).await;
            }
        };
        tokio::select! {
            _ = join_all(probes), if !voters.is_empty() => {}
            () = change => {}
        }
    }
}

async fn probe(connections: &ServerConnections, server: SocketAddr) -> Option<ProgressReport> {
    connections.test_path(server);
    match connections.call_aside(server, &RpcRequest::Identify, 2 * STALL_TIME).await {
        Ok(RpcResponse::Identity(identity)) => Some(identity.progress.unwrap_or_default()),
        Err(error) if error.is_unanswered() => {
            tracing::debug!(target: "agent.server", %server, %error, "a server does not respond to a probe");
            None
        }
        // A refusal shows that the path works.
        _ => Some(ProgressReport::default()),
    }
}
