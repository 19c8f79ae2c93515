//! A datacenter whose hosts come and go, with as many terminated hosts in its member list as live ones.
//!
//! ```text
//!   rest ─► churn ─► packet loss ─► hosts are terminated one by one ─► a tenth joins at once ─► a third dies at once
//!   ─► the servers lose their quorum, and instances fail and recover
//! ```
//!
//! The first real client agent is idle. The second answers the DNS queries that tell when a host is in or out.

use std::{
    net::SocketAddr,
    ops::Range,
    thread,
    time::{Duration, Instant},
};

use anyhow::{Result, ensure};
use hickory_proto::op::ResponseCode;
use serde_json::json;
use usher_catalog::unreported::{HostRecord, InstanceHealth, InstanceState, NameChecksum};
use usher_gossip::membership::MemberStatus;
use usher_model::Service;
use usher_tests::{cluster::TestCluster, dns, poll::MAX_WAIT};

use crate::{
    datacenter::{EmulatedDatacenter, EmulatedHosts, for_each_host},
    layout,
    meter::{PhaseMeter, PhaseUsage},
    packet_filter,
};

/// Each host has one instance, and consecutive hosts have the same service.
const HOSTS_PER_SERVICE: u32 = 50;
/// The autoscaler replaces 50 hosts a minute.
const CHURN_INTERVAL: Duration = Duration::from_millis(1200);
const TERMINATION_INTERVAL: Duration = Duration::from_millis(200);
const LOSS_PERCENT: u32 = 10;
/// At that loss one probe in 500 fails on all its ways, so a member is suspected once in this time.
const SUSPICION_INTERVAL: Duration = Duration::from_secs(250);
/// In the outage 20 instances a second fail or recover. DNS is asked for every 19th of these changes.
const CHANGE_INTERVAL: Duration = Duration::from_millis(50);
const ASKED_CHANGES: u32 = 19;
const RETRY_PAUSE: Duration = Duration::from_secs(1);
const POLL_PAUSE: Duration = Duration::from_millis(25);

#[derive(Debug)]
pub struct PhaseReport {
    pub name: &'static str,
    pub usage: PhaseUsage,
    /// Bytes from and to the idle client agent.
    pub traffic: u64,
    /// Running hosts that a real agent declared failed.
    pub false_alarms: usize,
    /// The times from the phase's events until DNS had them.
    pub delays: Vec<Duration>,
}

/// Runs all phases with that many hosts in `cluster`, which has none yet. Those without an end of their own take `length`.
/// The reports of completed phases are added to `reports`, even if a later one fails.
pub fn run(cluster: TestCluster, hosts: u32, length: Duration, reports: &mut Vec<PhaseReport>) -> Result<()> {
    let datacenter = EmulatedDatacenter::start(cluster, |_| json!({}), hosts, hosts)?;
    packet_filter::count_traffic(datacenter.clients()[0].address)?;
    datacenter.runtime.block_on(for_each_host(0..2 * hosts, |host| {
        let status = if host < hosts { MemberStatus::Alive } else { layout::terminated_status(host) };
        register(&datacenter.hosts, host, status)
    }))?;
    // The setup is not part of the rest.
    thread::sleep(length);
    let mut scaler = Autoscaler { datacenter, length, founders: 0..hosts, newcomers: 2 * hosts..2 * hosts };
    reports.push(scaler.measure("at rest", Autoscaler::rest)?);
    reports.push(scaler.measure("churn", Autoscaler::replace_hosts)?);
    reports.push(scaler.measure("packet loss", Autoscaler::lose_packets)?);
    reports.push(scaler.measure("hosts die one by one", Autoscaler::terminate_in_turn)?);
    reports.push(scaler.measure("a tenth joins", |scaler| scaler.start_at_once(hosts / 10))?);
    reports.push(scaler.measure("a third dies", |scaler| scaler.terminate_at_once(scaler.live_hosts() / 3))?);
    reports.push(scaler.measure_outage()?);
    Ok(())
}

struct Autoscaler {
    datacenter: EmulatedDatacenter,
    length: Duration,
    /// The hosts that have run from the start. The lowest go first.
    founders: Range<u32>,
    newcomers: Range<u32>,
}

impl Autoscaler {
    /// Runs a phase, and then waits until all real agents know its outcome.
    fn measure(
        &mut self,
        name: &'static str,
        phase: impl FnOnce(&mut Self) -> Result<Vec<Duration>>,
    ) -> Result<PhaseReport> {
        let false_alarms = self.datacenter.hosts.pool.false_alarms();
        let report = self.meter(name, phase)?;
        self.datacenter.wait_until_alive(self.live_hosts())?;
        Ok(PhaseReport { false_alarms: self.datacenter.hosts.pool.false_alarms() - false_alarms, ..report })
    }

