//! A simulation of one cluster: hosts with agents, network and disks, from bootstrap through faults to recovery.
//!
//! ```text
//!   form ──► storm (planned faults, with a workload) ──► heal ──► recover ──► judge
//!            every tick: watchers; ten times a second: observer, members; every second: logs
//! ```
//!
//! The code in this file runs outside of the hosts. It starts, crashes and partitions them, and inspects their agents
//! between two ticks. The first violation ends the run.

use std::{
    cell::RefCell,
    collections::{BTreeMap, BTreeSet},
    net::IpAddr,
    path::Path,
    time::Duration,
};

use rand::{SeedableRng, rngs::StdRng};
use usher_platform::simulation::packet_loss::{self, DropRule};
use usher_raft::simulated::{DiskHealth, SimulatedDisk};

use super::{
    Bug, ClusterSetup, Software,
    application::Application,
    board::{HostCommand, SimulationBoard},
    bursts,
    closed_cluster::AgentCertificates,
    driver::{CLOSING, LinkState, MAX_DELAY, SimulationDriver, TICK, host_pairs},
    faults::{self, Fault, Host, PlannedFault},
    fleet,
    hosts::{self, HostOptions},
    invariants::{self, false_death::FalseDeath, log_matching, watchers::WatcherLag},
    key_holder,
    layout::{address, spare_address},
    log, observe, observer,
    operators::{self, Backup, ForgottenGuard},
};

/// Deadline for a cluster to form.
const FORMING: Duration = Duration::from_secs(30);
/// Duration of the faults.
const STORM: Duration = Duration::from_secs(25);
/// Deadline for a full recovery after the last fault. It is long, since gossip seldom reconnects to failed members.
pub(super) const RECOVERY: Duration = Duration::from_secs(120);

/// Result of a run.
pub(super) struct SimulationReport {
    pub(super) violations: Vec<String>,
    pub(super) trace: Vec<String>,
    /// Figures of the run, for the test's output.
    pub(super) summary: String,
}

/// Runs one simulation on this thread, whose randomness must be seeded.
pub(super) fn run(setup: &ClusterSetup) -> SimulationReport {
    observer::begin();
    let mut simulation = ClusterSimulation::new(setup);
    simulation.shared.note(format_args!("{setup:?}"));
    let passed = simulation.form().and_then(|()| simulation.storm()).and_then(|()| simulation.recover());
    if let Err(Violated) = passed {
        return simulation.report();
    }
    for violation in invariants::judge(&simulation.shared) {
        simulation.shared.violate(violation);
    }
    let summary = simulation.report().summary;
    let _in_report = simulation.check_new_cluster_is_followed();
    SimulationReport { summary, ..simulation.report() }
}

/// An invariant was violated; the board has the details.
pub(super) struct Violated;

pub(super) struct ClusterSimulation {
    pub(super) sim: SimulationDriver,
    pub(super) shared: SimulationBoard,
    pub(super) setup: ClusterSetup,
    pub(super) disks: Vec<SimulatedDisk>,
    /// Options for the next start of each host's agent.
    pub(super) options: HostOptions,
    pub(super) plan: Vec<PlannedFault>,
    pub(super) active: Vec<PlannedFault>,
    /// Hosts without a process, with the time of its end.
    down: Vec<(Host, Duration)>,
    /// Scheduled starts, besides those at the end of a fault.
    pub(super) starts: Vec<(Duration, Host)>,
    /// Hosts that are wiped and have not started since.
    pub(super) wiped: BTreeSet<Host>,
    leaving: Vec<Host>,
    pub(super) backups: BTreeMap<Host, Backup>,
    /// A guard that the configuration of one host lacks.
    pub(super) forgotten: Option<ForgottenGuard>,
    watchers: WatcherLag,
    false_death: FalseDeath,
}

