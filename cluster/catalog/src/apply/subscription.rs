//! Partial states: the subscribed parts of a catalog, held by client agents and for other datacenters.
//!
//! A partial state has the tables of a complete one, filled key by key. Subscriptions are independent of each other: each can
//! be added, updated and removed by itself. Lists of everything cannot be read from it. The data of a subscription is that
//! at one log index (`applied_index`), and older data never replaces it.

use std::sync::{Arc, OnceLock};

use usher_model::FoldedName;

use crate::{
    acl::Secret,
    entry::{NodeEntry, ServiceEntry},
    node_coordinates::DistanceRanks,
    rules::TokenRules,
    state::CatalogState,
    subscription::{
        AddressNames, CachedTokenRules, QueryResult, SubscribedQuery, SubscribedTables, SubscriptionKey,
        SubscriptionMeta, SubscriptionSnapshot,
    },
    watch::{ChangeSet, Topic},
};

/// Partial states: the client's side.
impl CatalogState {
    /// A partial state without any subscription.
    pub fn new_subscribed() -> Self {
        Self { subscribed: Some(Arc::default()), ..Self::default() }
    }

    /// Replaces the data of a subscription, and adds the topics to wake to `changes`.
    ///
    /// `snapshot` must be the data for `key`. Data older than that held is ignored, unless `force` is set: then the
    /// held data is wrong because the log's history is another. Returns whether `snapshot` was applied.
    pub fn apply_subscription(
        &mut self,
        key: &SubscriptionKey,
        applied_index: u64,
        snapshot: SubscriptionSnapshot,
        force: bool,
        changes: &mut ChangeSet,
    ) -> bool {
        let known = self.subscription_meta(key);
        if !force && known.is_some_and(|meta| meta.applied_index > applied_index) {
            return false;
        }
        let meta = SubscriptionMeta { applied_index, usage: known.map_or_default(|meta| Arc::clone(&meta.usage)) };
        match (key, snapshot) {
            (
                SubscriptionKey::Service(name),
                SubscriptionSnapshot::Service { instances, index, checks_index, below, fail_open, traffic },
            ) => {
                let name = FoldedName::new(name);
                if self.fail_open.replace_subscribed(&name, fail_open) | self.traffic.replace_subscribed(&name, traffic)
                {
                    changes.add(Topic::Service(name.clone()));
                }
                self.replace_services_below(&name, below, changes);
                self.subscribed_mut().services.insert(name.clone(), meta);
                let entry = (!instances.is_empty()).then(|| ServiceEntry::new(instances, index, checks_index));
                self.replace_service(name, entry, index, changes);
            }
            (SubscriptionKey::Node(name), SubscriptionSnapshot::Node { node, index, checks_index, below }) => {
                let name = FoldedName::new(name);
                self.replace_nodes_below(&name, below, changes);
                self.subscribed_mut().nodes.insert(name.clone(), meta);
                let entry = node.map(|entry| entry.with_indexes(index, checks_index));
                self.replace_node(name, entry, index, changes);
            }
            (SubscriptionKey::Address(address), SubscriptionSnapshot::Address { nodes, services, member }) => {
                let names = Arc::new(AddressNames::new(nodes, services, member));
                let old = self.subscribed_mut().addresses.insert(*address, (meta, Arc::clone(&names)));
                if old.is_none_or(|(_, old)| old != names) {
                    changes.add(Topic::Address(*address));
                }
            }
            (SubscriptionKey::Query(name), SubscriptionSnapshot::Query { query, below, has_token }) => {
                let query = SubscribedQuery { query, below, has_token };
                let old = self.subscribed_mut().queries.insert(FoldedName::new(name), (meta, query.clone()));
                if old.is_some_and(|(_, old)| old != query) {
                    changes.add(Topic::Queries);
                    changes.add(Topic::Query(FoldedName::new(name)));
                }
            }
            (
                SubscriptionKey::NearNode { .. } | SubscriptionKey::NearAddress { .. },
                SubscriptionSnapshot::Near(nodes),
            ) => {
                let ranks: Arc<DistanceRanks> =
                    Arc::new(nodes.iter().map(|node| FoldedName::new(node)).zip(0..).collect());
                let old = self.subscribed_mut().near.insert(key.clone(), (meta, ranks.clone()));
                if old.is_some_and(|(_, old)| old != ranks) {
                    changes.add(Topic::Coordinates);
                }
            }
            (SubscriptionKey::QueryResult(name), SubscriptionSnapshot::Service { instances, traffic, .. }) => {
                let result = QueryResult::new(instances, traffic);
                self.subscribed_mut().query_results.insert(FoldedName::new(name), (meta, result));
                changes.add(Topic::Queries);
            }
            (SubscriptionKey::Access, SubscriptionSnapshot::Access(found)) => {
                self.subscribed_mut().acl = Some((meta, found.map(Arc::new)));
                changes.add(Topic::Acl);
            }
            (SubscriptionKey::Services, SubscriptionSnapshot::Services(names)) => {
                if let Some((_, earlier)) = self.subscribed_mut().service_names.replace((meta, names.clone())) {
                    // These were known not to exist, without a subscription of their own.
                    names.mentioned_since(&earlier).into_iter().for_each(|name| changes.add(Topic::Service(name)));
                    if names != earlier {
                        changes.add(Topic::Services);
                    }
                }
            }
            (SubscriptionKey::Signing, SubscriptionSnapshot::Signing(keys)) => {
                self.subscribed_mut().signing_keys = Some((meta, keys));
                changes.add(Topic::Signing);
            }
            (SubscriptionKey::Rights(secret), SubscriptionSnapshot::Rights(token_rules)) => {
                self.replace_token_rules(secret, token_rules, meta, changes);
            }
            _ => return false,
        }
        true
    }

