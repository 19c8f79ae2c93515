//! The allowed namespaces that are missing or cannot be read. The instances of a forbidden one stay, and drain once they
//! have expired. Pure.

use std::{collections::BTreeMap, time::Duration};

use tokio::time::Instant;
use usher_model::Service;

use super::{
    catalog_instance::CatalogInstance,
    cluster_state::RegisteredInstances,
    service_instances::{id_prefix, service_of},
};
use crate::instance::InstanceGroup;

/// The forbidden namespaces, each with the time of its first refusal and the last reason.
#[derive(Default)]
pub(super) struct ForbiddenNamespaces(BTreeMap<String, (Instant, String)>);

impl ForbiddenNamespaces {
    /// Takes the result of a list.
    pub(super) fn record(&mut self, namespace: &str, refusal: Option<String>, now: Instant) {
        let since = self.0.remove(namespace).map_or(now, |(since, _)| since);
        self.0.extend(refusal.map(|reason| (namespace.to_owned(), (since, reason))));
    }

    pub(super) fn contains(&self, namespace: &str) -> bool {
        self.0.contains_key(namespace)
    }

    /// A group for each of these namespaces, and one for each Service that is registered from them.
    pub(super) fn groups(
        &self,
        registered: RegisteredInstances<'_>,
        expire_after: Option<Duration>,
        now: Instant,
    ) -> Vec<InstanceGroup<CatalogInstance>> {
        let instances = if self.0.is_empty() { Vec::new() } else { registered("") };
        let mut services: BTreeMap<String, Option<Vec<CatalogInstance>>> = BTreeMap::new();
        for instance in &instances {
            let Some((namespace, name)) = service_of(&instance.service.id) else { continue };
            let Some((since, _)) = self.0.get(namespace) else { continue };
            let group = services.entry(id_prefix(namespace, name)).or_default();
            if expire_after.is_some_and(|limit| now - *since >= limit) {
                let service = Service { draining: true, ..instance.service.clone() };
                group.get_or_insert_default().push(CatalogInstance { service, is_passing: instance.is_passing });
            }
        }
        let services =
            services.into_iter().map(|(id_prefix, instances)| InstanceGroup { id_prefix, instances, problem: None });
        let problems =
            self.0.iter().map(|(name, (_, reason))| namespace_group(name, Some(&format!("is skipped: {reason}"))));
        services.chain(problems).collect()
    }
}

/// The group that carries the problem of a namespace. It has no instances.
pub(super) fn namespace_group(namespace: &str, problem: Option<&str>) -> InstanceGroup<CatalogInstance> {
    let problem = problem.map(|problem| format!("Namespace {namespace} {problem}"));
    InstanceGroup { id_prefix: id_prefix(namespace, ""), instances: Some(Vec::new()), problem }
}
