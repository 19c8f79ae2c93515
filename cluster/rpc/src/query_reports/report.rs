//! One node's queries of the last hour, as they are sent. Times are ages, so the clocks of hosts need not agree.

use std::{
    cmp::Reverse,
    time::{Duration, SystemTime},
};

use serde::{Deserialize, Serialize};
use usher_model::api::{ClientStats, FailureStreak, NameStats, QueryOutcome, QueryStats};
use usher_platform::clock::since_1970;

/// The names that one agent was queried for.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct QueryReport {
    /// The most frequent first.
    pub(super) names: Vec<ReportedName>,
    /// Whether names were left out.
    pub(super) is_partial: bool,
    /// A random number for the process that has counted the queries. Agents of 0.7.0 have none.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(super) process: Option<u64>,
    /// Seconds between the time that its ages refer to and its sending, if it has waited for a server.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(super) delay: Option<u64>,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct ReportedName {
    pub(super) name: String,
    /// Lower case; empty if it belongs to no service.
    pub(super) service: String,
    /// Queries per minute, from the minute of the report backwards, up to the oldest with any.
    pub(super) minutes: Vec<u32>,
    pub(super) failed_minutes: Vec<u32>,
    /// Seconds from the last query to the report.
    pub(super) age: u32,
    pub(super) last_outcome: QueryOutcome,
    /// `None` if the last query was answered.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(super) failures: Option<FailureStreak>,
    pub(super) clients: Vec<ReportedClient>,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct ReportedClient<Address = String> {
    pub(super) address: Address,
    pub(super) queries: u64,
    pub(super) failed: u64,
    /// Seconds from its last query to the report, and from the last one that failed.
    pub(super) age: u32,
    pub(super) failed_age: Option<u32>,
}

impl QueryReport {
    /// The report of statistics that were read at `now`.
    pub fn new(stats: QueryStats, now: SystemTime) -> Self {
        let mut names: Vec<NameStats> = stats.names.into_iter().chain(stats.missing).collect();
        names.sort_by_key(|name| Reverse(name.queries));
        Self { names: names.into_iter().map(|name| ReportedName::new(name, now)).collect(), ..Self::default() }
    }

    /// The same as the report of a process, which replaces only that one's earlier reports.
    pub fn of_process(self, process: u64) -> Self {
        Self { process: Some(process), ..self }
    }

    /// The same for sending at a later time.
    pub fn delayed_by(self, delay: Duration) -> Self {
        Self { delay: Some(delay.as_secs()), ..self }
    }

    pub fn has_queries(&self) -> bool {
        !self.names.is_empty()
    }

    /// The same with as many names as fit into `max_bytes`.
    pub fn limited_to(mut self, max_bytes: usize) -> Self {
        let sums = self.names.iter().scan(0, |sum, name| {
            *sum += name.bytes();
            Some(*sum)
        });
        let fitting = sums.take_while(|sum| *sum <= max_bytes).count();
        self.is_partial |= fitting < self.names.len();
        self.names.truncate(fitting);
        self.names.shrink_to_fit();
        self
    }

    /// The same without names and addresses that no agent would send, which could forge lines in a table.
    pub fn without_invalid_names(mut self) -> Self {
        let is_word = |text: &str| text.bytes().all(|byte| byte.is_ascii_graphic());
        self.names.retain(|name| is_word(&name.name) && name.clients.iter().all(|client| is_word(&client.address)));
        self
    }

    /// Its size in memory.
    pub fn bytes(&self) -> usize {
        self.names.iter().map(ReportedName::bytes).sum()
    }
}

impl ReportedName {
    fn new(stats: NameStats, now: SystemTime) -> Self {
        let age = |at| u32::try_from(since_1970(now).saturating_sub(since_1970(at)).as_secs()).unwrap_or(u32::MAX);
        let backwards = |minutes: &[u32]| {
            let mut minutes: Vec<u32> = minutes.iter().copied().skip_while(|count| *count == 0).collect();
            minutes.reverse();
            minutes.shrink_to_fit();
            minutes
        };
        let client = |client: &ClientStats| ReportedClient {
            address: client.address.to_string(),
            queries: client.queries,
            failed: client.failed,
            age: age(client.last),
            failed_age: client.last_failed.map(age),
        };
        Self {
            name: stats.name,
            service: stats.service,
            minutes: backwards(&stats.minutes),
            failed_minutes: backwards(&stats.failed_minutes),
            age: age(stats.last),
            last_outcome: stats.last_outcome,
            failures: Some(stats.failures).filter(|failures| failures.attempts > 0),
            clients: stats.clients.iter().map(client).collect(),
        }
    }

    /// Its failures. If they are not reported, each of the last minutes in a row with failures counts as one attempt.
    pub(super) fn failure_streak(&self) -> FailureStreak {
        self.failures.unwrap_or_else(|| {
            let minutes = self.failed_minutes.iter().skip_while(|count| **count == 0).take_while(|count| **count > 0);
            let attempts = u32::try_from(minutes.count()).unwrap_or(u32::MAX);
            FailureStreak { attempts, seconds: attempts.saturating_sub(1).saturating_mul(60) }
        })
    }

    fn bytes(&self) -> usize {
        let clients: usize = self.clients.iter().map(|client| size_of_val(client) + client.address.len()).sum();
        let minutes = size_of::<u32>() * (self.minutes.len() + self.failed_minutes.len());
        size_of::<Self>() + self.name.len() + self.service.len() + minutes + clients
    }
}

impl<Address> ReportedClient<Address> {
    /// The same with its address in another form.
    pub(super) fn with_address<Other>(&self, address: Other) -> ReportedClient<Other> {
        let Self { queries, failed, age, failed_age, .. } = *self;
        ReportedClient { address, queries, failed, age, failed_age }
    }
}
