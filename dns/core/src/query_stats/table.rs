//! Samples of all threads, added up by name.

use std::{
    cmp::Reverse,
    collections::HashMap,
    net::IpAddr,
    time::{Duration, SystemTime, UNIX_EPOCH},
};

use parking_lot::Mutex;
use usher_model::api::{ClientStats, FailureStreak, MINUTES, NameStats, QueryOutcome, QueryStats};

use super::{QuerySamples, samples::QuerySample};
use crate::wire::name::display_name;

/// Maximum numbers of existing and of missing names. A full table drops its least queried quarter; of names with
/// as many queries, those asked longest ago.
const MAX_NAMES: usize = 1_000;
const MAX_MISSING: usize = 250;
/// Maximum number of clients kept for a name. A new one replaces the one with the fewest queries.
const MAX_CLIENTS: usize = 16;

/// Query statistics of the last hour.
#[derive(Debug, Default)]
pub struct QueryStatsTable(Mutex<StatsByName>);

#[derive(Clone, Debug, Default)]
struct StatsByName {
    names: NameTable,
    missing: NameTable,
}

/// Entries are boxed: they have half a KiB, and a table has up to four slots for each.
type NameTable = HashMap<Box<[u8]>, Box<NameEntry>>;

#[derive(Clone, Debug)]
struct NameEntry {
    /// Queries by minute, in a ring indexed by the minute of the hour.
    minutes: [u32; MINUTES],
    /// The same for those that were not answered.
    failed_minutes: [u32; MINUTES],
    /// The newest minute.
    minute: u32,
    /// The time of the last query, in seconds since 1970.
    last: u32,
    last_outcome: QueryOutcome,
    /// `None` if the last query was answered.
    failures: Option<FailedAttempts>,
    clients: Vec<ClientEntry>,
}

/// The attempts of a [`FailureStreak`], with the times at which the first and the last began, in seconds since 1970.
#[derive(Clone, Copy, Debug)]
struct FailedAttempts {
    count: u32,
    first: u32,
    last: u32,
}

impl FailedAttempts {
    /// The attempts after a query that has failed `at` that time.
    fn after(before: Option<Self>, at: u32) -> Self {
        match before {
            None => Self { count: 1, first: at, last: at },
            Some(before) if at.saturating_sub(before.last) < FailureStreak::ATTEMPT_SECONDS => before,
            Some(before) => Self { count: before.count.saturating_add(1), last: at, ..before },
        }
    }
}

#[derive(Clone, Debug)]
struct ClientEntry {
    address: IpAddr,
    queries: u64,
    failed: u64,
    /// The times of its last query and of the last one that failed, in seconds since 1970; 0 for none.
    last: u32,
    last_failed: u32,
}

impl QueryStatsTable {
    /// Drains the samples of a thread into the table.
    pub fn add_samples(&self, samples: &mut QuerySamples) {
        if samples.is_empty() {
            return;
        }
        let mut stats = self.0.lock();
        let StatsByName { names, missing } = &mut *stats;
        samples.drain(|name, sample| match sample.outcome {
            QueryOutcome::Missing => add(missing, MAX_MISSING, names, name, sample),
            QueryOutcome::Answered | QueryOutcome::Failed => add(names, MAX_NAMES, missing, name, sample),
        });
    }

    /// Counts a use of the instances of `name` (labels) that is no DNS query.
    pub fn add_use(&self, name: &[u8], has_instances: bool, now: u32) {
        let outcome = if has_instances { QueryOutcome::Answered } else { QueryOutcome::Failed };
        let mut stats = self.0.lock();
        let StatsByName { names, missing } = &mut *stats;
        add(names, MAX_NAMES, missing, &name.to_ascii_lowercase(), QuerySample::single(outcome, now));
    }

    /// The statistics of the hour before `now`, without the services of the names.
    pub fn stats_at(&self, now: SystemTime) -> QueryStats {
        let now = now.duration_since(UNIX_EPOCH).unwrap_or_default().as_secs();
        let now = u32::try_from(now).unwrap_or(u32::MAX);
        // Sorts a copy, so that threads that answer queries do not wait for the lock.
        let StatsByName { mut names, mut missing } = self.0.lock().clone();
        QueryStats { names: sorted_stats(&mut names, now), missing: sorted_stats(&mut missing, now) }
    }
}

