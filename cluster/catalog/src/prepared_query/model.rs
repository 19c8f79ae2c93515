//! Data model of prepared queries, and the instances they match.

use std::{borrow::Cow, collections::BTreeMap, time::Duration};

use serde::{Deserialize, Serialize};
use usher_model::{
    CheckId, HealthStatus, fold_case,
    service::meta::{MetaOwner, validate_meta_pair},
};
use uuid::Uuid;

use crate::{acl::Secret, entry::ServiceInstance};

/// A stored service lookup.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct PreparedQuery {
    pub id: Uuid,
    /// The name clients run it by; empty for one that is run by its id alone. For a template, the prefix of such names.
    pub name: String,
    /// The session it ends with.
    pub session: Option<Uuid>,
    /// Token it runs with; the client's if empty.
    pub token: Secret,
    pub template: QueryTemplate,
    pub service: ServiceQuery,
    /// TTL of DNS responses, as written (`10s`); empty for that of the service.
    pub ttl: String,
    /// `ttl` as a duration.
    pub ttl_time: Duration,
    pub create_index: u64,
    /// The Raft index that last changed it.
    pub modify_index: u64,
}

impl PreparedQuery {
    /// Whether it can be run by a name. Others are private to their owners, who know the id.
    pub fn is_named(&self) -> bool {
        !self.name.is_empty() || self.template.is_set()
    }
}

/// Makes a query a template: it applies to every name with the template's name as prefix, and its texts may contain
/// parts of that name.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct QueryTemplate {
    /// [`QueryTemplate::PREFIX`], or empty if the query is no template.
    pub kind: String,
    /// Regular expression on the name, whose groups texts refer to as `${match(1)}`.
    pub regexp: String,
    /// Whether tags that are empty after rendering are removed.
    pub remove_empty_tags: bool,
    /// Whether `regexp` is judged by Go's rules alone. Otherwise it must be one that earlier versions accept. The leader
    /// sets this, so only stored templates lack it.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub has_go_rules: bool,
}

impl QueryTemplate {
    /// The only kind of template.
    pub const PREFIX: &'static str = "name_prefix_match";

    /// Whether the query is a template.
    pub fn is_set(&self) -> bool {
        !self.kind.is_empty()
    }
}

/// A service lookup: the service, and conditions on its instances.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[serde(default)]
pub struct ServiceQuery {
    pub name: String,
    /// Failover to other datacenters when no instance is left.
    pub failover: QueryFailover,
    /// Whether warning instances are left out.
    pub only_passing: bool,
    /// Ids of checks to ignore.
    pub ignore_checks: Vec<String>,
    /// Node to sort by distance from: a name, `_agent`, `_ip` for the client, or empty.
    pub near: String,
    /// Tags that an instance must have, or must not have if prefixed with `!`.
    pub tags: Vec<String>,
    /// Metadata that the instance's node must have.
    pub node_meta: BTreeMap<String, String>,
    /// Metadata that the instance must have.
    pub service_meta: BTreeMap<String, String>,
    /// Maximum number of instances, the nearest if `near` is set; 0 for all.
    pub limit: u32,
    /// Whether only members of the service mesh match. There are none.
    pub connect: bool,
}

impl ServiceQuery {
    /// Each of its conditions and its order, in words.
    pub fn describe_rules(&self) -> Vec<String> {
        let rules = [
            self.only_passing.then(|| "only if passing".to_owned()),
            (!self.ignore_checks.is_empty()).then(|| format!("ignoring the checks {:?}", self.ignore_checks)),
            (!self.tags.is_empty()).then(|| format!("with the tags {:?}", self.tags)),
            (!self.node_meta.is_empty()).then(|| format!("on nodes with {:?}", self.node_meta)),
            (!self.service_meta.is_empty()).then(|| format!("with {:?}", self.service_meta)),
            self.connect.then(|| "only in the service mesh, which is not supported".to_owned()),
            (!self.near.is_empty()).then(|| format!("nearest to {:?} first", self.near)),
            (self.limit > 0).then(|| format!("at most {}", self.limit)),
        ];
        rules.into_iter().flatten().collect()
    }
}

