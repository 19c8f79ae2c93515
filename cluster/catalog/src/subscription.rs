//! Parts of the catalog that agents subscribe to, and the tables that hold them.

use std::{
    net::IpAddr,
    sync::{Arc, OnceLock},
};

use imbl::HashMap;
use serde::{Deserialize, Serialize};
use usher_model::{
    FoldedName, Node, NodeName, PreparedQueryName, Service, ServiceName, fold_case,
    permission::{Permission, Resource},
};
use uuid::Uuid;

use super::{
    acl::{ReplicatedAcl, Secret},
    entry::{InstanceList, ItemChange, NodeEntry, ServiceEntry, ServiceInstance},
    fail_open::FailOpenRule,
    node_coordinates::{DistanceRanks, Origin},
    prepared_query::PreparedQuery,
    rules::{CompiledRules, TokenRules},
    service_names::{NameChange, ServiceNames},
    signing_keys::SigningKeys,
    subscription_usage::SubscriptionUsage,
    traffic::TrafficRule,
    watch::Topic,
};

/// Data that an agent can subscribe to. The constructors fold names.
#[derive(Clone, Debug, PartialEq, Eq, Hash, PartialOrd, Ord, Serialize, Deserialize)]
pub enum SubscriptionKey {
    /// The instances of a service, with their nodes and health.
    Service(ServiceName),
    Node(NodeName),
    /// The nodes and instances with an address (for reverse lookups).
    Address(IpAddr),
    /// The prepared query that a name resolves to.
    Query(PreparedQueryName),
    /// The nodes of a service, by distance from another node.
    NearNode {
        service: ServiceName,
        node: NodeName,
    },
    /// The nodes of a service, by distance from the node with an address.
    NearAddress {
        service: ServiceName,
        address: IpAddr,
    },
    /// The permissions of the token with a secret.
    Rights(Secret),
    /// All policies, roles and tokens, for replication to another datacenter.
    Access,
    Services,
    Signing,
    /// The healthy instances that a prepared query returns by its own token, as a [`SubscriptionSnapshot::Service`]. Anybody
    /// may execute the query, but its token is sent to nobody.
    QueryResult(PreparedQueryName),
}

impl SubscriptionKey {
    /// Key of the service with that name, in any case.
    pub fn service(name: &str) -> Self {
        Self::Service(fold_case(name).as_ref().into())
    }

    /// Key of the node with that name, in any case.
    pub fn node(name: &str) -> Self {
        Self::Node(fold_case(name).as_ref().into())
    }

    /// Key of the prepared query that the name resolves to, in any case.
    pub fn query(name: &str) -> Self {
        Self::Query(fold_case(name).as_ref().into())
    }

    /// Key of the result of that prepared query.
    pub fn query_result(name: &str) -> Self {
        Self::QueryResult(fold_case(name).as_ref().into())
    }

    /// Key of the distances between `origin` and the nodes of a service.
    pub fn near(service: &str, origin: Origin<'_>) -> Self {
        let service = fold_case(service).as_ref().into();
        match origin {
            Origin::Node(node) => Self::NearNode { service, node: fold_case(node).as_ref().into() },
            Origin::Address(address) => Self::NearAddress { service, address },
        }
    }

    /// The topics whose changes affect the data.
    pub fn topics(&self) -> Vec<Topic> {
        match self {
            Self::Service(name) => {
                vec![Topic::Service(name.folded()), Topic::ServicesBelow(name.folded())]
            }
            Self::Node(name) => {
                vec![Topic::Node(name.folded()), Topic::NodesBelow(name.folded())]
            }
            Self::Address(address) => vec![Topic::Address(*address)],
            Self::Query(name) => {
                // An id has several spellings.
                let id = Uuid::try_parse(name).map(|id| Topic::Query(id.to_string().into()));
                [Topic::Query(name.folded()), Topic::QueryTemplates].into_iter().chain(id).collect()
            }
            Self::NearNode { service, .. } | Self::NearAddress { service, .. } => {
                vec![Topic::Coordinates, Topic::Service(service.folded())]
            }
            Self::Rights(secret) => vec![Topic::AclToken(secret.digest())],
            Self::Access => vec![Topic::Acl],
            Self::Services => vec![Topic::Services],
            Self::Signing => vec![Topic::Signing],
            // Its service and its token change with the query.
            Self::QueryResult(_) => vec![Topic::Queries, Topic::Catalog, Topic::ServiceRules, Topic::Acl],
        }
    }
}

