//! The critical check by which clients that know only Consul's fields see that others replace an instance, which drains, has
//! no share, or is on a silent host.
//!
//! The catalog does not store it, because it depends on the other instances.

use std::{borrow::Cow, sync::Arc};

use usher_catalog::{CatalogState, ServiceInstance, in_service::ExclusionReason, service_verdict::ServiceVerdict};
use usher_model::{Check, HealthStatus};

/// An instance as a response has it: with the check if it is replaced.
pub(super) fn apply_verdict<'i>(
    instance: &'i ServiceInstance,
    verdict: &ServiceVerdict<'_>,
) -> Cow<'i, ServiceInstance> {
    match replacement_check(instance, verdict) {
        Some(check) => {
            let checks = Vec::from_iter(instance.checks.iter().cloned().chain([check])).into();
            Cow::Owned(ServiceInstance { checks, status: HealthStatus::Critical, ..instance.clone() })
        }
        None => Cow::Borrowed(instance),
    }
}

/// Those of the whole catalog. Traefik reads the instances again only when the list of all checks differs.
pub(super) fn all(state: &CatalogState) -> impl Iterator<Item = Arc<Check>> {
    state.service_entries().flat_map(|entry| {
        let verdict = state.list_verdict(entry.name(), &[], entry.instances.iter().map(AsRef::as_ref));
        entry.instances.iter().filter_map(move |instance| replacement_check(instance, &verdict))
    })
}

fn replacement_check(instance: &ServiceInstance, verdict: &ServiceVerdict<'_>) -> Option<Arc<Check>> {
    let (kind, name, notes) = match verdict.replacement_reason(instance)? {
        ExclusionReason::NoShare => ("traffic", "Service Traffic", "The traffic rule gives this instance no share."),
        ExclusionReason::SilentHost => {
            ("silent", "Host Silent", "Its host does not respond, and those of other instances do.")
        }
        _ => ("draining", "Service Draining", "This instance is draining, and others take its clients."),
    };
    let service = &instance.service;
    let check = Check {
        node: instance.node.name.clone(),
        id: format!("_service_{kind}:{}", service.id).into(),
        name: name.to_owned(),
        status: HealthStatus::Critical,
        notes: notes.to_owned(),
        service_id: service.id.clone(),
        service_name: service.name.clone(),
        service_tags: service.tags.as_slice().into(),
        kind: kind.into(),
        create_index: service.modify_index,
        modify_index: service.modify_index,
        ..Check::default()
    };
    Some(Arc::new(check))
}
