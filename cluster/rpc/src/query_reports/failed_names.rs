//! Finds the names that clients keep asking for in vain. An operator who makes sure that a name is gone is no such client.

use std::{
    collections::{BTreeMap, HashMap, HashSet},
    sync::Arc,
    time::{Duration, SystemTime},
};

use usher_model::{
    ServiceName,
    api::{FailureStreak, QueryOutcome},
};

use super::{node_report::NodeReport, packed::NameRef};

/// Failed attempts at all nodes together from which a name is in use, and the time over which they have to be spread.
const MIN_ATTEMPTS: u32 = 3;
const MIN_SPAN: Duration = Duration::from_secs(((MIN_ATTEMPTS - 1) * FailureStreak::ATTEMPT_SECONDS) as u64);

/// A name of a service whose queries keep failing.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct FailedName {
    pub text: String,
    /// Whether any node has answered it within the hour of its report.
    pub was_answered: bool,
}

/// By service, in alphabetical order.
pub type FailedNames = HashMap<ServiceName, Vec<FailedName>>;

/// The failures of one name at several nodes.
#[derive(Clone, Copy)]
struct NameFailures<'r> {
    service: &'r str,
    attempts: u32,
    first: SystemTime,
    last: SystemTime,
    /// The shortest time from a node's last query to its report.
    silence: Duration,
}

impl<'r> NameFailures<'r> {
    fn new(report: &NodeReport, name: NameRef<'r>) -> Self {
        let FailureStreak { attempts, seconds } = name.failures();
        Self {
            service: name.service(),
            attempts,
            first: report.time_of(name.age().saturating_add(seconds)),
            last: report.time_of(name.age()),
            silence: Duration::from_secs(name.age().into()),
        }
    }

    fn add(&mut self, other: Self) {
        self.attempts = self.attempts.saturating_add(other.attempts);
        self.first = self.first.min(other.first);
        self.last = self.last.max(other.last);
        self.silence = self.silence.min(other.silence);
    }

    /// Clients have stopped once they are silent for longer than they had asked.
    fn show_use(&self) -> bool {
        let span = self.last.duration_since(self.first).unwrap_or_default();
        self.attempts >= MIN_ATTEMPTS && span >= MIN_SPAN.max(self.silence)
    }
}

/// The names in use whose last query at some node has failed `since` that time or later.
pub fn failed_names(reports: &[Arc<NodeReport>], since: SystemTime) -> FailedNames {
    let all = || reports.iter().flat_map(|report| report.names.iter().map(move |name| (report, name)));
    let mut failed: BTreeMap<&str, NameFailures<'_>> = BTreeMap::new();
    for (report, name) in all() {
        let has_failed = name.last_outcome() != QueryOutcome::Answered && report.time_of(name.age()) >= since;
        if has_failed && !name.service().is_empty() {
            let failures = NameFailures::new(report, name);
            failed.entry(name.text()).and_modify(|known| known.add(failures)).or_insert(failures);
        }
    }
    failed.retain(|_, failures| failures.show_use());
    let sum = |minutes: &[u32]| minutes.iter().copied().map(u64::from).sum::<u64>();
    let was_answered =
        |name: &NameRef<'_>| failed.contains_key(name.text()) && sum(name.minutes()) > sum(name.failed_minutes());
    let answered: HashSet<&str> = all().map(|(_, name)| name).filter(was_answered).map(|name| name.text()).collect();
    let mut by_service = FailedNames::new();
    for (text, failures) in &failed {
        let name = FailedName { text: (*text).to_owned(), was_answered: answered.contains(text) };
        by_service.entry(failures.service.into()).or_default().push(name);
    }
    by_service
}
