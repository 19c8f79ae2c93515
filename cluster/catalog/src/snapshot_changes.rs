//! The difference between two snapshots of a subscription. A server sends it instead of the later.

use std::sync::Arc;

use serde::{Deserialize, Serialize};
use usher_model::{CheckId, NodeName, ServiceId};

use crate::{
    acl::{AclRecordId, ReplicatedAcl},
    entry::{InstanceList, ItemChange, NodeEntry},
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

    /// A hash of the instances, if this is a service that has any. Snapshots with the same one are the same base for changes.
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
            (
                Self::Service { instances, index, checks_index, below, fail_open, traffic },
                Self::Service { instances: old, .. },
            ) => {
                let changes = instances.changes_since(old);
                let changed =
                    split(changes, &mut removed.instances, |it| (it.node.name.clone(), it.service.id.clone()));
                let index = *index;
                let checks_index = *checks_index;
                let below = *below;
                let fail_open = fail_open.clone();
                let traffic = traffic.clone();
                Self::Service {
                    instances: InstanceList::from_iter(changed),
                    index,
                    checks_index,
                    below,
                    fail_open,
                    traffic,
                }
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

    /// The whole snapshot, from the results of [`Self::changes_since`] and its `earlier`. `None` if these do not fit.
    pub fn completed_by(mut self, earlier: Self, removed: &RemovedItems) -> Option<Self> {
        match (&mut self, earlier) {
            (Self::Service { instances: changed, .. }, Self::Service { mut instances, .. }) => {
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
