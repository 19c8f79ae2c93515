//! Starts many client agents at once, lets them rest, kills one and then a third, and restarts all:
//!
//!     cargo run --release -p usher-tests --example measure -- many target/release/usher [OTHER-BINARY ...]
//!
//! All agents run on this machine, each in a network namespace of its own, with three servers. That needs root.
//! `MEASURE=60,600` selects the numbers of clients. `MEASURE=rest-5000` selects the servers alone, with that many stand-ins
//! for clients at rest: there bytes are those of the loopback interface, so nothing else should use it meanwhile.

use std::{
    collections::HashMap,
    net::Ipv4Addr,
    path::Path,
    time::{Duration, Instant},
};

use anyhow::{Context, Result, ensure};
use jiff::Timestamp;
use serde_json::{Value, json};
use usher_emulation::fleet::idle_agent;
use usher_tests::cluster::{ClusterHost, HostRole, TestCluster};

use crate::{
    cluster::plain,
    figures::{self, Figure, Measure, figure},
    median,
};

/// The subcommand of this measurement.
pub(crate) const PART: &str = "many";

const PARTS: [(&str, Measure); 10] = [
    ("60", measure::<60>),
    ("100", measure::<100>),
    ("180", measure::<180>),
    ("300", measure::<300>),
    ("600", measure::<600>),
    ("1000", measure::<1000>),
    ("rest-100", servers_at_rest::<100>),
    ("rest-1000", servers_at_rest::<1000>),
    ("rest-5000", servers_at_rest::<5000>),
    ("rest-10000", servers_at_rest::<10000>),
];

const SERVERS: usize = 3;
const LIMIT: Duration = Duration::from_secs(120);
const SETTLING: Duration = Duration::from_secs(25);
const RESTING: Duration = Duration::from_secs(20);

/// Measures every binary, number by number, and prints each figure with its ratio to the last binary's.
pub(crate) fn compare(binaries: &[String]) -> Result<()> {
    figures::compare(PART, &PARTS, binaries)
}

fn measure<const CLIENTS: usize>(binary: &Path) -> Result<Vec<Figure>> {
    let cluster = TestCluster::routed().map_err(anyhow::Error::msg)?;
    let cluster = &mut plain(cluster, binary).with(json!({"log_level": "info"})).servers(SERVERS);
    cluster.wait_until_formed();
    for client in 1..=CLIENTS {
        cluster.prepare(&format!("c{client}"), HostRole::Client, json!({}));
    }
    let name = |event: &str| format!("{CLIENTS} clients, {event}");
    let mut result = start_at_once(cluster, &name("all start"))?;

    std::thread::sleep(SETTLING);
    let before = ResourceUsage::of(cluster);
    std::thread::sleep(RESTING);
    result.extend(before.figures(cluster, &name("a second at rest"), before.at.elapsed().as_secs_f64()));
    let (servers, clients) = cluster.hosts().split_at(SERVERS);
    for (role, hosts) in [("server", servers), ("client", clients)] {
        let memory: Vec<f64> = hosts.iter().map(private_memory).collect();
        result.push(figure(name(&format!("memory of a {role} without pages of files")), "MiB", median(&memory)));
    }

    let kill = |cluster: &mut TestCluster, last: usize| {
        cluster.hosts_mut().iter_mut().rev().take(last).filter(|host| host.is_running()).for_each(ClusterHost::kill);
    };
    for (event, dead) in [("one dies", 1), ("a third dies", CLIENTS / 3)] {
        kill(cluster, dead);
        result.extend(until_known(cluster, &ResourceUsage::of(cluster), &name(event))?);
    }
    kill(cluster, SERVERS + CLIENTS);
    result.extend(start_at_once(cluster, &name("all restart"))?);
    Ok(result)
}

/// Measures the servers of that many client agents at rest.
fn servers_at_rest<const CLIENTS: u32>(binary: &Path) -> Result<Vec<Figure>> {
    let cluster = plain(TestCluster::loopback(), binary).servers(SERVERS);
    cluster.wait_until_formed();
    let (servers, numbers) = (cluster.hosts(), Vec::from_iter(0..CLIENTS));
    for numbers in numbers.chunks(64) {
        let node = |number| json!({"Node": idle_agent::node_name(number), "Address": idle_agent::host_address(number)});
        let set = |number: &u32| json!({"Node": {"Verb": "set", "Node": node(*number)}});
        servers[0].put("/v1/txn", &numbers.iter().map(set).collect());
    }
    let runtime = tokio::runtime::Builder::new_multi_thread().worker_threads(1).enable_all().build()?;
    let mut clients = tokio::task::JoinSet::new();
    for (number, server) in (0..CLIENTS).zip(servers.iter().cycle()) {
        clients.spawn_on(idle_agent::run(number, CLIENTS, (server.address, 8300).into()), runtime.handle());
        // No faster than the servers accept them.
        std::thread::sleep(Duration::from_micros(500));
    }
    std::thread::sleep(SETTLING);
    let (began, bytes) = (Instant::now(), loopback_bytes());
    let times = Vec::from_iter(servers.iter().map(ClusterHost::processor_time));
    std::thread::sleep(RESTING);
    let seconds = began.elapsed().as_secs_f64();
    let busiest = servers.iter().zip(times).map(|(server, time)| server.processor_time() - time).max();
    let kib = (loopback_bytes() - bytes) / 1024.0 / SERVERS as f64;
    if let Some(failed) = clients.try_join_next() {
        failed??;
    }
    let name = |figure: &str| format!("{CLIENTS} clients at rest: {figure}");
    Ok(vec![
        figure(
            name("processor a second, busiest server"),
            "ms",
            busiest.unwrap_or_default().as_secs_f64() * 1e3 / seconds,
        ),
        figure(name("sent and received by a server a second"), "KiB", kib / seconds),
        figure(name("memory of a server without pages of files"), "MiB", private_memory(&servers[0])),
    ])
}

