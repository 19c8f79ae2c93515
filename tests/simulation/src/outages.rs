//! A simulation of outages: hosts lose their servers in one way after the other, and more goes wrong in the middle.
//!
//! ```text
//!   form ──► outage, with incidents ──► heal ──► all answer all ──► the next outage
//!            ten times a second: invariants::availability
//! ```

use std::time::Duration;

use rand::{Rng, RngExt, SeedableRng, rngs::StdRng, seq::SliceRandom};

use super::{
    Bug, ClusterSetup,
    cluster::{ClusterSimulation, RECOVERY, SimulationReport, Violated},
    faults::{Fault, Host, PlannedFault},
    invariants::availability::{AvailabilityCheck, OutageVictims},
    observer,
};

/// Outages in a run.
const OUTAGES: usize = 2;
/// Time for which a cluster has to be well before an outage. Rumours of the last one have ended by then.
const CALM: Duration = Duration::from_secs(15);
const SERVER_PORT: u16 = 8300;
const GOSSIP_PORT: u16 = 8301;

/// The way in which hosts lose their servers.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum OutageKind {
    /// No packet passes between servers and client agents.
    Cut,
    /// Those of the client agents are lost.
    LossToServers,
    /// Those of the servers are lost.
    LossFromServers,
    /// One port is closed between them.
    ClosedPort(u16),
    DeadServers,
    /// One client agent is cut off from everybody.
    LoneClient,
    LoneServer,
    /// The server port is closed for one client agent.
    HalfDeadClient,
}

/// The faults of one outage, and the hosts that they hit.
#[derive(Debug)]
struct OutagePlan {
    faults: Vec<PlannedFault>,
    victims: OutageVictims,
    until: Duration,
}

/// Runs one simulation on this thread, whose randomness must be seeded.
pub(super) fn run(setup: &ClusterSetup, is_short: bool) -> SimulationReport {
    observer::begin();
    let mut simulation = ClusterSimulation::new(setup);
    simulation.shared.note(format_args!("{setup:?}"));
    let _in_report = simulation.form().and_then(|()| simulation.run_outages(if is_short { 1 } else { OUTAGES }));
    simulation.report()
}

impl ClusterSimulation {
    fn run_outages(&mut self, count: usize) -> Result<(), Violated> {
        self.shared.set_quiet(true);
        let mut random = StdRng::seed_from_u64(self.setup.seed);
        let everybody = OutageVictims { troubled: (0..self.hosts()).collect(), ..OutageVictims::default() };
        let mut availability = AvailabilityCheck::new(self.setup.servers, everybody);
        for _ in 0..count {
            self.until_all_answer(&mut availability)?;
            let kind = OutageKind::draw(&mut random, Bug::sought());
            let plan = OutagePlan::draw(&mut random, kind, &self.setup, self.sim.elapsed());
            self.shared.note(format_args!("outage: {kind:?} with {:?}", plan.victims));
            (self.plan, availability) = (plan.faults, AvailabilityCheck::new(self.setup.servers, plan.victims));
            while self.sim.elapsed() <= plan.until {
                self.step_and_ask(&mut availability)?;
            }
        }
        self.until_all_answer(&mut availability)
    }

    /// Runs until every agent has answered every service for a while.
    pub(super) fn until_all_answer(&mut self, availability: &mut AvailabilityCheck) -> Result<(), Violated> {
        let began = self.sim.elapsed();
        let mut last_gap = began;
        while self.sim.elapsed() < last_gap + CALM {
            if self.step_and_ask(availability)?
                && let Err(reason) = AvailabilityCheck::is_whole(&self.shared, self.hosts())
            {
                last_gap = self.sim.elapsed();
                if last_gap >= began + RECOVERY {
                    self.shared.violate(format_args!("liveness: {RECOVERY:?} after an outage {reason}"));
                }
            }
        }
        Ok(())
    }

    /// Runs one tick. Returns whether the agents were asked in it.
    pub(super) fn step_and_ask(&mut self, availability: &mut AvailabilityCheck) -> Result<bool, Violated> {
        self.step()?;
        let is_due = self.sim.elapsed().as_millis().is_multiple_of(100);
        if is_due {
            let violations = availability.look(&self.shared, self.hosts(), &self.active);
            violations.into_iter().for_each(|violation| self.shared.violate(violation));
        }
        Ok(is_due)
    }
}

