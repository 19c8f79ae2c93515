//! Commands that rest on data that was read: they are refused if that has changed since, and their author reads again.
//!
//! ```text
//!   read a state ─► derive operations from it ─► CatalogState::conditional ─► log ─► applied, or refused
//!        ▲                                                                                    │
//!        └───────────────────────── CommandRefusal::is_stale ─────────────────────────────────┘
//! ```
//!
//! Before reading again, authors wait until their catalog has the log entry that was refused ([`Catalog::wait_for_index`]):
//! that of a server that follows may be behind. Whoever may lose often to others gives up after a time, not after a number
//! of attempts.
//!
//! [`Catalog::wait_for_index`]: super::Catalog::wait_for_index
//!
//! A condition is an operation that fails the transaction it is in unless the data is as it was read, and changes nothing
//! otherwise.
//!
//! Other commands state what they rest on themselves: keys by [`KvVerb::Cas`](crate::kv::KvVerb::Cas), the settings of
//! autopilot and the DNSSEC keys by their `cas`, lock delays by the index at which they began. Tokens, policies and
//! prepared queries are written whole, and the last writer wins, as in Consul.

use std::collections::BTreeSet;

use usher_model::{Check, CheckId, Node, NodeName, Service, ServiceId};

use super::{
    command::Command,
    registration::{Deregistration, Registration},
    state::CatalogState,
    transaction::{CatalogVerb, TxnOp},
};

/// Data that a command rests on without changing it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Condition<'a> {
    /// The node with that name, its instances and their checks, or that there is none.
    Node(&'a str),
    /// All instances of the service with that name, with their checks and nodes, or that there are none.
    Service(&'a str),
}

impl CatalogState {
    /// The command that carries out `operations`, which were derived from this state. It is refused
    /// (`CommandRefusal::is_stale`) unless everything that registrations and removals among them change is still as in
    /// this state, and the data of `conditions`, too.
    ///
    /// The state has to be a complete one. Operations on keys and those with an index of their own stay as they are. What
    /// the conditions need of permissions, the operations need as well.
    pub fn conditional(&self, mut operations: Vec<TxnOp>, conditions: &[Condition<'_>]) -> Command {
        let mut builder =
            ConditionBuilder { state: self, unchanged: Vec::new(), items: Vec::new(), covered: BTreeSet::new() };
        for condition in conditions {
            match condition {
                Condition::Node(name) => builder.add_unchanged(name, ""),
                Condition::Service(name) => builder.add_unchanged("", name),
            }
        }
        for operation in &mut operations {
            match operation {
                TxnOp::Register(registration) => builder.add_registration(registration),
                TxnOp::Deregister(removal) => builder.add_removal(removal),
                _ => {}
            }
        }
        // Conditions on items may create or remove them, so those on whole nodes and services come first.
        Command::Transaction(builder.unchanged.into_iter().chain(builder.items).chain(operations).collect())
    }
}

/// An item that has its condition already: the node, the instance and the check.
type ItemKey = (NodeName, ServiceId, CheckId);

/// Collects one condition for each item that a command changes.
struct ConditionBuilder<'a> {
    state: &'a CatalogState,
    /// Conditions on whole nodes and services.
    unchanged: Vec<TxnOp>,
    /// Conditions on single items.
    items: Vec<TxnOp>,
    covered: BTreeSet<ItemKey>,
}

impl ConditionBuilder<'_> {
    fn add(&mut self, node: &str, service_id: &str, check_id: &str, condition: impl FnOnce() -> TxnOp) {
        if self.covered.insert((node.into(), service_id.into(), check_id.into())) {
            self.items.push(condition());
        }
    }

    fn add_unchanged(&mut self, node: &str, service: &str) {
        let since = self.state.client_index();
        let condition = TxnOp::Unchanged { node: node.into(), service: service.to_owned(), since };
        if !self.unchanged.contains(&condition) {
            self.unchanged.push(condition);
        }
    }

    fn add_registration(&mut self, registration: &mut Registration) {
        let id = registration.node_id.as_str();
        if let Some(holder) = self.state.node_by_id(id).filter(|holder| holder.node.id == id)
            && holder.node.name != registration.node
        {
            // That node is renamed, and everything on it removed.
            self.add_unchanged(&holder.node.name, "");
            return self.add_unchanged(&registration.node, "");
        }
        let Some(entry) = self.state.stored_node(&registration.node) else {
            // Without the node nothing is on it either.
            return self.add_unchanged(&registration.node, "");
        };
        // A registration that does not change the node must not undo a change of it, and needs no permission for it.
        registration.skip_node_update |= registration.leaves_unchanged(&entry.node);
        let Registration { node, service, checks, skip_node_update, .. } = &*registration;
        if !skip_node_update {
            self.add(node, "", "", || TxnOp::Node(CatalogVerb::Cas, Box::new(Node::clone(&entry.node))));
        }
        if let Some(service) = service {
            let id = &service.effective_id();
            let known = entry.service(id).map_or_else(
                // Index 0 stands for a missing instance. This condition creates it, and the registration adds the rest.
                || Service { modify_index: 0, ..service.clone() },
                |known| Service::clone(known),
            );
            self.add(node, id, "", || TxnOp::Service(CatalogVerb::Cas, node.clone(), Box::new(known)));
        }
        for check in checks {
            match entry.check(&check.id) {
                Some(known) => {
                    self.add(node, "", &check.id, || TxnOp::Check(CatalogVerb::Cas, Box::new(Check::clone(known))));
                }
                // Created ahead of the registration, a missing check could decide about it: one from gossip reserves the
                // node's name. So nothing else may change either, which matters little, because this is rare.
                None if check.service_id.is_empty() => self.add_unchanged(node, ""),
                // The checks of a missing instance are missing, too.
                None => {
                    if let Some(service) = entry.service(&check.service_id) {
                        self.add_unchanged("", &service.name);
                    }
                }
            }
        }
    }

    /// An item that is removed is compared by its index alone, which keeps the command small.
    fn add_removal(&mut self, removal: &Deregistration) {
        let Deregistration { node, service_id, check_id, .. } = removal;
        let Some(entry) = self.state.stored_node(node) else { return };
        if service_id.is_empty() && check_id.is_empty() {
            return self.add_unchanged(node, "");
        }
        let checks = match service_id.is_empty() {
            true => entry.check(check_id).into_iter().collect::<Vec<_>>(),
            false => entry.checks_of(service_id).collect(),
        };
        for check in checks {
            self.add(node, "", &check.id, || check_removal(check));
        }
        if !service_id.is_empty()
            && let Some(service) = entry.service(service_id)
        {
            let id = service.id.clone();
            let name = service.name.clone();
            let modify_index = service.modify_index;
            let known = Service { id, name, modify_index, ..Service::default() };
            self.add(node, service_id, "", || TxnOp::Service(CatalogVerb::DeleteCas, node.clone(), Box::new(known)));
        }
    }
}

/// Removes a check if it is still as it was read.
pub(super) fn check_removal(check: &Check) -> TxnOp {
    let Check { node, id, service_id, modify_index, .. } = check;
    let node = node.clone();
    let id = id.clone();
    let service_id = service_id.clone();
    let modify_index = *modify_index;
    TxnOp::Check(CatalogVerb::DeleteCas, Box::new(Check { node, id, service_id, modify_index, ..Check::default() }))
}
