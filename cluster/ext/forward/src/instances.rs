//! The instances of a forward's service, as the caller finds them.

use std::{collections::HashMap, net::SocketAddr};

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
    /// Each group keeps the share of its weights, however many connections it has open.
    pub group: usize,
}

/// The state of a registered instance that gets no new connections. Of two registrations with one address, the lower counts.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum UnlistedState {
    /// Nothing speaks against it: a limit leaves it out, or a check that has not run.
    Sound,
    /// A check fails.
    Failing,
    /// The name no longer stands for it.
    Left,
}

/// The place where a name finds its instances.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct InstanceOrigin {
    /// Empty if it is not known.
    pub service: String,
    /// The datacenter that the name has failed over to; empty if it has not.
    pub failover: String,
}

/// All instances of a forward at one point in time.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct InstanceSet {
    /// Instances that connections may go to.
    pub instances: Vec<Instance>,
    /// The other instances of the service, by their names: those of the name's own datacenter, and of the one of a failover.
    pub unlisted: HashMap<String, UnlistedState>,
    pub origin: InstanceOrigin,
    /// Why there are no instances; empty if there are some.
    pub reason: String,
}