    /// Kills two servers for good, and runs the last phase.
    fn measure_outage(&mut self) -> Result<PhaseReport> {
        wait_for_dns(self.dns_address(), self.founders.clone(), true)?;
        // Without a leader an agent tries the peers that it remembers.
        packet_filter::switch_off(layout::host_address(0), layout::host_address(self.founders.start - 1))?;
        let (killed, before) = (["s2", "s3"], self.datacenter.hosts.pool.false_alarms());
        killed.into_iter().for_each(|server| self.datacenter.cluster[server].kill());
        let report = self.meter("no leader", Self::fail_and_recover)?;
        // The pool takes every real agent for running.
        let alarms = self.datacenter.hosts.pool.false_alarms() - before;
        Ok(PhaseReport { false_alarms: alarms.saturating_sub(killed.len()), ..report })
    }

    fn meter(
        &mut self,
        name: &'static str,
        phase: impl FnOnce(&mut Self) -> Result<Vec<Duration>>,
    ) -> Result<PhaseReport> {
        let meter = PhaseMeter::begin(&self.datacenter.cluster)?;
        let traffic = packet_filter::traffic()?;
        let delays = phase(self)?;
        Ok(PhaseReport {
            name,
            traffic: packet_filter::traffic()? - traffic,
            usage: meter.end(&self.datacenter.cluster)?,
            false_alarms: 0,
            delays,
        })
    }

    /// Has hosts gossip a failure in the first half, and its recovery in the second. Every other one is spared, because a
    /// service without any instance gets SERVFAIL.
    fn fail_and_recover(&mut self) -> Result<Vec<Duration>> {
        let dns = self.dns_address();
        let mut delays = Vec::new();
        for health in [InstanceHealth::Critical, InstanceHealth::Passing] {
            let mut waits = Vec::new();
            for (step, host) in ticks(self.length / 2, CHANGE_INTERVAL).zip(self.founders.clone().step_by(2)) {
                gossip_health(&self.datacenter.hosts, host, health);
                if step % ASKED_CHANGES == 0 {
                    waits.push(thread::spawn(move || wait_for_dns(dns, host..host + 1, !health.has_failed())));
                }
            }
            for wait in waits {
                delays.push(wait.join().expect("no query panics")?);
            }
        }
        Ok(delays)
    }

    fn rest(&mut self) -> Result<Vec<Duration>> {
        thread::sleep(self.length);
        Ok(Vec::new())
    }

    fn replace_hosts(&mut self) -> Result<Vec<Duration>> {
        for step in ticks(self.length, CHURN_INTERVAL) {
            self.start(1);
            if step % 2 == 0 {
                self.terminate(1)?;
            } else {
                let host = self.take_founders(1)?.start;
                let hosts = &self.datacenter.hosts;
                hosts.pool.leave(&hosts.member(host, MemberStatus::Alive));
            }
        }
        Ok(Vec::new())
    }

    fn lose_packets(&mut self) -> Result<Vec<Duration>> {
        packet_filter::set_loss(LOSS_PERCENT)?;
        for _ in ticks(self.length, SUSPICION_INTERVAL / self.live_hosts()) {
            self.datacenter.hosts.pool.suspect_any();
        }
        packet_filter::set_loss(0)?;
        Ok(Vec::new())
    }

    fn terminate_in_turn(&mut self) -> Result<Vec<Duration>> {
        let dns = self.dns_address();
        let mut waits = Vec::new();
        for _ in ticks(self.length, TERMINATION_INTERVAL) {
            wait_for_dns(dns, self.founders.start..self.founders.start + 1, true)?;
            let hosts = self.terminate(1)?;
            waits.push(thread::spawn(move || wait_for_dns(dns, hosts, false)));
        }
        waits.into_iter().map(|wait| wait.join().expect("no query panics")).collect()
    }

    fn start_at_once(&mut self, count: u32) -> Result<Vec<Duration>> {
        Ok(vec![wait_for_dns(self.dns_address(), self.start(count), true)?])
    }

    fn terminate_at_once(&mut self, count: u32) -> Result<Vec<Duration>> {
        Ok(vec![wait_for_dns(self.dns_address(), self.terminate(count)?, false)?])
    }

    fn start(&mut self, count: u32) -> Range<u32> {
        let started = self.newcomers.end..self.newcomers.end + count;
        self.newcomers.end = started.end;
        for host in started.clone() {
            self.datacenter.runtime.spawn(boot(self.datacenter.hosts.clone(), host));
        }
        started
    }

