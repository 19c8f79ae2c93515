//! The names of a report in the form in which a server keeps them: in four allocations, instead of six for each name.
//!
//! Reports are replaced every few seconds. As small pieces they would leave gaps all over the heap, and its pages could not
//! be given back.

use std::ops::Range;

use serde::{Deserialize, Serialize};
use usher_model::api::{FailureStreak, QueryOutcome};

use super::report::{ReportedClient, ReportedName};

#[derive(Debug, Default, Serialize, Deserialize)]
pub(super) struct PackedNames {
    names: Vec<PackedName>,
    clients: Vec<ReportedClient<Span>>,
    texts: String,
    counts: Vec<u32>,
}

/// A part of one of the lists of [`PackedNames`]. A report has at most a few MiB.
#[derive(Clone, Copy, Debug, Serialize, Deserialize)]
struct Span(u32, u32);

#[derive(Debug, Serialize, Deserialize)]
struct PackedName {
    name: Span,
    service: Span,
    minutes: Span,
    failed_minutes: Span,
    age: u32,
    last_outcome: QueryOutcome,
    failures: FailureStreak,
    clients: Span,
}

/// A [`ReportedName`] within [`PackedNames`].
#[derive(Clone, Copy)]
pub(super) struct NameRef<'r> {
    all: &'r PackedNames,
    packed: &'r PackedName,
}

impl PackedNames {
    pub(super) fn new(names: &[ReportedName]) -> Self {
        let mut all = Self::default();
        all.names = names.iter().map(|name| all.pack(name)).collect();
        all.clients.shrink_to_fit();
        all.texts.shrink_to_fit();
        all.counts.shrink_to_fit();
        all
    }

    pub(super) fn iter(&self) -> impl Iterator<Item = NameRef<'_>> {
        self.names.iter().map(|packed| NameRef { all: self, packed })
    }

    /// Their size in memory.
    pub(super) fn bytes(&self) -> usize {
        size_of_val(&*self.names) + size_of_val(&*self.clients) + self.texts.len() + size_of_val(&*self.counts)
    }

    fn pack(&mut self, name: &ReportedName) -> PackedName {
        for client in &name.clients {
            let address = self.push_text(&client.address);
            self.clients.push(client.with_address(address));
        }
        PackedName {
            name: self.push_text(&name.name),
            service: self.push_text(&name.service),
            minutes: self.push_counts(&name.minutes),
            failed_minutes: self.push_counts(&name.failed_minutes),
            age: name.age,
            last_outcome: name.last_outcome,
            failures: name.failure_streak(),
            clients: Span::of_last(name.clients.len(), self.clients.len()),
        }
    }

    fn push_text(&mut self, text: &str) -> Span {
        self.texts.push_str(text);
        Span::of_last(text.len(), self.texts.len())
    }

    fn push_counts(&mut self, counts: &[u32]) -> Span {
        self.counts.extend(counts);
        Span::of_last(counts.len(), self.counts.len())
    }

    fn text(&self, span: Span) -> &str {
        self.texts.get(span.range()).unwrap_or_default()
    }

    fn counts(&self, span: Span) -> &[u32] {
        self.counts.get(span.range()).unwrap_or_default()
    }
}

impl Span {
    /// The last `count` of `total` items.
    fn of_last(count: usize, total: usize) -> Self {
        Self((total - count) as u32, total as u32)
    }

    fn range(self) -> Range<usize> {
        self.0 as usize..self.1 as usize
    }
}

impl<'r> NameRef<'r> {
    pub(super) fn text(self) -> &'r str {
        self.all.text(self.packed.name)
    }

    pub(super) fn service(self) -> &'r str {
        self.all.text(self.packed.service)
    }

    pub(super) fn minutes(self) -> &'r [u32] {
        self.all.counts(self.packed.minutes)
    }

    pub(super) fn failed_minutes(self) -> &'r [u32] {
        self.all.counts(self.packed.failed_minutes)
    }

    pub(super) fn age(self) -> u32 {
        self.packed.age
    }

    pub(super) fn last_outcome(self) -> QueryOutcome {
        self.packed.last_outcome
    }

    pub(super) fn failures(self) -> FailureStreak {
        self.packed.failures
    }

    pub(super) fn clients(self) -> impl Iterator<Item = ReportedClient<&'r str>> {
        let clients = self.all.clients.get(self.packed.clients.range()).unwrap_or_default();
        clients.iter().map(move |client| client.with_address(self.all.text(client.address)))
    }
}
