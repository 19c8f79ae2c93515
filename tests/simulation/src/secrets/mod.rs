//! A simulation of a cluster that was secured with `-secure`: tickets, rotations, revocations and restores, mixed with
//! faults.
//!
//! ```text
//!   form ──► storm: an operator's actions, crashes, cuts, loss ──► heal, and tickets for all who need one ──► all work
//!            ten times a second: invariants
//! ```

mod audited_api;
mod board;
mod hosts;
mod invariants;
mod operator;

use std::time::Duration;

use rand::seq::IteratorRandom as _;
use usher_platform::simulation::packet_loss;
use usher_raft::simulated::SimulatedDisk;

use self::{
    board::{HOSTS, SERVERS, board},
    invariants::SecretsHistory,
    operator::OperatorAction,
};
use crate::{
    driver::{CLOSING, LinkState, MAX_DELAY, SimulationDriver, TICK, host_pairs},
    faults::Host,
    layout::address,
    observer,
};

/// Deadline for the cluster to form, and the duration of the faults.
const FORMING: Duration = Duration::from_secs(60);
const STORM: Duration = Duration::from_secs(60);
/// Deadline for a full recovery. Agents that are cut off pause for up to a minute, and so does a rotation that is ready.
const RECOVERY: Duration = Duration::from_secs(300);
/// Time for which an agent tries to find a leader for a request, and a little more.
const LONGEST_REQUEST: Duration = Duration::from_secs(10);

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum SecretsFault {
    Crash(Host),
    /// Its agent leaves, as a client agent does on SIGTERM.
    Stop(Host),
    Cut(Host),
    Loss,
}

struct SecretsSimulation {
    sim: SimulationDriver,
    disks: Vec<SimulatedDisk>,
    /// The faults, with their beginnings and ends.
    faults: Vec<(SecretsFault, Duration, Duration)>,
    history: SecretsHistory,
}

/// Runs one simulation on this thread, whose randomness must be seeded. Returns its summary, or its violations.
pub(super) fn run(seed: u64, is_short: bool) -> Result<String, String> {
    observer::begin();
    let mut simulation = SecretsSimulation::new(seed);
    let storm = if is_short { STORM / 4 } else { STORM };
    let passed = simulation.until_all_work(FORMING).and_then(|()| simulation.storm(storm));
    let passed = passed.and_then(|()| simulation.until_all_work(RECOVERY));
    let passed = passed.and_then(|()| simulation.check_audit_logs());
    let (trace, done) = board(|board| (board.trace.join("\n"), format!("{:?}", board.done)));
    let summary = format!("seconds={} {done}", simulation.sim.elapsed().as_secs());
    passed.map(|()| summary).map_err(|violation| format!("{violation}\n{trace}"))
}

impl SecretsSimulation {
    fn new(seed: u64) -> Self {
        let mut sim = SimulationDriver::new(seed, TICK, MAX_DELAY);
        let disks = (0..HOSTS).map(|host| SimulatedDisk::install(address(host))).collect();
        (0..HOSTS).for_each(|host| sim.host(address(host), move || hosts::run(host)));
        Self { sim, disks, faults: Vec::new(), history: SecretsHistory::default() }
    }

    /// Runs for a tenth of a second, and checks the invariants.
    fn step(&mut self) -> Result<(), String> {
        for _ in 0..CLOSING.as_millis() / TICK.as_millis() {
            self.sim.tick()?;
        }
        let now = self.sim.elapsed();
        board(|board| board.now = now);
        let (ended, active) = std::mem::take(&mut self.faults).into_iter().partition(|(_, _, until)| *until <= now);
        self.faults = active;
        for (fault, ..) in Vec::into_iter(ended) {
            board(|board| board.note(format_args!("ends: {fault:?}")));
            if let SecretsFault::Crash(host) | SecretsFault::Stop(host) = fault {
                self.restart(host);
            }
        }
        let with_new_ticket = board(|board| std::mem::take(&mut board.restarts));
        for host in with_new_ticket {
            if !self.has_fault(host) {
                self.restart(host);
            }
        }
        self.apply_network();
        board(|board| board.violations.pop()).map_or(Ok(()), Err)?;
        board(|board| self.history.look(board))
    }

