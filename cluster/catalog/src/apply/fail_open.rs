//! Applies changes of the rules by which services fail open.

use std::sync::Arc;

use usher_model::FoldedName;

use crate::{
    entry::ServiceEntry,
    fail_open::{FailOpenChange, FailOpenRule},
    outcome::CommandRefusal,
    state::CatalogState,
    watch::{ChangeSet, Topic},
};

/// Maximum number of rules.
const MAX_RULES: usize = 10_000;

/// Applies a change.
pub(crate) fn apply(
    state: &mut CatalogState,
    change: FailOpenChange,
    changes: &mut ChangeSet,
) -> Result<(), CommandRefusal> {
    match change {
        FailOpenChange::Set(mut rule) => {
            if let Some(reason) = rule.validation_error() {
                return Err(CommandRefusal::Invalid(reason));
            }
            rule.pattern.make_ascii_lowercase();
            let replaced = state.fail_open.put(rule.clone());
            if state.fail_open.len() > MAX_RULES && replaced.is_none() {
                state.fail_open.remove(&rule.pattern);
                return Err(CommandRefusal::Invalid(format!("there are {MAX_RULES} rules already: use a pattern")));
            }
            if replaced.as_ref() != Some(&rule) {
                state.renew_services(&rule.pattern, changes);
            }
        }
        FailOpenChange::Delete(pattern) => state.remove_fail_open_rule(&pattern, changes),
        FailOpenChange::Expire(now) => {
            let ended: Vec<_> = state.fail_open.rules().filter(|rule| !rule.is_in_force(now)).cloned().collect();
            ended.iter().for_each(|rule| state.remove_fail_open_rule(&rule.pattern, changes));
        }
    }
    Ok(())
}

impl CatalogState {
    /// Makes the services of a pattern new for all who follow them: their answers may change.
    fn renew_services(&mut self, pattern: &str, changes: &mut ChangeSet) {
        let names: Vec<FoldedName> = match FailOpenRule::prefix_of(pattern) {
            Some(prefix) => self.services.keys().filter(|name| name.starts_with(prefix)).cloned().collect(),
            None => vec![FoldedName::new(pattern)],
        };
        for name in names {
            if let Some(entry) = self.services.get_mut(&name) {
                *entry = Arc::new(ServiceEntry::clone(entry));
            }
            changes.add(Topic::Service(name));
        }
        changes.add(Topic::FailOpen);
    }

    fn remove_fail_open_rule(&mut self, pattern: &str, changes: &mut ChangeSet) {
        if let Some(rule) = self.fail_open.remove(pattern) {
            self.renew_services(&rule.pattern, changes);
        }
    }
}
