//! Reads for subscriptions, and of a partial state: which data it has.
//!
//! ```text
//!   server:  CatalogState::subscription_snapshot(SubscriptionKey) ─► SubscriptionSnapshot, sent
//!   client:  apply_subscription ─► the tables, read as usual; a Lookup tells which data is there
//! ```

use std::sync::Arc;

use usher_model::AnyCase;

use super::distances::NodeDistances;
use crate::{
    Lookup,
    acl::ReplicatedAcl,
    entry::{InstanceList, ServiceEntry},
    node_coordinates::Origin,
    service_names::ServiceNames,
    signing_keys::SigningKeys,
    state::CatalogState,
    subscription::{QueryResult, SubscribedQuery, SubscriptionKey, SubscriptionMeta, SubscriptionSnapshot},
    subscription_usage::{SubscriptionPin, SubscriptionUsage},
};

/// Maximum number of names sent for an address. Reverse lookups answer the first of each kind.
const MAX_ADDRESS_NAMES: usize = 16;

/// Complete states: the server's side.
impl CatalogState {
    /// The snapshot of a service without its instances. It differs between any two versions of a service that exists.
    pub fn service_head(&self, name: &str) -> SubscriptionSnapshot {
        self.service_snapshot(name, |_| InstanceList::default())
    }

    fn service_snapshot(&self, name: &str, instances: fn(&ServiceEntry) -> InstanceList) -> SubscriptionSnapshot {
        let found = self.service(name);
        let entry = found.value.as_deref();
        SubscriptionSnapshot::Service {
            instances: entry.map_or_default(instances),
            index: found.index,
            checks_index: entry.map_or(found.index, |entry| entry.checks_index),
            below: self.has_services_below(name),
            fail_open: self.fail_open.matching(name).cloned().collect(),
            traffic: self.traffic.matching(name).cloned().collect(),
        }
    }

    /// The data for a subscription.
    pub fn subscription_snapshot(&self, key: &SubscriptionKey) -> SubscriptionSnapshot {
        match key {
            SubscriptionKey::Service(name) => self.service_snapshot(name, |entry| entry.instances.clone()),
            SubscriptionKey::Node(name) => {
                let found = self.node_services(name);
                let entry = found.value.as_deref();
                SubscriptionSnapshot::Node {
                    node: entry.map(|entry| Box::new(entry.with_indexes(0, 0))),
                    index: found.index,
                    checks_index: entry.map_or(found.index, |entry| entry.checks_index),
                    below: self.has_nodes_below(name),
                }
            }
            SubscriptionKey::Address(address) => SubscriptionSnapshot::Address {
                nodes: self
                    .nodes_by_address(*address)
                    .take(MAX_ADDRESS_NAMES)
                    .map(|it| it.node.name.to_string())
                    .collect(),
                services: self
                    .instances_by_address(*address)
                    .take(MAX_ADDRESS_NAMES)
                    .map(|it| it.service.name.to_string())
                    .collect(),
                member: self.member_by_address(*address),
            },
            SubscriptionKey::Query(name) => SubscriptionSnapshot::Query {
                query: match self.resolve_prepared_query(name) {
                    Lookup::Found(query) => Some(Arc::new(query.into_owned())),
                    Lookup::Absent | Lookup::NotLoaded(_) => None,
                },
                below: self.has_queries_below(name),
                has_token: self.has_query_token(name),
            },
            // A complete state has none: its server resolves the token, and executes the query.
            SubscriptionKey::QueryResult(name) => self.query_result(name).cloned().unwrap_or_default().into(),
            SubscriptionKey::NearNode { service, node } => {
                SubscriptionSnapshot::Near(self.nodes_by_distance(service, Origin::Node(node)))
            }
            SubscriptionKey::NearAddress { service, address } => {
                SubscriptionSnapshot::Near(self.nodes_by_distance(service, Origin::Address(*address)))
            }
            SubscriptionKey::Rights(secret) => SubscriptionSnapshot::Rights(self.token_rules(secret).map(Arc::new)),
            SubscriptionKey::Access => SubscriptionSnapshot::Access(Some((self.acl.index, self.replicated_acl()))),
            SubscriptionKey::Services => {
                // Saving a partial state is no use of its list.
                let held = self.subscribed.as_ref().and_then(|subscribed| subscribed.service_names.as_ref());
                SubscriptionSnapshot::Services(held.map_or(&self.service_names, |(_, names)| names).clone())
            }
            SubscriptionKey::Signing => SubscriptionSnapshot::Signing(Some(self.signing_keys.clone())),
        }
    }
}

/// Availability of data. A complete state holds everything.
impl CatalogState {
    /// Whether the state is complete.
    pub fn is_complete(&self) -> bool {
        self.subscribed.is_none()
    }

    /// The data that a partial state holds of a subscription, from which another one gives the same answers.
    pub fn held_snapshot(&self, key: &SubscriptionKey) -> Option<SubscriptionSnapshot> {
        let (Some(subscribed), Some(_)) = (&self.subscribed, self.subscription_meta(key)) else { return None };
        Some(match key {
            SubscriptionKey::Address(address) => {
                let (_, names) = subscribed.addresses.get(address)?;
                SubscriptionSnapshot::Address {
                    nodes: names.nodes.clone(),
                    services: names.services.clone(),
                    member: names.member.clone(),
                }
            }
            SubscriptionKey::NearNode { .. } | SubscriptionKey::NearAddress { .. } => {
                let mut ranked: Vec<_> = subscribed.near.get(key)?.1.iter().collect();
                ranked.sort_by_key(|(_, rank)| **rank);
                SubscriptionSnapshot::Near(ranked.into_iter().map(|(node, _)| node.to_string()).collect())
            }
            SubscriptionKey::Rights(secret) => {
                let (_, known) = subscribed.tokens.get(secret)?;
                SubscriptionSnapshot::Rights(known.as_ref().map(|it| it.token_rules.clone()))
            }
            SubscriptionKey::Access => SubscriptionSnapshot::Access(subscribed.acl.as_ref()?.1.as_deref().cloned()),
            SubscriptionKey::Signing => SubscriptionSnapshot::Signing(subscribed.signing_keys.as_ref()?.1.clone()),
            // These are read in the same way from both kinds of state.
            SubscriptionKey::Service(_)
            | SubscriptionKey::Node(_)
            | SubscriptionKey::Query(_)
            | SubscriptionKey::QueryResult(_)
            | SubscriptionKey::Services => self.subscription_snapshot(key),
        })
    }

