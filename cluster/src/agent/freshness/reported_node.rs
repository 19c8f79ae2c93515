//! The versions of this host's instances that other agents may have in their copies.

use std::sync::Arc;

use usher_catalog::{Lookup, NodeEntry, SubscriptionKey};
use usher_model::Service;

use crate::{agent::Inner, role::AgentRole};

/// This agent's node as the catalog has it.
#[derive(Default)]
pub(super) struct ReportedNode {
    /// The entry in the copy.
    pub(super) copied: Option<Arc<NodeEntry>>,
    /// The services that the catalog has accepted since. They are taken for passing.
    pub(super) written: Vec<Arc<Service>>,
    /// Without a copy: the services in the catalog before the start. Their health is unknown.
    pub(super) before_start: Vec<Arc<Service>>,
}

impl ReportedNode {
    pub(super) fn of<'s>(agent: &Inner, before_start: impl IntoIterator<Item = &'s Arc<Service>>) -> Self {
        let state = agent.node.catalog.state();
        let name = &agent.node.options.node_name;
        let index = match agent.role {
            AgentRole::Server(_) => state.applied_index(),
            AgentRole::Client(_) => state.subscription_index(&SubscriptionKey::node(name)).unwrap_or(0),
        };
        let copied = if let Lookup::Found(entry) = state.node_entry(name) { Some(entry.clone()) } else { None };
        let before_start = if copied.is_none() { before_start.into_iter().cloned().collect() } else { Vec::new() };
        Self { copied, written: agent.local.services_written_after(index), before_start }
    }

    /// All its services; `None` if the copy lacks the node.
    pub(super) fn services(self) -> Option<Vec<Arc<Service>>> {
        Some(self.copied?.services.iter().cloned().chain(self.written).collect())
    }
}