impl OutageKind {
    /// Draws one; with a bug, one that can make it show.
    fn draw(random: &mut impl Rng, bug: Option<Bug>) -> Self {
        match (bug, random.random_range(0..10)) {
            (Some(Bug::ReturningHostsAreBelieved), _) | (None, 0) => Self::LoneClient,
            (Some(_), _) | (None, 1 | 2) => Self::Cut,
            (None, 3) => Self::LossToServers,
            (None, 4) => Self::LossFromServers,
            (None, 5) => Self::ClosedPort(SERVER_PORT),
            (None, 6) => Self::ClosedPort(GOSSIP_PORT),
            (None, 7) => Self::DeadServers,
            (None, 8) => Self::LoneServer,
            (None, _) => Self::HalfDeadClient,
        }
    }
}

impl OutagePlan {
    /// Draws an outage that begins at `from`, and the incidents within it. Each of them hits another host.
    fn draw(random: &mut impl Rng, kind: OutageKind, setup: &ClusterSetup, from: Duration) -> Self {
        let until = from + Duration::from_millis(random.random_range(15_000..50_000));
        let mut plan = Self { faults: Vec::new(), victims: OutageVictims::default(), until };
        let everybody: Vec<Host> = (0..setup.servers + setup.clients).collect();
        let (mut servers, mut clients): (Vec<Host>, Vec<Host>) =
            everybody.iter().partition(|host| **host < setup.servers);
        servers.shuffle(random);
        clients.shuffle(random);
        let firewall = |from: &[Host], to: &[Host], port| Fault::Firewall(from.to_vec(), to.to_vec(), port);
        let both_ways = |one, other, port| vec![firewall(one, other, port), firewall(other, one, port)];
        let faults = match kind {
            OutageKind::Cut => both_ways(&servers, &clients, None),
            OutageKind::LossToServers => vec![firewall(&clients, &servers, None)],
            OutageKind::LossFromServers => vec![firewall(&servers, &clients, None)],
            OutageKind::ClosedPort(port) => both_ways(&servers, &clients, Some(port)),
            OutageKind::DeadServers => servers.iter().copied().map(Fault::Kill).collect(),
            OutageKind::LoneClient | OutageKind::LoneServer => {
                let alone = if kind == OutageKind::LoneClient { &clients[..1] } else { &servers[..1] };
                plan.victims = OutageVictims { troubled: [alone[0]].into(), alone: [alone[0]].into() };
                both_ways(alone, &everybody, None)
            }
            OutageKind::HalfDeadClient => both_ways(&servers, &clients[..1], Some(SERVER_PORT)),
        };
        faults.into_iter().for_each(|fault| plan.add(fault, from, until));

        // The first of them is in the outage, whatever its kind.
        let (restarted, others) = clients.split_first().unwrap();
        let mut sometime = |earliest: u64| {
            let start = random.random_range(from + Duration::from_secs(earliest)..until - Duration::from_secs(4));
            random.random_bool(0.5).then(|| (start, start + Duration::from_millis(random.random_range(200..3000))))
        };
        if let Some((start, end)) = sometime(5) {
            plan.add(Fault::Kill(*restarted), start, end);
        }
        if let Some((start, end)) = sometime(0) {
            match kind {
                OutageKind::DeadServers => plan.faults[0].until = end,
                _ => plan.add(Fault::Kill(servers[0]), start, end),
            }
        }
        if let Some((start, _)) = sometime(0) {
            plan.add(Fault::PowerLoss(others[0]), start, until);
        }
        if let Some((start, _)) = sometime(0) {
            plan.add(Fault::Maintenance(others[1]), start, until);
        }
        if let Some((start, _)) = sometime(0) {
            plan.add(Fault::Loss(0.05), start, until);
        }
        plan.faults.sort_by_key(|planned| planned.from);
        plan
    }

    fn add(&mut self, fault: Fault, from: Duration, until: Duration) {
        if let Fault::Kill(host) | Fault::PowerLoss(host) | Fault::Maintenance(host) = fault {
            self.victims.troubled.insert(host);
        }
        self.faults.push(PlannedFault { from, until, fault, at_leader: false });
    }
}
