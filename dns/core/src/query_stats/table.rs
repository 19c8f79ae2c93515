//! Samples of all threads, added up by name.

use std::{
    cmp::Reverse,
    collections::HashMap,
    net::IpAddr,
    time::{Duration, SystemTime, UNIX_EPOCH},
};

use parking_lot::Mutex;
use usher_model::api::{ClientStats, MINUTES, NameStats, QueryStats};

use super::{QuerySamples, samples::QuerySample};
use crate::wire::name::display_name;

/// Maximum numbers of existing and of missing names. A full table drops its least queried quarter.
const NAMES_MAX: usize = 1_000;
const MISSING_MAX: usize = 250;
/// Maximum number of clients kept for a name. A new one replaces the one with the fewest queries.
const CLIENTS_MAX: usize = 16;

/// Query statistics of the last hour.
#[derive(Debug, Default)]
pub struct QueryStatsTable(Mutex<StatsByName>);

#[derive(Clone, Debug, Default)]
struct StatsByName {
    names: NameTable,
    missing: NameTable,
}

type NameTable = HashMap<Box<[u8]>, NameEntry>;

#[derive(Clone, Debug)]
struct NameEntry {
    /// Queries by minute, in a ring indexed by the minute of the hour.
    minutes: [u32; MINUTES],
    /// The newest minute.
    minute: u32,
    /// The time of the last query, in seconds since 1970.
    last: u32,
    /// Address, number of queries, and the time of the last one.
    clients: Vec<(IpAddr, u64, u32)>,
}

impl QueryStatsTable {
    /// Drains the samples of a thread into the table.
    pub fn add_samples(&self, samples: &mut QuerySamples) {
        if samples.is_empty() {
            return;
        }
        let mut stats = self.0.lock();
        let StatsByName { names, missing } = &mut *stats;
        samples.drain(|name, sample| {
            if sample.missing {
                add(missing, MISSING_MAX, name, sample);
            } else {
                missing.remove(name);
                add(names, NAMES_MAX, name, sample);
            }
        });
    }

    /// The statistics of the hour before `now`.
    pub fn stats_at(&self, now: SystemTime) -> QueryStats {
        let now = now.duration_since(UNIX_EPOCH).unwrap_or_default().as_secs();
        let now = u32::try_from(now).unwrap_or(u32::MAX);
        // Sorts a copy, so that threads that answer queries do not wait for the lock.
        let StatsByName { mut names, mut missing } = self.0.lock().clone();
        QueryStats { names: sorted_stats(&mut names, now), missing: sorted_stats(&mut missing, now) }
    }
}

fn add(table: &mut NameTable, max: usize, name: &[u8], sample: QuerySample) {
    if let Some(entry) = table.get_mut(name) {
        return entry.add(sample);
    }
    if table.len() >= max {
        let mut by_use: Vec<u64> = table.values_mut().map(|entry| entry.queries_at(sample.at)).collect();
        let (_, least, _) = by_use.select_nth_unstable(max / 4);
        let least = *least;
        // Entries equal to the threshold go only until the quarter is reached.
        let mut left = max / 4;
        table.retain(|_, entry| {
            let is_dropped = left > 0 && entry.queries_at(sample.at) <= least;
            left -= usize::from(is_dropped);
            !is_dropped
        });
    }
    let mut entry = NameEntry { minutes: [0; MINUTES], minute: sample.at / 60, last: sample.at, clients: Vec::new() };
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
    fn add(&mut self, sample: QuerySample) {
        self.advance_to(sample.at);
        if let Some(count) = self.minutes.get_mut(minute_slot(sample.at / 60)) {
            *count = count.saturating_add(sample.weight);
        }
        self.last = self.last.max(sample.at);
        let Some(client) = sample.client else { return };
        let queries = u64::from(sample.weight);
        if let Some((_, client_queries, last)) = self.clients.iter_mut().find(|(address, ..)| *address == client) {
            *client_queries += queries;
            *last = sample.at;
            return;
        }
        if self.clients.len() == CLIENTS_MAX
            && let Some(least) =
                (0..CLIENTS_MAX).min_by_key(|at| self.clients.get(*at).map(|(_, client_queries, _)| *client_queries))
        {
            self.clients.swap_remove(least);
        }
        self.clients.push((client, queries, sample.at));
    }

    /// Clears the minutes between the newest one and that of `now`.
    fn advance_to(&mut self, now: u32) {
        let minute = now / 60;
        let passed = minute.saturating_sub(self.minute).min(MINUTES as u32);
        for minute in minute - passed..minute {
            if let Some(count) = self.minutes.get_mut(minute_slot(minute + 1)) {
                *count = 0;
            }
        }
        self.minute = self.minute.max(minute);
    }

    fn queries_at(&mut self, now: u32) -> u64 {
        self.advance_to(now);
        self.minutes.iter().map(|count| u64::from(*count)).sum()
    }

    fn stats_at(&mut self, name: &[u8], now: u32) -> NameStats {
        let queries = self.queries_at(now);
        let newest = minute_slot(self.minute);
        let mut minutes = self.minutes;
        minutes.rotate_left((newest + 1) % MINUTES);
        let mut clients: Vec<ClientStats> = self
            .clients
            .iter()
            .filter(|(.., last)| now.saturating_sub(*last) < 3600)
            .map(|(address, queries, last)| ClientStats { address: *address, queries: *queries, last: time(*last) })
            .collect();
        clients.sort_by_key(|client| (Reverse(client.queries), client.address));
        NameStats { name: display_name(name), queries, minutes, last: time(self.last), clients }
    }
}

fn minute_slot(minute: u32) -> usize {
    minute as usize % MINUTES
}

#[cfg(test)]
mod tests {
    use super::*;

    const HOUR: u32 = 3600;

    fn ask(table: &QueryStatsTable, at: u32, name: &str, client: u8, missing: bool) {
        let mut samples = QuerySamples::default();
        let label = [&[u8::try_from(name.len()).unwrap()], name.as_bytes()].concat();
        assert!(samples.is_due(at));
        samples.push(at, &label, Some([10, 0, 0, client].into()), missing);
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
            ask(&table, start + at, "Web", client, false);
        }
        ask(&table, start, "db", 1, false);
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
        ask(&table, HOUR, "web", 1, true);
        assert_eq!(names(&table.stats_at(time(HOUR)).missing), [("web.", 1)]);
        ask(&table, HOUR, "web", 1, false);
        let stats = table.stats_at(time(HOUR));
        assert_eq!((names(&stats.missing), names(&stats.names)), (vec![], vec![("web.", 1)]));
    }

    #[test]
    fn many_names_do_not_evict_frequent_ones() {
        let table = QueryStatsTable::default();
        for _ in 0..3 {
            ask(&table, HOUR, "typo", 1, true);
        }
        for number in 0..10_000 {
            ask(&table, HOUR, &format!("random{number}"), 1, true);
        }
        let stats = table.stats_at(time(HOUR));
        assert_eq!(names(&stats.missing)[0], ("typo.", 3));
        assert!(stats.missing.len() <= MISSING_MAX, "{}", stats.missing.len());
    }

    #[test]
    fn the_most_active_clients_are_kept() {
        let table = QueryStatsTable::default();
        for client in 0..100 {
            ask(&table, HOUR, "web", 200, false);
            ask(&table, HOUR, "web", client, false);
        }
        let stats = table.stats_at(time(HOUR));
        assert_eq!(stats.names[0].clients.len(), CLIENTS_MAX);
        assert_eq!(stats.names[0].clients[0].queries, 100);
    }
}
