//! The instances of the catalog by the names under which Eureka's clients look them up.

use std::{
    collections::{BTreeMap, HashMap},
    sync::Arc,
};

use usher_catalog::{CatalogState, ServiceInstance};
use usher_model::{NodeName, ServiceId, ServiceName};

/// A field of Eureka's format, with one of its values.
pub(crate) type LookupKey = (&'static str, String);

/// The index of one version of the catalog. The default is that of an empty catalog.
#[derive(Default)]
pub(crate) struct EurekaIndex {
    pub(crate) state: Arc<CatalogState>,
    by_key: HashMap<LookupKey, InstancesByApp>,
}

type InstancesByApp = BTreeMap<(ServiceName, NodeName, ServiceId), Arc<ServiceInstance>>;

impl EurekaIndex {
    /// Advances to `state`. Only the instances that differ are read.
    pub(crate) fn update(&mut self, state: Arc<CatalogState>, keys_of: fn(&ServiceInstance) -> Vec<LookupKey>) {
        let before = std::mem::replace(&mut self.state, state.clone());
        for name in state.diff_since(&before).services {
            let [old, new] = [&before, &state]
                .map(|state| state.stored_service(&name).map_or_default(|entry| entry.instances.clone()));
            for change in new.changes_since(&old) {
                if let Some(old) = change.before() {
                    keys_of(old).iter().for_each(|key| self.remove(key, old));
                }
                if let Some(new) = change.after() {
                    for key in keys_of(new) {
                        self.by_key.entry(key).or_default().insert(place_of(new), new.clone());
                    }
                }
            }
        }
    }

    fn remove(&mut self, key: &LookupKey, instance: &ServiceInstance) {
        let Some(instances) = self.by_key.get_mut(key) else { return };
        instances.remove(&place_of(instance));
        if instances.is_empty() {
            self.by_key.remove(key);
        }
    }

    /// The instances with that key, ordered by application.
    pub(crate) fn find(&self, key: &LookupKey) -> Vec<Arc<ServiceInstance>> {
        self.by_key.get(key).into_iter().flat_map(BTreeMap::values).cloned().collect()
    }
}

fn place_of(instance: &ServiceInstance) -> (ServiceName, NodeName, ServiceId) {
    (instance.service.name.clone(), instance.node.name.clone(), instance.service.id.clone())
}
