//! Applies transactions.
//!
//! They run on a copy of the state, which is cheap because it shares everything. The copy replaces the state only if
//! every operation succeeds. After a failure the others still run, so that the client gets all errors at once. Each
//! operation sees the effects of those before it.

use usher_model::{AnyCase, Check, Node, NodeName, Service};

use super::{
    kv,
    registration::{deregister, register},
};
use crate::{
    outcome::{CommandOutcome, CommandRefusal, FailedOperation, OperationResult},
    registration::{Deregistration, Registration},
    state::CatalogState,
    transaction::{CatalogVerb, TxnOp},
    watch::ChangeSet,
};

impl CatalogState {
    /// Runs operations that only read, on this version of the state.
    pub fn execute_reads(&self, operations: Vec<TxnOp>) -> CommandOutcome {
        debug_assert!(operations.iter().all(TxnOp::is_read_only), "what changes something goes through the log");
        apply(&mut self.clone(), 0, operations, &mut ChangeSet::default())
    }
}

/// Applies all operations at Raft index `index`, or refuses them and changes nothing.
pub(crate) fn apply(
    state: &mut CatalogState,
    index: u64,
    operations: Vec<TxnOp>,
    changes: &mut ChangeSet,
) -> CommandOutcome {
    let mut next = state.clone();
    let mut touched = ChangeSet::default();
    let mut results = Vec::new();
    let mut failed = Vec::new();
    for (position, operation) in operations.into_iter().enumerate() {
        match apply_operation(&mut next, index, operation, &mut touched) {
            Ok(found) => results.extend(found),
            Err(refusal) => failed.push(FailedOperation::of(position, &refusal)),
        }
    }
    if !failed.is_empty() {
        return Err(CommandRefusal::Transaction(failed));
    }
    *state = next;
    changes.merge(touched);
    Ok(results)
}

fn apply_operation(state: &mut CatalogState, index: u64, operation: TxnOp, changes: &mut ChangeSet) -> CommandOutcome {
    match operation {
        TxnOp::Key(operation) => kv::apply(state, index, operation, changes),
        TxnOp::Node(verb, node) => apply_to_node(state, index, verb, *node, changes),
        TxnOp::Service(verb, node, service) => apply_to_service(state, index, verb, node, *service, changes),
        TxnOp::Check(verb, check) => apply_to_check(state, index, verb, *check, changes),
        TxnOp::Register(registration) => register(state, index, *registration, changes),
        TxnOp::Deregister(deregistration) => {
            deregister(state, index, &deregistration, changes);
            Ok(Vec::new())
        }
        TxnOp::Unchanged { node, service, since } => {
            let node = if node.is_empty() { 0 } else { state.node(&node).index };
            let service = if service.is_empty() { 0 } else { state.service(&service).index };
            if node.max(service) > since {
                return Err(CommandRefusal::Stale);
            }
            Ok(Vec::new())
        }
    }
}

fn apply_to_node(
    state: &mut CatalogState,
    index: u64,
    verb: CatalogVerb,
    node: Node,
    changes: &mut ChangeSet,
) -> CommandOutcome {
    let name = node.name.clone();
    let find = |state: &CatalogState| state.nodes.get(&AnyCase(&name)).map(|entry| entry.node.clone());
    let item = format!("node {name:?}");
    let known = find(state);
    match check_verb(verb, known.as_ref().map(|node| node.modify_index), node.modify_index, &item)? {
        VerbAction::Read => {}
        VerbAction::Write => {
            let registration = Registration {
                node_id: node.id,
                node: node.name,
                address: node.address,
                datacenter: node.datacenter,
                tagged_addresses: node.tagged_addresses,
                node_meta: node.meta,
                ..Registration::default()
            };
            register(state, index, registration, changes)?;
        }
        VerbAction::Remove => {
            deregister(state, index, &Deregistration { node: name, ..Deregistration::default() }, changes);
            return Ok(Vec::new());
        }
    }
    Ok(find(state).map(OperationResult::Node).into_iter().collect())
}