/// The data of a subscription.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub enum SubscriptionSnapshot {
    /// A service; it does not exist if there are no instances.
    Service {
        instances: InstanceList,
        /// The index of the last change.
        index: u64,
        /// The index of the last change to the instances' own checks.
        checks_index: u64,
        /// Whether names of services end in a dot and this name.
        #[serde(default)]
        below: bool,
        /// The rules by which it fails open, the most specific first.
        #[serde(default, skip_serializing_if = "Vec::is_empty")]
        fail_open: Vec<FailOpenRule>,
        /// The same for its traffic rules.
        #[serde(default, skip_serializing_if = "Vec::is_empty")]
        traffic: Vec<TrafficRule>,
    },
    /// A node; `None` if it does not exist.
    Node {
        /// Its own indexes are zero.
        node: Option<Box<NodeEntry>>,
        /// Index of the last change, without changes of checks.
        index: u64,
        /// Index of the last change of checks.
        checks_index: u64,
        /// Whether names of nodes end in a dot and this name.
        #[serde(default)]
        below: bool,
    },
    Address {
        nodes: Vec<String>,
        /// Service names of instances, in order.
        services: Vec<String>,
        /// The instance whose stable name is the reverse name of the address.
        #[serde(default, skip_serializing_if = "Option::is_none")]
        member: Option<LabelledMember>,
    },
    /// The prepared query that a name resolves to.
    Query {
        /// The query; `None` if there is none.
        query: Option<Arc<PreparedQuery>>,
        /// Whether names of queries end in a dot and this name.
        below: bool,
        /// Whether the query has a token, and so a [`SubscriptionKey::QueryResult`].
        #[serde(default, skip_serializing_if = "std::ops::Not::not")]
        has_token: bool,
    },
    /// The nodes of a service, the nearest first, without those at an unknown distance.
    Near(Vec<String>),
    /// The token's rules; `None` if no token has the secret.
    Rights(Option<Arc<TokenRules>>),
    /// All of access control, with its index; `None` for subscribers without permission.
    Access(Option<(u64, ReplicatedAcl)>),
    Services(ServiceNames),
    /// The DNSSEC keys; `None` for subscribers without permission.
    Signing(Option<Arc<SigningKeys>>),
}

/// An instance that has chosen its label.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct LabelledMember {
    pub node: NodeName,
    pub service: ServiceName,
    pub label: String,
}

impl SubscriptionSnapshot {
    /// Whether nothing with that name or address exists.
    pub fn is_absent(&self) -> bool {
        match self {
            Self::Service { instances, .. } => instances.is_empty(),
            Self::Node { node, .. } => node.is_none(),
            Self::Address { nodes, services, .. } => nodes.is_empty() && services.is_empty(),
            Self::Query { query, .. } => query.is_none(),
            Self::Near(nodes) => nodes.is_empty(),
            Self::Rights(token_rules) => token_rules.is_none(),
            Self::Access(found) => found.is_none(),
            Self::Services(names) => names.is_empty(),
            Self::Signing(found) => found.is_none(),
        }
    }

    /// Number of items, as a measure of the cost of sending.
    pub fn item_count(&self) -> usize {
        match self {
            Self::Service { instances, .. } => instances.len(),
            Self::Node { node, .. } => node.as_ref().map_or(0, |it| it.services.len() + it.checks.len()),
            Self::Address { .. } | Self::Query { .. } | Self::Rights(_) => 1,
            Self::Near(nodes) => nodes.len(),
            Self::Services(names) => names.len(),
            Self::Access(found) => found.as_ref().map_or(0, |(_, records)| records.len()),
            Self::Signing(found) => found.as_ref().map_or(0, |found| found.keys.len()),
        }
    }

