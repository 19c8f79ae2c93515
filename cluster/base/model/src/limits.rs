//! The limits of registrations, prepared queries, transactions and policies. Pure.
//!
//! They apply where input enters. Stored data, the log and an agent's synchronisation are never held to them, so what an
//! earlier version took stays as it is.
//!
//! Two products depend on the catalog. In replies, snapshots and subscriptions every check repeats the name and tags of its
//! instance ([`InstanceSize`]), and every instance repeats its node with the node's checks ([`NodeSize`]). Both grow over
//! many requests, so they are judged with what is registered: a change is refused if it is above the limit and grows.

use std::collections::BTreeMap;

use crate::{Check, Service, ServiceDefinition, check::CheckSpec, msgpack::encoded_length};

/// A limit, with the words of its refusal.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct InputLimit {
    pub max: usize,
    unit: &'static str,
    advice: &'static str,
}

const fn limit(max: usize, unit: &'static str, advice: &'static str) -> InputLimit {
    InputLimit { max, unit, advice }
}

/// For nodes, services, instances and prepared queries.
pub const NAME_BYTES: InputLimit = limit(1024, "bytes in its name or ID", "Shorten it");
const TAGS: InputLimit = limit(8192, "tags", "Keep such lists in the KV store");
const PORTS: InputLimit = limit(1024, "named ports", "Divide them among several instances");
const TAGGED_ADDRESSES: InputLimit = limit(1024, "tagged addresses", "Remove some");
const CHECKS: InputLimit = limit(1024, "checks", "Remove some, or divide them among several instances");
const HEADER_BYTES: InputLimit = limit(1 << 20, "bytes of headers in a check's request", "Remove some");
const BYTES_IN_CHECKS: InputLimit =
    limit(2 << 20, "bytes in the copies of its name, ID and tags that its checks carry", "Use fewer tags or checks");
const BYTES_IN_INSTANCES: InputLimit = limit(
    64 << 20,
    "bytes in the copies of its metadata, addresses and checks that its instances carry",
    "Give it less of these, or divide the instances among several nodes",
);
const BYTES_IN_RULES: InputLimit =
    limit(2 << 20, "bytes in the copies of its datacenters that its rules carry", "Use fewer datacenters or rules");
pub const QUERY_CONDITIONS: InputLimit =
    limit(256, "tags, metadata pairs, ignored checks and datacenters", "Remove some");
pub const TEMPLATE_EXPRESSIONS: InputLimit = limit(256, "expressions in ${…}", "Remove some");
pub const TEMPLATE_PATTERN_BYTES: InputLimit = limit(4096, "bytes in its regular expression", "Shorten it");
pub const TREE_READS: InputLimit = limit(4, "get-tree operations that read it", "Read each tree once");

/// Bytes that an item of a list counts besides its text, so that empty ones count, too.
const ITEM_OVERHEAD_BYTES: usize = 8;
/// Characters of a name that a refusal shows.
const MAX_SHOWN_CHARS: usize = 64;

/// Input above a limit.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("{kind} {name:?} has {found} {}, but the limit is {}. {}", .limit.unit, .limit.max, .limit.advice)]
pub struct LimitExceeded {
    kind: &'static str,
    name: String,
    found: usize,
    limit: InputLimit,
}

impl InputLimit {
    /// Refuses an amount above the limit. `kind` and `name` say what has it.
    pub fn check(self, kind: &'static str, name: &str, found: usize) -> Result<(), LimitExceeded> {
        self.check_growth(kind, name, 0, found)
    }

    fn check_growth(self, kind: &'static str, name: &str, before: usize, found: usize) -> Result<(), LimitExceeded> {
        if found <= self.max.max(before) {
            return Ok(());
        }
        Err(LimitExceeded { kind, name: name.chars().take(MAX_SHOWN_CHARS).collect(), found, limit: self })
    }
}

/// Checks a node by itself.
pub fn check_node(name: &str, tagged_addresses: &BTreeMap<String, String>) -> Result<(), LimitExceeded> {
    NAME_BYTES.check("node", name, name.len())?;
    TAGGED_ADDRESSES.check("node", name, tagged_addresses.len())
}