fn loopback_bytes() -> f64 {
    let bytes = std::fs::read_to_string("/sys/class/net/lo/statistics/tx_bytes").unwrap_or_default();
    bytes.trim().parse().unwrap_or(f64::NAN)
}

/// Starts the hosts that do not run, and measures until all know of it. Each one is frozen until all exist: this program
/// would get too little CPU time beside them to start the rest.
fn start_at_once(cluster: &mut TestCluster, name: &str) -> Result<Vec<Figure>> {
    let before = ResourceUsage::of(cluster);
    let mut stopped: Vec<&mut ClusterHost> = cluster.hosts_mut().iter_mut().filter(|host| !host.is_running()).collect();
    for host in &mut stopped {
        host.start();
        host.freeze();
    }
    let before = ResourceUsage { at: Instant::now(), ..before };
    stopped.into_iter().for_each(ClusterHost::thaw);
    until_known(cluster, &before, name)
}

/// Waits until every running agent knows which agents run, and returns the time and the cost since `before`.
fn until_known(cluster: &TestCluster, before: &ResourceUsage, name: &str) -> Result<Vec<Figure>> {
    let running = || cluster.hosts().iter().filter(|host| host.is_running());
    let expected = Some(running().count());
    for host in running() {
        while alive(host) != expected {
            ensure!(
                before.at.elapsed() < LIMIT,
                "{name}: {} knows {:?} members after {LIMIT:?}",
                host.name,
                alive(host)
            );
            std::thread::sleep(Duration::from_millis(100));
        }
    }
    let (asked_for, now) = (before.at.elapsed(), Timestamp::now());
    let costs = before.figures(cluster, name, 1.0);
    // Asking hundreds of busy agents in turn takes seconds.
    let known_at = running().filter_map(last_member_event).max().context("no agent has logged an event of a member")?;
    let seconds = asked_for.as_secs_f64() - now.duration_since(known_at).as_secs_f64().max(0.0);
    Ok([figure(format!("{name}: all know it after"), "s", seconds)].into_iter().chain(costs).collect())
}

/// The time at which the agent last logged that a member has joined or failed.
fn last_member_event(host: &ClusterHost) -> Option<Timestamp> {
    let log = host.log();
    let line = log.lines().rfind(|line| line.contains("EventMemberJoin") || line.contains("EventMemberFailed"))?;
    line.split_whitespace().next()?.parse().ok()
}

/// The number of members that the agent takes for alive.
fn alive(host: &ClusterHost) -> Option<usize> {
    let own: Value = host.try_json("/v1/agent/self").ok()?;
    let count = |key: &str| own.pointer(&format!("/Stats/serf_lan/{key}"))?.as_str()?.parse::<usize>().ok();
    count("members")?.checked_sub(count("failed")?)
}

/// Resources used until one point in time.
struct ResourceUsage {
    at: Instant,
    /// CPU time of each running agent.
    times: HashMap<Ipv4Addr, Duration>,
    bytes_sent: HashMap<Ipv4Addr, u64>,
}

impl ResourceUsage {
    fn of(cluster: &TestCluster) -> Self {
        let running = cluster.hosts().iter().filter(|host| host.is_running());
        let times = running.map(|host| (host.address, host.processor_time())).collect();
        Self { at: Instant::now(), times, bytes_sent: cluster.routed_network().bytes_sent() }
    }

    /// Milliseconds of CPU time and KiB sent of one host.
    fn of_host(&self, host: &ClusterHost) -> (f64, f64) {
        let time = self.times.get(&host.address).copied().unwrap_or_default();
        (time.as_secs_f64() * 1e3, self.bytes_sent.get(&host.address).map_or(f64::NAN, |bytes| *bytes as f64 / 1024.0))
    }

    /// The mean use since then by a client and by a server, divided by `seconds`.
    fn figures(&self, cluster: &TestCluster, name: &str, seconds: f64) -> Vec<Figure> {
        let (now, (servers, clients)) = (Self::of(cluster), cluster.hosts().split_at(SERVERS));
        let of_role = |(role, hosts): (&str, &[ClusterHost])| {
            let running: Vec<&ClusterHost> = hosts.iter().filter(|host| host.is_running()).collect();
            let mean = |part: fn((f64, f64)) -> f64| {
                let used = running.iter().map(|host| part(now.of_host(host)) - part(self.of_host(host)));
                used.sum::<f64>() / running.len() as f64 / seconds
            };
            [
                figure(format!("{name}: processor, {role}"), "ms", mean(|(time, _)| time)),
                figure(format!("{name}: sent, {role}"), "KiB", mean(|(_, sent)| sent)),
            ]
        };
        [("client", clients), ("server", servers)].into_iter().flat_map(of_role).collect()
    }
}

/// Anonymous resident memory in MiB.
pub(crate) fn private_memory(host: &ClusterHost) -> f64 {
    let status = std::fs::read_to_string(format!("/proc/{}/status", host.id())).unwrap_or_default();
    let line = status.lines().find(|line| line.starts_with("RssAnon:"));
    let kib: Option<f64> = line.and_then(|line| line.split_whitespace().nth(1)?.parse().ok());
    kib.map_or(f64::NAN, |kib| kib / 1024.0)
}