    /// The data that `may` allows to read. The rest looks as if it did not exist. `last` belongs to this `may`.
    #[must_use]
    pub fn filter_by_acl(mut self, may: &dyn Fn(&Permission<'_>) -> bool, last: &mut FilteredItems) -> Self {
        let node = |name: &str| may(&Permission::read(Resource::Node, name));
        let service = |name: &str| may(&Permission::read(Resource::Service, name));
        match &mut self {
            Self::Service { instances, fail_open, traffic, .. } => {
                *instances = last.update_instances(instances, |it| service(&it.service.name) && node(&it.node.name));
                fail_open.retain(|_| !instances.is_empty());
                traffic.retain(|_| !instances.is_empty());
            }
            Self::Node { node: found, .. } => {
                found.take_if(|found| !node(&found.node.name));
                if let Some(found) = found {
                    let all = found.clone();
                    all.services.iter().filter(|it| !service(&it.name)).for_each(|it| found.remove_service(&it.id));
                    let hidden =
                        all.checks.iter().filter(|it| !it.service_name.is_empty() && !service(&it.service_name));
                    hidden.for_each(|check| found.replace_check(Some(check), None));
                }
            }
            Self::Address { nodes, services, member } => {
                member.take_if(|member| !service(&member.service) || !node(&member.node));
                nodes.retain(|name| node(name));
                services.retain(|name| service(name));
            }
            Self::Query { query: Some(query), .. } if !query.token.is_empty() => {
                Arc::make_mut(query).token = Secret::default();
            }
            Self::Near(nodes) => nodes.retain(|name| node(name)),
            Self::Services(names) => *names = last.update_names(names, service),
            Self::Access(found) => {
                found.take_if(|_| !may(&Permission::read(Resource::Acl, "")));
                if let Some((_, records)) = found
                    && !may(&Permission::write(Resource::Acl, ""))
                {
                    records.remove_tokens();
                }
            }
            Self::Signing(found) => _ = found.take_if(|_| !may(&Permission::read(Resource::Keyring, ""))),
            Self::Query { .. } | Self::Rights(_) => {}
        }
        self
    }
}

/// The instances or service names that were filtered last, with the result. Of another version only the differences are
/// checked.
#[derive(Default)]
pub struct FilteredItems {
    all: InstanceList,
    visible: InstanceList,
    all_names: ServiceNames,
    visible_names: ServiceNames,
}

impl FilteredItems {
    fn update_names(&mut self, all: &ServiceNames, is_visible: impl Fn(&str) -> bool) -> ServiceNames {
        for change in all.changes_since(&self.all_names) {
            match change {
                NameChange::Put(name) if is_visible(name) => self.visible_names.put(name),
                NameChange::Put(name) | NameChange::Removed(name) => self.visible_names.remove(name),
            };
        }
        self.all_names = all.clone();
        self.visible_names.clone()
    }

    fn update_instances(&mut self, all: &InstanceList, is_visible: impl Fn(&ServiceInstance) -> bool) -> InstanceList {
        for change in all.changes_since(&self.all) {
            match change {
                ItemChange::Added(new) | ItemChange::Replaced { new, .. } if is_visible(new) => {
                    _ = self.visible.put(new.clone())
                }
                ItemChange::Added(_) => {}
                ItemChange::Replaced { old, .. } | ItemChange::Removed(old) => {
                    _ = self.visible.remove(&old.node.name, &old.service.id)
                }
            }
        }
        self.all = all.clone();
        self.visible.clone()
    }
}

/// Subscribed data of a partial state, and its metadata.
#[derive(Clone, Debug, Default, PartialEq)]
pub(crate) struct SubscribedTables {
    pub(crate) services: HashMap<FoldedName, SubscriptionMeta>,
    pub(crate) nodes: HashMap<FoldedName, SubscriptionMeta>,
    pub(crate) addresses: HashMap<IpAddr, (SubscriptionMeta, Arc<AddressNames>)>,
    pub(crate) queries: HashMap<FoldedName, (SubscriptionMeta, SubscribedQuery)>,
    pub(crate) query_results: HashMap<FoldedName, (SubscriptionMeta, QueryResult)>,
    pub(crate) near: HashMap<SubscriptionKey, (SubscriptionMeta, Arc<DistanceRanks>)>,
    pub(crate) tokens: SubscribedTokens,
    pub(crate) acl: Option<(SubscriptionMeta, SubscribedAcl)>,
    pub(crate) service_names: Option<(SubscriptionMeta, ServiceNames)>,
    pub(crate) signing_keys: Option<(SubscriptionMeta, Option<Arc<SigningKeys>>)>,
}

/// Access control of another datacenter, with its index.
type SubscribedAcl = Option<Arc<(u64, ReplicatedAcl)>>;

/// Token permissions received from servers.
pub(crate) type SubscribedTokens = HashMap<Secret, (SubscriptionMeta, Option<Arc<CachedTokenRules>>)>;

/// A token's rules, and the result of compiling them.
#[derive(Debug)]
pub(crate) struct CachedTokenRules {
    pub(crate) token_rules: Arc<TokenRules>,
    pub(crate) compiled: OnceLock<Arc<CompiledRules>>,
}

impl PartialEq for CachedTokenRules {
    fn eq(&self, other: &Self) -> bool {
        self.token_rules == other.token_rules
    }
}

impl SubscribedTables {
    pub(crate) fn token_table(&self) -> SubscribedTokens {
        self.tokens.clone()
    }

