//! Selects the rule that decides. An exact rule wins over every prefix and a longer prefix over a shorter one, whatever
//! their access levels. Among rules for the same name `deny` wins, else the highest level. Without a matching rule the
//! default policy applies.

use std::{
    borrow::Cow,
    collections::{BTreeSet, HashMap},
    sync::{
        Arc,
        atomic::{AtomicU64, Ordering},
    },
};

use parking_lot::Mutex;
use serde::{Deserialize, Serialize};
use usher_model::permission::{AccessLevel, AclRule, Permission, Resource};
use uuid::Uuid;

use crate::folded_name::fold_case;

/// The rules of a token with their sources. Agents send this to each other.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct TokenRules {
    pub accessor: Uuid,
    pub description: String,
    /// The rules of its policies, roles and identities.
    pub rules: Vec<SourcedRule>,
    /// Creation time, in milliseconds since 1970; 0 if it is not known.
    #[serde(skip_serializing_if = "is_zero")]
    pub created: u64,
    /// Expiration time, in milliseconds since 1970.
    pub until: Option<u64>,
    /// Whether it is valid only in this datacenter.
    pub local: bool,
}

fn is_zero(number: &u64) -> bool {
    *number == 0
}

/// A rule and where it comes from.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct SourcedRule {
    pub rule: AclRule,
    /// Its source, for people: `policy "ops"`.
    pub source: String,
    /// Datacenters it applies in; empty for all.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub datacenters: Vec<String>,
}

impl SourcedRule {
    fn applies_in(&self, datacenter: &str) -> bool {
        self.datacenters.is_empty() || self.datacenters.iter().any(|it| it.eq_ignore_ascii_case(datacenter))
    }
}

/// Maximum number of other datacenters whose rules [`CompiledRules`] keeps. Beyond it they are compiled for each use.
const MAX_CACHED_DATACENTERS: usize = 64;

/// The permissions of a token in one datacenter, indexed for lookups.
#[derive(Debug)]
pub struct CompiledRules {
    token_rules: Arc<TokenRules>,
    datacenter: Box<str>,
    /// The same token's permissions in other datacenters, where some were needed.
    in_other_datacenters: Mutex<Vec<Arc<CompiledRules>>>,
    id: u64,
    /// Applies where no rule matches.
    default: AccessLevel,
    by_resource: HashMap<Resource, ResourceRules>,
    may_read_all_nodes: bool,
    may_read_all_services: bool,
}

/// The rules for one kind of resource.
#[derive(Debug, Default)]
struct ResourceRules {
    exact: HashMap<Box<str>, AccessLevel>,
    /// Prefix rules by the length of their prefix, the longest first.
    prefixes: Vec<(usize, HashMap<Box<str>, AccessLevel>)>,
}

/// The rule that decides about a permission.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
struct DecidingRule<'a> {
    name: &'a str,
    prefix: bool,
    access: AccessLevel,
}

/// Result of an authorization, with its reason.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct AccessDecision {
    pub allowed: bool,
    /// The rule that decides; `None` if no rule matches.
    pub rule: Option<AclRule>,
    pub sources: Vec<String>,
}

impl ResourceRules {
    fn add(&mut self, name: Cow<'_, str>, prefix: bool, access: AccessLevel) {
        let rules = match prefix {
            false => &mut self.exact,
            true => {
                let position = self.prefixes.binary_search_by(|(length, _)| name.len().cmp(length));
                let position = position.unwrap_or_else(|position| {
                    self.prefixes.insert(position, (name.len(), HashMap::new()));
                    position
                });
                let Some((_, rules)) = self.prefixes.get_mut(position) else { return };
                rules
            }
        };
        let known = rules.entry(name.into()).or_insert(access);
        *known = if [*known, access].contains(&AccessLevel::Deny) { AccessLevel::Deny } else { access.max(*known) };
    }

