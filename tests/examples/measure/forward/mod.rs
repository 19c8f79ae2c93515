//! Compares forwarded ports with nginx's `stream` and with HAProxy in TCP mode: new connections, requests over kept
//! ones and downloads, each with its rate and CPU time; the memory of idle connections; and the first agent's DNS
//! while each proxy is under load.
//!
//!     cargo run --release -p usher-tests --example measure -- forward target/release/usher [OTHER-BINARY ...]
//!
//! All have the same number of threads and take turns in short rounds, whose medians are printed. CPU time is
//! that of whole processes, with the kernel's work for loopback. On a host with few CPUs the rates are those of
//! the load generator.

mod dns_probe;
mod load;
mod proxies;

use std::{path::Path, time::Duration};

use anyhow::{Context as _, Result, ensure};
use rustix::process::{Resource, Rlimit, getrlimit, setrlimit};
use serde_json::json;
use usher_tests::poll::within;

use self::{
    load::{ForwardWorkload, LoadGenerator},
    proxies::{ProxySettings, RunningProxy, SERVICE, free_address},
};
use crate::{
    agent::Agent,
    figures::{Figure, figure, print, quantile},
    median,
};

/// The subcommand.
pub(crate) const PART: &str = "forward";

const ROUNDS: usize = 7;
const ROUND_TIME: Duration = Duration::from_millis(700);
const DNS_TIME: Duration = Duration::from_secs(2);
/// Time for closed connections to end everywhere.
const SETTLE_TIME: Duration = Duration::from_millis(50);
const START_TIMEOUT: Duration = Duration::from_secs(30);
const IDLE_CONNECTIONS: usize = 10_000;
/// Connections that the proxies allow besides the idle ones.
const SPARE_CONNECTIONS: usize = 1_000;
/// The name of the agent's threads for forwards.
const FORWARD_THREAD: &str = "forward";

/// Measures the binaries and the other proxies.
pub(crate) fn compare(binaries: &[String]) -> Result<()> {
    ensure!(!binaries.is_empty(), "usage: measure {PART} BINARY [OTHER-BINARY ...]");
    let idle = affordable_idle_connections()?;
    let (load, directory) = (LoadGenerator::new()?, tempfile::tempdir()?);
    let started = binaries.iter().map(|binary| start_agent(binary, directory.path(), &load));
    let (agents, mut proxies): (Vec<Agent>, Vec<RunningProxy>) = started.collect::<Result<_>>()?;
    let threads = proxies[0].thread_times()?.iter().filter(|(name, _)| name == FORWARD_THREAD).count().max(1);
    let settings = ProxySettings { directory: directory.path(), threads, max_connections: idle + SPARE_CONNECTIONS };
    proxies.extend(RunningProxy::nginx(&settings, &load.instances)?);
    for splices in [true, false] {
        proxies.extend(RunningProxy::haproxy(&settings, agents[0].dns, splices)?);
    }
    for proxy in &proxies {
        let output = || proxy.child.as_ref().map_or_default(|child| child.output());
        within(START_TIMEOUT, || load.run(ForwardWorkload::Connections, proxy.address, SETTLE_TIME))
            .with_context(|| format!("{} does not forward: {}", proxy.name, output()))?;
    }
    let names: Vec<&str> = proxies.iter().map(|proxy| proxy.name.as_str()).collect();
    println!("{}; threads of each: {threads}; ratios to the last", names.join(", "));
    print(&proxies.iter().map(|proxy| memory(&load, proxy, idle)).collect::<Result<Vec<_>>>()?);
    for workload in [ForwardWorkload::Requests, ForwardWorkload::Bytes, ForwardWorkload::Connections] {
        print(&throughput(&load, &proxies, workload)?);
    }
    let dns = |label, loaded: Option<&RunningProxy>| {
        dns_figures(label, &agents[0], &proxies[0], || match loaded {
            Some(proxy) => load.run(ForwardWorkload::Requests, proxy.address, DNS_TIME).map(drop),
            None => {
                load.settle(DNS_TIME);
                Ok(())
            }
        })
    };
    print(&[dns("without load", None)?]);
    print(&proxies.iter().map(|proxy| dns("beside requests", Some(proxy))).collect::<Result<Vec<_>>>()?);
    Ok(())
}

