//! Counters that other threads can read. Each UDP thread adds to its own; a task reads them regularly and reports the
//! increase as metrics.
//!
//! A thread publishes once for each batch, so no query writes to a shared cache line.

use std::{
    collections::HashMap,
    sync::{
        Arc, Mutex, PoisonError,
        atomic::{AtomicU32, AtomicU64, Ordering},
    },
};

use usher_catalog::CatalogState;
use usher_dns_core::{
    counters::{
        CODES, COUNTED_TYPES, LATENCY_BOUNDS, NUMBERS, QueryCounters, ReportedServices, ServiceCounters, ServiceCounts,
    },
    record_types::name_of,
};

/// The counters of one thread, on a cache line of its own.
#[derive(Debug)]
#[repr(align(128))]
pub(crate) struct SharedCounters {
    numbers: [AtomicU64; NUMBERS],
    overloaded: AtomicU64,
    /// Incremented to request the per-service counters. A thread hands them over when it sees a new value.
    services_requested: AtomicU32,
    service_counters: Mutex<ServiceCounters>,
}

impl Default for SharedCounters {
    fn default() -> Self {
        Self {
            numbers: [const { AtomicU64::new(0) }; NUMBERS],
            overloaded: AtomicU64::new(0),
            services_requested: AtomicU32::new(0),
            service_counters: Mutex::default(),
        }
    }
}

impl SharedCounters {
    pub(crate) fn add(&self, mut counters: QueryCounters) {
        for (slot, number) in self.numbers.iter().zip(counters.numbers()).filter(|(_, number)| **number > 0) {
            slot.fetch_add(*number, Ordering::Relaxed);
        }
    }

    /// Takes the per-service counters if they were requested since the last call. `seen` is the request number of that
    /// call.
    #[cfg(target_os = "linux")]
    pub(crate) fn add_services_if_requested(&self, service_counters: &mut ServiceCounters, seen: &mut u32) {
        let requested = self.services_requested.load(Ordering::Relaxed);
        if requested != *seen {
            *seen = requested;
            self.add_services(service_counters);
        }
    }

    /// Takes the per-service counters.
    pub(crate) fn add_services(&self, service_counters: &mut ServiceCounters) {
        if !service_counters.is_empty() {
            service_counters.move_to(&mut self.service_counters.lock().unwrap_or_else(PoisonError::into_inner));
        }
    }

    /// Counts queries dropped because of overload.
    #[cfg(target_os = "linux")]
    pub(crate) fn add_overloaded(&self, count: u64) {
        self.overloaded.fetch_add(count, Ordering::Relaxed);
    }

    /// Queries dropped because of overload since the start.
    pub(crate) fn overloaded(&self) -> u64 {
        self.overloaded.load(Ordering::Relaxed)
    }

    fn read(&self) -> QueryCounters {
        let mut counters = QueryCounters::default();
        for (number, slot) in counters.numbers().zip(&self.numbers) {
            *number = slot.load(Ordering::Relaxed);
        }
        counters
    }

    /// Takes the per-service counters handed over so far, and requests new ones.
    fn take_services(&self, all: &mut HashMap<Box<str>, ServiceCounts>) {
        self.services_requested.fetch_add(1, Ordering::Relaxed);
        let taken = std::mem::take(&mut *self.service_counters.lock().unwrap_or_else(PoisonError::into_inner));
        for (service, counts) in taken.each() {
            all.entry(service.into()).or_default().add(counts);
        }
    }
}

/// Reports counters to the metrics recorder, under Consul's names and our own.
pub(super) struct MetricsReporter {
    udp: Vec<Arc<SharedCounters>>,
    node: String,
    reported: [QueryCounters; 2],
    overloaded: u64,
    services: ReportedServices,
}

impl MetricsReporter {
    pub(super) fn new(udp: Vec<Arc<SharedCounters>>, node: String) -> Self {
        Self { udp, node, reported: Default::default(), overloaded: 0, services: ReportedServices::default() }
    }

