//! Shared parts of fail-open and traffic rules: patterns, expiry, changes and the table.
//!
//! A rule is for one service, or for all whose names begin alike (`web*`). Of each kind the most specific one applies.

use std::{
    sync::Arc,
    time::{Duration, UNIX_EPOCH},
};

use imbl::{HashMap, OrdMap};
use serde::{Deserialize, Serialize};
use usher_model::{AnyCase, FoldedName, api::format_time};

/// Maximum length of a pattern, in bytes.
const MAX_PATTERN_BYTES: usize = 256;
/// Maximum number of rules of one kind.
const MAX_RULES: usize = 10_000;

/// A kind of rule.
pub trait ServiceRule: Clone + PartialEq {
    /// Its name in messages.
    const KIND: &'static str;

    /// The name of a service, or the beginning of names and `*`. Stored in lower case.
    fn pattern(&self) -> &str;

    fn pattern_mut(&mut self) -> &mut String;

    /// The end of the rule in seconds since 1970; `None` if it lasts.
    fn until(&self) -> Option<u64>;

    /// Describes what is wrong with the settings of its kind, if anything.
    fn settings_error(&self) -> Option<String>;

    /// Describes what is wrong with the rule, if anything.
    fn validation_error(&self) -> Option<String> {
        let pattern = self.pattern();
        if pattern.is_empty() || pattern.len() > MAX_PATTERN_BYTES {
            return Some(format!("the name of a service must have 1 to {MAX_PATTERN_BYTES} bytes"));
        }
        if prefix_of(pattern).unwrap_or(pattern).contains('*') {
            return Some(format!("{pattern:?} has a * before its end: give a name, or a prefix followed by one *"));
        }
        self.settings_error()
    }

    /// Its end as the API shows it.
    fn formatted_end(&self) -> Option<String> {
        self.until().and_then(format_end)
    }

    /// Whether it is in force at `now`, in seconds since 1970.
    fn is_in_force(&self, now: u64) -> bool {
        self.until().is_none_or(|until| now < until)
    }
}

pub(crate) fn format_end(seconds: u64) -> Option<String> {
    UNIX_EPOCH.checked_add(Duration::from_secs(seconds)).map(format_time)
}

/// The beginning of the names that a pattern is for; `None` if it is for one name.
pub fn prefix_of(pattern: &str) -> Option<&str> {
    pattern.strip_suffix('*')
}

/// A change of the rules of one kind.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum RuleChange<R> {
    /// Adds a rule, or replaces the one with the same pattern.
    Set(R),
    /// Removes the rule with this pattern.
    Delete(String),
    /// Removes the rules that have ended at this time, in seconds since 1970.
    Expire(u64),
}

impl<R: ServiceRule> RuleChange<R> {
    /// The pattern of the rule that it changes; `None` if that may be any.
    pub(crate) fn pattern(&self) -> Option<&str> {
        match self {
            Self::Set(rule) => Some(rule.pattern()),
            Self::Delete(pattern) => Some(pattern),
            Self::Expire(_) => None,
        }
    }

    /// The rule that it changes, for the audit log.
    pub(crate) fn object(&self) -> Option<String> {
        self.pattern().map(|pattern| format!("{} {pattern:?}", R::KIND))
    }
}

/// All rules of one kind.
#[derive(Clone, Debug, Default, PartialEq)]
pub(crate) struct RuleTable<R: Clone> {
    by_name: OrdMap<FoldedName, R>,
    /// By their patterns without the `*`.
    by_prefix: OrdMap<FoldedName, R>,
    /// In a partial state: the rules of the subscribed services that have any, the most specific first.
    subscribed: HashMap<FoldedName, Arc<[R]>>,
}

impl<R: ServiceRule> RuleTable<R> {
    /// All rules of a complete state: those for one name first.
    pub(crate) fn rules(&self) -> impl Iterator<Item = &R> {
        self.by_name.values().chain(self.by_prefix.values())
    }

    /// The rule with this very pattern.
    pub(crate) fn get(&self, pattern: &str) -> Option<&R> {
        match prefix_of(pattern) {
            Some(prefix) => self.by_prefix.get(&AnyCase(prefix)),
            None => self.by_name.get(&AnyCase(pattern)),
        }
    }

    /// The rules for the service with that name, the most specific first.
    pub(crate) fn matching<'t>(&'t self, name: &str) -> impl Iterator<Item = &'t R> {
        let subscribed = self.subscribed.get(&AnyCase(name)).map_or(&[][..], AsRef::as_ref);
        let longest = if self.by_prefix.is_empty() { 0 } else { name.len() + 1 };
        let prefixes = (0..longest).rev().filter_map(|length| self.by_prefix.get(&AnyCase(name.get(..length)?)));
        subscribed.iter().chain(self.by_name.get(&AnyCase(name))).chain(prefixes)
    }

    /// The rule that applies to the service with that name at `now`, in seconds since 1970.
    pub(crate) fn in_force(&self, name: &str, now: u64) -> Option<&R> {
        self.matching(name).find(|rule| rule.is_in_force(now))
    }

    /// Returns the rules that the change has added, replaced or removed, or the reason for refusing it.
    pub(crate) fn apply(&mut self, change: RuleChange<R>) -> Result<Vec<R>, String> {
        match change {
            RuleChange::Set(mut rule) => {
                if let Some(reason) = rule.validation_error() {
                    return Err(reason);
                }
                rule.pattern_mut().make_ascii_lowercase();
                let replaced = self.put(rule.clone());
                if replaced.is_none() && self.by_name.len() + self.by_prefix.len() > MAX_RULES {
                    self.remove(rule.pattern());
                    return Err(format!("there are {MAX_RULES} rules already: use a pattern"));
                }
                Ok(if replaced.as_ref() == Some(&rule) { Vec::new() } else { vec![rule] })
            }
            RuleChange::Delete(pattern) => Ok(self.remove(&pattern).into_iter().collect()),
            RuleChange::Expire(now) => {
                let ended: Vec<R> = self.rules().filter(|rule| !rule.is_in_force(now)).cloned().collect();
                Ok(ended.iter().filter_map(|rule| self.remove(rule.pattern())).collect())
            }
        }
    }

    /// Adds a rule. Returns the one that it replaces.
    pub(crate) fn put(&mut self, rule: R) -> Option<R> {
        let (table, key) = self.place_of(rule.pattern());
        table.insert(key, rule)
    }

    /// Replaces the rules of a subscribed service. Returns whether they differ.
    pub(crate) fn replace_subscribed(&mut self, name: &FoldedName, rules: Vec<R>) -> bool {
        if self.matching(name).eq(&rules) {
            return false;
        }
        match rules.is_empty() {
            true => self.subscribed.remove(name),
            false => self.subscribed.insert(name.clone(), rules.into()),
        };
        true
    }

    fn remove(&mut self, pattern: &str) -> Option<R> {
        let (table, key) = self.place_of(pattern);
        table.remove(&key)
    }

    fn place_of(&mut self, pattern: &str) -> (&mut OrdMap<FoldedName, R>, FoldedName) {
        match prefix_of(pattern) {
            Some(prefix) => (&mut self.by_prefix, FoldedName::new(prefix)),
            None => (&mut self.by_name, FoldedName::new(pattern)),
        }
    }
}