impl ClusterSimulation {
    pub(super) fn new(setup: &ClusterSetup) -> Self {
        let mut sim = SimulationDriver::new(setup.seed, TICK, MAX_DELAY);
        let shared = SimulationBoard::begin();
        let hosts = setup.servers + setup.clients;
        let disks: Vec<_> = (0..hosts).map(|host| SimulatedDisk::install(address(host))).collect();
        let certificates = setup.is_closed.then(|| AgentCertificates::create(Path::new("./tls")));
        let options = |host| {
            let mut options = hosts::options(setup, host);
            certificates.iter().for_each(|certificates| certificates.close(&mut options));
            RefCell::new(options)
        };
        let options: HostOptions = (0..hosts).map(options).collect();
        for host in 0..hosts {
            let shared = shared.clone();
            match setup.software {
                Software::Agents => {
                    for location in [address(host), spare_address(host)] {
                        let (shared, options, setup) = (shared.clone(), options.clone(), setup.clone());
                        sim.host(location, move || {
                            hosts::run_agent_at(location, shared.clone(), options.clone(), setup.clone())
                        });
                    }
                }
                Software::Fleet => {
                    let options = options.clone();
                    sim.host(address(host), move || {
                        fleet::host::run(shared.clone(), host, options[host].borrow().clone())
                    });
                }
                Software::Bursts => {
                    let options = options.clone();
                    sim.host(address(host), move || {
                        bursts::run_host(shared.clone(), host, options[host].borrow().clone())
                    });
                }
                Software::Gossip => {
                    sim.host(address(host), move || hosts::run_gossip(shared.clone(), host));
                }
            }
        }
        if setup.stranger {
            SimulatedDisk::install(address(hosts)).set_apart();
            let options = operators::stranger(hosts::options(setup, hosts));
            let shared = shared.clone();
            sim.host(address(hosts), move || operators::run_stranger(shared.clone(), options.clone()));
        }
        if setup.is_closed && setup.software != Software::Fleet {
            let (own, shared) = (address(hosts), shared.clone());
            sim.host(own, move || key_holder::run(shared.clone(), own, hosts));
        }
        Self {
            sim,
            shared,
            setup: setup.clone(),
            disks,
            options,
            plan: Vec::new(),
            active: Vec::new(),
            down: Vec::new(),
            starts: Vec::new(),
            wiped: BTreeSet::new(),
            leaving: Vec::new(),
            backups: BTreeMap::new(),
            forgotten: None,
            watchers: WatcherLag::default(),
            false_death: FalseDeath::default(),
        }
    }

    /// Waits until the cluster has formed.
    pub(super) fn form(&mut self) -> Result<(), Violated> {
        self.shared.set_quiet(true);
        self.until_well(FORMING, "forming a cluster")?;
        self.shared.set_quiet(false);
        Ok(())
    }

    /// Runs the planned faults together with the workload.
    fn storm(&mut self) -> Result<(), Violated> {
        let from = self.sim.elapsed();
        let mut random = StdRng::seed_from_u64(self.setup.seed);
        let span = (from + Duration::from_secs(1), from + STORM);
        let hosts = (self.setup.servers, self.setup.clients);
        self.plan = faults::plan(&mut random, self.setup.intensity, hosts, span, Bug::sought());
        if self.setup.is_closed {
            self.plan.extend(faults::forgotten_guards(&mut random, hosts, span));
            self.plan.sort_by_key(|planned| planned.from);
        }
        while self.sim.elapsed() < from + super::storm_time(STORM) {
            self.step()?;
        }
        Ok(())
    }

    /// Ends all faults and waits for a full recovery.
    fn recover(&mut self) -> Result<(), Violated> {
        self.plan.clear();
        let ends: Vec<PlannedFault> = std::mem::take(&mut self.active);
        ends.iter().for_each(|planned| self.end(&planned.fault));
        self.apply_network();
        self.shared.set_quiet(true);
        self.until_well(RECOVERY, "recovering")?;
        self.run_drills()?;
        if self.setup.software == Software::Gossip {
            return Ok(());
        }
        for host in 0..self.hosts() {
            self.shared.send_command(host, HostCommand::Probe);
        }
        let until = self.sim.elapsed() + RECOVERY;
        while !self.shared.probes_done(self.hosts()) {
            if self.sim.elapsed() >= until {
                self.shared.violate("liveness: writes and reads do not succeed in a cluster that is well");
                return Err(Violated);
            }
            self.step()?;
        }
        self.until_well(RECOVERY, "settling after the last writes")
    }

    pub(super) fn until_well(&mut self, limit: Duration, phase: &str) -> Result<(), Violated> {
        let until = self.sim.elapsed() + limit;
        loop {
            self.step()?;
            if !self.sim.elapsed().as_millis().is_multiple_of(100) {
                continue;
            }
            let Err(reason) = invariants::convergence::check(&self.shared, &self.setup) else {
                self.shared.note(format_args!("well: {phase}"));
                return Ok(());
            };
            if self.sim.elapsed().as_millis().is_multiple_of(5000) {
                self.shared.note(format_args!("not well yet: {reason}"));
            }
            if self.sim.elapsed() >= until {
                self.shared.violate(format_args!("liveness: {phase} takes more than {limit:?}: {reason}"));
                return Err(Violated);
            }
        }
    }

    pub(super) fn hosts(&self) -> usize {
        self.setup.servers + self.setup.clients
    }

