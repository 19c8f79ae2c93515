//! The instances of a forward's service, as the caller finds them.

use std::net::SocketAddr;

/// An instance that connections may go to.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Instance {
    /// `HOST:PORT`. Identifies the instance, and is resolved for each connection if `addresses` is empty.
    pub name: String,
    /// Its addresses. They are tried in this order.
    pub addresses: Vec<SocketAddr>,
    /// Instances with the lowest rank that accept connections get all of them.
    pub rank: u64,
    /// Its share of the connections among instances of equal rank. With 0 it gets some only if no other instance
    /// accepts any.
    pub weight: u16,
}

/// All instances of a forward at one point in time.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct InstanceSet {
    /// Instances that connections may go to.
    pub instances: Vec<Instance>,
    /// Addresses of instances that have failed. Connections to them are closed if the options say so.
    pub failed: Vec<SocketAddr>,
    /// Why there are no instances; empty if there are some.
    pub reason: String,
}
