//! The handle for an agent's work with secrets.

use std::sync::Arc;

use parking_lot::Mutex;
use usher_gossip::Gossip;

use super::rotation_steps::WaitingFor;
use crate::{context::NodeContext, role::AgentRole};

/// The secrets of an agent and its cluster. Clones share them.
#[derive(Clone)]
pub struct AgentSecrets {
    pub(super) node: Arc<NodeContext>,
    pub(super) role: AgentRole,
    pub(super) lan: Gossip,
    pub(super) wan: Option<Gossip>,
    pub(super) rotation_report: RotationReport,
}

impl AgentSecrets {
    pub(crate) fn new(role: AgentRole, lan: Gossip, wan: Option<Gossip>) -> Self {
        Self { node: role.node().clone(), role, lan, wan, rotation_report: RotationReport::default() }
    }

    /// The servers in the Raft configuration; none on a client agent.
    pub(super) fn peers(&self) -> Vec<usher_raft::RaftPeer> {
        self.role.consensus().map_or_default(|consensus| consensus.status().peers)
    }
}

/// The agents that the current phase waits for, while this server leads. Clones share it.
#[derive(Clone, Default)]
pub(super) struct RotationReport(Arc<Mutex<WaitingFor>>);

impl RotationReport {
    pub(super) fn get(&self) -> WaitingFor {
        self.0.lock().clone()
    }

    /// Returns whether nobody is waited for.
    pub(super) fn set(&self, waiting: WaitingFor) -> bool {
        let is_done = waiting.is_empty();
        *self.0.lock() = waiting;
        is_done
    }
}