/// Checks an instance without its checks.
pub fn check_service(Service { id, name, tags, ports, tagged_addresses, .. }: &Service) -> Result<(), LimitExceeded> {
    check_service_parts(name, [id.len().max(name.len()), tags.len(), ports.len(), tagged_addresses.len()])
}

/// Checks a definition with its checks.
pub fn check_definition(definition: &ServiceDefinition) -> Result<(), LimitExceeded> {
    let ServiceDefinition { id, name, tags, ports, tagged_addresses, checks, lease, .. } = definition;
    check_service_parts(name, [id.len().max(name.len()), tags.len(), ports.len(), tagged_addresses.len()])?;
    let id = if id.is_empty() { name.as_str() } else { id };
    let count = checks.len() + usize::from(lease.is_some());
    InstanceSize::new(id, name, tags, count).check_growth(InstanceSize::default(), id)?;
    checks.iter().try_for_each(|check| check_headers("service", name, check))
}

fn check_service_parts(name: &str, amounts: [usize; 4]) -> Result<(), LimitExceeded> {
    let mut parts = [NAME_BYTES, TAGS, PORTS, TAGGED_ADDRESSES].into_iter().zip(amounts);
    parts.try_for_each(|(limit, found)| limit.check("service", name, found))
}

/// Checks the headers of an HTTP check, whose request has the name of a header once for each of its values.
pub fn check_headers(kind: &'static str, name: &str, check: &CheckSpec) -> Result<(), LimitExceeded> {
    let lines = check.header.iter().flat_map(|(header, values)| values.iter().map(|it| header.len() + it.len()));
    HEADER_BYTES.check(kind, name, lines.fold(0, usize::saturating_add))
}

/// Checks a policy. Among the rules of a token, each has the datacenters of its policy.
pub fn check_policy(name: &str, rules: usize, datacenters: &[String]) -> Result<(), LimitExceeded> {
    BYTES_IN_RULES.check("policy", name, rules.saturating_mul(list_bytes(datacenters)))
}

fn list_bytes(items: &[String]) -> usize {
    items.iter().map(|item| item.len() + ITEM_OVERHEAD_BYTES).sum()
}

/// The checks of an instance, and what each of them repeats.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct InstanceSize {
    pub checks: usize,
    bytes: usize,
}

impl InstanceSize {
    pub fn new(id: &str, name: &str, tags: &[String], checks: usize) -> Self {
        Self { checks, bytes: id.len() + name.len() + list_bytes(tags) }
    }

    pub fn of(service: &Service, checks: usize) -> Self {
        Self::new(&service.id, &service.name, &service.tags, checks)
    }

    /// Checks the change of the instance `id` to this size.
    pub fn check_growth(self, before: Self, id: &str) -> Result<(), LimitExceeded> {
        let product = |size: Self| size.checks.saturating_mul(size.bytes);
        CHECKS.check_growth("service", id, before.checks, self.checks)?;
        BYTES_IN_CHECKS.check_growth("service", id, product(before), product(self))
    }
}

/// The instances of a node, and what each of them repeats.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct NodeSize {
    pub instances: usize,
    /// The sum of [`Self::node_bytes`], and [`Self::check_bytes`] for each check of the node itself.
    pub bytes: usize,
}

impl NodeSize {
    pub fn node_bytes(name: &str, address: &str, maps: [&BTreeMap<String, String>; 2]) -> usize {
        let pairs: usize = maps.into_iter().flatten().map(|(key, value)| key.len() + value.len()).sum();
        name.len() + address.len() + pairs
    }

    /// The bytes of a check on the node with that name, whether it has the name already or not. Without its status,
    /// which may always change.
    pub fn check_bytes(node: &str, check: &Check) -> usize {
        (encoded_length(check) + node.len()).saturating_sub(check.node.len() + check.status.as_str().len())
    }

    /// Checks the change of the node `name` to this size.
    pub fn check_growth(self, before: Self, name: &str) -> Result<(), LimitExceeded> {
        let product = |size: Self| size.instances.max(1).saturating_mul(size.bytes);
        BYTES_IN_INSTANCES.check_growth("node", name, product(before), product(self))
    }
}
