//! The resources that the real agents and the generator use during a phase.

use std::{
    collections::BTreeMap,
    fs,
    time::{Duration, Instant},
};

use anyhow::{Context as _, Result};
use usher_tests::{
    cluster::{ClusterHost, TestCluster},
    poll::{MAX_WAIT, within},
};

#[derive(Debug)]
pub struct PhaseUsage {
    pub seconds: f64,
    /// Growth of the Raft term.
    pub elections: u64,
    /// The servers that ran through the phase.
    pub servers: Vec<AgentUsage>,
    pub clients: Vec<AgentUsage>,
    /// CPU cores of this process, which generates the load.
    pub generator_cores: f64,
}

#[derive(Debug)]
pub struct AgentUsage {
    pub cores: f64,
    /// Resident memory at the end, in MiB.
    pub memory: f64,
    /// The part of it that is not pages of files.
    pub private_memory: f64,
    /// The highest resident memory since the agent's start.
    pub peak_memory: f64,
}

/// The totals at the beginning of a phase.
pub(crate) struct PhaseMeter {
    began: Instant,
    term: u64,
    cpu_times: BTreeMap<String, Duration>,
    generator_seconds: f64,
}

impl PhaseMeter {
    pub(crate) fn begin(cluster: &TestCluster) -> Result<Self> {
        Ok(Self {
            term: raft_term(cluster)?,
            began: Instant::now(),
            cpu_times: running(cluster).map(|host| (host.name.clone(), host.processor_time())).collect(),
            generator_seconds: own_cpu_seconds()?,
        })
    }

    pub(crate) fn end(self, cluster: &TestCluster) -> Result<PhaseUsage> {
        let seconds = self.began.elapsed().as_secs_f64();
        let usage = |host: &ClusterHost| {
            Ok(AgentUsage {
                cores: (host.processor_time() - self.cpu_times[&host.name]).as_secs_f64() / seconds,
                memory: mebibytes(host, "VmRSS:")?,
                private_memory: mebibytes(host, "RssAnon:")?,
                peak_memory: mebibytes(host, "VmHWM:")?,
            })
        };
        Ok(PhaseUsage {
            seconds,
            servers: running(cluster).filter(|host| host.is_server()).map(usage).collect::<Result<_>>()?,
            clients: running(cluster).filter(|host| !host.is_server()).map(usage).collect::<Result<_>>()?,
            generator_cores: (own_cpu_seconds()? - self.generator_seconds) / seconds,
            elections: raft_term(cluster)? - self.term,
        })
    }
}

fn running(cluster: &TestCluster) -> impl Iterator<Item = &ClusterHost> {
    cluster.hosts().iter().filter(|host| host.is_running())
}

fn raft_term(cluster: &TestCluster) -> Result<u64> {
    running(cluster).filter(|host| host.is_server()).try_fold(0, |highest: u64, server| {
        let own = within(MAX_WAIT, || server.try_json("/v1/agent/self")).map_err(anyhow::Error::msg)?;
        Ok(highest.max(own["Stats"]["raft"]["term"].as_str().context("no Raft term")?.parse()?))
    })
}

fn mebibytes(host: &ClusterHost, field: &str) -> Result<f64> {
    let status = fs::read_to_string(format!("/proc/{}/status", host.id()))?;
    let kib = status.lines().find_map(|line| line.strip_prefix(field)).with_context(|| format!("no {field}"))?;
    Ok(kib.trim_end_matches("kB").trim().parse::<f64>()? / 1024.0)
}

fn own_cpu_seconds() -> Result<f64> {
    const TICKS_PER_SECOND: f64 = 100.0;
    let stat = fs::read_to_string("/proc/self/stat")?;
    let (_, fields) = stat.rsplit_once(')').context("no name in /proc/self/stat")?;
    let user_and_system = fields.split_whitespace().skip(11).take(2).map(str::parse::<f64>);
    Ok(user_and_system.sum::<Result<f64, _>>()? / TICKS_PER_SECOND)
}
