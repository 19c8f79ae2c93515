//! The difference between two snapshots of a subscription. A server sends it instead of the later.

use std::{collections::HashSet, sync::Arc};

use serde::{Deserialize, Serialize};
use usher_model::{CheckId, NodeName, ServiceId};

use crate::{
    acl::{AclRecordId, ReplicatedAcl},
    entry::{ItemChange, NodeEntry, ServiceInstance},
    service_names::{NameChange, ServiceNames},
    subscription::SubscriptionSnapshot,
};

/// The items of a snapshot that the next one lacks.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct RemovedItems {
    /// Instances of a service, each by node and id.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    instances: Vec<(NodeName, ServiceId)>,
    /// Instances of a service, each by its hash.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    hashes: Vec<u64>,
    /// Ids of a node's instances.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    services: Vec<ServiceId>,
    /// Ids of a node's checks.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    checks: Vec<CheckId>,
    /// Names of services.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    names: Vec<String>,
    /// Policies, roles and tokens.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    acl: Vec<AclRecordId>,
}

impl SubscriptionSnapshot {
    /// Whether the next snapshot may be sent as its changes: this one has a service, a node, service names or ACLs.
    pub fn is_base_for_changes(&self) -> bool {
        matches!(self, Self::Service { .. } | Self::Node { .. } | Self::Services(_) | Self::Access(_))
            && !self.is_absent()
    }

    /// A hash of each instance, if this is a service. Every version of Usher computes the same for the same encoding.
    pub fn instance_hashes(&self) -> impl Iterator<Item = u64> {
        let instances = if let Self::Service { instances, .. } = self { Some(instances) } else { None };
        instances.into_iter().flat_map(|instances| instances.hashed().map(|(_, hash)| hash))
    }

    /// The sum of these hashes, if there are any. Snapshots with the same one are the same base for changes.
    pub fn instance_checksum(&self) -> Option<u64> {
        self.instance_hashes().reduce(u64::wrapping_add)
    }

    /// The digest that 0.7.0 uses in place of [`Self::instance_checksum`].
    pub fn instance_digest(&self) -> Option<u64> {
        match self {
            Self::Service { instances, .. } if !instances.is_empty() => Some(instances.digest()),
            _ => None,
        }
    }

    /// This snapshot with only the items that are new or changed since `earlier`, and the items that are gone. `None` for
    /// kinds that are always sent whole, and for what appears or disappears.
    pub fn changes_since(&self, earlier: &Self) -> Option<(Self, RemovedItems)> {
        if !self.is_base_for_changes() || !earlier.is_base_for_changes() {
            return None;
        }
        let mut removed = RemovedItems::default();
        let changed = match (self, earlier) {
            (Self::Service { instances, .. }, Self::Service { instances: old, .. }) => {
                let key_of = |it: &ServiceInstance| (it.node.name.clone(), it.service.id.clone());
                self.with_instances(split(instances.changes_since(old), &mut removed.instances, key_of))?
            }
            (&Self::Node { node: Some(ref new), index, checks_index, below }, Self::Node { node: Some(old), .. }) => {
                let services =
                    split(new.services.changes_since(&old.services), &mut removed.services, |it| it.id.clone());
                let checks = split(new.checks.changes_since(&old.checks), &mut removed.checks, |it| it.id.clone());
                let node = Some(Box::new(NodeEntry::new(new.node.clone(), services, checks)));
                Self::Node { node, index, checks_index, below }
            }
            (Self::Services(names), Self::Services(old)) => {
                let mut added = ServiceNames::default();
                for change in names.changes_since(old) {
                    match change {
                        NameChange::Put(name) => _ = added.put(name),
                        NameChange::Removed(name) => removed.names.push(name.to_owned()),
                    }
                }
                Self::Services(added)
            }
            (Self::Access(Some((index, records))), Self::Access(Some((_, old)))) => {
                let mut changed = ReplicatedAcl::default();
                for id in records.changed_since(old) {
                    match records.get(id) {
                        Some(record) => changed.put(record),
                        None => removed.acl.push(id),
                    }
                }
                Self::Access(Some((*index, changed)))
            }
            _ => return None,
        };
        Some((changed, removed))
    }

    /// Like [`Self::changes_since`], for an earlier snapshot of a service that is known by its [`Self::instance_hashes`].
    /// `None` if the two have no instance in common.
    pub fn changes_from_hashes(&self, earlier: impl Iterator<Item = u64>) -> Option<(Self, RemovedItems)> {
        let Self::Service { instances, .. } = self else { return None };
        let mut gone: HashSet<u64> = earlier.collect();
        let changed =
            Vec::from_iter(instances.hashed().filter(|(_, hash)| !gone.remove(hash)).map(|(it, _)| it.clone()));
        if changed.len() == instances.len() {
            return None;
        }
        let mut hashes = Vec::from_iter(gone);
        // So that equal updates share their bytes.
        hashes.sort_unstable();
        Some((self.with_instances(changed)?, RemovedItems { hashes, ..RemovedItems::default() }))
    }

