//! A simulation of grey failures: a server responds, and does not work.
//!
//! With one faulty server or link no locked command is killed. From [`RECOVERY`] after the fault began, no write of a client
//! agent fails, and no answer has a dead instance unless a server marks it as stale. If all servers have the fault,
//! leadership does not circle. In no run does a session end.
//!
//! `fault` draws the fault, `process` runs on each host, and `locked_command` on each client agent.

mod fault;
mod locked_command;
mod process;

use std::{cell::RefCell, collections::BTreeSet, path::Path, rc::Rc, time::Duration};

use tokio::sync::mpsc;
use usher_catalog::service_verdict::DnsCriteria;
use usher_cluster::agent::Agent;
use usher_raft::simulated::{DiskHealth, SimulatedDisk};

use self::{
    fault::{GreyFault, NARROW_RATE},
    process::{HostAction, HostProcess, INSTANCES, SERVICE, UserRecords},
};
use super::{
    ClusterSetup, board::SimulationBoard, closed_cluster::AgentCertificates, cluster::SimulationReport,
    driver::SimulationDriver, faults::Host, hosts, layout::address, observer,
};

const TICK: Duration = Duration::from_millis(10);
/// Time after the start of a fault from which users must not notice it.
const RECOVERY: Duration = Duration::from_secs(10);
/// Time in which an instance that has failed leaves all answers.
const SPREADING: Duration = Duration::from_secs(3);
/// Seconds in which a cluster forms or heals.
const SETTLING_SECONDS: u64 = 30;

struct GreySimulation {
    sim: SimulationDriver,
    setup: ClusterSetup,
    shared: SimulationBoard,
    records: Rc<RefCell<UserRecords>>,
    disks: Vec<SimulatedDisk>,
    actions: Vec<mpsc::UnboundedSender<HostAction>>,
}

/// Runs one simulation on this thread, whose randomness must be seeded.
pub(super) fn run(seed: u64) -> SimulationReport {
    observer::begin();
    let mut simulation = GreySimulation::new(ClusterSetup {
        servers: if seed % 7 == 6 { 5 } else { 3 },
        clients: 3,
        multiplier: 5,
        snapshot_threshold: 400,
        is_closed: seed % 9 == 4,
        ..ClusterSetup::for_outages(seed)
    });
    let shared = simulation.shared.clone();
    let summary = simulation.run_phases().inspect_err(|violation| shared.violate(violation)).unwrap_or_default();
    SimulationReport { violations: shared.violations(), trace: shared.trace(), summary }
}

impl GreySimulation {
    fn new(setup: ClusterSetup) -> Self {
        let mut sim = SimulationDriver::new(setup.seed, TICK, TICK);
        let (shared, records) = (SimulationBoard::begin(), Rc::default());
        let certificates = setup.is_closed.then(|| AgentCertificates::create(Path::new("tls")));
        let disks = (0..setup.servers).map(|host| SimulatedDisk::install(address(host))).collect();
        let mut actions = Vec::new();
        for host in 0..setup.servers + setup.clients {
            let mut options = hosts::options(&setup, host);
            certificates.iter().for_each(|certificates| certificates.close(&mut options));
            let (sender, receiver) = mpsc::unbounded_channel();
            let process = HostProcess { shared: shared.clone(), records: Rc::clone(&records), host };
            sim.client(address(host), process.run(options, receiver));
            actions.push(sender);
        }
        Self { sim, setup, shared, records, disks, actions }
    }

    /// Returns the summary or a violation.
    fn run_phases(&mut self) -> Result<String, String> {
        self.settle()?;
        self.run_for(Duration::from_millis(rand::random_range(2000..4000)))?;
        let (leader, _) = self.leader().ok_or("the leader is gone")?;
        let fault = GreyFault::draw(&self.setup, leader);
        let title = format!("{fault:?} with leader {leader} at {:?}", self.sim.elapsed());
        self.suffer(&fault, leader).map_err(|violation| format!("grey: {violation}, by {title}"))?;
        fault::heal_network();
        self.disks.iter().for_each(|disk| disk.set_health(DiskHealth::Good));
        self.settle().map_err(|violation| format!("healing: {violation}, after {title}"))?;
        Ok(format!("{title} writes={}", self.records.borrow().successful_writes))
    }

