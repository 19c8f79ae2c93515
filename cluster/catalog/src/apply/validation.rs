//! Validates a registration, and determines its effect on the node. Reads only.
//!
//! Clients of Consul match the texts of refusals.

use usher_model::{
    AnyCase, FoldedName, Node,
    service::meta::{MetaOwner, validate_meta},
};

use crate::{entry::NodeEntry, outcome::CommandRefusal, registration::Registration, state::CatalogState};

/// Effect of a registration on its node.
#[derive(Debug, PartialEq, Eq)]
pub(super) enum NodeAction {
    /// Leaves it unchanged.
    Keep,
    Put,
    /// Renames it: removes the node with the old name and everything on it, then adds or replaces this one.
    Rename {
        from: FoldedName,
    },
}

pub(super) fn validate_registration(
    state: &CatalogState,
    registration: &Registration,
) -> Result<NodeAction, CommandRefusal> {
    let name = registration.node.folded();
    let known = state.nodes.get(&name).map(|entry| &**entry);
    let action = validate_node(state, registration, known)?;
    if let Some(service) = &registration.service {
        validate_meta(&service.meta, MetaOwner::Instance).map_err(|reason| {
            CommandRefusal::Invalid(format!(
                "failed inserting service: Invalid Service Meta for node {} and serviceID {}: {reason}",
                registration.node, service.id
            ))
        })?;
    }
    for check in &registration.checks {
        let id = check.service_id.as_str();
        let in_registration = registration.service.as_ref().is_some_and(|service| service.id == id);
        let on_node = known.is_some_and(|entry| entry.service(id).is_some());
        if !id.is_empty() && !in_registration && !on_node {
            return Err(CommandRefusal::MissingService { node: registration.node.to_string() });
        }
    }
    Ok(action)
}

fn validate_node(
    state: &CatalogState,
    registration: &Registration,
    known: Option<&NodeEntry>,
) -> Result<NodeAction, CommandRefusal> {
    if known.is_some_and(|entry| registration.skip_node_update || registration.leaves_unchanged(&entry.node)) {
        return Ok(NodeAction::Keep);
    }
    let id = registration.node_id.as_str();
    if id.is_empty() {
        return Ok(NodeAction::Put);
    }
    let Some(from) = state.node_ids.get(&AnyCase(id)) else {
        // A live node without an id may be given one.
        if let Some(holder) = known.filter(|entry| !entry.node.id.is_empty() && is_name_reserved(entry, id)) {
            return Err(name_conflict(registration, &format!("{id:?}"), &holder.node));
        }
        return Ok(NodeAction::Put);
    };
    if *from == registration.node.folded() {
        return Ok(NodeAction::Put);
    }
    if let Some(holder) = known.filter(|entry| is_name_reserved(entry, id)) {
        return Err(name_conflict(registration, &format!("{id:?} ({})", registration.address), &holder.node));
    }
    Ok(NodeAction::Rename { from: from.clone() })
}

/// Whether the entry belongs to another node than `id` that is alive. Nodes without a passing agent check may be replaced.
fn is_name_reserved(entry: &NodeEntry, id: &str) -> bool {
    let alive = entry.has_live_host();
    alive && entry.node.id != id
}

fn name_conflict(registration: &Registration, node_id: &str, holder: &Node) -> CommandRefusal {
    CommandRefusal::Conflict(format!(
        "failed inserting node: Error while renaming Node ID: {node_id}: Node name {} is reserved by node {} with name {} ({})",
        registration.node, holder.id, holder.name, holder.address
    ))
}
