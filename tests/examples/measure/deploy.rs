//! Measures a rolling deploy: the instances of one large service are replaced one by one, while client agents follow the
//! service and answer DNS queries for it.
//!
//!     cargo run --release -p usher-tests --example measure -- deploy target/release/usher [OTHER-BINARY ...]
//!
//! Three servers and the client agents each run in a network namespace of their own. That needs root. Consul's agents follow
//! the service with `dns_config.use_cache`. A change is the registration of a new instance, or the removal of an old one.
//!
//! | variable | default | meaning |
//! |---|---|---|
//! | `MEASURE_INSTANCES` | 5000 | instances of the service |
//! | `MEASURE_AGENTS` | 20 | client agents |
//! | `MEASURE_RATE` | 300 | changes a second, at most. Servers may send several as one, so a low rate shows the cost of one |
//! | `MEASURE_SECONDS` | 90 | time for one binary, with its start. The deploy ends in time, although old instances are left |
//!
//! The costs include those at rest under the same DNS load, which are printed, too. They are too low if the agents
//! have not caught up in the end.

use std::{
    net::{Ipv4Addr, SocketAddr},
    path::Path,
    sync::atomic::{AtomicBool, Ordering},
    time::{Duration, Instant},
};

use anyhow::{Result, anyhow};
use serde_json::{Value, json};
use usher_tests::{
    cluster::{ClusterHost, TestCluster},
    dns,
    poll::{set_on_drop, within},
};

use crate::{
    agent::Client,
    cluster::plain,
    figures::{self, Figure, figure, quantile, size},
};

/// The subcommand of this measurement.
pub(crate) const PART: &str = "deploy";

const SERVERS: usize = 3;
/// Instances in one transaction, which has at most 64 operations.
const BATCH: usize = 21;
const QUESTION: &str = "web.service.consul A";
/// Time from one query to the next at each client agent.
const QUERY_INTERVAL: Duration = Duration::from_millis(200);
/// A query without a reply counts with this time.
const QUERY_TIMEOUT: Duration = Duration::from_secs(2);
const RESTING: Duration = Duration::from_secs(4);
/// Time for the changes even if the start has left none.
const MIN_DEPLOY_TIME: Duration = Duration::from_secs(10);
/// Longest waits for the first answer of an agent, and for all agents to have the last change.
const FOLLOW_LIMIT: Duration = Duration::from_secs(60);
const CATCH_UP_LIMIT: Duration = Duration::from_secs(15);

/// Measures every binary, and prints each figure with its ratio to the last binary's.
pub(crate) fn compare(binaries: &[String]) -> Result<()> {
    usher_tests::isolation::enter_own_network()?;
    figures::compare(PART, &[(PART, measure)], binaries)
}

fn measure(binary: &Path) -> Result<Vec<Figure>> {
    let (instances, rate) = (size("MEASURE_INSTANCES", 5000)?, size("MEASURE_RATE", 300)?);
    let end = Instant::now() + Duration::from_secs(size("MEASURE_SECONDS", 90)? as u64);
    let cluster = start(binary, instances, size("MEASURE_AGENTS", 20)?)?;
    let (leader, clients) = (&cluster[cluster.wait_for_leader().as_str()], &cluster.hosts()[SERVERS..]);

    let before = ClusterCosts::of(&cluster);
    let ((), queries) = under_queries(clients, || std::thread::sleep(RESTING))?;
    let mut result = before.figures(&cluster, "a second at rest", before.at.elapsed().as_secs_f64());
    result.extend(query_figures("at rest", &queries));

    let before = ClusterCosts::of(&cluster);
    let limit = end.saturating_duration_since(before.at + CATCH_UP_LIMIT).max(MIN_DEPLOY_TIME);
    let ((changes, seconds, lag), queries) = under_queries(clients, || {
        let changes = replace(leader, instances, rate, limit);
        (changes as f64, before.at.elapsed().as_secs_f64(), catch_up(leader, clients))
    })?;
    result.push(figure(format!("deploy: changes made, of {}", 2 * instances), "", changes));
    result.push(figure("deploy: time of the changes", "s", seconds));
    result.push(figure(format!("deploy: then all agents are current (NaN: over {CATCH_UP_LIMIT:?})"), "s", lag));
    result.extend(before.figures(&cluster, "deploy", 1.0));
    result.extend(before.figures(&cluster, "each change", changes));
    result.extend(query_figures("deploy", &queries));
    Ok(result)
}