    fn terminate(&mut self, count: u32) -> Result<Range<u32>> {
        let terminated = self.take_founders(count)?;
        for host in terminated.clone() {
            let hosts = self.datacenter.hosts.clone();
            let address = hosts.member(host, MemberStatus::Alive).gossip_address();
            self.datacenter.runtime.spawn(async move { hosts.pool.terminate(address).await });
        }
        Ok(terminated)
    }

    fn take_founders(&mut self, count: u32) -> Result<Range<u32>> {
        self.founders.start += count;
        ensure!(!self.founders.is_empty(), "too few hosts for phases of this length");
        Ok(self.founders.start - count..self.founders.start)
    }

    fn live_hosts(&self) -> u32 {
        (self.founders.len() + self.newcomers.len()) as u32
    }

    fn dns_address(&self) -> SocketAddr {
        self.datacenter.clients()[1].dns_address()
    }
}

/// Yields the number of each interval when that ends.
fn ticks(length: Duration, interval: Duration) -> impl Iterator<Item = u32> {
    let began = Instant::now();
    let steps = (1..).take_while(move |step| interval * *step <= length);
    steps.inspect(move |step| thread::sleep((interval * *step).saturating_sub(began.elapsed())))
}

/// Joins and registers as a new agent does.
async fn boot(hosts: EmulatedHosts, host: u32) {
    let member = hosts.member(host, MemberStatus::Alive);
    while hosts.pool.join(&member).await.is_err() {
        tokio::time::sleep(RETRY_PAUSE).await;
    }
    while register(&hosts, host, MemberStatus::Alive).await.is_err() {
        tokio::time::sleep(RETRY_PAUSE).await;
    }
    hosts.pool.come_up(&member);
}

/// Writes what the catalog has of a host with this status. The leader adds `serfHealth` to a live one.
async fn register(hosts: &EmulatedHosts, host: u32, status: MemberStatus) -> Result<()> {
    let checks = match status {
        MemberStatus::Left => return Ok(()),
        MemberStatus::Failed => json!([{"CheckID": "serfHealth", "Name": "Serf Health Status", "Status": "critical"}]),
        _ => json!([]),
    };
    let registration = json!({
        "Node": layout::node_name(host), "ID": layout::node_id(host), "Address": layout::host_address(host),
        "Service": {"Service": layout::service_name(host / HOSTS_PER_SERVICE)}, "Checks": checks,
    });
    hosts.api.at(host).write("PUT", "/v1/catalog/register", &registration).await.map(drop)
}

/// Publishes the record of a host whose instance passes in the catalog.
fn gossip_health(hosts: &EmulatedHosts, host: u32, health: InstanceHealth) {
    let name = layout::service_name(host / HOSTS_PER_SERVICE);
    let id = NameChecksum::of(&name);
    let state = InstanceState::new(&Service { name: name.into(), ..Service::default() }, health);
    let record = HostRecord { states: [(id, state)].into(), ..HostRecord::default() };
    let mut member = hosts.member(host, MemberStatus::Alive);
    for (key, value) in HostRecord::TAGS.into_iter().zip(record.to_tags()) {
        member.tags = value.map_or(member.tags.clone(), |value| member.tags.with(key, &value));
    }
    hosts.pool.retag(&member);
}

/// The time until DNS returns all of the hosts, or none.
fn wait_for_dns(agent: SocketAddr, hosts: Range<u32>, is_returned: bool) -> Result<Duration> {
    let began = Instant::now();
    let options = dns::QuestionOptions { edns: Some(1232), ..dns::QuestionOptions::default() };
    for group in Vec::from_iter(hosts).chunk_by(|one, next| one / HOSTS_PER_SERVICE == next / HOSTS_PER_SERVICE) {
        let question = format!("{}.service.consul A", layout::service_name(group[0] / HOSTS_PER_SERVICE));
        while !dns::ask_at(agent, &question, &options, dns::TIMEOUT).is_ok_and(|response| {
            let addresses: Vec<_> = response.answers.iter().filter_map(|record| record.data.ip_addr()).collect();
            response.response_code != ResponseCode::ServFail
                && group.iter().all(|host| addresses.contains(&layout::host_address(*host).into()) == is_returned)
        }) {
            ensure!(began.elapsed() < MAX_WAIT, "{question} is not current after {MAX_WAIT:?}");
            thread::sleep(POLL_PAUSE);
        }
    }
    Ok(began.elapsed())
}