    fn suffer(&mut self, fault: &GreyFault, leader: Host) -> Result<(), String> {
        let ClusterSetup { seed, servers, clients, .. } = self.setup;
        let start = self.sim.elapsed();
        fault.break_network(servers);
        if let GreyFault::HungDisks(hosts) = fault {
            hosts.iter().for_each(|host| self.disks[*host].set_health(DiskHealth::Hanging));
        }
        if fault.is_narrow() {
            // Each takes longer than a silent link lasts.
            (0..3).for_each(|_| self.act(leader, HostAction::Import(4 * NARROW_RATE as usize)));
        }
        let seconds = match fault {
            // Longer than a session lasts without a renewal.
            GreyFault::Everywhere(_) if !fault.is_narrow() => 35,
            // Until client agents choose their servers again.
            _ if fault.is_single() && seed % 23 == 22 => 135,
            _ => 25,
        };
        let mut doomed = (1..INSTANCES).flat_map(|number| (0..clients).map(move |client| (servers + client, number)));
        let mut leaders = BTreeSet::from_iter(self.leader());
        for second in 0..seconds {
            for (host, time) in fault.pauses(second, servers) {
                self.act(host, HostAction::Pause(time));
            }
            if second % 2 == 0
                && let Some((host, number)) = doomed.next()
            {
                self.act(host, HostAction::Fail(number));
            }
            self.run_for(Duration::from_secs(1))?;
            leaders.extend(self.leader());
            if leaders.len() > 1 + fault.max_new_leaders() {
                return Err(format!("leadership circles: {leaders:?}"));
            }
            self.check_users(fault, start + RECOVERY)?;
        }
        if fault.is_narrow() && fault.is_single() {
            self.check_servers_work()?;
        }
        Ok(())
    }

    fn check_users(&self, fault: &GreyFault, recovered: Duration) -> Result<(), String> {
        let records = self.records.borrow();
        if let Some(killed) = records.killed_commands.first().filter(|_| !matches!(fault, GreyFault::Everywhere(_))) {
            return Err(killed.clone());
        }
        if !fault.is_single() || self.sim.elapsed() < recovered {
            return Ok(());
        }
        if let Some((began, failure)) = records.failed_writes.iter().find(|(began, _)| *began >= recovered) {
            return Err(format!("from {began:?} {failure}"));
        }
        let is_dead = |id: &&String| records.dead_since.get(*id).is_some_and(|at| *at + SPREADING < self.sim.elapsed());
        for (host, agent) in self.shared.agents() {
            let is_paused = matches!(fault, GreyFault::Pauses(paused, ..) if *paused == host);
            let admits_age = agent.is_server() && agent.catalog().freshness().age().is_some();
            if let Some(id) = answer(&agent).iter().find(is_dead).filter(|_| !is_paused && !admits_age) {
                return Err(format!("at {:?} host {host} answers with the dead {id}", self.sim.elapsed()));
            }
        }
        Ok(())
    }

    fn settle(&mut self) -> Result<(), String> {
        for _ in 0..SETTLING_SECONDS {
            self.run_for(Duration::from_secs(1))?;
            if self.check_all_is_well().is_ok() {
                break;
            }
        }
        self.check_all_is_well()
    }

    fn check_all_is_well(&self) -> Result<(), String> {
        self.check_servers_work()?;
        let records = self.records.borrow();
        let living = self.setup.clients * INSTANCES - records.dead_since.len();
        for (host, agent) in self.shared.agents() {
            if answer(&agent).len() != living {
                return Err(format!("host {host} answers {:?}, but {living} instances work", answer(&agent)));
            }
            if agent.is_server() && agent.catalog().state().session_table().len() < self.setup.clients {
                return Err(format!("host {host} lacks a session"));
            }
        }
        Ok(())
    }

    fn check_servers_work(&self) -> Result<(), String> {
        let agents = self.shared.agents();
        let stalled = (0..self.setup.servers).find(|host| agents.get(host).is_none_or(|it| !it.leadership().is_known));
        stalled.map_or(Ok(()), |host| Err(format!("host {host} does not work")))
    }

    /// The newest leader and its term.
    fn leader(&self) -> Option<(Host, u64)> {
        let leaders = self.shared.agents().into_iter().filter(|(_, agent)| agent.status().is_leader);
        leaders.map(|(host, agent)| (host, agent.status().term)).max_by_key(|(_, term)| *term)
    }

    fn act(&self, host: Host, action: HostAction) {
        self.actions[host].send(action).unwrap();
    }

    fn run_for(&mut self, time: Duration) -> Result<(), String> {
        let until = self.sim.elapsed() + time;
        while self.sim.elapsed() < until {
            self.sim.tick()?;
            self.shared.set_now(self.sim.elapsed());
        }
        Ok(())
    }
}

/// The ids of the instances with which the agent's DNS answers.
fn answer(agent: &Agent) -> Vec<String> {
    let state = agent.catalog().known(Duration::MAX);
    let Some(entry) = state.service_entry(SERVICE).loaded().ok().flatten() else { return Vec::new() };
    let instances = || entry.non_critical().iter().map(|instance| &**instance);
    let verdict = state.dns_verdict(SERVICE, &[], instances(), DnsCriteria::default(), 0);
    instances().filter(|it| verdict.judge(it).is_ok()).map(|it| it.service.id.to_string()).collect()
}