/// A cluster with the service, which all client agents follow.
fn start(binary: &Path, instances: usize, agents: usize) -> Result<TestCluster> {
    let cluster = plain(TestCluster::routed().map_err(anyhow::Error::msg)?, binary);
    let cluster = cluster.with(json!({"dns_config": {"use_cache": true}})).servers(SERVERS).clients(agents);
    cluster.wait_until_formed();
    let leader = &cluster[cluster.wait_for_leader().as_str()];
    for numbers in Vec::from_iter(0..instances).chunks(BATCH) {
        let operations = |number: &usize| {
            let it = instance(*number);
            [
                json!({"Node": {"Verb": "set", "Node": {"Node": it["Node"], "Address": it["Address"]}}}),
                json!({"Service": {"Verb": "set", "Node": it["Node"], "Service": it["Service"]}}),
                json!({"Check": {"Verb": "set", "Check": it["Check"]}}),
            ]
        };
        leader.try_put("/v1/txn", &numbers.iter().flat_map(operations).collect()).map_err(anyhow::Error::msg)?;
    }
    for client in &cluster.hosts()[SERVERS..] {
        within(FOLLOW_LIMIT, || has_answer(client, QUESTION)).map_err(anyhow::Error::msg)?;
    }
    Ok(cluster)
}

fn node_name(number: usize) -> String {
    format!("host-{number}")
}

/// The registration of an instance with a check, on a node of its own.
fn instance(number: usize) -> Value {
    let address = Ipv4Addr::from_bits(Ipv4Addr::new(10, 0, 0, 1).to_bits() + number as u32);
    let node = node_name(number);
    json!({
        "Node": node, "Address": address,
        "Service": {"ID": "web", "Service": "web", "Port": 8080, "Tags": ["http"]},
        "Check": {"Node": node, "CheckID": "web", "Name": "web", "ServiceID": "web", "Status": "passing"},
    })
}

/// Adds a new instance and removes an old one in turn, and returns the number of changes.
fn replace(leader: &ClusterHost, instances: usize, rate: usize, limit: Duration) -> usize {
    let (began, mut changes, mut connection) = (Instant::now(), 0, None);
    while changes < 2 * instances && began.elapsed() < limit {
        let (path, body) = match changes % 2 {
            0 => ("/v1/catalog/register", instance(instances + changes / 2)),
            _ => ("/v1/catalog/deregister", json!({"Node": node_name(changes / 2)})),
        };
        let client = connection.take().map_or_else(|| Client::connect((leader.address, 8500)), Ok);
        match client.and_then(|mut client| client.request("PUT", path, &body.to_string()).map(|_| client)) {
            Ok(client) => (changes, connection) = (changes + 1, Some(client)),
            // Overloaded servers may lose their leader.
            Err(error) => {
                eprintln!("change {changes} is repeated: {error:#}");
                std::thread::sleep(Duration::from_secs(1));
            }
        }
        std::thread::sleep(Duration::from_secs_f64(changes as f64 / rate as f64).saturating_sub(began.elapsed()));
    }
    changes
}

/// Seconds until all agents return a last instance: the only one with an IPv6 address.
fn catch_up(leader: &ClusterHost, clients: &[ClusterHost]) -> f64 {
    let began = Instant::now();
    let last = json!({"Node": "last", "Address": "2001:db8::1", "Service": {"Service": "web", "Port": 8080}});
    let left = || CATCH_UP_LIMIT.saturating_sub(began.elapsed());
    let is_current = |client| within(left(), || has_answer(client, "web.service.consul AAAA"));
    let result = within(left(), || leader.try_put("/v1/catalog/register", &last));
    result.and_then(|()| clients.iter().try_for_each(is_current)).map_or(f64::NAN, |()| began.elapsed().as_secs_f64())
}

