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

mod api_clients;
mod certificates;
mod dns_probe;
mod emulated_agent;
pub mod idle_agent;
mod layout;
mod periodic_requests;
mod rpc_connection;
mod workload;

use std::{
    fs,
    net::SocketAddr,
    sync::{
        Arc, Mutex,
        atomic::{AtomicBool, AtomicU64, Ordering},
    },
    thread,
    time::{Duration, Instant},
};

use anyhow::{Context as _, Result, ensure};
use serde_json::json;

pub use self::dns_probe::ProbeResults;
use self::{
    api_clients::ApiClient,
    certificates::FleetCertificates,
    dns_probe::DnsProbe,
    emulated_agent::FleetContext,
    layout::{APPLICATIONS, FleetLayout, MANAGEMENT_TOKEN, NAMES_PER_HOST},
    workload::FleetWorkload,
};
use crate::{
    cluster::{ClusterHost, HostRole, TestCluster},
    poll::{SetOnDrop, within},
};

const SERVERS: usize = 3;
/// Longest wait until all agents are current.
const MAX_WAIT: Duration = Duration::from_secs(90);

#[derive(Clone, Copy, Debug)]
pub struct FleetSize {
    /// Emulated agents; at least 30. There are as many services.
    pub hosts: u32,
    pub watchers: u32,
    pub eureka_clients: u32,
    /// Length of each of the two phases, before and after the kill.
    pub phase: Duration,
}

/// The measurements of one phase.
#[derive(Debug)]
pub struct PhaseReport {
    pub seconds: f64,
    /// Growth of the Raft term.
    pub elections: u64,
    pub probes: ProbeResults,
    /// Writes of the emulated agents that were applied.
    pub writes: u64,
    /// Updates that the emulated agents received.
    pub updates: u64,
    /// Responses to watchers, Eureka clients and writes over HTTP.
    pub responses: u64,
    /// Times that an emulated agent left its server.
    pub moves: u64,
    /// CPU seconds of each server that ran through the phase.
    pub server_cpu: Vec<f64>,
    /// CPU seconds of this process, which generates the load.
    pub generator_cpu: f64,
    /// The highest resident memory that any of these servers has had, in MiB.
    pub peak_memory: f64,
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
    let mut cluster = start_cluster(cluster, &certificates);
    let ports = |port| cluster.hosts()[..SERVERS].iter().map(|it| SocketAddr::from((it.address, port))).collect();
    let layout = FleetLayout { hosts: size.hosts };
    let api = ApiClient::new(ports(8500));
    let context = Arc::new(FleetContext {
        layout,
        servers: ports(8300),
        tls: certificates.connector.clone(),
        current_agents: Default::default(),
        moves: Default::default(),
        updates: Default::default(),
        applied_writes: Default::default(),
    });
    let runtime = tokio::runtime::Builder::new_multi_thread().worker_threads(1).enable_all().build()?;
    let workload = runtime.block_on(FleetWorkload::set_up(context.clone(), api.clone()))?;
    wait_until_current(&context).context("not all emulated agents have received their data")?;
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
        let _stop = SetOnDrop(&stop);
        for (number, agent) in (0..).zip(&cluster.hosts()[SERVERS..]) {
            let probe = DnsProbe {
                number,
                dns: agent.dns_address(),
                layout,
                api: api.at(number),
                runtime: runtime.handle().clone(),
                results: meter.probes.clone(),
            };
            scope.spawn(|| probe.run(&stop));
        }
        measure_phases(&mut cluster, &meter, size.phase)
    })
}

fn start_cluster(cluster: TestCluster, certificates: &FleetCertificates) -> TestCluster {
    let tokens = json!({"initial_management": MANAGEMENT_TOKEN, "default": MANAGEMENT_TOKEN});
    let mut cluster = cluster.with(json!({"acl": {"enabled": true, "default_policy": "deny", "tokens": tokens}}));
    for name in ["s1", "s2", "s3"] {
        cluster.add(name, HostRole::Server { bootstrap_expect: SERVERS }, certificates.settings("server"));
    }
    for name in ["c1", "c2"] {
        cluster.add(name, HostRole::Client, certificates.settings("client"));
    }
    cluster.wait_until_formed();
    cluster
}