    fn storm(&mut self, length: Duration) -> Result<(), String> {
        let until = self.sim.elapsed() + length;
        board(|board| board.is_storm = true);
        while self.sim.elapsed() < until {
            if rand::random_ratio(1, 25) {
                self.ask_operator(OperatorAction::draw());
            }
            if rand::random_ratio(1, 40) {
                self.begin_fault(until);
            }
            self.step()?;
        }
        board(|board| board.is_storm = false);
        Ok(())
    }

    /// Runs until every host works. Those that have not joined yet, or were revoked, get tickets.
    fn until_all_work(&mut self, limit: Duration) -> Result<(), String> {
        let until = self.sim.elapsed() + limit;
        loop {
            self.step()?;
            let Err(reason) = board(|board| self.history.all_work(board)) else { return Ok(()) };
            if self.sim.elapsed() >= until {
                return Err(format!("locked out: after {limit:?} without faults {reason}"));
            }
            if self.sim.elapsed().as_millis().is_multiple_of(2000) {
                self.ask_operator(OperatorAction::Admit);
            }
        }
    }

    /// Lets the requests in progress end, and compares the audit logs with what has happened.
    fn check_audit_logs(&mut self) -> Result<(), String> {
        let until = self.sim.elapsed() + LONGEST_REQUEST;
        while self.sim.elapsed() < until {
            self.step()?;
        }
        let writes = board(|board| self.history.check_audit_logs(board))?;
        board(|board| board.done.insert("AuditedWrite".to_owned(), writes));
        Ok(())
    }

    fn ask_operator(&self, action: OperatorAction) {
        board(|board| {
            let server = board.agents.keys().copied().filter(|host| *host < SERVERS).choose(&mut rand::rng());
            board.actions.extend(server.map(|server| (server, action)));
        });
    }

    fn begin_fault(&mut self, latest_end: Duration) {
        let host = rand::random_range(0..HOSTS);
        let fault = match rand::random_range(0..10) {
            _ if self.has_fault(host) => return,
            0..2 if host >= SERVERS => SecretsFault::Stop(host),
            0..6 => SecretsFault::Crash(host),
            6..9 => SecretsFault::Cut(host),
            _ => SecretsFault::Loss,
        };
        let now = self.sim.elapsed();
        let longest = if host < SERVERS { 8_000 } else { 30_000 };
        let until = latest_end.min(now + Duration::from_millis(rand::random_range(300..longest)));
        board(|board| board.note(format_args!("begins: {fault:?} until {until:?}")));
        match fault {
            SecretsFault::Crash(host) => self.crash(host),
            SecretsFault::Stop(host) => board(|board| _ = board.stopping.insert(host)),
            SecretsFault::Cut(_) | SecretsFault::Loss => {}
        }
        self.faults.push((fault, now, until));
    }

    fn has_fault(&self, host: Host) -> bool {
        let hits = [SecretsFault::Crash(host), SecretsFault::Stop(host), SecretsFault::Cut(host)];
        self.faults.iter().any(|(fault, ..)| hits.contains(fault))
    }

    fn crash(&mut self, host: Host) {
        let agent = board(|board| board.host_ends(host));
        drop(agent);
        self.disks[host].crash(rand::random());
        self.sim.kill(address(host));
    }

    fn restart(&mut self, host: Host) {
        self.crash(host);
        self.apply_network();
        self.sim.bounce(address(host));
    }

    fn apply_network(&mut self) {
        let now = self.sim.elapsed();
        let is_dead = |host| self.faults.iter().any(|it| it.0 == SecretsFault::Crash(host) && now > it.1 + CLOSING);
        let is_cut = |host| self.faults.iter().any(|it| it.0 == SecretsFault::Cut(host));
        let state = |a, b| {
            if is_dead(a) || is_dead(b) {
                LinkState::Dead
            } else if is_cut(a) || is_cut(b) {
                LinkState::Cut
            } else {
                LinkState::Open
            }
        };
        self.sim.set_links(host_pairs(HOSTS).map(|(a, b)| (address(a), address(b), state(a, b))));
        packet_loss::set_loss(if self.faults.iter().any(|it| it.0 == SecretsFault::Loss) { 0.1 } else { 0.0 });
    }
}
