//! A simulation of what operators do every week, in a healthy cluster or during an outage.
//!
//! ```text
//!   form ──► one operation, perhaps within an outage ──► all hosts are back ──► all answer all
//!            ten times a second: invariants::availability, invariants::explained
//! ```

use std::{collections::BTreeSet, error::Error, sync::Arc, time::Duration};

use rand::{Rng, RngExt, SeedableRng, rngs::StdRng, seq::SliceRandom};
use usher_catalog::{
    CatalogState,
    authz::Authorizer,
    command::Command,
    restore::{RestoreStep, SnapshotPiece},
};
use usher_cluster::agent::Agent;
use usher_platform::simulation::Bug;
use uuid::Uuid;

use super::{
    ClusterSetup,
    board::{HostCommand, SimulationBoard},
    closed_cluster::MANAGEMENT,
    cluster::{ClusterSimulation, SimulationReport, Violated},
    faults::{Fault, Host, PlannedFault, RestartFlags},
    invariants::{
        availability::{AvailabilityCheck, OutageVictims},
        explained::ExplanationCheck,
    },
    observer,
};

/// Time in which an agent announces its stop and ends.
const STOPPING: Duration = Duration::from_secs(2);
/// Duration of the operations that have to outlast the 30 s of [`ExplanationCheck`].
const LASTING: Duration = Duration::from_secs(45);
/// Time after the hosts have left at which the snapshot is restored.
const BEFORE_RESTORE: Duration = Duration::from_secs(6);
const SERVER_PORT: u16 = 8300;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum RoutineOperation {
    /// Some client agents restart together.
    Restart,
    /// All agents restart one by one.
    RollingUpgrade,
    /// Most hosts are shut down. In the end new ones take their places.
    ScaleInAndOut,
    RejectingFirewall,
    /// A host gets another address.
    Move,
    /// Most hosts leave, and a snapshot that has them is restored.
    Restore,
}

/// The outage in which an operation takes place.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum RoutineOutage {
    None,
    /// Client agents and servers are cut off from each other.
    Cut,
    ClosedServerPort,
    DeadServers,
}

/// The faults of one operation, with times from its start.
#[derive(Debug, Default)]
struct OperationPlan {
    faults: Vec<PlannedFault>,
    victims: OutageVictims,
    /// Hosts whose instances end when the operation begins.
    gone: BTreeSet<Host>,
    duration: Duration,
}

/// Runs one simulation on this thread, whose randomness must be seeded.
pub(super) fn run(setup: &ClusterSetup) -> SimulationReport {
    observer::begin();
    let mut simulation = ClusterSimulation::new(setup);
    simulation.shared.note(format_args!("{setup:?}"));
    let mut random = StdRng::seed_from_u64(setup.seed);
    let (operation, outage) = draw(setup.seed, &mut random);
    let _in_report = simulation.form().and_then(|()| simulation.operate(operation, outage, &mut random));
    let report = simulation.report();
    SimulationReport { summary: format!("{operation:?} with outage {outage:?}: {}", report.summary), ..report }
}

/// Consecutive seeds have all operations. With a bug, it is one that makes the bug show.
fn draw(seed: u64, random: &mut impl Rng) -> (RoutineOperation, RoutineOutage) {
    use RoutineOperation::*;
    let outage = [
        RoutineOutage::None,
        RoutineOutage::None,
        RoutineOutage::Cut,
        RoutineOutage::ClosedServerPort,
        RoutineOutage::DeadServers,
    ];
    let operations = [RollingUpgrade, Restart, ScaleInAndOut, RejectingFirewall, Move, Restore];
    match Bug::reintroduced() {
        Some(Bug::RefusalsAreBelieved) => (RejectingFirewall, RoutineOutage::None),
        Some(_) => (ScaleInAndOut, RoutineOutage::None),
        None => (operations[seed as usize % operations.len()], outage[random.random_range(0..outage.len())]),
    }
}

impl ClusterSimulation {
    fn operate(
        &mut self,
        operation: RoutineOperation,
        outage: RoutineOutage,
        random: &mut impl Rng,
    ) -> Result<(), Violated> {
        self.shared.set_quiet(true);
        let everybody = OutageVictims { troubled: (0..self.hosts()).collect(), ..OutageVictims::default() };
        self.until_all_answer(&mut AvailabilityCheck::new(self.setup.servers, everybody))?;
        self.shared.save_snapshot(self.shared.agents()[&0].catalog().state().portable());

        let plan = OperationPlan::draw(random, operation, outage, &self.setup);
        self.shared.note(format_args!("{operation:?} with outage {outage:?}: {plan:?}"));
        let start = self.sim.elapsed();
        let shifted = |it: PlannedFault| PlannedFault { from: start + it.from, until: start + it.until, ..it };
        self.plan = plan.faults.into_iter().map(shifted).collect();
        let mut availability = AvailabilityCheck::new(self.setup.servers, plan.victims);
        let mut explanations = ExplanationCheck::default();
        let mut restore_at = (operation == RoutineOperation::Restore).then_some(start + BEFORE_RESTORE);
        while self.sim.elapsed() <= start + plan.duration {
            if restore_at.take_if(|at| self.sim.elapsed() >= *at).is_some() {
                self.shared.send_command(0, HostCommand::Restore);
            }
            if self.step_and_ask(&mut availability)? {
                let addresses: Vec<_> = (0..self.hosts()).map(|host| self.address(host)).collect();
                let violations = explanations.look(&self.shared, &addresses, &plan.gone);
                violations.into_iter().for_each(|violation| self.shared.violate(violation));
            }
        }
        if outage == RoutineOutage::None && self.leader_holds_back() && operation != RoutineOperation::RejectingFirewall
        {
            self.shared.violate("hold-back: the leader holds back, although the network works");
        }
        self.until_all_answer(&mut availability)
    }

