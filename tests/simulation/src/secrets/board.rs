//! Shared state of hosts and driver. A simulation has one thread, so a plain cell is enough.

use std::{
    cell::RefCell,
    collections::{BTreeMap, BTreeSet},
    fmt::Display,
    time::Duration,
};

use usher_catalog::CatalogState;
use usher_cluster::agent::Agent;
use usher_telemetry::audit::AuditLog;

use super::operator::OperatorAction;
use crate::faults::Host;

/// Servers come first.
pub(super) const SERVERS: usize = 3;
pub(super) const HOSTS: usize = 7;

#[derive(Default)]
pub(super) struct SecretsBoard {
    pub(super) now: Duration,
    pub(super) agents: BTreeMap<Host, Agent>,
    /// Actions that servers are to take.
    pub(super) actions: Vec<(Host, OperatorAction)>,
    /// The ticket in the configuration of each host.
    pub(super) tickets: BTreeMap<Host, String>,
    /// Hosts whose agents are to leave, and to start again.
    pub(super) stopping: BTreeSet<Host>,
    pub(super) restarts: Vec<Host>,
    /// Hosts that an operator has tried to revoke.
    pub(super) suspects: BTreeSet<Host>,
    /// Hosts that are revoked from this index on, and have got no ticket since.
    pub(super) revoked: BTreeMap<Host, u64>,
    /// Number of tickets that were asked for. Revocations that overlap one are not judged.
    pub(super) admissions: u32,
    /// Number of rotations that may have begun.
    pub(super) rotations: u32,
    /// The audit log of each process that a host has had.
    pub(super) audit_logs: BTreeMap<Host, Vec<AuditLog>>,
    /// Whether faults happen, and clients write.
    pub(super) is_storm: bool,
    pub(super) snapshots: Vec<CatalogState>,
    /// Numbers of the actions that have succeeded.
    pub(super) done: BTreeMap<String, u32>,
    pub(super) violations: Vec<String>,
    pub(super) trace: Vec<String>,
}

thread_local! {
    static BOARD: RefCell<SecretsBoard> = RefCell::default();
}

pub(super) fn board<T>(look: impl FnOnce(&mut SecretsBoard) -> T) -> T {
    BOARD.with_borrow_mut(look)
}

pub(super) fn name(host: Host) -> String {
    format!("node-{host}")
}

impl SecretsBoard {
    pub(super) fn note(&mut self, text: impl Display) {
        tracing::info!(target: "simulation", "{text}");
        self.trace.push(format!("{:?} {text}", self.now));
    }

    /// Forgets the process of a host. The caller drops its agent.
    pub(super) fn host_ends(&mut self, host: Host) -> Option<Agent> {
        self.stopping.remove(&host);
        self.actions.retain(|(server, _)| *server != host);
        self.agents.remove(&host)
    }
}
