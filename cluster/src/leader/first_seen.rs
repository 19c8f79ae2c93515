//! Names that are in some state, with the time since when. Pure.

use std::{collections::BTreeMap, time::Duration};

use tokio::time::Instant;

/// Names with the time of their first observation in a row.
#[derive(Debug, Default)]
pub(super) struct FirstSeen(BTreeMap<String, Instant>);

impl FirstSeen {
    /// Takes the names that are in the state now, and forgets all others.
    pub(super) fn observe<'n>(&mut self, names: impl Iterator<Item = &'n str>, now: Instant) {
        self.0 = names.map(|name| (name.to_owned(), self.0.get(name).copied().unwrap_or(now))).collect();
    }

    /// Time for which the name has been in the state.
    pub(super) fn elapsed(&self, name: &str, now: Instant) -> Duration {
        self.0.get(name).map_or(Duration::ZERO, |since| now - *since)
    }

    /// The longest such time.
    pub(super) fn longest(&self, now: Instant) -> Duration {
        self.0.values().min().map_or(Duration::ZERO, |since| now - *since)
    }

    pub(super) fn is_empty(&self) -> bool {
        self.0.is_empty()
    }
}