    /// Removes a subscription and its data. Wakes no watchers, since the data itself did not change.
    pub fn remove_subscription(&mut self, key: &SubscriptionKey) {
        match key {
            SubscriptionKey::Service(name) => {
                let name = FoldedName::new(name);
                self.subscribed_mut().services.remove(&name);
                self.fail_open.replace_subscribed(&name, Vec::new());
                self.traffic.replace_subscribed(&name, Vec::new());
                self.services.remove(&name);
                self.service_tombstones.remove(&name);
                self.service_ancestors.set_has_below(&name, false);
            }
            SubscriptionKey::Node(name) => {
                let name = FoldedName::new(name);
                self.subscribed_mut().nodes.remove(&name);
                self.nodes.remove(&name);
                self.node_tombstones.remove(&name);
                self.node_ancestors.set_has_below(&name, false);
            }
            SubscriptionKey::Address(address) => {
                self.subscribed_mut().addresses.remove(address);
            }
            SubscriptionKey::Query(name) => {
                self.subscribed_mut().queries.remove(&FoldedName::new(name));
            }
            SubscriptionKey::NearNode { .. } | SubscriptionKey::NearAddress { .. } => {
                self.subscribed_mut().near.remove(key);
            }
            SubscriptionKey::Rights(secret) => _ = self.subscribed_mut().tokens.remove(secret),
            SubscriptionKey::QueryResult(name) => {
                _ = self.subscribed_mut().query_results.remove(&FoldedName::new(name))
            }
            SubscriptionKey::Access => self.subscribed_mut().acl = None,
            SubscriptionKey::Services => self.subscribed_mut().service_names = None,
            SubscriptionKey::Signing => self.subscribed_mut().signing_keys = None,
        }
    }

    /// Sets the index of the servers' last restore on a partial catalog.
    pub fn set_last_restore_index(&mut self, index: u64, changes: &mut ChangeSet) {
        if index > self.index_offset.last_restore_index {
            self.index_offset.last_restore_index = index;
            changes.add(Topic::Restored);
        }
    }

