//! Selects the rule that decides. An exact rule wins over every prefix and a longer prefix over a shorter one, whatever
//! their access levels. Among rules for the same name `deny` wins, else the highest level. Without a matching rule the
//! default policy applies.
//!
//! Each policy is compiled once, and a token's rules are cached until it, its roles or its policies change. So a query
//! costs the same as without ACLs.

use std::{
    collections::{BTreeSet, HashMap},
    sync::{
        Arc, OnceLock,
        atomic::{AtomicU64, Ordering},
    },
};

use parking_lot::Mutex;
use serde::{Deserialize, Serialize};
use sha2::{Digest as _, Sha256};
use usher_model::{
    fold_case,
    permission::{AccessLevel, AclRule, Permission, Resource},
};
use uuid::Uuid;

use crate::{
    rule_groups::{RuleGroup, RuleGroups},
    rule_set::{MatchingRule, ResourceRules},
};

/// The rules of a token with their sources. Agents send this to each other.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct TokenRules {
    pub accessor: Uuid,
    pub description: String,
    /// The rules of its policies, roles and identities.
    pub rules: RuleGroups,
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

/// The items that a token may read. Tokens with equal values get the same results, and can share them.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum ReadClass {
    Everything,
    /// The SHA-256 of the rules that decide.
    Rules([u8; 32]),
    UnknownToken,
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
    by_resource: HashMap<Resource, RuleLayers>,
    read_class: OnceLock<ReadClass>,
    may_read_all_nodes: bool,
    may_read_all_services: bool,
}

/// The most rules of a policy or an identity that a token copies into one layer with others. It shares larger layers.
const MAX_MERGED_RULES: usize = 16;

/// The rules for one kind of resource, in layers that each lookup consults.
#[derive(Debug, Default)]
struct RuleLayers(Vec<Arc<ResourceRules>>);

/// Result of an authorization, with its reason.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct AccessDecision {
    pub allowed: bool,
    /// The rule that decides; `None` if no rule matches.
    pub rule: Option<AclRule>,
    pub sources: Vec<String>,
}

impl RuleLayers {
    fn merge_small_layers(&mut self) {
        let is_small = |rules: &Arc<ResourceRules>| rules.len() <= MAX_MERGED_RULES;
        if self.0.iter().filter(|rules| is_small(rules)).count() > 1 {
            let small: Vec<_> = self.0.extract_if(.., |rules| is_small(rules)).collect();
            self.0.push(Arc::new(ResourceRules::merged(&small)));
        }
    }

    fn deciding_rule(&self, name: &str) -> Option<MatchingRule<'_>> {
        self.0.iter().filter_map(|rules| rules.best_match(name)).reduce(MatchingRule::or_more_specific)
    }

    fn deciding_prefix_rule(&self, name: &str) -> Option<MatchingRule<'_>> {
        self.0.iter().filter_map(|rules| rules.longest_prefix(name)).reduce(MatchingRule::or_more_specific)
    }

    /// The rule that decides about all names with a prefix: any rule within the prefix that does not allow writing,
    /// else the rule for the prefix itself.
    fn deciding_rule_below(&self, prefix: &str) -> Option<MatchingRule<'_>> {
        let base = self.deciding_prefix_rule(prefix);
        let refuses = |rule: &MatchingRule<'_>| rule.access != AccessLevel::Write;
        // Another layer may have a rule for the same name.
        let merged = |rule: MatchingRule<'_>| match rule.prefix {
            true => self.deciding_prefix_rule(rule.name),
            false => self.deciding_rule(rule.name),
        };
        let within = self.0.iter().flat_map(|rules| rules.rules_within(prefix));
        base.filter(refuses).or_else(|| within.filter(refuses).filter_map(merged).find(refuses)).or(base)
    }
}

