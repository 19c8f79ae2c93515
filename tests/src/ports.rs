//! Finds free loopback ports for agents that run side by side.
//!
//! A port is free if both TCP and UDP can be bound on it. The range is below the kernel's ephemeral ports, so no
//! outgoing connection takes one before the agent binds it. Within this process each port is given out once. Another
//! program may still take one, so callers that start an agent retry with other ports.

use std::{
    collections::BTreeSet,
    net::{Ipv4Addr, SocketAddr, TcpListener, UdpSocket},
    sync::{Mutex, PoisonError},
};

use rand::RngExt as _;

use crate::process::CloseBarrier;

const RANGE: std::ops::Range<u16> = 20_100..31_900;
const TRIES: usize = 1_000;

static TAKEN: Mutex<BTreeSet<u16>> = Mutex::new(BTreeSet::new());

/// A port of 127.0.0.1 that is free for TCP and UDP.
pub fn free_port() -> u16 {
    let mut taken = TAKEN.lock().unwrap_or_else(PoisonError::into_inner);
    for _ in 0..TRIES {
        let port = rand::rng().random_range(RANGE);
        if taken.contains(&port) {
            continue;
        }
        if is_free((Ipv4Addr::LOCALHOST, port).into()) {
            taken.insert(port);
            return port;
        }
    }
    panic!("no free port in {TRIES} tries between {} and {}", RANGE.start, RANGE.end)
}

/// Whether both TCP and UDP can be bound at this address, also right after this call.
pub fn is_free(address: SocketAddr) -> bool {
    let barrier = CloseBarrier::before_open();
    let is_free = TcpListener::bind(address).is_ok() && UdpSocket::bind(address).is_ok();
    barrier.wait();
    is_free
}

/// The ports of one agent.
#[derive(Debug, Clone, Copy)]
pub struct Ports {
    /// DNS, UDP and TCP.
    pub dns: u16,
    /// The HTTP API.
    pub http: u16,
    /// Gossip within the datacenter.
    pub serf_lan: u16,
    /// Gossip between datacenters.
    pub serf_wan: u16,
    /// RPC between servers.
    pub server: u16,
}

impl Ports {
    /// Five free ports.
    pub fn free() -> Self {
        Self { dns: free_port(), http: free_port(), serf_lan: free_port(), serf_wan: free_port(), server: free_port() }
    }

    /// The value of the setting `ports`.
    pub fn to_setting(self) -> serde_json::Value {
        let Self { dns, http, serf_lan, serf_wan, server } = self;
        serde_json::json!({
            "dns": dns, "http": http, "serf_lan": serf_lan, "serf_wan": serf_wan, "server": server, "grpc": -1,
        })
    }
}
