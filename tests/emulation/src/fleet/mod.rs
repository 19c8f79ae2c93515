//! A busy datacenter on one machine: three real servers with ACLs and TLS, two real client agents, and thousands of
//! emulated ones.
//!
//! ```text
//!   emulated agents ── RPC over TLS ──► servers ◄── HTTP ── watchers, Eureka clients, an operator
//!                                          │
//!                                     real agents ◄── DNS ── probes
//!
//!   set up ─► steady state ─► the leader is killed ─► all agents are current again ─► steady state with two servers
//! ```

mod certificates;
mod dns_probe;
mod emulated_agent;
pub mod idle_agent;
mod periodic_requests;
mod rpc_connection;
mod workload;

use std::{
    sync::{
        Arc, Mutex,
        atomic::{AtomicBool, AtomicU64, Ordering},
    },
    thread,
    time::{Duration, Instant},
};

use anyhow::{Context as _, Result, ensure};
use serde_json::json;
use usher_tests::{
    cluster::TestCluster,
    poll::{set_on_drop, within},
};

pub use self::dns_probe::ProbeResults;
use self::{
    certificates::FleetCertificates, dns_probe::DnsProbe, emulated_agent::FleetContext, workload::FleetWorkload,
};
use crate::{
    datacenter::EmulatedDatacenter,
    layout::{self, APPLICATIONS, FleetLayout, MANAGEMENT_TOKEN, NAMES_PER_HOST},
    meter::{PhaseMeter, PhaseUsage},
};

/// Longest wait until all agents are current.
const MAX_WAIT: Duration = Duration::from_secs(90);
/// The same in the set-up, where all agents fetch all their services.
const MAX_SET_UP_WAIT: Duration = Duration::from_mins(5);

#[derive(Clone, Copy, Debug)]
pub struct FleetSize {
    /// Emulated agents; at least 30. There are as many services.
    pub hosts: u32,
    /// Those of them that follow the list of all service names.
    pub name_lists: u32,
    /// Whether they subscribe as agents of 0.7.0 do.
    pub speaks_as_released: bool,
    pub watchers: u32,
    pub eureka_clients: u32,
    /// Length of each of the two phases, before and after the kill.
    pub phase: Duration,
}

/// The measurements of one phase.
#[derive(Debug)]
pub struct PhaseReport {
    pub usage: PhaseUsage,
    pub probes: ProbeResults,
    /// Writes of the emulated agents that were applied.
    pub writes: u64,
    /// Updates that the emulated agents received.
    pub updates: u64,
    /// Responses to watchers, Eureka clients and writes over HTTP.
    pub responses: u64,
    /// Times that an emulated agent left its server.
    pub moves: u64,
}

#[derive(Debug)]
pub struct FleetReport {
    pub steady: PhaseReport,
    pub after_kill: PhaseReport,
    /// Time from the kill until every emulated agent was current; `None` if that did not happen.
    pub recovery: Option<Duration>,
}