fn measure_phases(cluster: &mut TestCluster, meter: &FleetMeter, phase: Duration) -> Result<FleetReport> {
    // The start of the clients is not part of the steady state.
    thread::sleep(phase / 4);
    let servers = cluster.running_servers();
    let start = meter.begin(cluster, &servers)?;
    thread::sleep(phase);
    let steady = meter.end(cluster, &servers, start)?;

    let leader = cluster.wait_for_leader();
    let survivors: Vec<String> = servers.into_iter().filter(|name| *name != leader).collect();
    let start = meter.begin(cluster, &survivors)?;
    let killed = Instant::now();
    cluster[&leader].kill();
    let has_moved = || (meter.context.moves.load(Ordering::Relaxed) > start.moves).then_some(()).ok_or(());
    let recovery = within(MAX_WAIT, has_moved).ok().and_then(|()| wait_until_current(&meter.context));
    let recovery = recovery.map(|()| killed.elapsed());
    cluster.wait_for_leader();
    thread::sleep(phase.saturating_sub(killed.elapsed()).max(phase / 4));
    Ok(FleetReport { steady, after_kill: meter.end(cluster, &survivors, start)?, recovery })
}

fn wait_until_current(context: &FleetContext) -> Option<()> {
    let are_current = || context.current_agents.load(Ordering::Relaxed) == context.layout.hosts;
    within(MAX_WAIT, || are_current().then_some(()).ok_or(())).ok()
}

struct FleetMeter {
    context: Arc<FleetContext>,
    responses: Arc<AtomicU64>,
    probes: Arc<Mutex<ProbeResults>>,
}

/// The totals at one point in time.
struct MeterReading {
    at: Instant,
    term: u64,
    writes: u64,
    updates: u64,
    responses: u64,
    moves: u64,
    server_cpu: Vec<Duration>,
    generator_cpu: f64,
}

impl FleetMeter {
    fn begin(&self, cluster: &TestCluster, servers: &[String]) -> Result<MeterReading> {
        self.take_probe_results();
        let terms = servers.iter().map(|name| raft_term(&cluster[name])).collect::<Result<Vec<_>>>()?;
        Ok(MeterReading {
            at: Instant::now(),
            term: terms.into_iter().max().unwrap_or_default(),
            writes: self.context.applied_writes.load(Ordering::Relaxed),
            updates: self.context.updates.load(Ordering::Relaxed),
            responses: self.responses.load(Ordering::Relaxed),
            moves: self.context.moves.load(Ordering::Relaxed),
            server_cpu: servers.iter().map(|name| cluster[name].processor_time()).collect(),
            generator_cpu: own_cpu_seconds()?,
        })
    }

    fn end(&self, cluster: &TestCluster, servers: &[String], start: MeterReading) -> Result<PhaseReport> {
        let probes = self.take_probe_results();
        let end = self.begin(cluster, servers)?;
        let peaks = servers.iter().map(|name| peak_memory(&cluster[name])).collect::<Result<Vec<_>>>()?;
        Ok(PhaseReport {
            seconds: (end.at - start.at).as_secs_f64(),
            elections: end.term - start.term,
            probes,
            writes: end.writes - start.writes,
            updates: end.updates - start.updates,
            responses: end.responses - start.responses,
            moves: end.moves - start.moves,
            server_cpu: end
                .server_cpu
                .iter()
                .zip(start.server_cpu)
                .map(|(end, start)| (*end - start).as_secs_f64())
                .collect(),
            generator_cpu: end.generator_cpu - start.generator_cpu,
            peak_memory: peaks.into_iter().fold(0.0, f64::max),
        })
    }

    fn take_probe_results(&self) -> ProbeResults {
        std::mem::take(&mut self.probes.lock().expect("no probe panics"))
    }
}

fn raft_term(server: &ClusterHost) -> Result<u64> {
    let own = within(MAX_WAIT, || server.try_json("/v1/agent/self")).map_err(anyhow::Error::msg)?;
    Ok(own["Stats"]["raft"]["term"].as_str().context("no Raft term")?.parse()?)
}

fn peak_memory(host: &ClusterHost) -> Result<f64> {
    let status = fs::read_to_string(format!("/proc/{}/status", host.id()))?;
    let kib = status.lines().find_map(|line| line.strip_prefix("VmHWM:")).context("no peak of memory")?;
    Ok(kib.trim_end_matches("kB").trim().parse::<f64>()? / 1024.0)
}

fn own_cpu_seconds() -> Result<f64> {
    const TICKS_PER_SECOND: f64 = 100.0;
    let stat = fs::read_to_string("/proc/self/stat")?;
    let (_, fields) = stat.rsplit_once(')').context("no name in /proc/self/stat")?;
    let user_and_system = fields.split_whitespace().skip(11).take(2).map(str::parse::<f64>);
    Ok(user_and_system.sum::<Result<f64, _>>()? / TICKS_PER_SECOND)
}