    pub(crate) fn subscribed_mut(&mut self) -> &mut SubscribedTables {
        Arc::make_mut(self.subscribed.get_or_insert_default())
    }

    fn replace_nodes_below(&mut self, name: &FoldedName, below: bool, changes: &mut ChangeSet) {
        if self.node_ancestors.set_has_below(name, below) {
            changes.add(Topic::NodesBelow(name.clone()));
        }
    }

    fn replace_services_below(&mut self, name: &FoldedName, below: bool, changes: &mut ChangeSet) {
        if self.service_ancestors.set_has_below(name, below) {
            changes.add(Topic::ServicesBelow(name.clone()));
        }
    }

    fn replace_token_rules(
        &mut self,
        secret: &Secret,
        token_rules: Option<Arc<TokenRules>>,
        meta: SubscriptionMeta,
        changes: &mut ChangeSet,
    ) {
        let old = self.subscribed_mut().tokens.get(secret).and_then(|(_, known)| known.clone());
        if old.as_ref().map(|old| &old.token_rules) != token_rules.as_ref() {
            changes.add(Topic::AclToken(secret.digest()));
        }
        // Equal rules keep what was compiled from them.
        let known = match (old, token_rules) {
            (Some(old), Some(token_rules)) if old.token_rules == token_rules => Some(old),
            (_, None) => None,
            (_, Some(mut token_rules)) => {
                let others = self.subscribed_mut().tokens.values().filter_map(|(_, known)| known.as_ref());
                let others: Vec<_> = others.map(|known| &known.token_rules.rules).collect();
                Arc::make_mut(&mut token_rules).rules.share_with(&others);
                Some(Arc::new(CachedTokenRules { token_rules, compiled: OnceLock::new() }))
            }
        };
        self.subscribed_mut().tokens.insert(secret.clone(), (meta, known));
    }

    fn replace_service(&mut self, name: FoldedName, entry: Option<ServiceEntry>, index: u64, changes: &mut ChangeSet) {
        let old = self.services.get(&name);
        let same_checks = match (old, &entry) {
            (None, None) => true,
            (Some(old), Some(entry)) => old.checks_index == entry.checks_index,
            _ => false,
        };
        if old.map(AsRef::as_ref) == entry.as_ref() && (old.is_some() || self.service_tombstones.index(&name) == index)
        {
            // The entry keeps its reader cache.
            return;
        }
        match entry {
            Some(entry) => {
                self.service_tombstones.remove(&name);
                self.services.insert(name.clone(), Arc::new(entry));
            }
            None => {
                self.services.remove(&name);
                self.service_tombstones.insert(name.clone(), index);
            }
        }
        if !same_checks {
            changes.add(Topic::ServiceChecks(name.clone()));
        }
        changes.add(Topic::Service(name));
    }

    fn replace_node(&mut self, name: FoldedName, entry: Option<NodeEntry>, index: u64, changes: &mut ChangeSet) {
        let old = self.nodes.get(&name);
        if old.map(AsRef::as_ref) == entry.as_ref() && (old.is_some() || self.node_tombstones.index(&name) == index) {
            return;
        }
        let (same_services, same_checks) = match (old, &entry) {
            (Some(old), Some(new)) => (old.index == new.index, old.checks_index == new.checks_index),
            _ => (false, false),
        };
        match entry {
            Some(entry) => {
                self.node_tombstones.remove(&name);
                self.nodes.insert(name.clone(), Arc::new(entry));
            }
            None => {
                self.nodes.remove(&name);
                self.node_tombstones.insert(name.clone(), index);
            }
        }
        if !same_services {
            changes.add(Topic::NodeServices(name.clone()));
        }
        if !same_checks {
            changes.add(Topic::NodeChecks(name.clone()));
        }
        changes.add(Topic::Node(name));
    }
}
