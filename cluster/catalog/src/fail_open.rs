//! Rules by which services fail open: while too few instances of a name are healthy, DNS also returns unhealthy ones.
//!
//! A rule is for one service, or for all whose names begin alike (`web*`). The most specific one applies.

use imbl::OrdMap;
use serde::{Deserialize, Serialize};
use usher_model::{AnyCase, FoldedName};

use super::entry::ServiceInstance;

/// Maximum length of a pattern, in bytes.
const MAX_PATTERN_BYTES: usize = 256;

/// A rule.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct FailOpenRule {
    /// The name of a service, or the beginning of names and `*`. Stored in lower case.
    pub pattern: String,
    /// The percentage of healthy instances below which a name fails open, 1 to 100.
    pub below: u8,
    /// The end of the rule in seconds since 1970; `None` if it lasts.
    pub until: Option<u64>,
}

/// A change of the rules.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum FailOpenChange {
    /// Adds a rule, or replaces the one with the same pattern.
    Set(FailOpenRule),
    /// Removes the rule with this pattern.
    Delete(String),
    /// Removes the rules that have ended at this time, in seconds since 1970.
    Expire(u64),
}

/// All rules.
#[derive(Clone, Debug, Default, PartialEq)]
pub(crate) struct FailOpenTable {
    by_name: OrdMap<FoldedName, FailOpenRule>,
    /// By their patterns without the `*`.
    by_prefix: OrdMap<FoldedName, FailOpenRule>,
}

/// The properties of an instance that a rule depends on, besides its health.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct FailOpenFacts {
    /// Its SRV priority.
    pub priority: u16,
    is_in_maintenance: bool,
    is_on_dead_host: bool,
}

/// A name that fails open.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct FailingOpen {
    pub healthy: usize,
    /// Its instances that are not in maintenance.
    pub total: usize,
    pub below: u8,
    /// The best SRV priority of a healthy instance. A failing one with a better priority would displace it.
    min_priority: u16,
    /// Whether every instance is on a host that has failed.
    has_only_dead_hosts: bool,
}

impl FailOpenRule {
    /// The beginning of the names that a pattern is for; `None` if it is for one name.
    pub fn prefix_of(pattern: &str) -> Option<&str> {
        pattern.strip_suffix('*')
    }

    /// Describes what is wrong with the rule, if anything.
    pub fn validation_error(&self) -> Option<String> {
        let Self { pattern, below, .. } = self;
        if pattern.is_empty() || pattern.len() > MAX_PATTERN_BYTES {
            return Some(format!("the name of a service must have 1 to {MAX_PATTERN_BYTES} bytes"));
        }
        if Self::prefix_of(pattern).unwrap_or(pattern).contains('*') {
            return Some(format!("{pattern:?} has a * before its end: give a name, or a prefix followed by one *"));
        }
        (!(1..=100).contains(below)).then(|| format!("the percentage must be 1 to 100, not {below}"))
    }

    /// Whether it is in force at `now`, in seconds since 1970.
    pub fn is_in_force(&self, now: u64) -> bool {
        self.until.is_none_or(|until| now < until)
    }

    /// Decides for a name with these instances, each with whether it is healthy. `None` unless failing ones are added.
    pub fn judge<'i>(
        &self,
        instances: impl Iterator<Item = (&'i ServiceInstance, bool)> + Clone,
    ) -> Option<FailingOpen> {
        self.judge_groups(instances.map(|(instance, is_healthy)| (instance.into(), is_healthy, 1)))
    }

    /// The same for groups of equal instances, each with whether they are healthy and with their number.
    pub fn judge_groups(
        &self,
        groups: impl Iterator<Item = (FailOpenFacts, bool, usize)> + Clone,
    ) -> Option<FailingOpen> {
        let counted = groups.filter(|(facts, is_healthy, _)| *is_healthy || !facts.is_in_maintenance);
        let healthy = counted.clone().filter(|(_, is_healthy, _)| *is_healthy);
        let failing_open = FailingOpen {
            healthy: healthy.clone().map(|(.., count)| count).sum(),
            total: counted.clone().map(|(.., count)| count).sum(),
            below: self.below,
            min_priority: healthy.map(|(facts, ..)| facts.priority).min().unwrap_or_default(),
            has_only_dead_hosts: counted.clone().all(|(facts, is_healthy, _)| !is_healthy && facts.is_on_dead_host),
        };
        let is_below = failing_open.healthy * 100 < usize::from(self.below) * failing_open.total;
        let mut failing = counted.filter(|(_, is_healthy, _)| !is_healthy);
        (is_below && failing.any(|(facts, ..)| failing_open.admits(facts))).then_some(failing_open)
    }
}

impl From<&ServiceInstance> for FailOpenFacts {
    fn from(instance: &ServiceInstance) -> Self {
        Self {
            priority: instance.service.srv_priority(),
            is_in_maintenance: instance.is_in_maintenance(),
            is_on_dead_host: instance.is_on_dead_host(),
        }
    }
}

impl FailingOpen {
    /// Whether a failing instance of the name is returned.
    pub fn admits(&self, facts: FailOpenFacts) -> bool {
        !facts.is_in_maintenance
            && facts.priority >= self.min_priority
            && (self.has_only_dead_hosts || !facts.is_on_dead_host)
    }
}

impl FailOpenTable {
    /// All rules: those for one name first.
    pub(crate) fn rules(&self) -> impl Iterator<Item = &FailOpenRule> {
        self.by_name.values().chain(self.by_prefix.values())
    }

    /// Adds a rule. Returns the one that it replaces.
    pub(crate) fn put(&mut self, rule: FailOpenRule) -> Option<FailOpenRule> {
        let (table, key) = self.place_of(&rule.pattern);
        table.insert(key, rule)
    }

    /// Removes the rule with this pattern, and returns it.
    pub(crate) fn remove(&mut self, pattern: &str) -> Option<FailOpenRule> {
        let (table, key) = self.place_of(pattern);
        table.remove(&key)
    }

    pub(crate) fn len(&self) -> usize {
        self.by_name.len() + self.by_prefix.len()
    }

    fn place_of(&mut self, pattern: &str) -> (&mut OrdMap<FoldedName, FailOpenRule>, FoldedName) {
        match FailOpenRule::prefix_of(pattern) {
            Some(prefix) => (&mut self.by_prefix, FoldedName::new(prefix)),
            None => (&mut self.by_name, FoldedName::new(pattern)),
        }
    }

    /// The rules for the service with that name, the most specific first.
    pub(crate) fn matching<'t>(&'t self, name: &'t str) -> impl Iterator<Item = &'t FailOpenRule> {
        let longest = if self.by_prefix.is_empty() { 0 } else { name.len() + 1 };
        let prefixes = (0..longest).rev().filter_map(|length| self.by_prefix.get(&AnyCase(name.get(..length)?)));
        self.by_name.get(&AnyCase(name)).into_iter().chain(prefixes)
    }
}
