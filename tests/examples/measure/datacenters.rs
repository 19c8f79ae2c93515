//! Compares requests between datacenters in one run:
//!
//!     cargo run --release -p usher-tests --example measure -- datacenters target/release/usher [OTHER-BINARY ...]
//!
//! Two datacenters with one server each, in network namespaces with a round-trip time of 10 ms (`vde_switch`,
//! `wirefilter`).

use std::{
    path::Path,
    time::{Duration, Instant},
};

use anyhow::{Result, anyhow, ensure};
use serde_json::{Value, json};
use usher_tests::{
    cluster::{HostRole, TestCluster},
    http::Request,
    poll::eventually,
};

use crate::{
    cluster,
    figures::{self, Figure, Measure, figure, quantile},
};

/// The subcommand of this measurement.
pub(crate) const PART: &str = "datacenters";

const PARTS: [(&str, Measure); 3] = [("across", across), ("failover", failover), ("cut", cut)];

/// Number of DNS queries and of HTTP requests.
const ASKED: usize = 500;
/// Rounds of each failure.
const ROUNDS: usize = 3;
const QUESTION: &str = "web.service.dc2.consul A";
const REQUEST: &str = "/v1/health/service/web?dc=dc2";

/// Measures every binary, part by part, and prints each figure with its ratio to the last binary's.
pub(crate) fn compare(binaries: &[String]) -> Result<()> {
    figures::compare(PART, &PARTS, binaries)
}

fn two(binary: &Path) -> Result<TestCluster> {
    let mut cluster = cluster::plain(TestCluster::try_namespaces().map_err(|error| anyhow!(error))?, binary);
    cluster.add("s1", HostRole::Server { bootstrap_expect: 1 }, json!({ "retry_join": null }));
    let here = cluster.address("s1").to_string();
    let there = json!({"retry_join": null, "datacenter": "dc2", "retry_join_wan": [here]});
    cluster.add("t1", HostRole::Server { bootstrap_expect: 1 }, there);
    eventually("a leader there", || cluster["t1"].try_put("/v1/kv/a", &json!(1)));
    register(&cluster, "10.2.0.1");
    cluster.delay_host("t1", 5).map_err(|error| anyhow!(error))?;
    sees(&cluster, "10.2.0.1");
    Ok(cluster)
}

fn register(cluster: &TestCluster, address: &str) {
    let instance = json!({"Node": "elsewhere", "Address": address, "Service": {"Service": "web", "Port": 80}});
    cluster["t1"].put("/v1/catalog/register", &instance);
}

/// Waits until DNS and HTTP in the first datacenter return this address from the second.
fn sees(cluster: &TestCluster, address: &str) {
    let here = &cluster["s1"];
    eventually("the other datacenter", || {
        let (answers, nodes) = (here.answers(QUESTION)?, here.try_json(REQUEST)?);
        let is_told = answers.iter().any(|answer| answer.ends_with(address)) && nodes[0]["Node"]["Address"] == address;
        is_told.ok_or_else(|| format!("{answers:?} {nodes}"))
    });
}

fn across(binary: &Path) -> Result<Vec<Figure>> {
    let cluster = two(binary)?;
    let here = &cluster["s1"];
    let time = |ask: &dyn Fn() -> Result<Value, String>| {
        let times = (0..ASKED).map(|_| {
            let begun = Instant::now();
            ask().map(|_| begun.elapsed().as_secs_f64() * 1e3).map_err(|error| anyhow!(error))
        });
        times.collect::<Result<Vec<f64>>>()
    };
    let dns = time(&|| here.answers(QUESTION).map(Value::from))?;
    let http = time(&|| here.try_json(REQUEST))?;
    let mut figures = Vec::new();
    for (name, times) in [("a question by DNS", dns), ("a request by HTTP", http)] {
        figures.push(figure(format!("{name} across, p50"), "ms", quantile(&times, 0.5)));
        figures.push(figure(format!("{name} across, p99"), "ms", quantile(&times, 0.99)));
    }
    Ok(figures)
}

/// Measures the time from the removal of the last local instance until a prepared query fails over to the other
/// datacenter.
fn failover(binary: &Path) -> Result<Vec<Figure>> {
    let cluster = two(binary)?;
    let here = &cluster["s1"];
    let query = json!({"Name": "any", "Service": {"Service": "web", "Failover": {"Datacenters": ["dc2"]}}});
    here.try_send("POST", "/v1/query", &query).map_err(|error| anyhow!(error))?;
    let instance = json!({"Node": "here", "Address": "10.1.0.1", "Service": {"Service": "web", "Port": 80}});
    let mut times = Vec::new();
    for _ in 0..ROUNDS {
        here.put("/v1/catalog/register", &instance);
        let until = |address: &str| {
            eventually("an answer", || match here.answers("any.query.consul A")? {
                answers if answers.iter().any(|answer| answer.ends_with(address)) => Ok(()),
                other => Err(format!("{other:?}")),
            });
        };
        until("10.1.0.1");
        here.put("/v1/catalog/deregister", &json!({"Node": "here"}));
        let begun = Instant::now();
        until("10.2.0.1");
        times.push(begun.elapsed().as_secs_f64() * 1e3);
    }
    Ok(vec![figure("the last instance here goes: until one there is answered", "ms", quantile(&times, 0.5))])
}

/// Cuts the link, and measures how long a request takes to fail, whether DNS still answers, and how soon data is
/// current after the link returns.
fn cut(binary: &Path) -> Result<Vec<Figure>> {
    let cluster = two(binary)?;
    let here = &cluster["s1"];
    let (mut refused, mut answered, mut healed) = (Vec::new(), 0, Vec::new());
    for round in 0..ROUNDS {
        cluster.network().cut(cluster.address("s1"), cluster.address("t1"));
        let begun = Instant::now();
        let request = Request::new("GET", REQUEST).timeout(Duration::from_secs(120));
        let answer = here.http().send(&request)?;
        ensure!(answer.status == 500, "{}", answer.text());
        refused.push(begun.elapsed().as_secs_f64());
        answered += usize::from(here.answers(QUESTION).is_ok_and(|answers| !answers.is_empty()));
        let address = format!("10.2.1.{round}");
        register(&cluster, &address);
        cluster.network().heal();
        let begun = Instant::now();
        sees(&cluster, &address);
        healed.push(begun.elapsed().as_secs_f64());
    }
    Ok(vec![
        figure("the link is cut: until a request fails (median)", "s", quantile(&refused, 0.5)),
        figure("rounds in which DNS went on", "", answered as f64),
        figure("the link is back: until DNS and HTTP are current (median)", "s", quantile(&healed, 0.5)),
    ])
}
