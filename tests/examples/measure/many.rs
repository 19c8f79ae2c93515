//! Starts many client agents at once, lets them rest, kills one and then a third, and restarts all:
//!
//!     cargo run --release -p usher-tests --example measure -- many target/release/usher [OTHER-BINARY ...]
//!
//! All agents run on this machine, each on a loopback address of its own, with three servers. `MEASURE=60,600` selects the
//! numbers of clients, and `MEASURE=rest-5000` the servers alone, with that many stand-ins for clients at rest. Bytes are
//! those of the loopback interface, so nothing else should use it meanwhile.

use std::{
    path::Path,
    time::{Duration, Instant},
};

use anyhow::{Result, ensure};
use serde_json::{Value, json};
use usher_tests::cluster::{ClusterHost, HostRole, TestCluster};

use crate::{
    cluster::plain,
    figures::{self, Figure, Measure, figure},
    median, stand_ins,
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
    let mut cluster = plain(TestCluster::loopback(), binary).with(json!({"log_level": "info"})).servers(SERVERS);
    cluster.wait_until_formed();
    for client in 1..=CLIENTS {
        cluster.prepare(&format!("c{client}"), HostRole::Client, json!({}));
    }
    let (hosts, mut result) = (cluster.hosts_mut(), Vec::new());
    let name = |event: &str| format!("{CLIENTS} clients, {event}");

    let before = ResourceUsage::of(hosts);
    let before = ResourceUsage { at: start_at_once(hosts), ..before };
    result.extend(until_known(hosts, &before, &name("all start"))?);

    std::thread::sleep(SETTLING);
    let before = ResourceUsage::of(hosts);
    std::thread::sleep(RESTING);
    result.extend(before.figures(hosts, &name("a second at rest"), before.at.elapsed().as_secs_f64()));
    let (servers, clients) = hosts.split_at(SERVERS);
    for (role, hosts) in [("server", servers), ("client", clients)] {
        let memory: Vec<f64> = hosts.iter().map(private_memory).collect();
        result.push(figure(name(&format!("memory of a {role} without pages of files")), "MiB", median(&memory)));
    }

    for (event, dead) in [("one dies", 1), ("a third dies", CLIENTS / 3)] {
        hosts.iter_mut().rev().take(dead).filter(|host| host.is_running()).for_each(ClusterHost::kill);
        result.extend(until_known(hosts, &ResourceUsage::of(hosts), &name(event))?);
    }

    hosts.iter_mut().filter(|host| host.is_running()).for_each(ClusterHost::kill);
    let before = ResourceUsage::of(hosts);
    let before = ResourceUsage { at: start_at_once(hosts), ..before };
    result.extend(until_known(hosts, &before, &name("all restart"))?);
    Ok(result)
}

/// Measures the servers of that many client agents at rest.
fn servers_at_rest<const CLIENTS: u32>(binary: &Path) -> Result<Vec<Figure>> {
    let cluster = plain(TestCluster::loopback(), binary).servers(SERVERS);
    cluster.wait_until_formed();
    let (servers, numbers) = (cluster.hosts(), Vec::from_iter(0..CLIENTS));
    for numbers in numbers.chunks(64) {
        let node = |number| json!({"Node": stand_ins::node_name(number), "Address": stand_ins::address(number)});
        let set = |number: &u32| json!({"Node": {"Verb": "set", "Node": node(*number)}});
        servers[0].put("/v1/txn", &numbers.iter().map(set).collect());
    }
    let runtime = tokio::runtime::Builder::new_multi_thread().worker_threads(1).enable_all().build()?;
    let mut clients = tokio::task::JoinSet::new();
    for (number, server) in (0..CLIENTS).zip(servers.iter().cycle()) {
        clients.spawn_on(stand_ins::run(number, CLIENTS, (server.address, 8300).into()), runtime.handle());
        // No faster than the servers accept them.
        std::thread::sleep(Duration::from_micros(500));
    }
    std::thread::sleep(SETTLING);
    let (before, times) = (ResourceUsage::of(servers), Vec::from_iter(servers.iter().map(ClusterHost::processor_time)));
    std::thread::sleep(RESTING);
    let seconds = before.at.elapsed().as_secs_f64();
    let busiest = servers.iter().zip(times).map(|(server, time)| server.processor_time() - time).max();
    let kib = (ResourceUsage::of(servers).bytes - before.bytes) / 1024.0 / SERVERS as f64;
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

/// Starts the hosts that do not run, and returns the time from which on they do. Each one is frozen until all exist: this
/// program would get too little processor time beside them to start the rest.
fn start_at_once(hosts: &mut [ClusterHost]) -> Instant {
    let mut stopped: Vec<&mut ClusterHost> = hosts.iter_mut().filter(|host| !host.is_running()).collect();
    for host in &mut stopped {
        host.start();
        host.freeze();
    }
    let began = Instant::now();
    stopped.into_iter().for_each(ClusterHost::thaw);
    began
}

/// Waits until every running agent knows which agents run, and returns the time and the cost since `before`.
fn until_known(hosts: &[ClusterHost], before: &ResourceUsage, name: &str) -> Result<Vec<Figure>> {
    let running = || hosts.iter().filter(|host| host.is_running());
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
    let mut figures = vec![figure(format!("{name}: all know it after"), "s", before.at.elapsed().as_secs_f64())];
    figures.extend(before.figures(hosts, name, 1.0));
    Ok(figures)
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
    /// Processor time of the running servers, and of the running clients.
    servers: Duration,
    clients: Duration,
    bytes: f64,
}

impl ResourceUsage {
    fn of(hosts: &[ClusterHost]) -> Self {
        let total = |is_server: bool| {
            let running = hosts.iter().filter(|host| host.is_running() && host.is_server() == is_server);
            running.map(ClusterHost::processor_time).sum()
        };
        let bytes = std::fs::read_to_string("/sys/class/net/lo/statistics/tx_bytes").unwrap_or_default();
        let bytes = bytes.trim().parse().unwrap_or(f64::NAN);
        Self { at: Instant::now(), servers: total(true), clients: total(false), bytes }
    }

    /// The use since then by one agent, divided by `seconds`.
    fn figures(&self, hosts: &[ClusterHost], name: &str, seconds: f64) -> Vec<Figure> {
        let (now, running) = (Self::of(hosts), hosts.iter().filter(|host| host.is_running()).count());
        let each = |time: Duration, hosts: usize| time.as_secs_f64() * 1000.0 / hosts as f64 / seconds;
        vec![
            figure(format!("{name}: processor, client"), "ms", each(now.clients - self.clients, running - SERVERS)),
            figure(format!("{name}: processor, server"), "ms", each(now.servers - self.servers, SERVERS)),
            figure(
                format!("{name}: sent by an agent"),
                "KiB",
                (now.bytes - self.bytes) / 1024.0 / running as f64 / seconds,
            ),
        ]
    }
}

/// Anonymous resident memory in MiB.
fn private_memory(host: &ClusterHost) -> f64 {
    let status = std::fs::read_to_string(format!("/proc/{}/status", host.id())).unwrap_or_default();
    let line = status.lines().find(|line| line.starts_with("RssAnon:"));
    let kib: Option<f64> = line.and_then(|line| line.split_whitespace().nth(1)?.parse().ok());
    kib.map_or(f64::NAN, |kib| kib / 1024.0)
}