    /// Runs one tick and checks its effects.
    pub(super) fn step(&mut self) -> Result<(), Violated> {
        self.change_weather();
        if let Err(violation) = self.sim.tick() {
            self.shared.violate(violation);
        }
        let now = self.sim.elapsed();
        self.shared.set_now(now);
        self.restart_due_hosts(now);
        self.look(now);
        self.shared.violations().is_empty().ok_or(Violated)
    }

    fn look(&mut self, now: Duration) {
        for violation in self.watchers.look(&self.shared) {
            self.shared.violate(violation);
        }
        let at = |period: u128| now.as_millis().is_multiple_of(period);
        if at(100) {
            for violation in observe(|it| it.take_violations()) {
                self.shared.violate(violation);
            }
            let has_cause = self.active.iter().any(|it| it.fault.may_look_like_death())
                || !self.down.is_empty()
                || !self.leaving.is_empty();
            for violation in self.false_death.look(&self.shared, now, has_cause) {
                self.shared.violate(violation);
            }
        }
        if at(500) {
            self.note_status();
        }
        if at(1000)
            && let Err(violation) = log_matching::check(&self.disks)
        {
            self.shared.violate(violation);
        }
        if self.setup.is_closed && at(100) {
            for violation in invariants::closed::check(&self.shared) {
                self.shared.violate(violation);
            }
        }
    }

    fn note_status(&self) {
        self.shared.note(format_args!("checksum of everything logged and sent: {:08x}", log::checksum()));
        for (host, agent) in self.shared.agents() {
            let status = agent.status();
            self.shared.note(format_args!(
                "host {host}: {} term {} last {} committed {} applied {}",
                status.role, status.term, status.last_log_index, status.commit_index, status.applied_index,
            ));
        }
        for (host, members) in self.shared.members() {
            let members: Vec<_> = members.iter().map(|it| format!("{}={}", it.name, it.status.as_str())).collect();
            self.shared.note(format_args!("host {host} knows {}", members.join(" ")));
        }
    }

    /// Ends and begins the faults that are due.
    fn change_weather(&mut self) {
        let now = self.sim.elapsed();
        let (ended, active) =
            std::mem::take(&mut self.active).into_iter().partition(|it: &PlannedFault| it.until <= now);
        let ended: Vec<PlannedFault> = ended;
        self.active = active;
        let due = self.plan.iter().take_while(|it| it.from <= now).count();
        let started: Vec<PlannedFault> = self.plan.drain(..due).collect();
        let falls_silent = self.down.iter().any(|(_, since)| now >= *since + CLOSING && now < *since + CLOSING + TICK);
        if ended.is_empty() && started.is_empty() && !falls_silent {
            return;
        }
        for planned in ended {
            self.end(&planned.fault);
        }
        for mut planned in started {
            if let Some(leader) = self.leader().filter(|_| planned.at_leader) {
                planned.aim(leader);
            }
            self.begin(&planned);
            self.active.push(planned);
        }
        self.apply_network();
        self.apply_to_applications();
    }

    fn apply_to_applications(&self) {
        let is_active = |fault: Fault| self.active.iter().any(|it| it.fault == fault);
        for host in (0..self.hosts()).filter(|host| self.shared.application(*host).is_some()) {
            let (works, is_demoted) = (!is_active(Fault::Death(host)), is_active(Fault::Demotion(host)));
            self.shared.set_application(host, Application { works, is_demoted });
        }
    }

    /// The running leader with the latest term.
    pub(super) fn leader(&self) -> Option<Host> {
        let statuses = self.shared.agents().into_iter().map(|(host, agent)| (host, agent.status()));
        statuses.filter(|(_, status)| status.is_leader).max_by_key(|(_, status)| status.term).map(|(host, _)| host)
    }

