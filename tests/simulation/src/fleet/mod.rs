//! A simulation of a small fleet under random events, in which every answer of every agent is compared with the truth.
//!
//! ```text
//!   fault_plan, events ─► world: what really runs ─► host: calls, probes, heartbeats ─► agent ─► lookup: DNS, HTTP
//!                           └────────────────────► invariants::truth::fleet ◄───────────────────────┘
//!                                                     └─► wrong seconds, by channel and kind
//! ```
//!
//! The seed alone decides what happens in the world. Nothing that an agent does changes that, so two versions of Usher
//! meet the same events.

mod events;
mod fault_plan;
pub(crate) mod host;
pub(crate) mod lookup;
pub(crate) mod program;
pub(crate) mod question;
pub(crate) mod world;

use std::{cell::RefCell, collections::BTreeMap, sync::Arc, time::Duration};

use rand::{SeedableRng, rngs::StdRng};
use usher_http::RoutedApi;

use self::{
    events::EventPlanner,
    fault_plan::FaultPlan,
    lookup::LookupAnswer,
    question::Question,
    world::{HOSTS, World},
};
use crate::{
    ClusterSetup,
    cluster::{ClusterSimulation, SimulationReport, Violated},
    faults::Host,
    invariants::truth::fleet::WrongSeconds,
    observer,
};

/// Time in which the cluster forms, and the first programs are registered. Clients, events and faults begin after it.
const FORMING: Duration = Duration::from_secs(15);
/// Milliseconds between the driver's looks at the world.
const LOOK_INTERVAL: u128 = 50;

/// The state that the driver and the hosts share.
struct FleetBoard {
    world: World,
    /// The APIs of the running agents.
    apis: BTreeMap<Host, Arc<RoutedApi>>,
    /// The questions that clients are about to ask.
    questions: BTreeMap<Host, Vec<Question>>,
    /// The answers that are not judged yet.
    answers: Vec<(Host, Question, LookupAnswer)>,
}

thread_local! {
    static BOARD: RefCell<Option<FleetBoard>> = const { RefCell::new(None) };
}

fn board<T>(look: impl FnOnce(&mut FleetBoard) -> T) -> T {
    BOARD.with_borrow_mut(|board| look(board.as_mut().expect("a fleet runs on this thread")))
}

impl FleetBoard {
    /// Has the clients on all running hosts ask what is due in this second.
    fn ask(&mut self) {
        let world = &self.world;
        for host in HOSTS.filter(|host| world.has_power(*host)) {
            for question in question::due(host, world.now, world.faults.has_begun_an_outage(world.now)) {
                if self.apis.contains_key(&host) {
                    self.questions.entry(host).or_default().push(question);
                } else {
                    self.answers.push((host, question, LookupAnswer::NoAgent));
                }
            }
        }
    }
}

struct FleetSimulation {
    cluster: ClusterSimulation,
    planner: EventPlanner,
    wrong_seconds: WrongSeconds,
}

/// Runs one simulation on this thread, whose randomness must be seeded. Its summary ends with the wrong seconds.
pub(super) fn run(setup: &ClusterSetup) -> SimulationReport {
    observer::begin();
    usher_probe::simulation::install(host::probe);
    let mut random = StdRng::seed_from_u64(setup.seed);
    let faults = FaultPlan::draw(setup.seed, &mut random, FORMING);
    let mut cluster = ClusterSimulation::new(setup);
    cluster.shared.note(format_args!("{setup:?}"));
    cluster.plan.clone_from(&faults.faults);
    let end = faults.end;
    let mut world = World::new(faults);
    let planner = EventPlanner::new(random, &mut world, FORMING);
    BOARD.set(Some(FleetBoard { world, apis: BTreeMap::new(), questions: BTreeMap::new(), answers: Vec::new() }));

    let mut simulation = FleetSimulation { cluster, planner, wrong_seconds: WrongSeconds::default() };
    let _in_report = simulation.run_until(end);
    let report = simulation.cluster.report();
    SimulationReport { summary: format!("{}\n{}", report.summary, simulation.wrong_seconds), ..report }
}

impl FleetSimulation {
    fn run_until(&mut self, end: Duration) -> Result<(), Violated> {
        while self.cluster.sim.elapsed() < end {
            self.cluster.step()?;
            board(|board| self.follow(board));
        }
        Ok(())
    }

    fn follow(&mut self, board: &mut FleetBoard) {
        let now = self.cluster.sim.elapsed();
        board.world.now = now;
        let agents = self.cluster.shared.agents();
        board.apis.retain(|host, _| agents.contains_key(host));
        if !now.as_millis().is_multiple_of(LOOK_INTERVAL) {
            return;
        }
        for (asked, question, answer) in board.answers.drain(..) {
            for beginning in self.wrong_seconds.judge(&board.world, asked, question, &answer) {
                self.cluster.shared.note(beginning);
            }
        }
        for description in self.planner.advance(&mut board.world) {
            self.cluster.shared.note(description);
        }
        if now >= FORMING && now.subsec_millis() == 0 {
            board.ask();
        }
    }
}
