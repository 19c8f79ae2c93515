//! Times the DNS of a real agent in a fleet: how soon it has a change, and whether it ever denies a healthy service.

use std::{
    net::{Ipv4Addr, SocketAddr},
    sync::{
        Arc, Mutex,
        atomic::{AtomicBool, Ordering},
    },
    thread,
    time::{Duration, Instant},
};

use serde_json::json;
use tokio::runtime::Handle;
use usher_tests::dns;

use crate::{
    api_clients::ApiClient,
    layout::{self, FleetLayout, NAMES_PER_HOST},
};

/// Interval of the timed changes. Every twentieth is a new name, and the others give a known one another address.
const INTERVAL: Duration = Duration::from_millis(100);
const POLL_PAUSE: Duration = Duration::from_millis(2);
/// A change that takes longer is recorded with this time.
const MAX_DELAY: Duration = Duration::from_secs(10);
/// The timeout of a usual resolver.
const QUERY_TIMEOUT: Duration = Duration::from_secs(5);

#[derive(Debug, Default)]
pub struct ProbeResults {
    /// For each change, the time from the start of its write until DNS had it.
    pub delays: Vec<Duration>,
    /// Queries for healthy services.
    pub queries: u64,
    /// Those that got NXDOMAIN or an empty answer, which resolvers cache.
    pub denials: u64,
    /// Those that got another error or no response, after which resolvers try again.
    pub failures: u64,
}

pub(super) struct DnsProbe {
    pub(super) number: u32,
    pub(super) dns: SocketAddr,
    pub(super) layout: FleetLayout,
    pub(super) api: ApiClient,
    pub(super) runtime: Handle,
    pub(super) results: Arc<Mutex<ProbeResults>>,
}

impl DnsProbe {
    /// Runs until `stop` is set.
    pub(super) fn run(mut self, stop: &AtomicBool) {
        let mut name = String::new();
        for round in (0..).take_while(|_| !stop.load(Ordering::Relaxed)) {
            let began = Instant::now();
            if round % 20 == 0 {
                name = format!("probe-{}-{round}", self.number);
            }
            let delay = self.time_change(&name, Ipv4Addr::from_bits((10 << 24) + round));
            // One name is in use, and the other is most likely new to the agent.
            let used = self.layout.service_used_by(self.number, round % NAMES_PER_HOST);
            let other = layout::service_name(rand::random_range(0..self.layout.hosts));
            let answers = [used, other].map(|name| self.addresses(&name));

            let mut results = self.results.lock().expect("no probe panics");
            results.delays.extend(delay);
            results.queries += 2;
            results.denials += answers.iter().flatten().filter(|addresses| addresses.is_empty()).count() as u64;
            results.failures += answers.iter().filter(|answer| answer.is_none()).count() as u64;
            drop(results);
            thread::sleep(INTERVAL.saturating_sub(began.elapsed()));
        }
    }

    /// `None` if the write fails, as it does at a server that was killed.
    fn time_change(&mut self, name: &str, address: Ipv4Addr) -> Option<Duration> {
        let address = address.to_string();
        let registration =
            json!({"Node": "probes", "Address": "10.0.0.1", "Service": {"Service": name, "Address": address}});
        let began = Instant::now();
        self.runtime.block_on(self.api.write("PUT", "/v1/catalog/register", &registration)).ok()?;
        while began.elapsed() < MAX_DELAY && !self.addresses(name).is_some_and(|found| found.contains(&address)) {
            thread::sleep(POLL_PAUSE);
        }
        Some(began.elapsed())
    }

    /// `None` if the query fails.
    fn addresses(&self, service: &str) -> Option<Vec<String>> {
        let question = format!("{service}.service.consul A");
        let response = dns::ask_at(self.dns, &question, &dns::QuestionOptions::default(), QUERY_TIMEOUT).ok()?;
        let is_answer = matches!(dns::code_text(response.response_code).as_str(), "NOERROR" | "NXDOMAIN");
        is_answer.then(|| response.answers.iter().map(|record| record.data.to_string()).collect())
    }
}