    fn begin(&mut self, planned: &PlannedFault) {
        self.shared.note(format_args!("begins: {:?} until {:?}", planned.fault, planned.until));
        match planned.fault {
            Fault::Kill(host) => self.crash(host),
            Fault::PowerLoss(host) => {
                let others: Vec<Host> = (0..self.hosts()).filter(|other| *other != host).collect();
                others.iter().for_each(|other| self.sim.partition(self.address(host), self.address(*other)));
                self.crash(host);
                self.end_boot(host);
            }
            Fault::Leave(host) => self.stop(host, HostCommand::Leave),
            Fault::Stop(host) => self.stop(host, HostCommand::Stop),
            Fault::Shutdown(host) => {
                self.stop(host, HostCommand::Shutdown);
                self.end_boot(host);
            }
            Fault::SlowDisk(host, longest) => self.disks[host].set_sync_time(longest / 4, longest),
            Fault::ClockJump(host, by) => self.shared.send_command(host, HostCommand::Jump(by)),
            Fault::Disk(host, health) => self.disks[host].set_health(health),
            Fault::Wipe(host, flags) => self.wipe(host, flags),
            Fault::Clone(host, original) => self.clone_onto(host, original),
            Fault::Recover => self.recover_by_file(),
            Fault::SetBack(host) => self.back_up(host),
            Fault::Move(host) => self.move_to_another(host),
            Fault::Renumber => (0..self.setup.servers).for_each(|host| self.move_to_another(host)),
            Fault::Exchange => self.exchange_addresses(),
            Fault::ForgetGuard(host, guard) => self.forget_guard(host, guard),
            Fault::Maintenance(host) => self.shared.send_command(host, HostCommand::Maintenance(true)),
            Fault::Split(_) | Fault::OneWay(..) | Fault::Firewall(..) | Fault::Reject(..) => {}
            Fault::Loss(_) | Fault::Delay(_) | Fault::Death(_) | Fault::Demotion(_) => {}
        }
    }

    /// Has a host's agent end by a command.
    fn stop(&mut self, host: Host, command: HostCommand) {
        if !self.is_down(host) && !self.leaving.contains(&host) {
            self.leaving.push(host);
            self.shared.agent_gone(host);
            self.shared.send_command(host, command);
        }
    }

    /// Has the next agent of a host start in another boot.
    fn end_boot(&self, host: Host) {
        self.options[host].borrow_mut().boot_id = self.sim.elapsed().as_millis().to_string();
    }

    fn end(&mut self, fault: &Fault) {
        self.shared.note(format_args!("ends: {fault:?}"));
        match *fault {
            Fault::Kill(host)
            | Fault::PowerLoss(host)
            | Fault::Wipe(host, _)
            | Fault::Clone(host, _)
            | Fault::Move(host) => self.restart(host),
            Fault::Recover | Fault::Renumber | Fault::Exchange => self.start_servers(),
            Fault::SetBack(host) => self.set_back(host),
            Fault::Disk(host, _) => self.disks[host].set_health(DiskHealth::Good),
            Fault::Leave(host) | Fault::Stop(host) | Fault::Shutdown(host) if self.leaving.contains(&host) => {
                self.crash(host);
                self.restart(host);
            }
            Fault::SlowDisk(host, _) => self.disks[host].set_usual_sync_time(),
            Fault::ForgetGuard(..) => self.restore_guard(),
            Fault::Maintenance(host) => self.shared.send_command(host, HostCommand::Maintenance(false)),
            _ => {}
        }
    }

    /// Current address of a host.
    pub(super) fn address(&self, host: Host) -> IpAddr {
        self.options[host].borrow().bind
    }

    /// Stops a host's agent and moves its data to a machine with a free address.
    fn move_to_another(&mut self, host: Host) {
        if self.setup.software == Software::Gossip {
            return;
        }
        self.crash(host);
        // Agents look for servers at servers' addresses only.
        let peers = if host < self.setup.servers { 0..self.setup.servers } else { host..host + 1 };
        let others = peers.flat_map(|peer| [address(peer), spare_address(peer)]);
        let is_free = |address: &IpAddr| (0..self.hosts()).all(|host| self.address(host) != *address);
        let free = [address(host), spare_address(host)].into_iter().chain(others).find(is_free);
        self.set_address(host, free.unwrap());
    }

    /// Stops all servers and gives each the address of another.
    fn exchange_addresses(&mut self) {
        if self.setup.software == Software::Gossip || self.setup.servers == 1 {
            return;
        }
        let servers = 0..self.setup.servers;
        servers.clone().for_each(|host| self.crash(host));
        let mut addresses: Vec<IpAddr> = servers.clone().map(|host| self.address(host)).collect();
        addresses.rotate_left(rand::random_range(1..self.setup.servers));
        servers.zip(addresses).for_each(|(host, address)| self.set_address(host, address));
    }

    fn set_address(&self, host: Host, to: IpAddr) {
        self.disks[host].install_at(to);
        let mut options = self.options[host].borrow_mut();
        (options.bind, options.advertise, options.advertise_wan) = (to, to, to);
    }

    pub(super) fn crash(&mut self, host: Host) {
        if self.down.iter().any(|(down, _)| *down == host) {
            return;
        }
        self.down.push((host, self.sim.elapsed()));
        self.leaving.retain(|leaving| *leaving != host);
        self.shared.cancel_commands(host);
        self.shared.agent_gone(host);
        self.disks[host].crash(rand::random());
        let address = self.address(host);
        self.sim.kill(address);
    }