/// Adds a sample to `table`. A name that has appeared or disappeared brings its numbers from `other`.
fn add(table: &mut NameTable, max: usize, other: &mut NameTable, name: &[u8], sample: QuerySample) {
    if let Some(entry) = table.get_mut(name) {
        return entry.add(sample);
    }
    if table.len() >= max {
        let usage = |entry: &mut Box<NameEntry>| (entry.queries_at(sample.at), entry.last);
        let mut by_use: Vec<(u64, u32)> = table.values_mut().map(usage).collect();
        let (_, least, _) = by_use.select_nth_unstable(max / 4 - 1);
        let least = *least;
        // Entries equal to the threshold go only until the quarter is reached.
        let mut left = max / 4;
        table.retain(|_, entry| {
            let is_dropped = left > 0 && usage(entry) <= least;
            left -= usize::from(is_dropped);
            !is_dropped
        });
    }
    let mut entry = other.remove(name).unwrap_or_else(|| Box::new(NameEntry::new(sample)));
    entry.add(sample);
    table.insert(name.into(), entry);
}

fn sorted_stats(table: &mut NameTable, now: u32) -> Vec<NameStats> {
    table.retain(|_, entry| entry.queries_at(now) > 0);
    let mut names: Vec<NameStats> = table.iter_mut().map(|(name, entry)| entry.stats_at(name, now)).collect();
    names.sort_by(|one, other| (Reverse(one.queries), &one.name).cmp(&(Reverse(other.queries), &other.name)));
    names
}

fn time(seconds: u32) -> SystemTime {
    UNIX_EPOCH + Duration::from_secs(seconds.into())
}

impl NameEntry {
    /// An entry without queries, for the time of the sample.
    fn new(sample: QuerySample) -> Self {
        Self {
            minutes: [0; MINUTES],
            failed_minutes: [0; MINUTES],
            minute: sample.at / 60,
            last: sample.at,
            last_outcome: sample.outcome,
            failures: None,
            clients: Vec::new(),
        }
    }

    fn add(&mut self, sample: QuerySample) {
        self.advance_to(sample.at);
        let failed = if sample.outcome == QueryOutcome::Answered { 0 } else { sample.weight };
        for (minutes, added) in [(&mut self.minutes, sample.weight), (&mut self.failed_minutes, failed)] {
            if let Some(count) = minutes.get_mut(minute_slot(sample.at / 60)) {
                *count = count.saturating_add(added);
            }
        }
        (self.last, self.last_outcome) = (self.last.max(sample.at), sample.outcome);
        self.failures = (failed > 0).then(|| FailedAttempts::after(self.failures, sample.at));
        let Some(client) = sample.client.and_then(|address| self.client_entry(address)) else { return };
        client.queries += u64::from(sample.weight);
        client.last = sample.at;
        if failed > 0 {
            client.failed += u64::from(failed);
            client.last_failed = sample.at;
        }
    }

    /// The entry of a client, which is added if there is none.
    fn client_entry(&mut self, address: IpAddr) -> Option<&mut ClientEntry> {
        if let Some(at) = self.clients.iter().position(|client| client.address == address) {
            return self.clients.get_mut(at);
        }
        if self.clients.len() == MAX_CLIENTS {
            let (least, _) = self.clients.iter().enumerate().min_by_key(|(_, client)| client.queries)?;
            self.clients.swap_remove(least);
        }
        self.clients.push(ClientEntry { address, queries: 0, failed: 0, last: 0, last_failed: 0 });
        self.clients.last_mut()
    }

    /// Clears the minutes between the newest one and that of `now`, and takes their queries from the clients.
    fn advance_to(&mut self, now: u32) {
        let minute = now / 60;
        let passed = minute.saturating_sub(self.minute).min(MINUTES as u32);
        if passed == 0 {
            return;
        }
        for slot in (minute - passed..minute).map(|minute| minute_slot(minute + 1)) {
            [&mut self.minutes, &mut self.failed_minutes]
                .into_iter()
                .filter_map(|it| it.get_mut(slot))
                .for_each(|it| *it = 0);
        }
        self.minute = minute;
        let is_in_hour = |at: u32| minute.saturating_sub(at / 60) < MINUTES as u32;
        self.clients.retain(|client| is_in_hour(client.last));
        self.clients.iter_mut().filter(|client| !is_in_hour(client.last_failed)).for_each(|client| client.failed = 0);
        scale_down(&mut self.clients, |client| &mut client.queries, sum(&self.minutes));
        scale_down(&mut self.clients, |client| &mut client.failed, sum(&self.failed_minutes));
    }

