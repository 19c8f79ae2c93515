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

use std::{sync::Arc, time::Duration};

use usher_catalog::{
    Catalog, CatalogState, NodeEntry, Topic,
    command::{Command, Registration},
    transaction::{CatalogVerb, TxnOp},
};
use usher_local::node::SEGMENT;
use usher_model::{FoldedName, Node};

use super::serf_health::alive_check;

/// Maximum time that a registration waits for the takeover.
const TAKEOVER_DEADLINE: Duration = Duration::from_secs(5);

/// Whether the node belongs to an agent, and to another one than that with node id `id`.
pub(super) fn is_other_agents_node(entry: &NodeEntry, id: &str) -> bool {
    let known = &entry.node.id;
    !id.is_empty() && !known.is_empty() && known != id && entry.has_agent()
}

/// Removes the node with its services, checks and sessions, if it has not changed since it was read.
pub(super) fn remove_node(entry: &NodeEntry) -> TxnOp {
    let name = entry.node.name.clone();
    let modify_index = entry.node.modify_index;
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
    command: &mut Arc<Command>,
    leads: impl FnOnce() -> bool,
    may_take_over: impl FnOnce(&Registration) -> bool,
) -> Option<Arc<Command>> {
    let name = contested_node(command, &catalog.load()).filter(|_| leads())?;
    if let Command::Register(registration) = &**command
        && !registration.skip_node_update
        && may_take_over(registration)
        && let Some(former) = catalog.load().stored_node(&name)
    {
        let mut registration = registration.clone();
        registration.checks.push(alive_check(&registration.node));
        let takeover = vec![remove_node(former), TxnOp::Register(Box::new(registration))];
        return Some(std::mem::replace(command, Arc::new(Command::Transaction(takeover))));
    }
    let mut node = catalog.watch(Topic::Node(name));
    let takeover = async {
        while contested_node(command, &catalog.state()).is_some() {
            node.changed().await;
        }
    };
    if tokio::time::timeout(TAKEOVER_DEADLINE, takeover).await.is_err()
        && let Command::Register(registration) = Arc::make_mut(command)
    {
        // Check results alone skip the node, and would be stored as those of the agent that has it. With the node
        // included the catalog refuses the command.
        registration.skip_node_update = false;
    }
    None
}

/// Name of a node in `command` that belongs to another agent than the one registering it.
fn contested_node(command: &Command, state: &CatalogState) -> Option<FoldedName> {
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

fn claimed_node(registration: &Registration, state: &CatalogState) -> Option<FoldedName> {
    // Only agents register a network segment.
    if registration.node_id.is_empty() || !registration.node_meta.contains_key(SEGMENT) {
        return None;
    }
    let name = registration.node.folded();
    state.stored_node(&name).is_some_and(|entry| is_other_agents_node(entry, &registration.node_id)).then_some(name)
}

#[cfg(test)]
mod tests {

    //! Registrations before the leader knows of a takeover, and by hosts that have lost their name.

    use std::{collections::BTreeMap, sync::Arc};

    use usher_model::SERF_HEALTH;

    use usher_catalog::ChangeSet;
    use usher_model::{Check, HealthStatus};

    use super::*;

    fn registration(id: &str, checks: Vec<Check>) -> Registration {
        Registration {
            node_id: id.into(),
            node: "Web".into(),
            address: "10.0.0.1".to_owned(),
            node_meta: BTreeMap::from([(SEGMENT.to_owned(), String::new())]),
            checks,
            ..Registration::default()
        }
    }

    /// Creates a catalog in which the agent with id `old` has the name.
    fn catalog() -> Arc<Catalog> {
        let catalog = Arc::new(Catalog::default());
        let alive = Check { id: SERF_HEALTH.into(), status: HealthStatus::Passing, ..Check::default() };
        publish(&catalog, 1, Command::Register(registration("old", vec![alive])));
        catalog
    }

    fn publish(catalog: &Catalog, index: u64, command: Command) {
        let (mut state, mut changes) = (CatalogState::clone(&catalog.state()), ChangeSet::default());
        state.apply(index, command, &mut changes).unwrap();
        catalog.publish(state, changes);
    }

    #[test]
    fn registrations_for_another_agents_node_are_recognised() {
        let (catalog, by_hand) =
            (catalog(), Registration { node_meta: BTreeMap::new(), ..registration("new", Vec::new()) });
        let in_transaction = |it| Command::Transaction(vec![TxnOp::Register(Box::new(it))]);
        let contested = |command| contested_node(&command, &catalog.state()).is_some();
        assert!(contested(Command::Register(registration("new", Vec::new()))));
        assert!(contested(in_transaction(registration("new", Vec::new()))));
        for own in [registration("OLD", Vec::new()), by_hand] {
            assert!(!contested(Command::Register(own.clone())) && !contested(in_transaction(own)));
        }
        let removal = remove_node(catalog.state().stored_node("web").unwrap());
        assert!(!contested(Command::Transaction(vec![
            removal,
            TxnOp::Register(Box::new(registration("new", vec![])))
        ])));
    }

    #[tokio::test(start_paused = true)]
    async fn a_registration_waits_for_the_takeover() {
        let catalog = catalog();
        let mut command =
            Arc::new(Command::Register(Registration { skip_node_update: true, ..registration("new", Vec::new()) }));
        await_name_takeover(&catalog, &mut command, || false, |_| true).await;
        let before = command.clone();
        let leader = catalog.clone();
        let takeover = tokio::spawn(async move {
            tokio::time::sleep(TAKEOVER_DEADLINE / 2).await;
            let entry = leader.state().stored_node("web").unwrap().clone();
            publish(&leader, 2, Command::Transaction(vec![remove_node(&entry)]));
        });
        await_name_takeover(&catalog, &mut command, || true, |_| false).await;
        assert!(takeover.is_finished() && command == before);
    }

    #[tokio::test(start_paused = true)]
    async fn results_of_a_host_that_lost_its_name_are_not_taken_for_the_others() {
        let catalog = catalog();
        let mut command =
            Arc::new(Command::Register(Registration { skip_node_update: true, ..registration("new", Vec::new()) }));
        await_name_takeover(&catalog, &mut command, || true, |_| false).await;
        let mut state = CatalogState::clone(&catalog.state());
        state.apply(2, Arc::unwrap_or_clone(command), &mut ChangeSet::default()).unwrap_err();
    }

    #[tokio::test(start_paused = true)]
    async fn with_access_control_the_registration_of_the_node_is_the_takeover() {
        let catalog = catalog();
        let mut command = Arc::new(Command::Register(registration("new", Vec::new())));
        await_name_takeover(&catalog, &mut command, || true, |registration| registration.node_id == "new").await;
        publish(&catalog, 2, Arc::unwrap_or_clone(command));
        let state = catalog.state();
        let entry = state.stored_node("web").unwrap();
        assert_eq!(entry.node.id, "new");
        assert!(entry.host_check().is_some_and(|check| check.status == HealthStatus::Passing));
    }
}