    /// Reports the increase since the last report. `streams` has the counters of all transports but UDP.
    pub(super) fn report(&mut self, streams: &SharedCounters, catalog: &CatalogState) {
        let mut udp = QueryCounters::default();
        let mut services = HashMap::new();
        for counters in &self.udp {
            udp.add(counters.read());
            counters.take_services(&mut services);
        }
        streams.take_services(&mut services);
        let tcp = streams.read();
        let [udp_before, tcp_before] = std::mem::replace(&mut self.reported, [udp, tcp]);
        let udp = udp.since(udp_before);
        let tcp = tcp.since(tcp_before);
        self.report_all(udp, tcp);
        report_transport("udp", udp);
        report_transport("tcp", tcp);
        // A lookup would count as a use, and keep the subscription of a service that nobody asks for.
        let exists = |service: &str| catalog.service(service).value.is_some();
        for (service, counts) in self.services.next_report(services, exists) {
            let service = service.into_string();
            metrics::counter!("dns.service.queries", "service" => service.clone()).increment(counts.queries);
            metrics::counter!("dns.service.negative", "service" => service).increment(counts.negative);
        }
    }

    fn report_all(&mut self, mut all: QueryCounters, tcp: QueryCounters) {
        all.add(tcp);
        let node = || self.node.clone();
        // Dashboards for Consul use its names for the number of queries and their latency.
        for (name, counter_name, count) in [
            ("dns.domain_query", "dns.domain_query_count", all.domain_queries),
            ("dns.ptr_query", "dns.ptr_query_count", all.reverse_queries),
        ] {
            metrics::counter!(counter_name, "node" => node()).increment(count);
            metrics::gauge!(name, "node" => node()).increment(count as f64);
            for (quantile, share) in [("0.5", 0.5), ("0.9", 0.9), ("0.99", 0.99)] {
                metrics::gauge!(name, "node" => node(), "quantile" => quantile).set(all.latency_quantile(share));
            }
        }
        metrics::counter!("dns.limited").increment(all.limited);
        metrics::counter!("dns.stale_queries").increment(all.stale);
        metrics::counter!("dns.failed_open").increment(all.failed_open);
        metrics::counter!("dns.signatures").increment(all.signatures);
        let overloaded = self.udp.iter().map(|counters| counters.overloaded()).sum::<u64>();
        metrics::counter!("dns.overloaded").increment(overloaded.wrapping_sub(self.overloaded));
        self.overloaded = overloaded;
    }
}

fn report_transport(transport: &'static str, counters: QueryCounters) {
    let type_labels = COUNTED_TYPES.into_iter().map(name_of).chain([None]);
    for (type_label, count) in type_labels.zip(counters.by_type) {
        let type_label = type_label.unwrap_or("other");
        metrics::counter!("dns.queries", "transport" => transport, "type" => type_label).increment(count);
    }
    for ((_, code), count) in CODES.iter().zip(counters.by_rcode) {
        metrics::counter!("dns.replies", "transport" => transport, "rcode" => *code).increment(count);
    }
    metrics::counter!("dns.truncated", "transport" => transport).increment(counters.truncated);
    // As in Prometheus histograms, each bucket includes the lower ones. Bounds are in seconds.
    let mut below = 0;
    for (at, count) in counters.by_latency.into_iter().enumerate() {
        below += count;
        let bound =
            LATENCY_BOUNDS.get(at).map_or_else(|| "+Inf".to_owned(), |micros| (*micros as f64 / 1e6).to_string());
        metrics::counter!("dns.latency_bucket", "transport" => transport, "le" => bound).increment(below);
    }
    metrics::counter!("dns.latency_count", "transport" => transport).increment(below);
    metrics::counter!("dns.latency_nanoseconds", "transport" => transport).increment(counters.nanoseconds);
}
