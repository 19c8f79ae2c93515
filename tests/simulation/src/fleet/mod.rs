//! A simulation of a small fleet under random events, in which every answer of every agent is compared with the truth.
//!
//! ```text
//!   events ─► world: programs, hosts, outage ─► host: calls, probes, heartbeats ─► agent ─► DNS, HTTP ─► answers
//!                └───────────────────────────► invariants::truth::fleet ◄────────────────────────────────────┘
//!                                                  └─► a violation
//! ```

mod events;
pub(crate) mod host;
pub(crate) mod program;
pub(crate) mod world;

use std::{cell::RefCell, collections::BTreeMap, sync::Arc, time::Duration};

use rand::{SeedableRng, rngs::StdRng};
use usher_http::RoutedApi;

use self::{events::EventPlanner, program::Program, world::World};
use crate::{
    ClusterSetup,
    cluster::{ClusterSimulation, SimulationReport, Violated},
    faults::{Fault, Host},
    invariants::truth::fleet::{Answer, FleetJudge, Question},
    observer,
};

/// Time in which the cluster forms, and the first programs are registered.
const FORMING: Duration = Duration::from_secs(20);
/// The time of events: enough for two outages, or for one.
const EVENT_TIME: Duration = Duration::from_secs(240);
const SHORT_EVENT_TIME: Duration = Duration::from_secs(90);
/// Time after the last event, in which its consequences are judged.
const ENDING: Duration = Duration::from_secs(50);
/// Milliseconds between the driver's looks at the world.
const LOOK_INTERVAL: u128 = 50;

/// The state that the driver and the hosts share.
#[derive(Default)]
struct FleetBoard {
    world: World,
    /// The APIs of the running agents.
    apis: BTreeMap<Host, Arc<RoutedApi>>,
    /// The answers that are not judged yet.
    answers: Vec<(Host, Question, Answer)>,
}

thread_local! {
    static BOARD: RefCell<FleetBoard> = RefCell::default();
}

fn board<T>(look: impl FnOnce(&mut FleetBoard) -> T) -> T {
    BOARD.with_borrow_mut(look)
}

impl FleetBoard {
    fn agent_started(&mut self, host: Host, api: Arc<RoutedApi>) {
        self.world.hosts[host].agent_started = Some(self.world.now);
        self.apis.insert(host, api);
    }
}

struct FleetSimulation {
    cluster: ClusterSimulation,
    planner: EventPlanner,
    judge: FleetJudge,
}

/// Runs one simulation on this thread, whose randomness must be seeded.
pub(super) fn run(setup: &ClusterSetup, short: bool) -> SimulationReport {
    observer::begin();
    usher_probe::simulation::install(host::probe);
    let planner = board(|board| EventPlanner::new(StdRng::seed_from_u64(setup.seed), &mut board.world, FORMING));
    let cluster = ClusterSimulation::new(setup);
    cluster.shared.note(format_args!("{setup:?}"));
    let mut simulation = FleetSimulation { cluster, planner, judge: FleetJudge::new() };
    let _in_report = simulation.run_until(FORMING + if short { SHORT_EVENT_TIME } else { EVENT_TIME });
    let report = simulation.cluster.report();
    let judged = simulation.judge.answer_count();
    SimulationReport { summary: format!("{judged} answers: {}", report.summary), ..report }
}

impl FleetSimulation {
    fn run_until(&mut self, last_event: Duration) -> Result<(), Violated> {
        while self.cluster.sim.elapsed() < last_event + ENDING {
            self.cluster.step()?;
            let now = self.cluster.sim.elapsed();
            board(|board| {
                board.world.now = now;
                self.follow_hosts(board);
                if now.as_millis().is_multiple_of(LOOK_INTERVAL) {
                    board.world.follow_reports();
                    self.judge_answers(board);
                    self.change_world(&mut board.world, now < last_event);
                }
            });
        }
        Ok(())
    }

    /// Records the hosts that have lost or regained their power, and the agents that have ended.
    fn follow_hosts(&self, board: &mut FleetBoard) {
        let agents = self.cluster.shared.agents();
        for host in 0..self.cluster.hosts() {
            let is_off = |fault: &Fault| [Fault::PowerLoss(host), Fault::Shutdown(host)].contains(fault);
            let has_agent = agents.contains_key(&host);
            let is_powerless = !has_agent && self.cluster.active.iter().any(|planned| is_off(&planned.fault));
            board.world.set_power(host, !is_powerless);
            if !has_agent {
                board.world.end_agent(host);
                board.apis.remove(&host);
            }
        }
    }

    fn change_world(&mut self, world: &mut World, has_events: bool) {
        if has_events {
            self.cluster.plan.extend(self.planner.draw(world));
        }
        let agents = self.cluster.shared.agents();
        let is_registered = |program: &Program| {
            let mut ids = program.role.services().iter().map(|service| program.service_id(service));
            agents.get(&program.host).is_none_or(|agent| ids.any(|id| agent.local().has_service(&id)))
        };
        for description in self.planner.advance(world, is_registered) {
            self.cluster.shared.note(description);
        }
    }

    fn judge_answers(&mut self, board: &mut FleetBoard) {
        let answers = std::mem::take(&mut board.answers);
        if board.world.now < FORMING {
            return;
        }
        for (asked, question, answer) in answers {
            for finding in self.judge.look(&board.world, asked, question, answer) {
                self.cluster.shared.violate(format_args!("truth: {finding}"));
            }
        }
    }
}
