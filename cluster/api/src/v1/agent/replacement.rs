//! Describes what a registration does to an instance with the same ID. Pure.

use std::collections::HashSet;

use usher_local::{LocalState, declared_checks, defined_id};
use usher_model::{Check, Service, ServiceDefinition};

/// A sentence for an instance that had another name, address or port, and one for its checks that the definition lacks.
pub(super) fn describe(definition: &ServiceDefinition, before: &LocalState, after: &LocalState) -> Vec<String> {
    let id = &definition.effective_id();
    let Some(former) = before.service(id) else { return Vec::new() };
    let mut sentences = Vec::new();
    if after
        .service(id)
        .is_some_and(|it| (&it.name, &it.address, it.port) != (&former.name, &former.address, former.port))
    {
        sentences.push(describe_former(former));
    }
    let declared: HashSet<_> = declared_checks(definition).into_iter().map(|spec| spec.id).collect();
    let is_declared = |check: &Check| declared.contains(&check.id) || declared.contains(&defined_id(&check.id, id));
    let own = before.checks.iter().filter(|(_, check)| check.service_id == former.id);
    let omitted = own.filter(|(_, check)| !is_declared(check) && !check.is_maintenance());
    let (kept, removed): (Vec<_>, Vec<_>) = omitted.map(|(id, _)| id).partition(|id| after.checks.contains_key(*id));
    if !kept.is_empty() {
        sentences.push(format!("Kept checks that the definition lacks (-replace-checks removes them): {kept:?}"));
    }
    if !removed.is_empty() {
        sentences.push(format!("Removed checks: {removed:?}"));
    }
    sentences
}

fn describe_former(Service { id, name, address, port, .. }: &Service) -> String {
    let address = if address.is_empty() { "the node's address" } else { address };
    format!(
        "Replaced the instance {id:?} of {name:?} ({address}, port {port}). A second instance needs an ID of its own."
    )
}