    fn queries_at(&mut self, now: u32) -> u64 {
        self.advance_to(now);
        sum(&self.minutes)
    }

    fn stats_at(&mut self, name: &[u8], now: u32) -> NameStats {
        let queries = self.queries_at(now);
        let [minutes, failed_minutes] = [self.minutes, self.failed_minutes].map(|mut minutes| {
            minutes.rotate_left(minute_slot(self.minute + 1));
            minutes
        });
        let client_stats = |client: &ClientEntry| ClientStats {
            address: client.address,
            queries: client.queries,
            failed: client.failed.min(client.queries),
            last: time(client.last),
            last_failed: (client.failed > 0).then(|| time(client.last_failed)),
        };
        let mut clients: Vec<ClientStats> = self.clients.iter().map(client_stats).collect();
        clients.sort_by_key(|client| (Reverse(client.queries), client.address));
        let name = display_name(name);
        let last = time(self.last);
        let last_outcome = self.last_outcome;
        let streak =
            |it: FailedAttempts| FailureStreak { attempts: it.count, seconds: self.last.saturating_sub(it.first) };
        let failures = self.failures.map_or_default(streak);
        NameStats {
            name,
            service: String::new(),
            queries,
            minutes,
            failed_minutes,
            last,
            last_outcome,
            failures,
            clients,
        }
    }
}

/// Reduces a count of all clients in proportion, if together they have more than `total`: they have no minutes of their own.
fn scale_down(clients: &mut [ClientEntry], count: impl Fn(&mut ClientEntry) -> &mut u64, total: u64) {
    let counted: u64 = clients.iter_mut().map(|client| *count(client)).sum();
    if counted > total {
        for count in clients.iter_mut().map(&count) {
            *count = u64::try_from((u128::from(*count) * u128::from(total)).div_ceil(counted.into())).unwrap_or(total);
        }
    }
}

fn sum(minutes: &[u32; MINUTES]) -> u64 {
    minutes.iter().copied().map(u64::from).sum()
}

fn minute_slot(minute: u32) -> usize {
    minute as usize % MINUTES
}

#[cfg(test)]
mod tests {
    use usher_model::api::QueryOutcome::{Answered, Failed, Missing};

    use super::*;

    const HOUR: u32 = 3600;

    fn ask(table: &QueryStatsTable, at: u32, name: &str, client: u8, outcome: QueryOutcome) {
        let mut samples = QuerySamples::default();
        let label = [&[u8::try_from(name.len()).unwrap()], name.as_bytes()].concat();
        assert!(samples.is_due(at));
        samples.push(at, &label, Some([10, 0, 0, client].into()), outcome);
        table.add_samples(&mut samples);
    }

    fn names(names: &[NameStats]) -> Vec<(&str, u64)> {
        names.iter().map(|name| (name.name.as_str(), name.queries)).collect()
    }

    #[test]
    fn queries_are_counted_by_minute_and_client() {
        let table = QueryStatsTable::default();
        let start = 1_000 * HOUR;
        for (at, client) in [(0, 1), (59, 2), (60, 2), (HOUR - 1, 3)] {
            ask(&table, start + at, "Web", client, Answered);
        }
        ask(&table, start, "db", 1, Answered);
        let stats = table.stats_at(time(start + HOUR - 1));
        assert_eq!(names(&stats.names), [("web.", 4), ("db.", 1)]);
        let web = &stats.names[0];
        assert_eq!((web.minutes[0], web.minutes[1], web.minutes[59]), (2, 1, 1));
        assert_eq!(web.last, time(start + HOUR - 1));
        let clients: Vec<_> = web.clients.iter().map(|it| (it.address.to_string(), it.queries)).collect();
        assert_eq!(clients, [("10.0.0.2".into(), 2), ("10.0.0.1".into(), 1), ("10.0.0.3".into(), 1)]);
        // A minute later the first minute has left the window.
        assert_eq!(names(&table.stats_at(time(start + HOUR)).names), [("web.", 2)]);
        assert_eq!(names(&table.stats_at(time(start + 3 * HOUR)).names), []);
    }

