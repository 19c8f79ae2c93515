//! The rules of a token, grouped by the policy or identity that they come from.

use std::{collections::HashSet, sync::Arc};

use serde::{Deserialize, Deserializer, Serialize, Serializer};
use usher_model::permission::AclRule;

use crate::rule_set::RuleSet;

/// A rule with its source, as agents send it to each other.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct SourcedRule {
    pub rule: AclRule,
    /// Its source, for people: `policy "ops"`.
    pub source: String,
    /// Datacenters it applies in; empty for all.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub datacenters: Vec<String>,
}

/// The rules that a token has from one source.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct RuleGroup {
    pub(crate) set: Arc<RuleSet>,
    pub(crate) source: String,
    /// Datacenters it applies in; empty for all.
    pub(crate) datacenters: Vec<String>,
}

impl RuleGroup {
    pub(crate) fn applies_in(&self, datacenter: &str) -> bool {
        self.datacenters.is_empty() || self.datacenters.iter().any(|it| it.eq_ignore_ascii_case(datacenter))
    }
}

/// All rules of a token. Its encoding is a list of [`SourcedRule`].
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct RuleGroups(Vec<RuleGroup>);

impl RuleGroups {
    pub(crate) fn add(&mut self, group: RuleGroup) {
        if !group.set.rules.is_empty() {
            self.0.push(group);
        }
    }

    /// Replaces each group by an equal one among `known`, so that the tokens of a policy share its rules and their index.
    pub(crate) fn share_with(&mut self, known: &[&Self]) {
        for group in &mut self.0 {
            let mut others = known.iter().flat_map(|groups| groups.all());
            if let Some(equal) = others.find(|other| other.source == group.source && *other == group) {
                group.set = Arc::clone(&equal.set);
            }
        }
    }

    /// All groups. A policy that several roles link has one for each.
    pub(crate) fn all(&self) -> &[RuleGroup] {
        &self.0
    }

    /// The first group of each policy or identity.
    pub(crate) fn distinct(&self) -> impl Iterator<Item = &RuleGroup> {
        let mut seen = HashSet::new();
        self.0.iter().filter(move |group| seen.insert(Arc::as_ptr(&group.set)))
    }
}

impl FromIterator<SourcedRule> for RuleGroups {
    fn from_iter<I: IntoIterator<Item = SourcedRule>>(rules: I) -> Self {
        let mut rules = rules.into_iter().peekable();
        let mut groups = Self::default();
        while let Some(SourcedRule { rule, source, datacenters }) = rules.next() {
            let mut set = vec![rule];
            while let Some(next) = rules.next_if(|next| next.source == source && next.datacenters == datacenters) {
                set.push(next.rule);
            }
            groups.add(RuleGroup { set: RuleSet::new(set), source, datacenters });
        }
        groups
    }
}

impl Serialize for RuleGroups {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        let mut rules = Vec::new();
        for RuleGroup { set, source, datacenters } in self.distinct() {
            let sourced = |rule| SourcedRule { rule, source: source.clone(), datacenters: datacenters.clone() };
            rules.extend(set.rules.iter().cloned().map(sourced));
        }
        rules.serialize(serializer)
    }
}

impl<'de> Deserialize<'de> for RuleGroups {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        Ok(Vec::<SourcedRule>::deserialize(deserializer)?.into_iter().collect())
    }
}
