//! Counters of queries and responses. Plain numbers, each written by one thread; `serve::shared_counters` makes them
//! readable by others.

use std::{collections::HashMap, time::Duration};

use usher_invariant::DebugUnwrap as _;

use crate::wire::{flag, rcode, read_u16, rtype};

/// Query types with a counter of their own. All others share a further one.
pub const COUNTED_TYPES: [u16; 8] =
    [rtype::A, rtype::AAAA, rtype::SRV, rtype::PTR, rtype::TXT, rtype::ANY, rtype::SOA, rtype::NS];

/// Response codes with a counter of their own, and their labels. All others share the last counter.
pub const CODES: [(u8, &str); 7] = [
    (rcode::NOERROR, "noerror"),
    (rcode::NXDOMAIN, "nxdomain"),
    (rcode::SERVFAIL, "servfail"),
    (rcode::REFUSED, "refused"),
    (rcode::FORMERR, "formerr"),
    (rcode::NOTIMP, "notimp"),
    (u8::MAX, "other"),
];

/// Upper bounds of the latency histogram in microseconds. Longer times share one more bucket.
pub const LATENCY_BOUNDS: [u64; 16] =
    [5, 10, 25, 50, 100, 250, 500, 1_000, 2_500, 5_000, 10_000, 25_000, 50_000, 100_000, 1_000_000, 10_000_000];

/// Maximum number of services counted by name. Others share one entry with an empty name.
const MAX_SERVICES: usize = 512;

/// Totals since the start.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct QueryCounters {
    /// Queries for forward names, ours and external ones.
    pub domain_queries: u64,
    pub reverse_queries: u64,
    /// Queries by type, in the order of [`COUNTED_TYPES`], and all others.
    pub by_type: [u64; COUNTED_TYPES.len() + 1],
    /// Responses by code, in the order of [`CODES`].
    pub by_rcode: [u64; CODES.len()],
    /// Responses with the TC flag.
    pub truncated: u64,
    /// Responses that rate limiting truncated or dropped.
    pub limited: u64,
    /// Answers from data that may be old, or that the agent has overruled.
    pub stale: u64,
    /// Answers with failing instances.
    pub failed_open: u64,
    pub signatures: u64,
    /// Responses by latency, in the buckets of [`LATENCY_BOUNDS`].
    pub by_latency: [u64; LATENCY_BOUNDS.len() + 1],
    /// Sum of all latencies in nanoseconds.
    pub nanoseconds: u64,
}

impl QueryCounters {
    /// Counts a query.
    pub(crate) fn count_query(&mut self, qtype: u16, reverse: bool) {
        *(if reverse { &mut self.reverse_queries } else { &mut self.domain_queries }) += 1;
        add(&mut self.by_type, COUNTED_TYPES.iter().position(|counted| *counted == qtype), 1);
    }

    /// Counts a response by its header.
    pub fn count_reply(&mut self, message: &[u8]) {
        let flags = read_u16(message, 2).unwrap_or(u16::from(rcode::SERVFAIL));
        let code = u8::try_from(flags & 15).debug_unwrap_or(rcode::SERVFAIL);
        add(&mut self.by_rcode, CODES.iter().position(|(own, _)| *own == code), 1);
        self.truncated += u64::from(flags & flag::TC != 0);
    }

    /// Counts `replies` responses that took `time` each.
    pub fn record_latency(&mut self, time: Duration, replies: u64) {
        let micros = u64::try_from(time.as_micros()).unwrap_or(u64::MAX);
        add(&mut self.by_latency, LATENCY_BOUNDS.iter().position(|bound| micros <= *bound), replies);
        let nanoseconds = u64::try_from(time.as_nanos()).unwrap_or(u64::MAX).saturating_mul(replies);
        self.nanoseconds = self.nanoseconds.saturating_add(nanoseconds);
    }