    pub(super) fn restart(&mut self, host: Host) {
        if !self.down.iter().any(|(down, _)| *down == host) {
            return;
        }
        if self.setup.stranger && self.wiped.contains(&host) && !self.reaches_a_server(host) {
            // A new agent joins the only cluster that it sees, which would be the stranger's.
            return self.starts.push((self.sim.elapsed() + operators::PUTTING_RIGHT, host));
        }
        self.wiped.remove(&host);
        if self.options[host].borrow().bootstrap_expect == 1 && !self.reaches_a_server(host) {
            // Alone it cannot find the existing cluster, and would bootstrap another one.
            self.options[host].borrow_mut().bootstrap_expect = u32::try_from(self.setup.servers).unwrap();
        }
        self.down.retain(|(down, _)| *down != host);
        self.apply_network();
        let address = self.address(host);
        self.sim.bounce(address);
    }

    /// Whether the host can reach another running server.
    fn reaches_a_server(&self, host: Host) -> bool {
        let is_partitioned = |other: Host| {
            self.active.iter().any(|it| match &it.fault {
                Fault::Split(part) => part.contains(&host) != part.contains(&other),
                Fault::OneWay(from, to) => [(host, other), (other, host)].contains(&(*from, *to)),
                _ => false,
            })
        };
        (0..self.setup.servers).any(|other| other != host && !self.is_down(other) && !is_partitioned(other))
    }

    /// Applies the active faults to the network.
    fn apply_network(&mut self) {
        let now = self.sim.elapsed();
        let is_silent = |host| self.down.iter().any(|(down, since)| *down == host && now >= *since + CLOSING);
        let is_powerless = |host| self.active.iter().any(|it| it.fault == Fault::PowerLoss(host)) && self.is_down(host);
        let is_dead = |host| is_silent(host) || is_powerless(host);
        let is_split = |a: Host, b: Host| {
            self.active
                .iter()
                .any(|it| matches!(&it.fault, Fault::Split(part) if part.contains(&a) != part.contains(&b)))
        };
        let state = |a, b| {
            if is_dead(a) || is_dead(b) {
                LinkState::Dead
            } else if is_split(a, b) {
                LinkState::Cut
            } else {
                LinkState::Open
            }
        };
        self.sim.set_links(host_pairs(self.hosts()).map(|(a, b)| (self.address(a), self.address(b), state(a, b))));
        for planned in &self.active {
            if let Fault::OneWay(from, to) = planned.fault
                && from != to
                && state(from, to) == LinkState::Open
            {
                self.sim.partition_oneway(self.address(from), self.address(to));
            }
        }
        packet_loss::set_rules(self.active.iter().flat_map(|it| self.drop_rules(&it.fault)).collect());
        let loss = self.active.iter().filter_map(|it| if let Fault::Loss(rate) = it.fault { Some(rate) } else { None });
        packet_loss::set_loss(loss.fold(0.0, f64::max));
        let delay =
            self.active.iter().filter_map(|it| if let Fault::Delay(longest) = it.fault { Some(longest) } else { None });
        self.sim.set_max_message_latency(delay.max().unwrap_or(MAX_DELAY));
    }

    fn drop_rules(&self, fault: &Fault) -> Vec<DropRule> {
        let (senders, receivers, port, rejects) = match fault {
            Fault::Firewall(senders, receivers, port) => (senders, receivers, *port, false),
            Fault::Reject(senders, receivers) => (senders, receivers, None, true),
            _ => return Vec::new(),
        };
        let rule = |from: Host, to: Host| DropRule { from: self.address(from), to: self.address(to), port, rejects };
        let pairs = senders.iter().flat_map(|from| receivers.iter().map(move |to| (*from, *to)));
        pairs.filter(|(from, to)| from != to).map(|(from, to)| rule(from, to)).collect()
    }

    pub(super) fn is_down(&self, host: Host) -> bool {
        self.down.iter().any(|(down, _)| *down == host)
    }

    pub(super) fn report(&self) -> SimulationReport {
        let (terms, applied) = observe(|it| it.progress());
        let (answered, open) = self.shared.history().counts();
        let summary = format!(
            "{:?} servers={} clients={} seconds={} terms={terms} entries={applied} answered={answered} open={open}",
            self.setup.intensity,
            self.setup.servers,
            self.setup.clients,
            self.sim.elapsed().as_secs()
        );
        SimulationReport { violations: self.shared.violations(), trace: self.shared.trace(), summary }
    }
}
