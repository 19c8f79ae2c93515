//! Finds instances that lead back to their forward, so that each connection would cause another one. Pure: `is_own` tells
//! whether an address is one of this host.
//!
//! Forwarded bytes have no room for a count of hops. Loops within the process are known from its forwards; those between
//! hosts are inferred from a forward that is registered as an instance of its own name.
//!
//! Other loops between hosts, such as those through two names, end at the limit of connections of one forward.

use std::{
    collections::{BTreeMap, HashSet},
    net::{IpAddr, SocketAddr},
};

use usher_model::forward::ListenAddress;

use crate::Instance;

/// The addresses that each forward of the process connects to. They never form a cycle.
#[derive(Default)]
pub(crate) struct ForwardGraph(BTreeMap<ListenAddress, Vec<SocketAddr>>);

impl ForwardGraph {
    /// Removes the instances that lead back to the forward at `listen`, directly or through other forwards, and records
    /// the rest.
    pub(crate) fn remove_loops(
        &mut self,
        listen: &ListenAddress,
        instances: &mut Vec<Instance>,
        is_own: impl Fn(SocketAddr) -> bool + Copy,
    ) {
        let reaches =
            |addresses: &[SocketAddr], to: &ListenAddress| addresses.iter().any(|it| to.receives(*it, is_own));
        let mut leading_back = vec![listen];
        let mut at = 0;
        while let Some(&next) = leading_back.get(at) {
            for (other, addresses) in self.0.iter().filter(|(other, _)| other.is_udp() == listen.is_udp()) {
                if reaches(addresses, next) && !leading_back.contains(&other) {
                    leading_back.push(other);
                }
            }
            at += 1;
        }
        instances.retain(|instance| !leading_back.iter().any(|forward| reaches(&instance.addresses, forward)));
        self.0.insert(listen.clone(), instances.iter().flat_map(|it| it.addresses.iter().copied()).collect());
    }

    /// Forgets a forward that is closed, or has another target.
    pub(crate) fn remove(&mut self, listen: &ListenAddress) {
        self.0.remove(listen);
    }
}

/// The hosts of the other instances of a forward that is an instance itself. These may be forwards as well.
#[derive(Default)]
pub(crate) struct PeerHosts {
    hosts: HashSet<IpAddr>,
    /// The port of the forward.
    port: Option<u16>,
}

impl PeerHosts {
    /// Empty unless the forward at `listen` is among its `instances`.
    pub(crate) fn new(
        listen: &ListenAddress,
        instances: &[Instance],
        is_own: impl Fn(SocketAddr) -> bool + Copy,
    ) -> Self {
        let addresses = || instances.iter().flat_map(|instance| instance.addresses.iter().copied());
        if !addresses().any(|address| listen.receives(address, is_own)) {
            return Self::default();
        }
        let hosts = addresses().filter(|address| !is_own(*address)).map(|address| address.ip()).collect();
        Self { hosts, port: listen.port() }
    }

    /// Whether a connection from `client` may have come from a forward, and `instance` may be one: it is on the client's
    /// host, or has the port of this forward on another one.
    pub(crate) fn may_loop(&self, client: Option<SocketAddr>, instance: &Instance) -> bool {
        let Some(client) = client.map(|it| it.ip()).filter(|client| self.hosts.contains(client)) else { return false };
        instance
            .addresses
            .iter()
            .any(|it| it.ip() == client || Some(it.port()) == self.port && self.hosts.contains(&it.ip()))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn is_own(address: SocketAddr) -> bool {
        address.ip() == IpAddr::from([10, 0, 0, 1])
    }

    fn instances(addresses: &[&str]) -> Vec<Instance> {
        let instance = |it: &&str| Instance {
            name: (*it).to_owned(),
            addresses: vec![it.parse().unwrap()],
            rank: 1,
            weight: 1,
            group: 0,
        };
        addresses.iter().map(instance).collect()
    }

    #[test]
    fn chains_of_forwards_stay_and_the_step_that_closes_a_loop_is_removed() {
        let mut graph = ForwardGraph::default();
        let mut kept = |listen: &str, addresses: &[&str]| {
            let mut instances = instances(addresses);
            graph.remove_loops(&listen.parse().unwrap(), &mut instances, is_own);
            instances.into_iter().map(|it| it.name).collect::<Vec<_>>()
        };
        assert_eq!(kept("0.0.0.0:1", &["10.0.0.1:1", "10.0.0.1:2"]), ["10.0.0.1:2"]);
        assert_eq!(kept("0.0.0.0:2", &["10.0.0.1:3"]), ["10.0.0.1:3"]);
        assert_eq!(kept("0.0.0.0:3", &["10.0.0.1:1", "10.0.0.2:1"]), ["10.0.0.2:1"]);
        assert_eq!(kept("udp://0.0.0.0:3", &["10.0.0.1:1"]), ["10.0.0.1:1"]);
        assert!(kept("0.0.0.0:1", &[]).is_empty());
        assert_eq!(kept("0.0.0.0:3", &["10.0.0.1:1"]), ["10.0.0.1:1"], "the loop is open");
    }

    #[test]
    fn a_connection_from_a_peer_goes_to_no_further_peer() {
        let all = instances(&["10.0.0.1:80", "10.0.0.2:81", "10.0.0.3:80", "10.0.0.4:8080"]);
        let barred = |listen: &str, client: &str| {
            let peers = PeerHosts::new(&listen.parse().unwrap(), &all, is_own);
            all.iter()
                .filter(|it| peers.may_loop(client.parse().ok(), it))
                .map(|it| it.name.as_str())
                .collect::<Vec<_>>()
        };
        assert_eq!(barred("0.0.0.0:80", "10.0.0.2:5555"), ["10.0.0.2:81", "10.0.0.3:80"]);
        assert!(barred("0.0.0.0:80", "10.0.0.1:5555").is_empty(), "a client on this host");
        assert!(barred("0.0.0.0:80", "10.0.0.9:5555").is_empty(), "a client without an instance");
        assert!(barred("0.0.0.0:81", "10.0.0.2:5555").is_empty(), "the forward is no instance");
    }
}
