//! The rules of one policy or identity, indexed for lookups. All tokens that link a policy share its index.

use std::{
    borrow::Cow,
    collections::HashMap,
    sync::{Arc, OnceLock},
};

use usher_model::{
    fold_case,
    permission::{AccessLevel, AclRule, Resource},
};

/// A list of rules, with an index that is built on first use.
#[derive(Debug, Default)]
pub(crate) struct RuleSet {
    pub(crate) rules: Vec<AclRule>,
    index: OnceLock<HashMap<Resource, Arc<ResourceRules>>>,
}

impl RuleSet {
    pub(crate) fn new(rules: Vec<AclRule>) -> Arc<Self> {
        Arc::new(Self { rules, index: OnceLock::new() })
    }

    pub(crate) fn index(&self) -> &HashMap<Resource, Arc<ResourceRules>> {
        self.index.get_or_init(|| {
            let mut index: HashMap<Resource, ResourceRules> = HashMap::new();
            for rule in &self.rules {
                let is_folded = rule.resource.is_case_insensitive();
                let name = if is_folded { fold_case(&rule.name) } else { Cow::Borrowed(rule.name.as_str()) };
                let prefix = rule.prefix || !rule.resource.is_named();
                index.entry(rule.resource).or_default().add(name, prefix, rule.access);
            }
            index.into_iter().map(|(resource, rules)| (resource, Arc::new(rules))).collect()
        })
    }
}

/// Ignores the index.
impl PartialEq for RuleSet {
    fn eq(&self, other: &Self) -> bool {
        self.rules == other.rules
    }
}

impl Eq for RuleSet {}

/// A rule that matches a name.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct MatchingRule<'a> {
    pub(crate) name: &'a str,
    pub(crate) prefix: bool,
    pub(crate) access: AccessLevel,
}

impl MatchingRule<'_> {
    /// The rule that decides if both match one name.
    pub(crate) fn or_more_specific(self, other: Self) -> Self {
        let specificity = |rule: Self| (!rule.prefix, rule.name.len());
        match specificity(self).cmp(&specificity(other)) {
            std::cmp::Ordering::Greater => self,
            std::cmp::Ordering::Less => other,
            std::cmp::Ordering::Equal => Self { access: merge(self.access, other.access), ..self },
        }
    }
}

/// The effect of two rules for the same name: `deny` wins, else the higher level.
fn merge(one: AccessLevel, other: AccessLevel) -> AccessLevel {
    if [one, other].contains(&AccessLevel::Deny) { AccessLevel::Deny } else { one.max(other) }
}

/// The rules of a set for one kind of resource.
#[derive(Debug, Default)]
pub(crate) struct ResourceRules {
    exact: HashMap<Box<str>, AccessLevel>,
    /// Prefix rules by the length of their prefix, the longest first.
    prefixes: Vec<(usize, HashMap<Box<str>, AccessLevel>)>,
    /// Whether any rule forbids reading.
    pub(crate) has_read_denial: bool,
}

impl ResourceRules {
    fn add(&mut self, name: Cow<'_, str>, prefix: bool, access: AccessLevel) {
        self.has_read_denial |= access < AccessLevel::Read;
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
        *known = merge(*known, access);
    }

    /// The number of its rules.
    pub(crate) fn len(&self) -> usize {
        self.exact.len() + self.prefixes.iter().map(|(_, rules)| rules.len()).sum::<usize>()
    }

    /// The rules of several sets together.
    pub(crate) fn merged(sets: &[Arc<Self>]) -> Self {
        let mut merged = Self::default();
        for rule in sets.iter().flat_map(|rules| rules.rules_within("")) {
            merged.add(rule.name.into(), rule.prefix, rule.access);
        }
        merged
    }

    /// The most specific rule for a name.
    pub(crate) fn best_match(&self, name: &str) -> Option<MatchingRule<'_>> {
        match self.exact.get_key_value(name) {
            Some((name, access)) => Some(MatchingRule { name, prefix: false, access: *access }),
            None => self.longest_prefix(name),
        }
    }

    /// The rule with the longest prefix of a name.
    pub(crate) fn longest_prefix(&self, name: &str) -> Option<MatchingRule<'_>> {
        self.prefixes.iter().find_map(|(length, rules)| {
            let (name, access) = rules.get_key_value(name.get(..*length)?)?;
            Some(MatchingRule { name, prefix: true, access: *access })
        })
    }

    /// The rules whose name begins with `prefix`.
    pub(crate) fn rules_within<'a>(&'a self, prefix: &str) -> impl Iterator<Item = MatchingRule<'a>> {
        let exact = self.exact.iter().map(|(name, access)| MatchingRule { name, prefix: false, access: *access });
        let prefixes = self.prefixes.iter().flat_map(|(_, rules)| rules);
        let prefixes = prefixes.map(|(name, access)| MatchingRule { name, prefix: true, access: *access });
        exact.chain(prefixes).filter(move |rule| rule.name.starts_with(prefix))
    }
}
