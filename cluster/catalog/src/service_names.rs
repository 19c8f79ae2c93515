//! The names of all services, as a partial state holds them. With them it knows which services do not exist.

use std::collections::HashSet;

use super::folded_name::{FoldedName, ancestor_names, folded_name};

/// The names of all services.
#[derive(Debug, Default, PartialEq)]
pub(crate) struct ServiceNames {
    /// As they are spelled, in order.
    pub(crate) sorted: Vec<String>,
    /// In lower case, with the names above them.
    mentioned: HashSet<FoldedName>,
}

impl ServiceNames {
    pub(crate) fn new(sorted: Vec<String>) -> Self {
        let folded = sorted.iter().map(|name| folded_name(name));
        let mentioned = folded.flat_map(|name| ancestor_names(&name).chain([name.clone()]).collect::<Vec<_>>());
        Self { mentioned: mentioned.collect(), sorted }
    }

    /// Whether a service has this name (lower case), or one that ends in a dot and this name.
    pub(crate) fn mentions(&self, name: &str) -> bool {
        self.mentioned.contains(name)
    }

    /// The names that `earlier` does not mention.
    pub(crate) fn added_since<'n>(&'n self, earlier: &'n Self) -> impl Iterator<Item = &'n FoldedName> {
        self.mentioned.difference(&earlier.mentioned)
    }
}