    pub(crate) fn token(&self, secret: &Secret, make: impl Fn(Arc<TokenRules>) -> CompiledRules) -> TokenLookup {
        match self.tokens.get(secret) {
            None => TokenLookup::NeedsSubscription(SubscriptionKey::Rights(secret.clone())),
            Some((meta, known)) => {
                meta.usage.touch();
                known.as_ref().map_or(TokenLookup::NotFound, |it| {
                    TokenLookup::Rules(it.compiled.get_or_init(|| Arc::new(make(it.token_rules.clone()))).clone())
                })
            }
        }
    }
}

/// The prepared query that a name resolves to, and whether other names end in a dot and this name.
#[derive(Clone, Debug, Default, PartialEq)]
pub(crate) struct SubscribedQuery {
    pub(crate) query: Option<Arc<PreparedQuery>>,
    pub(crate) below: bool,
    pub(crate) has_token: bool,
}

/// The data of a [`SubscriptionKey::QueryResult`].
#[derive(Clone, Debug, Default, PartialEq)]
pub struct QueryResult {
    /// `None` without instances.
    pub entry: Option<Arc<ServiceEntry>>,
    /// The service's rules, the most specific first.
    pub traffic: Vec<TrafficRule>,
}

impl QueryResult {
    pub(crate) fn new(instances: InstanceList, traffic: Vec<TrafficRule>) -> Self {
        if instances.is_empty() {
            return Self::default();
        }
        Self { entry: Some(Arc::new(ServiceEntry::new(instances, 0, 0))), traffic }
    }
}

impl From<QueryResult> for SubscriptionSnapshot {
    fn from(QueryResult { entry, traffic }: QueryResult) -> Self {
        let instances = entry.map_or_default(|entry| entry.instances.clone());
        Self::Service { instances, index: 0, checks_index: 0, below: false, fail_open: Vec::new(), traffic }
    }
}

/// Metadata of one subscription.
#[derive(Clone, Debug, Default)]
pub(crate) struct SubscriptionMeta {
    pub(crate) applied_index: u64,
    pub(crate) usage: Arc<SubscriptionUsage>,
}

/// Ignores the usage.
impl PartialEq for SubscriptionMeta {
    fn eq(&self, other: &Self) -> bool {
        self.applied_index == other.applied_index
    }
}

/// The names with an address.
#[derive(Clone, Debug, Default, PartialEq)]
pub(crate) struct AddressNames {
    pub(crate) nodes: Vec<String>,
    pub(crate) services: Vec<String>,
    pub(crate) member: Option<LabelledMember>,
    /// The first node and the first service, as entries without any other data.
    pub(crate) node: Option<Arc<NodeEntry>>,
    pub(crate) instance: Option<Arc<ServiceInstance>>,
}

impl AddressNames {
    pub(crate) fn new(nodes: Vec<String>, services: Vec<String>, member: Option<LabelledMember>) -> Self {
        let node = nodes.first().cloned().map(|name| {
            let node = Node { name: name.into(), ..Node::default() };
            Arc::new(NodeEntry::new(Arc::new(node), [], []))
        });
        let instance = services.first().cloned().map(|name| {
            let service = Service { name: name.into(), ..Service::default() };
            Arc::new(ServiceInstance::from_parts(Arc::default(), Arc::new(service), Vec::new()))
        });
        Self { nodes, services, member, node, instance }
    }
}

/// Result of looking up a secret.
#[derive(Clone, Debug)]
pub enum TokenLookup {
    Rules(Arc<CompiledRules>),
    NotFound,
    /// The token is not held here: this subscription is needed first.
    NeedsSubscription(SubscriptionKey),
}
