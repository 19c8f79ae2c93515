//! Addresses of other servers: from the effective configuration, or from gossip if a server has moved.
//!
//! openraft passes an address once, when it creates a client, but a server may move later. And if most servers move at
//! once, as hosts do that get new addresses at their start, there is no leader to update the configuration. Then they
//! find each other by gossip, and the first leader updates it.

use std::{collections::HashMap, sync::Arc};

use parking_lot::Mutex;

use super::types::{Membership, RaftNode};

/// Addresses of servers by Raft id. Clones share it.
#[derive(Clone, Default)]
pub(super) struct ServerLookup(Arc<Mutex<LookupState>>);

#[derive(Default)]
struct LookupState {
    configured: HashMap<u64, RaftNode>,
    /// Servers that gossip knows to be alive.
    live: Vec<RaftNode>,
    reached: HashMap<u64, String>,
}

impl ServerLookup {
    /// Takes over the servers of a configuration.
    pub(super) fn set_configured(&self, membership: &Membership) {
        let mut state = self.0.lock();
        state.configured = membership.nodes().map(|(id, server)| (*id, server.clone())).collect();
        state.resolve_all();
    }

    /// Takes over the servers that gossip knows to be alive.
    pub(super) fn set_live(&self, servers: Vec<RaftNode>) {
        let mut state = self.0.lock();
        state.live = servers;
        state.resolve_all();
    }

    /// Address of a server, if it is known.
    pub(super) fn address_of(&self, raft_id: u64) -> Option<String> {
        self.0.lock().reached.get(&raft_id).cloned()
    }
}

impl LookupState {
    fn resolve_all(&mut self) {
        let reached: HashMap<u64, String> =
            self.configured.iter().map(|(id, server)| (*id, resolve_address(server, &self.live))).collect();
        for (id, server) in &self.configured {
            let address = reached.get(id).filter(|it| **it != server.address && self.reached.get(id) != Some(*it));
            if let Some(address) = address {
                tracing::info!(
                    target: "agent.server.raft",
                    "server is reached where gossip knows it: server={id} name={} address={address} configured={}",
                    server.name, server.address
                );
            }
        }
        self.reached = reached;
    }
}

/// Resolves a server's address. Gossip's address counts if exactly one live server has the same node id, whatever
/// its name: servers may have exchanged their addresses, or have new host names in new containers.
fn resolve_address(server: &RaftNode, live: &[RaftNode]) -> String {
    #[cfg(feature = "simulation")]
    if usher_platform::simulation::Bug::ConfiguredAddresses.is_reintroduced() {
        return server.address.clone();
    }
    let is_same = |it: &&RaftNode| it.node_id.eq_ignore_ascii_case(&server.node_id);
    let mut same = live.iter().filter(is_same);
    match (same.next(), same.next()) {
        (Some(only), None) => only.address.clone(),
        _ => server.address.clone(),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn live_server(name: &str, address: &str) -> RaftNode {
        RaftNode { node_id: format!("id-of-{name}"), name: name.to_owned(), address: address.to_owned() }
    }

    #[test]
    fn a_server_that_moved_is_found_and_nobody_is_taken_for_another() {
        let server =
            RaftNode { node_id: "ID-of-a".to_owned(), name: "a".to_owned(), address: "10.0.0.1:8300".to_owned() };
        let at = |live: &[RaftNode]| resolve_address(&server, live);
        assert_eq!(at(&[]), "10.0.0.1:8300", "gossip knows nobody yet");
        assert_eq!(at(&[live_server("a", "10.0.0.9:8300"), live_server("b", "10.0.0.2:8300")]), "10.0.0.9:8300");
        assert_eq!(
            at(&[live_server("a", "10.0.0.9:8300"), live_server("b", "10.0.0.1:8300")]),
            "10.0.0.9:8300",
            "another server has its former address"
        );
        assert_eq!(
            at(&[live_server("a", "10.0.0.9:8300"), live_server("a", "10.0.0.8:8300")]),
            "10.0.0.1:8300",
            "which one is it"
        );
        let renamed = RaftNode { name: "renamed".to_owned(), ..live_server("a", "10.0.0.9:8300") };
        assert_eq!(at(&[renamed]), "10.0.0.9:8300", "it has another name");
    }
}
