//! Applies changes of the rules for services.

use std::sync::Arc;

use usher_model::FoldedName;

use crate::{
    entry::ServiceEntry,
    outcome::CommandRefusal,
    service_rules::{RuleChange, RuleTable, ServiceRule, prefix_of},
    state::CatalogState,
    watch::{ChangeSet, Topic},
};

/// Applies a change to one `table` of the state.
pub(crate) fn apply<R: ServiceRule>(
    state: &mut CatalogState,
    index: u64,
    table: fn(&mut CatalogState) -> &mut RuleTable<R>,
    change: RuleChange<R>,
    changes: &mut ChangeSet,
) -> Result<(), CommandRefusal> {
    for rule in table(state).apply(change).map_err(CommandRefusal::Invalid)? {
        state.renew_services(rule.pattern(), index, changes);
    }
    Ok(())
}

impl CatalogState {
    /// Makes the services of a pattern new for all who follow them: their answers may change.
    fn renew_services(&mut self, pattern: &str, index: u64, changes: &mut ChangeSet) {
        let names: Vec<FoldedName> = match prefix_of(pattern) {
            Some(prefix) => self.services.keys().filter(|name| name.starts_with(prefix)).cloned().collect(),
            None => vec![FoldedName::new(pattern)],
        };
        for name in names {
            if let Some(entry) = self.services.get_mut(&name) {
                *entry = Arc::new(ServiceEntry { index, ..ServiceEntry::clone(entry) });
            }
            changes.add(Topic::Service(name));
        }
        // The list of all checks shows the instances without a share.
        self.table_indexes.checks = index;
        changes.add(Topic::Checks);
        changes.add(Topic::ServiceRules);
    }
}