fn has_answer(client: &ClusterHost, question: &str) -> Result<(), String> {
    if client.answers(question)?.is_empty() { Err(format!("{}: {question}: no record", client.name)) } else { Ok(()) }
}

struct TimedQuery {
    milliseconds: f64,
    has_records: bool,
}

/// Runs `work` while every client agent is asked for the service.
fn under_queries<T>(clients: &[ClusterHost], work: impl FnOnce() -> T) -> Result<(T, Vec<TimedQuery>)> {
    let (query, is_done) =
        (&dns::query(QUESTION, &dns::QuestionOptions::default())?.to_vec()?, &AtomicBool::new(false));
    std::thread::scope(|scope| {
        let start_asking = |client: &ClusterHost| {
            let address = client.dns_address();
            scope.spawn(move || ask_until(is_done, address, query))
        };
        let threads: Vec<_> = clients.iter().map(start_asking).collect();
        let result = {
            let _done = set_on_drop(is_done);
            work()
        };
        let mut queries = Vec::new();
        for thread in threads {
            queries.extend(thread.join().map_err(|_| anyhow!("a thread of the DNS load panicked"))?);
        }
        Ok((result, queries))
    })
}

fn ask_until(is_done: &AtomicBool, server: SocketAddr, query: &[u8]) -> Vec<TimedQuery> {
    let mut queries = Vec::new();
    std::thread::sleep(QUERY_INTERVAL.mul_f64(rand::random()));
    while !is_done.load(Ordering::Relaxed) {
        let began = Instant::now();
        let reply = dns::exchange_at(server, query, false, QUERY_TIMEOUT);
        let milliseconds = began.elapsed().as_secs_f64() * 1e3;
        let has_records = reply.is_ok_and(|reply| dns::parse(&reply).is_ok_and(|reply| !reply.answers.is_empty()));
        queries.push(TimedQuery { milliseconds, has_records });
        std::thread::sleep(QUERY_INTERVAL.saturating_sub(began.elapsed()));
    }
    queries
}

fn query_figures(name: &str, queries: &[TimedQuery]) -> [Figure; 4] {
    let times: Vec<f64> = queries.iter().map(|query| query.milliseconds).collect();
    [
        figure(format!("{name}: queries"), "", queries.len() as f64),
        figure(
            format!("{name}: queries without records"),
            "",
            queries.iter().filter(|it| !it.has_records).count() as f64,
        ),
        figure(format!("{name}: a query, p50"), "ms", quantile(&times, 0.5)),
        figure(format!("{name}: a query, p99"), "ms", quantile(&times, 0.99)),
    ]
}

/// What the cluster has used until one point in time.
struct ClusterCosts {
    at: Instant,
    /// In the order of [`Self::NAMES`].
    totals: [f64; 4],
}

impl ClusterCosts {
    const NAMES: [(&str, &str); 4] = [
        ("sent by all servers", "KiB"),
        ("received by one client", "KiB"),
        ("processor, all servers", "ms"),
        ("processor, one client", "ms"),
    ];

    fn of(cluster: &TestCluster) -> Self {
        let (servers, clients) = cluster.hosts().split_at(SERVERS);
        let (sent, received) = (cluster.routed_network().bytes_sent(), cluster.routed_network().bytes_received());
        let milliseconds = |host: &ClusterHost| host.processor_time().as_secs_f64() * 1e3;
        let totals = [
            servers.iter().map(|host| sent[&host.address] as f64 / 1024.0).sum(),
            clients.iter().map(|host| received[&host.address] as f64 / 1024.0).sum::<f64>() / clients.len() as f64,
            servers.iter().map(milliseconds).sum(),
            clients.iter().map(milliseconds).sum::<f64>() / clients.len() as f64,
        ];
        Self { at: Instant::now(), totals }
    }

    /// The use since then, divided by `divisor`.
    fn figures(&self, cluster: &TestCluster, name: &str, divisor: f64) -> Vec<Figure> {
        let used = Self::of(cluster).totals.into_iter().zip(self.totals).map(|(now, then)| (now - then) / divisor);
        used.zip(Self::NAMES).map(|(used, (cost, unit))| figure(format!("{name}: {cost}"), unit, used)).collect()
    }
}