/// Other datacenters to try.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[serde(default)]
pub struct QueryFailover {
    /// Number of datacenters to try first, the nearest first.
    pub nearest: u32,
    /// Datacenters to try after them, in order.
    pub datacenters: Vec<String>,
    /// Position in `datacenters` from which on the client has given them as `Targets`.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub first_target: Option<usize>,
}

impl QueryFailover {
    /// A failover to the datacenters of both lists of the API.
    pub fn new(nearest: u32, datacenters: Vec<String>, targets: Vec<String>) -> Self {
        let first_target = (!targets.is_empty()).then_some(datacenters.len());
        Self { nearest, datacenters: [datacenters, targets].concat(), first_target }
    }

    /// The two lists that [`Self::new`] got.
    pub fn datacenters_and_targets(&self) -> (&[String], &[String]) {
        self.first_target.and_then(|at| self.datacenters.split_at_checked(at)).unwrap_or((&self.datacenters, &[]))
    }

    pub fn is_set(&self) -> bool {
        self.nearest > 0 || !self.datacenters.is_empty()
    }

    /// The datacenters to try, in order. `others` are all other datacenters, the nearest first.
    pub fn select_datacenters<'a>(&'a self, others: &'a [String]) -> Vec<&'a str> {
        let nearest = usize::try_from(self.nearest).unwrap_or(usize::MAX);
        let mut chosen: Vec<&str> = others.iter().take(nearest).map(String::as_str).collect();
        for wanted in &self.datacenters {
            let known = others.iter().find(|other| other.eq_ignore_ascii_case(wanted));
            chosen.extend(known.map(String::as_str).filter(|known| !chosen.contains(known)));
        }
        chosen
    }
}

impl ServiceQuery {
    /// The service's folded name.
    pub fn folded_service_name(&self) -> Cow<'_, str> {
        fold_case(&self.name)
    }

    /// The error if no node can have the required metadata.
    pub fn node_meta_error(&self) -> Option<String> {
        self.node_meta.iter().find_map(|(key, value)| validate_meta_pair(key, value, MetaOwner::Node).err())
    }

    /// Whether an instance of the service matches: healthy, with these tags and metadata.
    pub fn matches(&self, instance: &ServiceInstance) -> bool {
        self.considers_healthy(instance) && self.selects(instance)
    }

    /// Whether the query is for an instance, whatever its health.
    pub fn selects(&self, instance: &ServiceInstance) -> bool {
        !self.connect
            && self.tags.iter().all(|tag| matches_tag(tag, &instance.service.tags))
            && has_pairs(&self.node_meta, &instance.node.meta)
            && has_pairs(&self.service_meta, &instance.service.meta)
    }

    /// Whether the query takes an instance for healthy.
    pub fn considers_healthy(&self, instance: &ServiceInstance) -> bool {
        match instance.status {
            HealthStatus::Passing => return true,
            HealthStatus::Critical => {}
            // The worst status is below critical, so no check is critical.
            _ if !self.only_passing => return true,
            _ => {}
        }
        let counts = |id: &CheckId| !self.ignore_checks.iter().any(|ignored| id.is_spelled(ignored));
        instance.checks.iter().filter(|check| counts(&check.id)).all(|check| match check.status {
            HealthStatus::Passing => true,
            HealthStatus::Critical => false,
            _ => !self.only_passing,
        })
    }
}

fn matches_tag(tag: &str, own: &[String]) -> bool {
    let (tag, wanted) = tag.strip_prefix('!').map_or((tag, true), |tag| (tag, false));
    own.iter().any(|own| own.eq_ignore_ascii_case(tag)) == wanted
}

fn has_pairs(wanted: &BTreeMap<String, String>, own: &BTreeMap<String, String>) -> bool {
    wanted.iter().all(|(key, value)| own.get(key) == Some(value))
}

/// A change of prepared queries.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum QueryChange {
    /// Adds a query; its indexes are set on apply.
    Create(Box<PreparedQuery>),
    /// Replaces the query with the same id.
    Update(Box<PreparedQuery>),
    Delete(Uuid),
}