/// Runs a fleet in `cluster`, which has no hosts yet.
pub fn run(cluster: TestCluster, size: FleetSize) -> Result<FleetReport> {
    ensure!(size.hosts >= NAMES_PER_HOST, "a fleet has at least {NAMES_PER_HOST} hosts");
    let certificates = FleetCertificates::new()?;
    let tokens = json!({"initial_management": MANAGEMENT_TOKEN, "default": MANAGEMENT_TOKEN});
    let cluster = cluster.with(json!({"acl": {"enabled": true, "default_policy": "deny", "tokens": tokens}}));
    let mut datacenter = EmulatedDatacenter::start(cluster, |role| certificates.settings(role), size.hosts, 0)?;
    let layout = FleetLayout { hosts: size.hosts };
    let api = datacenter.hosts.api.clone();
    let context = Arc::new(FleetContext {
        layout,
        name_lists: size.name_lists,
        servers: datacenter.server_addresses(8300),
        tls: certificates.connector.clone(),
        speaks_as_released: size.speaks_as_released,
        services: Default::default(),
        current_agents: Default::default(),
        moves: Default::default(),
        updates: Default::default(),
        applied_writes: Default::default(),
    });
    let runtime = datacenter.runtime.handle().clone();
    let workload = runtime.block_on(FleetWorkload::set_up(context.clone(), api.clone()))?;
    wait_until_current(&context, MAX_SET_UP_WAIT).context("not all emulated agents have received their data")?;
    for number in 0..size.watchers {
        let token = layout::application_token(number % APPLICATIONS);
        runtime.spawn(api.at(number).watch(layout::service_name(number % size.hosts), token));
    }
    for number in 0..size.eureka_clients {
        runtime.spawn(api.at(number).use_eureka(number));
        thread::sleep(Duration::from_millis(2));
    }
    runtime.spawn(workload.keep_changing());

    let meter = FleetMeter { context, responses: api.responses.clone(), probes: Arc::default() };
    let stop = AtomicBool::new(false);
    thread::scope(|scope| {
        let _stop = set_on_drop(&stop);
        for (number, agent) in (0..).zip(datacenter.clients()) {
            let probe = DnsProbe {
                number,
                dns: agent.dns_address(),
                layout,
                api: api.at(number),
                runtime: runtime.clone(),
                results: meter.probes.clone(),
            };
            scope.spawn(|| probe.run(&stop));
        }
        measure_phases(&mut datacenter.cluster, &meter, size.phase)
    })
}

fn measure_phases(cluster: &mut TestCluster, meter: &FleetMeter, phase: Duration) -> Result<FleetReport> {
    // The start of the clients is not part of the steady state.
    thread::sleep(phase / 4);
    let start = meter.begin(cluster)?;
    thread::sleep(phase);
    let steady = meter.end(cluster, start)?;

    let leader = cluster.wait_for_leader();
    let start = meter.begin(cluster)?;
    let killed = Instant::now();
    cluster[&leader].kill();
    let has_moved = || (meter.context.moves.load(Ordering::Relaxed) > 0).ok_or(());
    let recovery = within(MAX_WAIT, has_moved).ok().and_then(|()| wait_until_current(&meter.context, MAX_WAIT));
    let recovery = recovery.map(|()| killed.elapsed());
    cluster.wait_for_leader();
    thread::sleep(phase.saturating_sub(killed.elapsed()).max(phase / 4));
    Ok(FleetReport { steady, after_kill: meter.end(cluster, start)?, recovery })
}

fn wait_until_current(context: &FleetContext, limit: Duration) -> Option<()> {
    let are_current = || context.current_agents.load(Ordering::Relaxed) == context.layout.hosts;
    within(limit, || are_current().ok_or(())).ok()
}

struct FleetMeter {
    context: Arc<FleetContext>,
    responses: Arc<AtomicU64>,
    probes: Arc<Mutex<ProbeResults>>,
}

impl FleetMeter {
    /// Sets all counts to zero.
    fn begin(&self, cluster: &TestCluster) -> Result<PhaseMeter> {
        self.end(cluster, PhaseMeter::begin(cluster)?)?;
        PhaseMeter::begin(cluster)
    }

    fn end(&self, cluster: &TestCluster, start: PhaseMeter) -> Result<PhaseReport> {
        Ok(PhaseReport {
            probes: self.take_probe_results(),
            writes: self.context.applied_writes.swap(0, Ordering::Relaxed),
            updates: self.context.updates.swap(0, Ordering::Relaxed),
            responses: self.responses.swap(0, Ordering::Relaxed),
            moves: self.context.moves.swap(0, Ordering::Relaxed),
            usage: start.end(cluster)?,
        })
    }

    fn take_probe_results(&self) -> ProbeResults {
        std::mem::take(&mut self.probes.lock().expect("no probe panics"))
    }
}
