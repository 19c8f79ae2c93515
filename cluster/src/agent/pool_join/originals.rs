//! Reports originals that run beside their copies. If all servers were copied, each side has a leader and misses nothing, so
//! no join makes them meet.
//!
//! The former servers are asked, but not joined: while one of them restarts, a join would link the two pools.

use std::{net::SocketAddr, time::Duration};

use futures_util::future::join_all;
use tokio::time::sleep;
use usher_gossip::Gossip;
use usher_platform::conditions::{ConditionKind, ConditionRegistry};

use super::missing::live_servers;

const SUBJECT: &str = "former servers";

/// Asks the servers that have vanished without leaving, at each `interval`.
pub(super) async fn watch(gossip: &Gossip, conditions: &ConditionRegistry, interval: Duration) -> ! {
    loop {
        sleep(interval).await;
        let mut former = gossip.known_peers().servers;
        former.retain(|server| live_servers(&gossip.members()).all(|live| live.gossip_address() != server.address));
        let found = join_all(former.iter().map(|server| describe_original(gossip, server.address))).await;
        conditions.set(ConditionKind::DuplicateNode, SUBJECT, found.into_iter().flatten().next());
    }
}

/// Describes the agent at `address` if it has the node id of a live server with another name.
async fn describe_original(gossip: &Gossip, address: SocketAddr) -> Option<String> {
    // Usually nothing responds there.
    let original = gossip.identify(address).await.ok()?;
    let members = gossip.members();
    let copy = live_servers(&members).find(|server| server.id() == original.node_id && server.name != original.name)?;
    Some(format!("{} at {address} has the node ID of {}", original.name, copy.name))
}