    /// The latency in milliseconds that the share `share` of the responses did not exceed, interpolated within the
    /// buckets of [`LATENCY_BOUNDS`]. NaN without responses.
    pub fn latency_quantile(&self, share: f64) -> f64 {
        let rank = share * self.by_latency.iter().sum::<u64>() as f64;
        let mut before = 0.0;
        let mut least = 0.0;
        let bounds = LATENCY_BOUNDS.into_iter().chain(LATENCY_BOUNDS.last().copied());
        for (count, most) in self.by_latency.into_iter().zip(bounds).map(|(count, most)| (count as f64, most as f64)) {
            if count > 0.0 && before + count >= rank {
                return (least + (most - least) * (rank - before) / count) / 1e3;
            }
            (before, least) = (before + count, most);
        }
        f64::NAN
    }

    /// The number of DNSSEC signatures made.
    pub fn signatures(&self) -> u64 {
        self.signatures
    }

    /// Every counter, in a fixed order.
    pub fn numbers(&mut self) -> impl Iterator<Item = &mut u64> {
        let Self {
            domain_queries: domain,
            reverse_queries: reverse,
            by_type: types,
            by_rcode: codes,
            truncated,
            limited,
            stale,
            failed_open,
            signatures,
            by_latency: latencies,
            nanoseconds,
        } = self;
        let single = [domain, reverse, truncated, limited, stale, failed_open, signatures, nanoseconds].into_iter();
        single.chain(types).chain(codes).chain(latencies)
    }

    /// Adds the counters of `other`.
    pub fn add(&mut self, mut other: Self) {
        for (own, other) in self.numbers().zip(other.numbers()) {
            *own = own.wrapping_add(*other);
        }
    }

    /// The difference to `earlier`.
    pub fn since(mut self, mut earlier: Self) -> Self {
        for (own, earlier) in self.numbers().zip(earlier.numbers()) {
            *own = own.wrapping_sub(*earlier);
        }
        self
    }
}

/// The number of counters in [`QueryCounters`].
pub const NUMBERS: usize = 9 + COUNTED_TYPES.len() + CODES.len() + LATENCY_BOUNDS.len() + 1;

fn add(numbers: &mut [u64], slot: Option<usize>, count: u64) {
    let number = match slot {
        Some(slot) => numbers.get_mut(slot),
        None => numbers.last_mut(),
    };
    if let Some(number) = number {
        *number += count;
    }
}

/// Queries by service.
#[derive(Clone, Debug, Default)]
pub struct ServiceCounters {
    by_name: hashbrown::HashMap<Box<str>, ServiceCounts>,
    /// Services beyond [`MAX_SERVICES`].
    others: ServiceCounts,
}

/// Queries for one service.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct ServiceCounts {
    pub queries: u64,
    /// Queries answered without records.
    pub negative: u64,
}

impl ServiceCounters {
    /// Counts a query for an existing service.
    pub(crate) fn count_query(&mut self, service: &str, negative: bool) {
        self.add_counts(service, ServiceCounts { queries: 1, negative: u64::from(negative) });
    }

    /// Moves all counts into `other`.
    pub fn move_to(&mut self, other: &mut Self) {
        for (service, counts) in self.by_name.drain() {
            other.add_counts(&service, counts);
        }
        other.others.add(std::mem::take(&mut self.others));
    }

    /// Whether nothing was counted.
    pub fn is_empty(&self) -> bool {
        self.by_name.is_empty()
    }

    /// Each service with its counts. The empty name stands for the services beyond [`MAX_SERVICES`].
    pub fn each(&self) -> impl Iterator<Item = (&str, ServiceCounts)> {
        let others = Some(("", self.others)).filter(|(_, others)| others.queries > 0);
        self.by_name.iter().map(|(service, counts)| (&**service, *counts)).chain(others)
    }

    fn add_counts(&mut self, service: &str, counts: ServiceCounts) {
        if let Some(own) = self.by_name.get_mut(service) {
            return own.add(counts);
        }
        if self.by_name.len() >= MAX_SERVICES {
            return self.others.add(counts);
        }
        self.by_name.insert(service.into(), counts);
    }
}

impl ServiceCounts {
    pub fn add(&mut self, other: Self) {
        self.queries += other.queries;
        self.negative += other.negative;
    }
}

/// The services that have metrics of their own, each with the number of reports since it existed or was asked for.
#[derive(Debug, Default)]
pub struct ReportedServices(HashMap<Box<str>, u8>);

impl ReportedServices {
    /// A service that is not in this agent's catalog keeps its metrics for so many reports without a query.
    const MAX_IDLE_REPORTS: u8 = 6;