    /// This snapshot of a service with other instances.
    fn with_instances(&self, instances: Vec<Arc<ServiceInstance>>) -> Option<Self> {
        let &Self::Service { index, checks_index, below, ref fail_open, ref traffic, .. } = self else { return None };
        let (fail_open, traffic) = (fail_open.clone(), traffic.clone());
        Some(Self::Service {
            instances: instances.into_iter().collect(),
            index,
            checks_index,
            below,
            fail_open,
            traffic,
        })
    }

    /// The whole snapshot, from the results of [`Self::changes_since`] and its `earlier`. `None` if these do not fit.
    pub fn completed_by(mut self, earlier: Self, removed: &RemovedItems) -> Option<Self> {
        match (&mut self, earlier) {
            (Self::Service { instances: changed, .. }, Self::Service { mut instances, .. }) => {
                if !removed.hashes.is_empty() {
                    let gone: HashSet<_> = removed.hashes.iter().collect();
                    for (instance, _) in instances.clone().hashed().filter(|(_, hash)| gone.contains(hash)) {
                        instances.remove(&instance.node.name, &instance.service.id);
                    }
                }
                removed.instances.iter().for_each(|(node, id)| _ = instances.remove(node, id));
                changed.iter().for_each(|instance| _ = instances.put(instance.clone()));
                *changed = instances;
            }
            (Self::Node { node: Some(changed), .. }, Self::Node { node: Some(mut entry), .. }) => {
                entry.set_node(changed.node.clone());
                removed.services.iter().for_each(|id| entry.remove_service(id));
                changed.services.iter().for_each(|service| entry.put_service(service.clone()));
                let gone = removed.checks.iter().map(|id| (id, None));
                for (id, new) in gone.chain(changed.checks.iter().map(|check| (&check.id, Some(check)))) {
                    let old = entry.check(id).cloned();
                    entry.replace_check(old.as_deref(), new);
                }
                *changed = entry;
            }
            (Self::Services(changed), Self::Services(mut names)) => {
                removed.names.iter().for_each(|name| _ = names.remove(name));
                changed.iter().for_each(|name| _ = names.put(name));
                *changed = names;
            }
            (Self::Access(Some((_, changed))), Self::Access(Some((_, mut records)))) => {
                removed.acl.iter().for_each(|id| records.remove(*id));
                Vec::from(changed.clone()).into_iter().for_each(|record| records.put(record));
                *changed = records;
            }
            _ => return None,
        }
        Some(self)
    }
}

/// Returns the new and changed items, and adds the keys of the others to `removed`.
fn split<'a, T: 'a, K>(
    changes: impl Iterator<Item = ItemChange<'a, T>>,
    removed: &mut Vec<K>,
    key_of: impl Fn(&T) -> K,
) -> Vec<Arc<T>> {
    let mut changed = Vec::new();
    for change in changes {
        match change {
            ItemChange::Added(new) | ItemChange::Replaced { new, .. } => changed.push(new.clone()),
            ItemChange::Removed(old) => removed.push(key_of(old)),
        }
    }
    changed
}

#[cfg(test)]
mod tests {
    use proptest::{collection::btree_map, prelude::*};
    use usher_model::Service;

    use super::*;

    /// A service with an instance for each ID, on its port.
    fn service(ports: impl IntoIterator<Item = (u8, i64)>) -> SubscriptionSnapshot {
        let instance = |(id, port)| {
            let service = Service { id: format!("i{id}").into(), port, ..Service::default() };
            Arc::new(ServiceInstance::from_parts(Arc::default(), Arc::new(service), Vec::new()))
        };
        let instances = ports.into_iter().map(instance).collect();
        SubscriptionSnapshot::Service {
            instances,
            index: 1,
            checks_index: 1,
            below: false,
            fail_open: vec![],
            traffic: vec![],
        }
    }

    proptest! {
        #![proptest_config(ProptestConfig { cases: 20, failure_persistence: None, ..ProptestConfig::default() })]

        #[test]
        fn hashes_lead_to_exactly_the_difference(
            held in btree_map(any::<u8>(), 0..2_i64, 0..200),
            current in btree_map(any::<u8>(), 0..2_i64, 1..200),
        ) {
            let changed = current.iter().filter(|(id, port)| held.get(id) != Some(port)).count();
            let (held, current) = (service(held), service(current));
            match current.changes_from_hashes(held.instance_hashes()) {
                Some((changes, removed)) => {
                    assert_eq!(changes.item_count(), changed);
                    assert_eq!(changes.completed_by(held, &removed), Some(current));
                }
                None => assert_eq!(current.item_count(), changed),
            }
        }
    }

    /// With another one, every agent would get all instances again during an upgrade.
    #[test]
    fn the_checksum_is_the_same_in_every_version() {
        assert_eq!(service([(1, 80), (2, 81)]).instance_checksum(), Some(10_817_648_086_717_702_941));
    }
}