    #[test]
    fn a_created_name_is_not_missing() {
        let table = QueryStatsTable::default();
        ask(&table, HOUR, "web", 1, Missing);
        assert_eq!(names(&table.stats_at(time(HOUR)).missing), [("web.", 1)]);
        ask(&table, HOUR, "web", 1, Answered);
        let stats = table.stats_at(time(HOUR));
        assert_eq!((names(&stats.missing), names(&stats.names)), (vec![], vec![("web.", 2)]));
    }

    #[test]
    fn failed_queries_are_counted_with_their_name_and_client() {
        let table = QueryStatsTable::default();
        for (at, client, outcome) in [(0, 1, Answered), (60, 2, Failed), (61, 2, Failed)] {
            ask(&table, HOUR + at, "web", client, outcome);
        }
        let stats = table.stats_at(time(HOUR + 61));
        let web = &stats.names[0];
        assert_eq!((web.queries, web.failed_minutes[59], web.last_outcome), (3, 2, Failed));
        let clients: Vec<_> = web.clients.iter().map(|it| (it.queries, it.failed, it.last_failed)).collect();
        assert_eq!(clients, [(2, 2, Some(time(HOUR + 61))), (1, 0, None)]);
        ask(&table, HOUR + 62, "web", 1, Missing);
        assert_eq!(names(&table.stats_at(time(HOUR + 62)).missing), [("web.", 4)], "a removed name keeps its past");
    }

    #[test]
    fn failed_queries_in_quick_succession_are_one_attempt() {
        let table = QueryStatsTable::default();
        for (at, outcome, attempts, seconds) in [
            (0, Failed, 1, 0),
            (4, Missing, 1, 4),
            (5, Missing, 2, 5),
            (9, Failed, 2, 9),
            (70, Failed, 3, 70),
            (71, Answered, 0, 0),
            (72, Failed, 1, 0),
        ] {
            ask(&table, HOUR + at, "web", 1, outcome);
            let QueryStats { names, missing } = table.stats_at(time(HOUR + at));
            assert_eq!([names, missing].concat()[0].failures, FailureStreak { attempts, seconds }, "{at}");
        }
    }

    #[test]
    fn a_steady_client_has_the_queries_of_one_hour() {
        let table = QueryStatsTable::default();
        for minute in 0..600 {
            ask(&table, HOUR + minute * 60, "web", 1, if minute < 300 { Failed } else { Answered });
        }
        let stats = table.stats_at(time(HOUR + 599 * 60));
        let client = &stats.names[0].clients[0];
        assert_eq!((client.queries, client.failed, client.last_failed), (60, 0, None));
    }

    #[test]
    fn many_names_do_not_evict_frequent_ones() {
        let table = QueryStatsTable::default();
        for _ in 0..3 {
            ask(&table, HOUR, "typo", 1, Missing);
        }
        for number in 0..10_000 {
            ask(&table, HOUR, &format!("random{number}"), 1, Missing);
        }
        let stats = table.stats_at(time(HOUR));
        assert_eq!(names(&stats.missing)[0], ("typo.", 3));
        assert!(stats.missing.len() <= MAX_MISSING, "{}", stats.missing.len());
    }

    #[test]
    fn of_equally_rare_names_the_newest_are_kept() {
        let table = QueryStatsTable::default();
        for second in 0..1_000 {
            ask(&table, HOUR + second, &format!("random{second}"), 1, Missing);
        }
        let stats = table.stats_at(time(HOUR + 1_000));
        assert!(stats.missing.iter().all(|name| name.last >= time(HOUR + 1_000 - MAX_MISSING as u32)));
    }

    #[test]
    fn the_most_active_clients_are_kept() {
        let table = QueryStatsTable::default();
        for client in 0..100 {
            ask(&table, HOUR, "web", 200, Answered);
            ask(&table, HOUR, "web", client, Answered);
        }
        let stats = table.stats_at(time(HOUR));
        assert_eq!(stats.names[0].clients.len(), MAX_CLIENTS);
        assert_eq!(stats.names[0].clients[0].queries, 100);
    }
}
