//! Reads the rules for services.

use crate::{
    fail_open::FailOpenRule,
    state::CatalogState,
    traffic::{ServiceTrafficRule, TrafficRule},
};

impl CatalogState {
    /// All fail-open rules of a complete state (`Topic::ServiceRules`), also those that have just ended.
    pub fn fail_open_rules(&self) -> impl Iterator<Item = &FailOpenRule> {
        self.fail_open.rules()
    }

    /// The rule that applies to the service with that name at `now`, in seconds since 1970.
    pub fn fail_open_rule(&self, name: &str, now: u64) -> Option<&FailOpenRule> {
        self.fail_open.in_force(name, now)
    }

    /// Like [`Self::fail_open_rules`].
    pub fn traffic_rules(&self) -> impl Iterator<Item = &TrafficRule> {
        self.traffic.rules()
    }

    /// Like [`Self::fail_open_rule`].
    pub fn traffic_rule(&self, name: &str, now: u64) -> Option<ServiceTrafficRule<'_>> {
        ServiceTrafficRule::combine(self.traffic.matching(name), now)
    }

    /// The stored rule with this very pattern.
    pub fn traffic_rule_of_pattern(&self, pattern: &str) -> Option<&TrafficRule> {
        self.traffic.get(pattern)
    }
}
