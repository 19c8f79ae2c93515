//! A simulation of what can split a cluster, merge two, or leave one without a way back.
//!
//! ```text
//!   form ──► a twin is refused ──► storm (`plan`) ──► writes succeed on the slow disks ──► all is well
//!            all the time: invariants::{one_quorum, one_holder, apart}                     invariants::healed
//! ```
//!
//! A service manager starts every agent that ends, also a refused copy. Nobody else helps, except as `operator` says.
//! `machine` has the state of a host, `process` its agent and clients, and `troubles` applies the plan.

pub(super) mod machine;
mod operator;
mod plan;
mod process;
mod troubles;

use std::{cell::RefCell, collections::BTreeMap, net::IpAddr, rc::Rc, time::Duration};

use usher_cluster::agent::Options;

use self::{
    machine::{Home, Machine, Process},
    plan::{Episode, SplitPlan},
    process::ClientRecords,
    troubles::ActiveTroubles,
};
use super::{
    Bug,
    board::SimulationBoard,
    cluster::{SimulationReport, Violated},
    driver::SimulationDriver,
    faults::Host,
    invariants::{apart, healed, one_quorum},
    observe, observer,
};

/// Step of the simulation: the network delivers at this granularity.
const TICK: Duration = Duration::from_millis(10);
/// Interval at which the driver applies the plan, and looks at agents and interfaces.
const POLL_INTERVAL: Duration = Duration::from_millis(100);
/// Time after which a service manager starts an agent that has ended.
const RESTART_DELAY: Duration = Duration::from_secs(2);
/// Deadline of each phase that waits for the cluster. It allows for several rounds of the default `retry_interval`.
const PHASE_LIMIT: Duration = Duration::from_secs(150);

/// The agent that is to start at an address.
type PendingStarts = Rc<RefCell<BTreeMap<IpAddr, ((Host, Home), Options)>>>;

struct SplitSimulation {
    sim: SimulationDriver,
    shared: SimulationBoard,
    plan: SplitPlan,
    machines: Vec<Machine>,
    active: ActiveTroubles,
    records: Rc<RefCell<ClientRecords>>,
    starts: PendingStarts,
    /// Number of times that each host's agent has ended by itself.
    exits: BTreeMap<Host, u32>,
}

/// Runs one simulation on this thread, whose randomness must be seeded.
pub(super) fn run(seed: u64) -> SimulationReport {
    observer::begin();
    let mut simulation = SplitSimulation::new(seed, SplitPlan::draw(seed, Bug::sought()));
    simulation.shared.note(format_args!("{:?}", simulation.plan));
    let _in_report = simulation.run_phases();
    let (terms, entries) = observe(|it| it.progress());
    let SplitSimulation { plan, sim, shared, records, .. } = &simulation;
    let summary = format!(
        "{:?} servers={} seconds={} terms={terms} entries={entries} locks={}",
        plan.episodes,
        plan.servers,
        sim.elapsed().as_secs(),
        records.borrow().lock.acquisitions()
    );
    SimulationReport { violations: shared.violations(), trace: shared.trace(), summary }
}

impl SplitSimulation {
    fn new(seed: u64, plan: SplitPlan) -> Self {
        let mut sim = SimulationDriver::new(seed, TICK, TICK);
        let shared = SimulationBoard::begin();
        let (records, starts) = (Rc::<RefCell<ClientRecords>>::default(), PendingStarts::default());
        for address in (0..plan.copies().end).flat_map(machine::addresses) {
            let (shared, records, starts) = (shared.clone(), records.clone(), starts.clone());
            sim.host(address, move || {
                let start = starts.borrow_mut().remove(&address);
                let (shared, records) = (shared.clone(), records.clone());
                async move {
                    if let Some((host, options)) = start {
                        process::run(shared, records, host, options).await;
                    }
                    std::future::pending().await
                }
            });
            sim.crash(address);
        }
        let machines = (0..plan.copies().end).map(|host| Machine::new(host, &plan)).collect();
        let (active, exits) = (ActiveTroubles::default(), BTreeMap::new());
        Self { sim, shared, plan, machines, active, records, starts, exits }
    }

    fn run_phases(&mut self) -> Result<(), Violated> {
        let second = self.plan.episodes.contains(&Episode::Transfer).then_some(self.plan.second_server());
        for host in (0..self.plan.clients().end).chain(second) {
            self.machines[host].process = Process::Due(Duration::ZERO);
        }
        self.wait_until("forming", Self::is_well)?;
        if let Some(original) = self.plan.twin_of {
            self.refuse_twin(original)?;
        }
        self.storm()?;
        self.settle_contested_names()?;
        let end = self.sim.elapsed();
        self.wait_until("writing after the last fault", |it| it.has_written_since(end, |machine| machine.is_server))?;
        self.end_slow_disks();
        self.wait_until("recovering", |it| it.is_well().and_then(|()| it.has_written_since(end, |_| true)))?;
        let kept = self.records.borrow().writes.check_kept(&self.shared, &self.machines);
        kept.map_err(|violation| self.violate(violation))
    }

    /// A copy under the same name is told from its original only while both run, so nothing else happens until they meet.
    fn refuse_twin(&mut self, original: Host) -> Result<(), Violated> {
        let twin = self.plan.copies().start;
        self.make_copy(twin, original);
        self.machines[twin].name = self.machines[original].name.clone();
        self.wait_until("refusing a twin", |it| match it.exits.keys().next() {
            Some(host) if *host == twin => Ok(()),
            Some(host) => Err(format!("host {host} has ended in its place")),
            None => Err("it runs".to_owned()),
        })
    }