    fn leader_holds_back(&self) -> bool {
        let holds_back = |agent: &Agent| agent.datacenter("", &Authorizer::allow_all()).unwrap().is_held_back();
        self.leader().is_some_and(|leader| holds_back(&self.shared.agents()[&leader]))
    }
}

impl OperationPlan {
    fn draw(random: &mut impl Rng, operation: RoutineOperation, outage: RoutineOutage, setup: &ClusterSetup) -> Self {
        let mut plan = Self::default();
        let servers: Vec<Host> = (0..setup.servers).collect();
        let mut clients: Vec<Host> = (setup.servers..setup.servers + setup.clients).collect();
        clients.shuffle(random);
        let first =
            Duration::from_millis(random.random_range(0..if outage == RoutineOutage::None { 100 } else { 8_000 }));
        match operation {
            RoutineOperation::Restart => {
                for host in &clients[..random.random_range(1..=clients.len())] {
                    let pause = Duration::from_millis(random.random_range(200..12_000));
                    plan.add(Fault::Stop(*host), first, first + STOPPING + pause);
                }
            }
            RoutineOperation::RollingUpgrade => {
                let running_servers = servers.iter().filter(|_| outage != RoutineOutage::DeadServers);
                for (turn, host) in (0..).zip(running_servers.chain(&clients)) {
                    let from = first + Duration::from_secs(5) * turn;
                    plan.add(Fault::Stop(*host), from, from + Duration::from_secs(3));
                }
            }
            RoutineOperation::ScaleInAndOut => {
                for host in &clients[1..] {
                    plan.add(Fault::Stop(*host), first, first + LASTING);
                    plan.add(Fault::Wipe(*host, RestartFlags::Same), first + STOPPING, first + LASTING);
                }
                plan.gone.extend(&clients[1..]);
            }
            RoutineOperation::RejectingFirewall => {
                plan.add(Fault::Reject(servers.clone(), clients.clone()), first, LASTING)
            }
            RoutineOperation::Move => {
                plan.add(Fault::Stop(clients[0]), first, first + STOPPING * 2);
                plan.add(Fault::Move(clients[0]), first + STOPPING, first + STOPPING * 2);
                plan.victims.troubled.insert(clients[0]);
                plan.duration = LASTING;
            }
            RoutineOperation::Restore => {
                clients[1..]
                    .iter()
                    .for_each(|host| plan.add(Fault::Leave(*host), Duration::ZERO, BEFORE_RESTORE + LASTING));
                plan.gone.extend(&clients[1..]);
            }
        }
        plan.victims.troubled.extend(&plan.gone);
        let until = plan.duration.max(Duration::from_secs(20));
        let mut cut = |port| {
            plan.add(Fault::Firewall(servers.clone(), clients.clone(), port), Duration::ZERO, until);
            plan.add(Fault::Firewall(clients.clone(), servers.clone(), port), Duration::ZERO, until);
        };
        match outage {
            RoutineOutage::None => {}
            RoutineOutage::Cut => cut(None),
            RoutineOutage::ClosedServerPort => cut(Some(SERVER_PORT)),
            RoutineOutage::DeadServers => {
                servers.iter().for_each(|host| plan.add(Fault::Kill(*host), Duration::ZERO, until));
                plan.victims.troubled.extend(&servers);
            }
        }
        plan.faults.sort_by_key(|planned| planned.from);
        plan
    }

    fn add(&mut self, fault: Fault, from: Duration, until: Duration) {
        self.duration = self.duration.max(until);
        self.faults.push(PlannedFault { from, until, fault, at_leader: false });
    }
}

/// Restores the saved catalog through this agent.
pub(super) async fn restore(shared: SimulationBoard, agent: Agent) {
    let authorizer = agent.resolve_token(MANAGEMENT, usher_catalog::authz::EntryPoint::Http).await;
    let datacenter = agent.datacenter("", &authorizer).unwrap();
    for step in restore_steps(&shared.snapshot()).unwrap() {
        let result = datacenter.write(Command::Restore(step)).await.map(|applied| applied.outcome.map(drop));
        shared.note(format_args!("restoring: {result:?}"));
    }
}

/// The commands that replace the catalog by a former one.
pub(super) fn restore_steps(former: &CatalogState) -> Result<[RestoreStep; 3], Box<dyn Error>> {
    let restore = Uuid::new_v4();
    let piece = Arc::new(SnapshotPiece::pack(former.records().collect())?);
    let checksum = piece.extend_checksum(0);
    let index = former.client_index();
    Ok([
        RestoreStep::Begin { restore },
        RestoreStep::Piece { restore, number: 0, piece },
        RestoreStep::Finish { restore, pieces: 1, checksum, index, keeps_members: false, wants_notes: true },
    ])
}
