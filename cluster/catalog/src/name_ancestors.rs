//! The names above others: `c.b` and `b` are above `d.c.b`. In DNS they exist, too (RFC 8020).

use imbl::OrdSet;
use usher_model::FoldedName;

/// The longest name that DNS can ask for, in bytes.
const MAX_DOMAIN_BYTES: usize = 255;

/// The parent domains of a name: the rest behind each dot, if DNS can ask for it. All of them would take memory by the
/// square of the name's length.
pub(super) fn ancestor_names(name: &FoldedName) -> impl Iterator<Item = FoldedName> {
    let ancestors = name.match_indices('.').filter_map(|(dot, _)| name.get(dot + 1..));
    ancestors.filter(|ancestor| ancestor.len() <= MAX_DOMAIN_BYTES).map(FoldedName::from)
}

/// The names above those of a table, each with the name below it. Few names have any.
#[derive(Clone, Debug, Default, PartialEq)]
pub(crate) struct NameAncestors(OrdSet<(FoldedName, FoldedName)>);

impl NameAncestors {
    /// Adds a name of the table. Returns the names above it that had none below them before.
    pub(crate) fn add(&mut self, name: &FoldedName) -> Vec<FoldedName> {
        let newly_used = ancestor_names(name).filter(|ancestor| !self.has_below(ancestor)).collect();
        for ancestor in ancestor_names(name) {
            self.0.insert((ancestor, name.clone()));
        }
        newly_used
    }

    /// Removes a name of the table. Returns the names above it that have none below them any more.
    pub(crate) fn remove(&mut self, name: &FoldedName) -> Vec<FoldedName> {
        for ancestor in ancestor_names(name) {
            self.0.remove(&(ancestor, name.clone()));
        }
        ancestor_names(name).filter(|ancestor| !self.has_below(ancestor)).collect()
    }

    /// Sets whether names are below `name`, without knowing them (partial states). Returns whether this is a change.
    pub(crate) fn set_has_below(&mut self, name: &FoldedName, has_names: bool) -> bool {
        if self.has_below(name) == has_names {
            return false;
        }
        let entry = (name.clone(), FoldedName::default());
        if has_names {
            self.0.insert(entry);
        } else {
            self.0.remove(&entry);
        }
        true
    }

    /// Whether names end in a dot and `name`, as `a.b` does for `b`.
    pub(crate) fn has_below(&self, name: &str) -> bool {
        if self.0.is_empty() {
            return false;
        }
        let mut found = self.0.range((FoldedName::from(name), FoldedName::default())..);
        found.next().is_some_and(|(ancestor, _)| ancestor == name)
    }
}