    fn storm(&mut self) -> Result<(), Violated> {
        let start = self.sim.elapsed();
        let mut changes: Vec<(Duration, bool, usize)> = Vec::new();
        for (index, planned) in self.plan.troubles.iter().enumerate() {
            changes.extend([(planned.time.start, false, index), (planned.time.end, true, index)]);
        }
        changes.sort_unstable();
        for (time, is_end, index) in changes {
            while self.sim.elapsed() < start + time {
                self.advance()?;
            }
            let planned = self.plan.troubles[index].clone();
            self.shared.note(format_args!("{}: {:?}", if is_end { "ends" } else { "begins" }, planned.trouble));
            if is_end {
                self.end(&planned.trouble)
            } else {
                self.begin(&planned)
            }
            self.apply_network();
        }
        Ok(())
    }

    fn is_well(&self) -> Result<(), String> {
        healed::check(&self.shared, &self.present())
    }

    /// Whether, for each node that `is_asked` selects, a write that began after `time` has succeeded.
    fn has_written_since(&self, time: Duration, is_asked: fn(&Machine) -> bool) -> Result<(), String> {
        let (present, records) = (self.present(), self.records.borrow());
        let has_written = |original: Host| {
            let mut hosts = present.iter().filter(|(_, machine)| machine.original == original);
            hosts.any(|(host, _)| records.last_writes.get(host).is_some_and(|begun| *begun >= time))
        };
        match present.values().find(|machine| is_asked(machine) && !has_written(machine.original)) {
            Some(machine) => Err(format!("no write succeeds at {}", machine.name)),
            None => Ok(()),
        }
    }

    /// The hosts that take part.
    fn present(&self) -> BTreeMap<Host, &Machine> {
        self.machines.iter().enumerate().filter(|(_, machine)| machine.process != Process::Absent).collect()
    }

    fn wait_until(&mut self, phase: &str, is_over: impl Fn(&Self) -> Result<(), String>) -> Result<(), Violated> {
        let until = self.sim.elapsed() + PHASE_LIMIT;
        loop {
            self.advance()?;
            let Err(reason) = is_over(self) else {
                self.shared.note(format_args!("done: {phase}"));
                return Ok(());
            };
            if self.sim.elapsed() >= until {
                return Err(self.violate(format!("healing: {phase} takes more than {PHASE_LIMIT:?}: {reason}")));
            }
        }
    }

    fn violate(&self, violation: String) -> Violated {
        self.shared.violate(violation);
        Violated
    }

    /// Runs for one [`POLL_INTERVAL`], and checks its effects.
    fn advance(&mut self) -> Result<(), Violated> {
        self.manage_processes();
        let until = self.sim.elapsed() + POLL_INTERVAL;
        while self.sim.elapsed() < until {
            self.sim.tick().map_err(|violation| self.violate(violation))?;
            self.shared.set_now(self.sim.elapsed());
        }
        let mixed = apart::check(&self.shared, &self.present()).err();
        one_quorum::check_logs().chain(mixed).for_each(|violation| self.shared.violate(violation));
        if until.as_millis().is_multiple_of(10_000) {
            self.note_status();
        }
        self.shared.violations().is_empty().ok_or(Violated)
    }

    /// Acts as the service manager of each host, and as the part of its agent that follows the address.
    fn manage_processes(&mut self) {
        let now = self.sim.elapsed();
        for (host, reason) in self.shared.take_ended() {
            let original = self.machines[host].original;
            let has_copy = self.machines.iter().filter(|it| it.original == original).count() > 1;
            if !has_copy && !self.active.is_leaving(host) {
                self.shared.violate(format_args!("healing: host {host} cannot go on: {reason}"));
            }
            *self.exits.entry(host).or_default() += 1;
            self.stop(host, now + RESTART_DELAY);
        }
        for host in 0..self.machines.len() {
            let process = self.machines[host].process;
            match process {
                Process::Due(time) if time <= now => self.start(host),
                Process::Running(address)
                    if now.subsec_nanos() == 0 && self.machines[host].follow_address(now) != address =>
                {
                    self.shared.note(format_args!("host {host} gives up the address {address}"));
                    self.stop(host, now);
                }
                _ => {}
            }
        }
    }

    fn start(&mut self, host: Host) {
        let machine = &mut self.machines[host];
        let options = machine.start_options(&self.plan, self.sim.elapsed());
        let address = options.advertise;
        machine.process = Process::Running(address);
        self.shared.note(format_args!("host {host} starts as {} at {address}", machine.name));
        self.starts.borrow_mut().insert(address, ((host, machine.home), options));
        self.apply_network();
        self.sim.bounce(address);
    }

    /// Kills a host's agent, which starts again no earlier than `next_start`.
    fn stop(&mut self, host: Host, next_start: Duration) {
        match std::mem::replace(&mut self.machines[host].process, Process::Due(next_start)) {
            Process::Running(address) => {
                self.shared.cancel_commands(host);
                self.shared.agent_gone(host);
                self.records.borrow_mut().lock.release(host);
                self.machines[host].disk.crash(rand::random());
                self.sim.crash(address);
                self.finish_transfer(host);
                self.apply_network();
            }
            Process::Due(time) => self.machines[host].process = Process::Due(time.max(next_start)),
            Process::Absent => {}
        }
    }

    fn note_status(&self) {
        for (host, agent) in self.shared.agents() {
            let status = agent.status();
            let peers: Vec<_> = status.peers.iter().map(|it| format!("{}@{}", it.node_name, it.address)).collect();
            let members = agent.pools().members_lan();
            let members: Vec<_> = members.iter().map(|it| format!("{}={}", it.name, it.status.as_str())).collect();
            self.shared.note(format_args!(
                "host {host}: {} term {} last {} applied {} peers {peers:?} members {members:?}",
                status.role, status.term, status.last_log_index, status.applied_index,
            ));
        }
    }
}