impl CompiledRules {
    /// Compiles a token's rules for a datacenter. `default` applies where no rule matches.
    pub fn new(token_rules: Arc<TokenRules>, datacenter: &str, default: AccessLevel) -> Self {
        static NEXT: AtomicU64 = AtomicU64::new(1);
        let mut by_resource: HashMap<Resource, RuleLayers> = HashMap::new();
        for group in token_rules.rules.distinct().filter(|group| group.applies_in(datacenter)) {
            for (resource, rules) in group.set.index() {
                by_resource.entry(*resource).or_default().0.push(rules.clone());
            }
        }
        by_resource.values_mut().for_each(RuleLayers::merge_small_layers);
        let reads_all = |resource: Resource| {
            let Some(rules) = by_resource.get(&resource) else { return default >= AccessLevel::Read };
            let all = rules.deciding_prefix_rule("").map_or(default, |rule| rule.access);
            all >= AccessLevel::Read && !rules.0.iter().any(|layer| layer.has_read_denial)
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
            read_class: OnceLock::new(),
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
        let groups = Vec::from_iter(self.token_rules.rules.distinct().filter(|it| it.applies_in(&self.datacenter)));
        for resource in [Resource::Node, Resource::Service] {
            let rules = groups.iter().flat_map(|group| &group.set.rules).filter(|rule| rule.resource == resource);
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

    /// The class of the tokens that read the same nodes and services at this agent.
    pub fn read_class(&self) -> ReadClass {
        if self.may_read_all_nodes && self.may_read_all_services {
            return ReadClass::Everything;
        }
        *self.read_class.get_or_init(|| {
            let rules = format!("{:?} {:?}", self.default, self.catalog_read_rules());
            ReadClass::Rules(Sha256::digest(rules).into())
        })
    }

    /// The class of the tokens that have the same rules for these resources at this agent.
    pub(crate) fn class_for(&self, resources: &[Resource]) -> ReadClass {
        let groups = self.token_rules.rules.distinct().filter(|group| group.applies_in(&self.datacenter));
        let rules = groups.flat_map(|group| &group.set.rules).filter(|rule| resources.contains(&rule.resource));
        ReadClass::Rules(Sha256::digest(format!("{:?} {:?}", self.default, BTreeSet::from_iter(rules))).into())
    }

    /// The class of the tokens that read the same keys with this prefix at this agent.
    pub(crate) fn key_class(&self, prefix: &str) -> ReadClass {
        let layers = self.by_resource.get(&Resource::Key);
        let base =
            layers.and_then(|layers| layers.deciding_prefix_rule(prefix)).map_or(self.default, |rule| rule.access);
        let within = || layers.iter().flat_map(|layers| &layers.0).flat_map(|rules| rules.rules_within(prefix));
        if base != AccessLevel::Deny && within().all(|rule| rule.access != AccessLevel::Deny) {
            return ReadClass::Everything;
        }
        let rules = BTreeSet::from_iter(within().map(|rule| (rule.name, rule.prefix, rule.access)));
        ReadClass::Rules(Sha256::digest(format!("{base:?} {rules:?}")).into())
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
        let layers = self.by_resource.get(&Resource::Key).into_iter().flat_map(|layers| &layers.0);
        layers.flat_map(|rules| rules.rules_within(prefix)).any(|rule| !rule.prefix || rule.name.len() > prefix.len())
    }

    /// Whether the rules give a permission.
    pub fn allows(&self, permission: &Permission<'_>) -> bool {
        self.deciding_rule(permission).map_or_else(|| self.default_access(permission.resource), |rule| rule.access)
            >= permission.access
    }

    /// Whether the rules give a permission, and the rule that decides.
    pub fn explain(&self, permission: &Permission<'_>) -> AccessDecision {
        let allowed = self.allows(permission);
        let Some(MatchingRule { name, prefix, access }) = self.deciding_rule(permission) else {
            return AccessDecision { allowed, rule: None, sources: Vec::new() };
        };
        let resource = permission.resource;
        let is_deciding = |rule: &AclRule| {
            let same =
                if resource.is_case_insensitive() { rule.name.eq_ignore_ascii_case(name) } else { rule.name == name };
            let is_unnamed = !resource.is_named();
            rule.resource == resource && rule.access == access && (is_unnamed || same && rule.prefix == prefix)
        };
        let mut sources: Vec<String> = Vec::new();
        let applies = |group: &&RuleGroup| group.applies_in(&self.datacenter);
        for group in self.token_rules.rules.all().iter().filter(applies) {
            if !sources.contains(&group.source) && group.set.rules.iter().any(is_deciding) {
                sources.push(group.source.clone());
            }
        }
        AccessDecision { allowed, rule: Some(AclRule { resource, name: name.to_owned(), prefix, access }), sources }
    }

    fn deciding_rule(&self, permission: &Permission<'_>) -> Option<MatchingRule<'_>> {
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
