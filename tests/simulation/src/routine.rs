//! A simulation of what operators do every week, in a healthy cluster or during an outage.
//!
//! ```text
//!   form ──► one operation, perhaps within an outage ──► all hosts are back ──► all answer all ──► the sessions
//!            ten times a second: invariants::availability, invariants::truth
//! ```

use std::{error::Error, sync::Arc};

use rand::{SeedableRng, rngs::StdRng};
use usher_catalog::{
    CatalogState,
    authz::Authorizer,
    command::Command,
    restore::{RestoreStep, SnapshotPiece},
};
use usher_cluster::agent::Agent;
use uuid::Uuid;

use super::{
    ClusterSetup,
    application::{Application, session_id},
    board::{HostCommand, SimulationBoard},
    closed_cluster::MANAGEMENT,
    cluster::{ClusterSimulation, SimulationReport, Violated},
    faults::{Host, PlannedFault},
    invariants::{
        availability::{AvailabilityCheck, OutageVictims},
        truth::routine::TruthCheck,
    },
    observer,
    routine_plan::{BEFORE_RESTORE, OperationPlan, RoutineOperation, RoutineOutage},
};

/// Runs one simulation on this thread, whose randomness must be seeded.
pub(super) fn run(setup: &ClusterSetup) -> SimulationReport {
    observer::begin();
    let mut simulation = ClusterSimulation::new(setup);
    simulation.shared.note(format_args!("{setup:?}"));
    for host in 0..simulation.hosts() {
        simulation.shared.set_application(host, Application { works: true, is_demoted: false });
    }
    let plan = OperationPlan::draw(&mut StdRng::seed_from_u64(setup.seed), setup);
    let title = format!("{:?} with outage {:?}", plan.operation, plan.outage);
    let _in_report = simulation.form().and_then(|()| simulation.operate(plan));
    let report = simulation.report();
    SimulationReport { summary: format!("{title}: {}", report.summary), ..report }
}

impl ClusterSimulation {
    fn operate(&mut self, plan: OperationPlan) -> Result<(), Violated> {
        self.shared.set_quiet(true);
        let everybody = OutageVictims { troubled: (0..self.hosts()).collect(), ..OutageVictims::default() };
        self.until_all_answer(&mut AvailabilityCheck::new(self.setup.servers, everybody))?;
        self.shared.save_snapshot(self.shared.agents()[&0].catalog().state().portable());
        self.check_sessions((0..self.hosts()).map(|host| (host, true)));

        self.shared.note(format_args!("{plan:?}"));
        let OperationPlan { operation, outage, faults, victims, bounds, sessions, duration } = plan;
        let start = self.sim.elapsed();
        let shifted = |it: PlannedFault| PlannedFault { from: start + it.from, until: start + it.until, ..it };
        self.plan = faults.into_iter().map(shifted).collect();
        let mut availability = AvailabilityCheck::new(self.setup.servers, victims);
        let mut truth = TruthCheck::new(bounds);
        let mut restore_at = (operation == RoutineOperation::Restore).then_some(start + BEFORE_RESTORE);
        let is_cut = outage == RoutineOutage::Cut || operation == RoutineOperation::RejectingFirewall;
        while self.sim.elapsed() < start + duration {
            if restore_at.take_if(|at| self.sim.elapsed() >= *at).is_some() {
                self.shared.send_command(0, HostCommand::Restore);
            }
            if self.step_and_ask(&mut availability)? {
                let addresses: Vec<_> = (0..self.hosts()).map(|host| self.address(host)).collect();
                let is_server = |host| host < self.setup.servers;
                let are_connected = |one, other| !is_cut || is_server(one) == is_server(other);
                let violations = truth.look(&self.shared, &addresses, are_connected);
                violations.into_iter().for_each(|violation| self.shared.violate(violation));
            }
        }
        if outage == RoutineOutage::None && !is_cut {
            self.check_sessions(sessions.clone().into_iter());
            if self.leader_holds_back() {
                self.shared.violate("hold-back: the leader holds back, although the network works");
            }
        }
        self.until_all_answer(&mut availability)?;
        self.check_sessions(sessions.into_iter());
        Ok(())
    }

    /// Checks for each of these hosts whether the session of its application exists.
    fn check_sessions(&self, expected: impl Iterator<Item = (Host, bool)>) {
        let agents = self.shared.agents();
        let state = self.leader().map_or_else(|| agents.values().next().unwrap(), |it| &agents[&it]).catalog().state();
        for (host, exists) in expected.filter(|(host, it)| state.session(&session_id(*host)).value.is_some() != *it) {
            self.shared
                .violate(format_args!("sessions: that of host {host} {}", if exists { "has ended" } else { "lasts" }));
        }
    }

    fn leader_holds_back(&self) -> bool {
        let holds_back =
            |agent: &Agent| agent.datacenter("", &Authorizer::allow_all()).unwrap().agent().pools().is_held_back();
        self.leader().is_some_and(|leader| holds_back(&self.shared.agents()[&leader]))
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