fn apply_to_service(
    state: &mut CatalogState,
    index: u64,
    verb: CatalogVerb,
    node: NodeName,
    service: Service,
    changes: &mut ChangeSet,
) -> CommandOutcome {
    let id = service.effective_id();
    let find = |state: &CatalogState| state.nodes.get(&AnyCase(&node))?.service(&id).cloned();
    let item = format!("service {id:?} on node {node:?}");
    let known = find(state);
    match check_verb(verb, known.as_ref().map(|service| service.modify_index), service.modify_index, &item)? {
        VerbAction::Read => {}
        VerbAction::Write => {
            let registration = registration_for_node(state, &node)?;
            register(state, index, Registration { service: Some(service), ..registration }, changes)?;
        }
        VerbAction::Remove => {
            let service = Deregistration { node, service_id: id, ..Deregistration::default() };
            deregister(state, index, &service, changes);
            return Ok(Vec::new());
        }
    }
    Ok(find(state).map(OperationResult::Service).into_iter().collect())
}

fn apply_to_check(
    state: &mut CatalogState,
    index: u64,
    verb: CatalogVerb,
    check: Check,
    changes: &mut ChangeSet,
) -> CommandOutcome {
    let node = check.node.clone();
    let id = check.id.clone();
    let find = |state: &CatalogState| state.nodes.get(&AnyCase(&node))?.check(&id).cloned();
    let item = format!("check {id:?} on node {node:?}");
    let known = find(state);
    match check_verb(verb, known.as_ref().map(|check| check.modify_index), check.modify_index, &item)? {
        VerbAction::Read => {}
        VerbAction::Write => {
            let registration = registration_for_node(state, &node)?;
            let service = &check.service_id;
            let has_service = state.nodes.get(&AnyCase(&node)).is_some_and(|entry| entry.service(service).is_some());
            if !service.is_empty() && !has_service {
                return Err(CommandRefusal::Outdated("Missing service registration".to_owned()));
            }
            register(state, index, Registration { checks: vec![check], ..registration }, changes)?;
        }
        VerbAction::Remove => {
            let check = Deregistration { node, check_id: id, ..Deregistration::default() };
            deregister(state, index, &check, changes);
            return Ok(Vec::new());
        }
    }
    Ok(find(state).map(OperationResult::Check).into_iter().collect())
}

/// A registration that leaves the node itself unchanged.
fn registration_for_node(state: &CatalogState, node: &str) -> Result<Registration, CommandRefusal> {
    if !state.nodes.contains_key(&AnyCase(node)) {
        return Err(CommandRefusal::Outdated("Missing node registration".to_owned()));
    }
    Ok(Registration { node: node.into(), skip_node_update: true, ..Registration::default() })
}

/// The action to take once a verb's conditions are met.
enum VerbAction {
    Read,
    Write,
    Remove,
}

/// Checks the conditions of `verb` for an item last changed at `known` (`None`: it does not exist). `wanted` is the
/// index the client gave.
fn check_verb(verb: CatalogVerb, known: Option<u64>, wanted: u64, item: &str) -> Result<VerbAction, CommandRefusal> {
    let outdated = |verb: &str| Err(CommandRefusal::Outdated(format!("failed to {verb} {item}, index is stale")));
    match verb {
        CatalogVerb::Get if known.is_none() => Err(CommandRefusal::Unmet(format!("{item} doesn't exist"))),
        CatalogVerb::Get => Ok(VerbAction::Read),
        CatalogVerb::Cas if known.unwrap_or_default() != wanted => outdated("set"),
        CatalogVerb::Set | CatalogVerb::Cas => Ok(VerbAction::Write),
        CatalogVerb::DeleteCas if known != Some(wanted) => outdated("delete"),
        CatalogVerb::Delete | CatalogVerb::DeleteCas => Ok(VerbAction::Remove),
    }
}