    /// The counts to report: of every service that has metrics of its own, and of all others under the empty name.
    pub fn next_report(
        &mut self,
        counted: HashMap<Box<str>, ServiceCounts>,
        exists: impl Fn(&str) -> bool,
    ) -> HashMap<Box<str>, ServiceCounts> {
        self.0.retain(|service, idle| {
            *idle = if service.is_empty() || counted.contains_key(service) || exists(service) { 0 } else { *idle + 1 };
            *idle <= Self::MAX_IDLE_REPORTS
        });
        let mut report: HashMap<Box<str>, ServiceCounts> =
            self.0.keys().map(|it| (it.clone(), ServiceCounts::default())).collect();
        for (service, counts) in counted {
            let has_room = self.0.len() - usize::from(self.0.contains_key("")) < MAX_SERVICES;
            let name = if has_room || self.0.contains_key(&service) { service } else { Box::default() };
            self.0.insert(name.clone(), 0);
            report.entry(name).or_default().add(counts);
        }
        report
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn uncounted_values_share_the_last_slot() {
        let mut counters = QueryCounters::default();
        counters.count_query(rtype::SRV, false);
        counters.count_query(999, true);
        counters.count_reply(b"\0\0\x82\x03");
        counters.count_reply(b"\0\0\x80\x0f");
        counters.record_latency(Duration::from_micros(5), 2);
        counters.record_latency(Duration::from_secs(60), 1);
        assert_eq!((counters.domain_queries, counters.reverse_queries, counters.truncated), (1, 1, 1));
        assert_eq!((counters.by_type[2], counters.by_type[8]), (1, 1));
        assert_eq!((counters.by_rcode[1], counters.by_rcode[6]), (1, 1));
        assert_eq!((counters.by_latency[0], counters.by_latency[16]), (2, 1));
        assert_eq!(counters.nanoseconds, 60_000_010_000);
        assert_eq!(counters.numbers().count(), NUMBERS);
        let mut twice = counters;
        twice.add(counters);
        assert_eq!(twice.since(counters), counters);
    }

    #[test]
    fn services_beyond_the_limit_share_an_entry() {
        let mut service_counters = ServiceCounters::default();
        for number in 0..MAX_SERVICES + 10 {
            service_counters.count_query(&format!("s{number}"), number % 2 == 0);
        }
        let mut all = ServiceCounters::default();
        service_counters.move_to(&mut all);
        assert!(service_counters.is_empty());
        assert_eq!(all.each().count(), MAX_SERVICES + 1);
        assert_eq!(all.others, ServiceCounts { queries: 10, negative: 5 });
        assert_eq!(all.each().map(|(_, counts)| counts.queries).sum::<u64>(), 522);
    }

    #[test]
    fn a_service_that_is_gone_leaves_its_metrics_to_another() {
        let one = ServiceCounts { queries: 1, negative: 0 };
        let (mut reported, later) = (ReportedServices::default(), || HashMap::from([("later".into(), one)]));
        reported.next_report((0..MAX_SERVICES).map(|number| (number.to_string().into(), one)).collect(), |_| true);
        let report = reported.next_report(later(), |_| true);
        assert_eq!((report.len(), report[""], report["7"].queries), (MAX_SERVICES + 1, one, 0));
        let report =
            (0..10).map(|_| reported.next_report(later(), |service| service == "7")).reduce(|_, last| last).unwrap();
        assert_eq!((report.len(), report["later"]), (3, one));
    }

    #[test]
    fn latency_quantiles() {
        let mut counters = QueryCounters::default();
        assert!(counters.latency_quantile(0.5).is_nan());
        counters.record_latency(Duration::from_micros(80), 90);
        counters.record_latency(Duration::from_millis(2), 10);
        let quantiles = [0.45, 0.9, 0.95, 1.0].map(|share| (counters.latency_quantile(share) * 1e3).round());
        assert_eq!(quantiles, [75.0, 100.0, 1750.0, 2500.0], "microseconds");
        counters.record_latency(Duration::from_secs(60), 100);
        assert_eq!(counters.latency_quantile(0.99), 10_000.0);
    }
}