/// Raises the limit of open files, which the proxies inherit. An agent gives a quarter of it in connections.
fn affordable_idle_connections() -> Result<usize> {
    let maximum = getrlimit(Resource::Nofile).maximum;
    setrlimit(Resource::Nofile, Rlimit { current: maximum, maximum })?;
    let affordable = maximum.map_or(usize::MAX, |files| (files as usize / 4).saturating_sub(100));
    ensure!(affordable >= SPARE_CONNECTIONS, "the hard limit of open files is too low");
    Ok(affordable.min(IDLE_CONNECTIONS))
}

fn start_agent(binary: &str, directory: &Path, load: &LoadGenerator) -> Result<(Agent, RunningProxy)> {
    let address = free_address();
    let home = directory.join(address.port().to_string());
    std::fs::create_dir(&home)?;
    let forward = format!("-hcl=forward {{ \"{address}\" = \"{SERVICE}\" }}");
    let agent =
        Agent::spawn(binary, &home, &["-dev", &forward, "-hcl=forward_config { max_connections_each = 16384 }"])?;
    agent.wait_for_leader()?;
    for instance in &load.instances {
        let service = json!({"ID": instance.port().to_string(), "Service": SERVICE, "Port": instance.port()});
        let body = json!({"Node": "instances", "Address": instance.ip(), "Service": service});
        agent.client()?.request("PUT", "/v1/catalog/register", &body.to_string())?;
    }
    let proxy = RunningProxy { name: binary.to_owned(), address, process: agent.id(), child: None };
    Ok((agent, proxy))
}

/// The growth of the proxy with idle connections, scaled if fewer can be opened. The kernel's memory is not in it.
fn memory(load: &LoadGenerator, proxy: &RunningProxy, count: usize) -> Result<Vec<Figure>> {
    let before = proxy.memory_mib()?;
    let idle = load.open_idle(proxy.address, count).with_context(|| format!("idle connections to {}", proxy.name))?;
    let growth = (proxy.memory_mib()? - before) * IDLE_CONNECTIONS as f64 / count as f64;
    drop(idle);
    load.settle(SETTLE_TIME * 20);
    Ok(vec![
        figure("memory before", "MiB", before),
        figure(format!("more for {IDLE_CONNECTIONS} idle connections, from {count}"), "MiB", growth),
    ])
}

fn throughput(load: &LoadGenerator, proxies: &[RunningProxy], workload: ForwardWorkload) -> Result<Vec<Vec<Figure>>> {
    let mut samples = vec![(Vec::new(), Vec::new()); proxies.len()];
    for _ in 0..ROUNDS {
        for (proxy, (rates, costs)) in proxies.iter().zip(&mut samples) {
            let before = proxy.processor_time()?;
            let count = load.run(workload, proxy.address, ROUND_TIME).with_context(|| proxy.name.clone())? as f64;
            load.settle(SETTLE_TIME);
            rates.push(count / ROUND_TIME.as_secs_f64());
            costs.push(proxy.processor_time()?.saturating_sub(before).as_secs_f64() / count);
        }
    }
    let figures = |(rates, costs): &(Vec<f64>, Vec<f64>)| {
        let (rate, cost) = (median(rates), median(costs));
        match workload {
            ForwardWorkload::Connections => {
                vec![figure("new connections", "/s", rate), figure("processor time a connection", "us", cost * 1e6)]
            }
            ForwardWorkload::Requests => vec![
                figure("requests over kept connections", "/s", rate),
                figure("processor time a request", "us", cost * 1e6),
            ],
            ForwardWorkload::Bytes => {
                vec![figure("downloads", "GB/s", rate / 1e9), figure("processor time a GB", "ms", cost * 1e12)]
            }
        }
    };
    Ok(samples.iter().map(figures).collect())
}

/// Latency and cost of the agent's DNS during `work`. `process` is the agent's.
fn dns_figures(
    label: &str,
    agent: &Agent,
    process: &RunningProxy,
    work: impl FnOnce() -> Result<()>,
) -> Result<Vec<Figure>> {
    let time_without_forwards = || -> Result<Duration> {
        Ok(process.thread_times()?.into_iter().filter(|(name, _)| name != FORWARD_THREAD).map(|(_, time)| time).sum())
    };
    let before = time_without_forwards()?;
    let latencies = dns_probe::latencies_during(agent.dns, &format!("{SERVICE}.service.consul SRV"), work)?;
    let cost = time_without_forwards()?.saturating_sub(before).as_secs_f64() * 1e6 / latencies.len() as f64;
    Ok(vec![
        figure(format!("DNS {label}, p50"), "us", quantile(&latencies, 0.5)),
        figure(format!("DNS {label}, p99"), "us", quantile(&latencies, 0.99)),
        figure(format!("DNS {label}, processor time a query"), "us", cost),
    ])
}