    fn deciding_rule(&self, name: &str) -> Option<DecidingRule<'_>> {
        if let Some((name, access)) = self.exact.get_key_value(name) {
            return Some(DecidingRule { name, prefix: false, access: *access });
        }
        self.deciding_prefix_rule(name)
    }

    fn deciding_prefix_rule(&self, name: &str) -> Option<DecidingRule<'_>> {
        self.prefixes.iter().find_map(|(length, rules)| {
            let (name, access) = rules.get_key_value(name.get(..*length)?)?;
            Some(DecidingRule { name, prefix: true, access: *access })
        })
    }

    /// The rule that decides about all names with a prefix: any rule within the prefix that does not allow writing,
    /// else the rule for the prefix itself.
    fn deciding_rule_below(&self, prefix: &str) -> Option<DecidingRule<'_>> {
        let base = self.deciding_prefix_rule(prefix);
        let refuses = |rule: &DecidingRule<'_>| rule.access != AccessLevel::Write;
        let exact = self.exact.iter().map(|(name, access)| DecidingRule { name, prefix: false, access: *access });
        let prefixes = self.prefixes.iter().flat_map(|(_, rules)| rules);
        let prefixes = prefixes.map(|(name, access)| DecidingRule { name, prefix: true, access: *access });
        let refusing = exact.chain(prefixes).filter(|rule| rule.name.starts_with(prefix)).find(refuses);
        base.filter(refuses).or(refusing).or(base)
    }

    fn access_levels(&self) -> impl Iterator<Item = AccessLevel> + '_ {
        self.exact.values().chain(self.prefixes.iter().flat_map(|(_, rules)| rules.values())).copied()
    }
}

impl CompiledRules {
    /// Compiles a token's rules for a datacenter. `default` applies where no rule matches.
    pub fn new(token_rules: Arc<TokenRules>, datacenter: &str, default: AccessLevel) -> Self {
        static NEXT: AtomicU64 = AtomicU64::new(1);
        let mut by_resource: HashMap<Resource, ResourceRules> = HashMap::new();
        for SourcedRule { rule, .. } in token_rules.rules.iter().filter(|sourced| sourced.applies_in(datacenter)) {
            let name = if rule.resource.is_case_insensitive() {
                fold_case(&rule.name)
            } else {
                Cow::Borrowed(rule.name.as_str())
            };
            let prefix = rule.prefix || !rule.resource.is_named();
            by_resource.entry(rule.resource).or_default().add(name, prefix, rule.access);
        }
        let reads_all = |resource: Resource| {
            let Some(rules) = by_resource.get(&resource) else { return default >= AccessLevel::Read };
            let all = rules.deciding_prefix_rule("").map_or(default, |rule| rule.access);
            all >= AccessLevel::Read && rules.access_levels().all(|access| access >= AccessLevel::Read)
        };
        let may_read_all_nodes = reads_all(Resource::Node);
        let may_read_all_services = reads_all(Resource::Service);
        let id = NEXT.fetch_add(1, Ordering::Relaxed);
        Self {
            token_rules,
            datacenter: datacenter.into(),
            in_other_datacenters: Mutex::default(),
            id,
            default,
            by_resource,
            may_read_all_nodes,
            may_read_all_services,
        }
    }

    /// The same token's permissions in another datacenter. They are compiled once.
    pub(crate) fn in_datacenter(self: &Arc<Self>, datacenter: &str) -> Arc<Self> {
        if self.datacenter.eq_ignore_ascii_case(datacenter) {
            return self.clone();
        }
        let mut known = self.in_other_datacenters.lock();
        if let Some(rules) = known.iter().find(|rules| rules.datacenter.eq_ignore_ascii_case(datacenter)) {
            return rules.clone();
        }
        let rules = Arc::new(Self::new(self.token_rules.clone(), datacenter, self.default));
        if known.len() < MAX_CACHED_DATACENTERS {
            known.push(rules.clone());
        }
        rules
    }

