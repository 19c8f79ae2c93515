//! Takeover of a node name by another agent: a host was reinstalled, or another host has its name.
//!
//! ```text
//!   gossip: another agent has the name ─► leader: one transaction removes the old node and adds the new one
//!                                                        ▲
//!   the new agent registers its node ─► waits for that ──┘ and continues
//!
//!   with access control: the new agent registers its node with a token that may write it ─► the same transaction
//! ```
//!
//! Gossip decides which agent has a name. The leader learns of it mostly before the new agent's first registration, at
//! times slightly later. So a registration for another agent's node waits for the leader's transaction. If none
//! follows, both agents are alive, and the catalog refuses the one that gossip does not show.

use std::time::Duration;

use super::serf_health::alive_check;
use crate::local::node::SEGMENT;
use usher_catalog::{
    Catalog, CatalogState, NodeEntry, Topic,
    command::{Command, Registration},
    model::{Node, SERF_HEALTH},
    transaction::{CatalogVerb, TxnOp},
};

/// Maximum time that a registration waits for the takeover.
const TAKEOVER_DEADLINE: Duration = Duration::from_secs(5);

/// Whether the node belongs to an agent, and to another one than that with node id `id`.
pub(super) fn is_other_agents_node(entry: &NodeEntry, id: &str) -> bool {
    #[cfg(test)]
    if usher_runtime::simulation::Bug::NamesAreKept.is_reintroduced() {
        return false;
    }
    let known = entry.node.id.as_str();
    !id.is_empty() && !known.is_empty() && !known.eq_ignore_ascii_case(id) && entry.check(SERF_HEALTH).is_some()
}

/// Removes the node with its services, checks and sessions, if it has not changed since it was read.
pub(super) fn remove_node(entry: &NodeEntry) -> TxnOp {
    let (name, modify_index) = (entry.node.name.clone(), entry.node.modify_index);
    TxnOp::Node(CatalogVerb::DeleteCas, Box::new(Node { name, modify_index, ..Node::default() }))
}

/// Delays a registration for a node that belongs to another agent, until the takeover or the deadline. Only the leader
/// waits: other servers forward the command to it.
///
/// With access control the registration itself is the takeover, as its sender may write the node: `may_take_over` says
/// so for the agent that gossip shows under that name. Then the registration is returned, for another attempt if others
/// change the node at the same time.
pub(crate) async fn await_name_takeover(
    catalog: &Catalog,
    command: &mut Command,
    leads: impl FnOnce() -> bool,
    may_take_over: impl FnOnce(&Registration) -> bool,
) -> Option<Command> {
    let name = contested_node(command, &catalog.load()).filter(|_| leads())?;
    if let Command::Register(registration) = &*command
        && !registration.skip_node_update
        && may_take_over(registration)
        && let Some(former) = catalog.load().node_entry(&name)
    {
        let mut registration = registration.clone();
        registration.checks.push(alive_check(&registration.node));
        let takeover = vec![remove_node(former), TxnOp::Register(Box::new(registration))];
        return Some(std::mem::replace(command, Command::Transaction(takeover)));
    }
    let mut node = catalog.watch(Topic::Node(name.into()));
    let takeover = async {
        while contested_node(command, &catalog.state()).is_some() {
            node.changed().await;
        }
    };
    if tokio::time::timeout(TAKEOVER_DEADLINE, takeover).await.is_err()
        && let Command::Register(registration) = command
    {
        // Check results alone skip the node, and would be stored as those of the agent that has it. With the node
        // included the catalog refuses the command.
        registration.skip_node_update = false;
    }
    None
}

/// Lower-case name of a node in `command` that belongs to another agent than the one registering it.
fn contested_node(command: &Command, state: &CatalogState) -> Option<String> {
    match command {
        Command::Register(registration) => claimed_node(registration, state),
        // A transaction that changes nodes, such as the leader's own, states whose they are.
        Command::Transaction(operations) if !operations.iter().any(|it| matches!(it, TxnOp::Node(..))) => {
            operations.iter().find_map(|operation| match operation {
                TxnOp::Register(registration) => claimed_node(registration, state),
                _ => None,
            })
        }
        _ => None,
    }
}

fn claimed_node(registration: &Registration, state: &CatalogState) -> Option<String> {
    // Only agents register a network segment.
    if registration.node_id.is_empty() || !registration.node_meta.contains_key(SEGMENT) {
        return None;
    }
    let name = registration.node.to_ascii_lowercase();
    state.node_entry(&name).is_some_and(|entry| is_other_agents_node(entry, &registration.node_id)).then_some(name)
}

#[cfg(test)]
#[path = "node_takeover_tests.rs"]
mod tests;