    /// The subscribed prepared query of that name; `None` in a complete state or if it is not subscribed to.
    pub(crate) fn subscribed_query(&self, name: &str) -> Option<&SubscribedQuery> {
        self.subscribed.as_ref()?.queries.get(&AnyCase(name)).map(|(_, query)| query)
    }

    /// The subscribed result of a prepared query. If it is not held, the error is the subscription that is needed.
    pub fn query_result(&self, name: &str) -> Result<&QueryResult, SubscriptionKey> {
        let held = self.subscribed.as_ref().and_then(|subscribed| subscribed.query_results.get(&AnyCase(name)));
        let (meta, result) = held.ok_or_else(|| SubscriptionKey::query_result(name))?;
        meta.usage.touch();
        Ok(result)
    }

    /// Access control of another datacenter with its index, if it is subscribed to and allowed.
    pub fn subscribed_acl(&self) -> Option<(u64, ReplicatedAcl)> {
        let (_, found) = self.subscribed.as_ref()?.acl.as_ref()?;
        found.as_deref().cloned()
    }

    /// The DNSSEC keys; `None` if a partial state does not hold them.
    pub fn signing_keys(&self) -> Option<&Arc<SigningKeys>> {
        match &self.subscribed {
            Some(subscribed) => subscribed.signing_keys.as_ref()?.1.as_ref(),
            None => Some(&self.signing_keys),
        }
    }

    /// The names of all services, in order. If they are not held, the error is the subscription that is needed.
    pub fn sorted_service_names(&self) -> Result<&ServiceNames, SubscriptionKey> {
        let Some(subscribed) = &self.subscribed else {
            return Ok(&self.service_names);
        };
        let Some((meta, names)) = &subscribed.service_names else { return Err(SubscriptionKey::Services) };
        meta.usage.touch();
        Ok(names)
    }

    /// Distances between `origin` and the nodes of a service; an error is the subscription that is needed for them.
    pub fn near<'a>(&'a self, service: &str, origin: Origin<'a>) -> Result<Option<NodeDistances<'a>>, SubscriptionKey> {
        let Some(subscribed) = &self.subscribed else { return Ok(self.distances_from(origin)) };
        let key = SubscriptionKey::near(service, origin);
        match subscribed.near.get(&key) {
            Some((meta, ranks)) => {
                meta.usage.touch();
                Ok((!ranks.is_empty()).then_some(NodeDistances::Ranked {
                    ranks,
                    origin,
                    applied_index: meta.applied_index,
                }))
            }
            None => Err(key),
        }
    }
}

/// Subscriptions that a partial state holds.
impl CatalogState {
    /// Log index of a subscription's data, if it is held.
    pub fn subscription_index(&self, key: &SubscriptionKey) -> Option<u64> {
        self.subscription_meta(key).map(|meta| meta.applied_index)
    }

    /// The usage tracker of a subscription, if it is held.
    pub fn subscription_usage(&self, key: &SubscriptionKey) -> Option<Arc<SubscriptionUsage>> {
        self.subscription_meta(key).map(|meta| Arc::clone(&meta.usage))
    }

    /// A pin on a subscription, if it is held.
    pub fn pin_subscription(&self, key: &SubscriptionKey) -> Option<SubscriptionPin> {
        self.subscription_meta(key).map(|meta| SubscriptionPin::new(&meta.usage))
    }

    pub(crate) fn subscription_meta(&self, key: &SubscriptionKey) -> Option<&SubscriptionMeta> {
        let subscribed = self.subscribed.as_ref()?;
        match key {
            SubscriptionKey::Service(name) => subscribed.services.get(&AnyCase(name.as_str())),
            SubscriptionKey::Node(name) => subscribed.nodes.get(&AnyCase(name.as_str())),
            SubscriptionKey::Address(address) => subscribed.addresses.get(address).map(|(meta, _)| meta),
            SubscriptionKey::Query(name) => subscribed.queries.get(&AnyCase(name.as_str())).map(|(meta, _)| meta),
            SubscriptionKey::NearNode { .. } | SubscriptionKey::NearAddress { .. } => {
                subscribed.near.get(key).map(|(meta, _)| meta)
            }
            SubscriptionKey::QueryResult(name) => {
                subscribed.query_results.get(&AnyCase(name.as_str())).map(|(meta, _)| meta)
            }
            SubscriptionKey::Rights(secret) => subscribed.tokens.get(secret).map(|(meta, _)| meta),
            SubscriptionKey::Access => subscribed.acl.as_ref().map(|(meta, _)| meta),
            SubscriptionKey::Services => subscribed.service_names.as_ref().map(|(meta, _)| meta),
            SubscriptionKey::Signing => subscribed.signing_keys.as_ref().map(|(meta, _)| meta),
        }
    }
}
