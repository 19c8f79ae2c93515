//! The critical check by which clients that know only Consul's fields see that others replace a draining instance. The
//! catalog does not store it, because it depends on the other instances.

use std::{borrow::Cow, sync::Arc};

use usher_catalog::{CatalogState, ServiceInstance, in_service::InstanceReadiness};
use usher_model::{Check, HealthStatus};

/// The instances of a response, of which those that are replaced have the check.
pub(super) fn add_to_instances<'i>(instances: &[&'i Arc<ServiceInstance>]) -> Vec<Cow<'i, ServiceInstance>> {
    let instances = instances.iter().map(|instance| &***instance);
    let best = InstanceReadiness::best(instances.clone().filter(|it| it.status != HealthStatus::Critical));
    let with_check = |instance: &'i ServiceInstance| match draining_check(instance, best) {
        Some(check) => {
            let checks = instance.checks.iter().cloned().chain([check]).collect();
            Cow::Owned(ServiceInstance { checks, status: HealthStatus::Critical, ..instance.clone() })
        }
        None => Cow::Borrowed(instance),
    };
    instances.map(with_check).collect()
}

/// Those of the whole catalog. Traefik reads the instances again only when the list of all checks differs.
pub(super) fn all(state: &CatalogState) -> impl Iterator<Item = Arc<Check>> {
    state.service_entries().flat_map(|entry| {
        let best = InstanceReadiness::best(entry.non_critical().iter().map(AsRef::as_ref));
        entry.instances.iter().filter_map(move |instance| draining_check(instance, best))
    })
}

/// `best` is the readiness of the instances in service.
fn draining_check(instance: &ServiceInstance, best: Option<InstanceReadiness>) -> Option<Arc<Check>> {
    if !InstanceReadiness::of(instance).is_replaced(best) {
        return None;
    }
    let service = &instance.service;
    let check = Check {
        node: instance.node.name.clone(),
        id: format!("_service_draining:{}", service.id).into(),
        name: "Service Draining".to_owned(),
        status: HealthStatus::Critical,
        notes: "This instance is draining, and others take its clients.".to_owned(),
        service_id: service.id.clone(),
        service_name: service.name.clone(),
        service_tags: service.tags.as_slice().into(),
        kind: "draining".into(),
        create_index: service.modify_index,
        modify_index: service.modify_index,
        ..Check::default()
    };
    Some(Arc::new(check))
}