    /// The rules that decide which nodes and services may be read, in a canonical form: tokens for which they are equal read
    /// the same, whatever the default policy.
    pub fn catalog_read_rules(&self) -> BTreeSet<AclRule> {
        let mut reading = BTreeSet::new();
        for resource in [Resource::Node, Resource::Service] {
            let sourced = self.token_rules.rules.iter().filter(|sourced| sourced.applies_in(&self.datacenter));
            let rules = sourced.map(|sourced| &sourced.rule).filter(|rule| rule.resource == resource);
            let is_denial = |rule: &AclRule| rule.access == AccessLevel::Deny;
            let is_for_all = |rule: &AclRule| rule.prefix && rule.name.is_empty();
            let reads_all = rules.clone().any(is_for_all) && !rules.clone().any(is_denial);
            reading.extend(rules.filter(|rule| !reads_all || is_for_all(rule)).map(|rule| AclRule {
                access: if is_denial(rule) { AccessLevel::Deny } else { AccessLevel::Read },
                ..rule.clone()
            }));
        }
        reading
    }

    /// The token and its uncompiled rules.
    pub fn token_rules(&self) -> &Arc<TokenRules> {
        &self.token_rules
    }

    /// Unique within the process, so that results computed from these rules can be cached by it.
    pub fn id(&self) -> u64 {
        self.id
    }

    /// Whether every node may be read, whatever its name.
    pub fn may_read_all_nodes(&self) -> bool {
        self.may_read_all_nodes
    }

    /// Whether every service may be read.
    pub fn may_read_all_services(&self) -> bool {
        self.may_read_all_services
    }

    /// Whether a rule names some of the keys with this prefix, and not all. Otherwise the same rule decides about all.
    pub(crate) fn has_key_rules_below(&self, prefix: &str) -> bool {
        self.by_resource.get(&Resource::Key).is_some_and(|rules| {
            let longer = rules.prefixes.iter().take_while(|(length, _)| *length > prefix.len());
            rules.exact.keys().chain(longer.flat_map(|(_, rules)| rules.keys())).any(|name| name.starts_with(prefix))
        })
    }

    /// Whether the rules give a permission.
    pub fn allows(&self, permission: &Permission<'_>) -> bool {
        self.deciding_rule(permission).map_or_else(|| self.default_access(permission.resource), |rule| rule.access)
            >= permission.access
    }

    /// Whether the rules give a permission, and the rule that decides.
    pub fn explain(&self, permission: &Permission<'_>) -> AccessDecision {
        let allowed = self.allows(permission);
        let Some(DecidingRule { name, prefix, access }) = self.deciding_rule(permission) else {
            return AccessDecision { allowed, rule: None, sources: Vec::new() };
        };
        let resource = permission.resource;
        let is_deciding = |sourced: &&SourcedRule| {
            let SourcedRule { rule, .. } = sourced;
            if !sourced.applies_in(&self.datacenter) {
                return false;
            }
            let same =
                if resource.is_case_insensitive() { rule.name.eq_ignore_ascii_case(name) } else { rule.name == name };
            let is_unnamed = !resource.is_named();
            rule.resource == resource && rule.access == access && (is_unnamed || same && rule.prefix == prefix)
        };
        let mut sources: Vec<String> = Vec::new();
        for sourced in self.token_rules.rules.iter().filter(is_deciding) {
            if !sources.contains(&sourced.source) {
                sources.push(sourced.source.clone());
            }
        }
        AccessDecision { allowed, rule: Some(AclRule { resource, name: name.to_owned(), prefix, access }), sources }
    }

    fn deciding_rule(&self, permission: &Permission<'_>) -> Option<DecidingRule<'_>> {
        let rules = self.by_resource.get(&permission.resource)?;
        if permission.is_prefix {
            return rules.deciding_rule_below(permission.name);
        }
        if !permission.resource.is_named() {
            return rules.deciding_prefix_rule("");
        }
        match permission.resource.is_case_insensitive() {
            true => rules.deciding_rule(&fold_case(permission.name)),
            false => rules.deciding_rule(permission.name),
        }
    }

    /// Access control itself is denied by default, whatever the default policy.
    fn default_access(&self, resource: Resource) -> AccessLevel {
        if resource == Resource::Acl { AccessLevel::Deny } else { self.default }
    }
}
