//! Draws the events of the programs, and applies their steps to the world when they are due. Pure.
//!
//! They overlap with faults and outages. In each outage, both databases also get a new primary, and keep it.

use std::{mem, ops::Range, time::Duration};

use rand::{
    RngExt,
    rngs::StdRng,
    seq::{IndexedRandom, IteratorRandom, SliceRandom},
};

use super::{
    fault_plan::seconds,
    program::{Program, ProgramId, ProgramPhase, ProgramRole},
    world::{AgentCall, HOSTS, World},
};
use crate::faults::Host;

/// The number of programs of each kind.
const FLEET: [(ProgramRole, usize); 6] = [
    (ProgramRole::Web, 5),
    (ProgramRole::Api, 3),
    (ProgramRole::Db, 2),
    (ProgramRole::Pg, 2),
    (ProgramRole::Shop, 4),
    (ProgramRole::Report, 2),
];

#[derive(Clone, Copy, Debug)]
enum FleetEvent {
    /// A program is in this phase for some time, and then runs again.
    Interruption(ProgramPhase),
    /// A program drains, and is replaced.
    Deploy,
    /// A program crashes and never deregisters. A stranger gets its address and port.
    Eviction,
    /// A program whose host is down is replaced. A stranger on another host gets its address and port.
    Rescheduling,
    /// Primary and standby exchange their roles.
    Switchover,
    /// The same after a crash of the primary.
    Failover,
    Flapping,
    /// The checks of all programs but one fail.
    SharedFailure,
}

/// They take place in a random order, and then again, so that short runs have all of them.
const EVENTS: [(ProgramRole, FleetEvent); 21] = [
    (ProgramRole::Web, FleetEvent::Interruption(ProgramPhase::Crashed)),
    (ProgramRole::Web, FleetEvent::Interruption(ProgramPhase::Unhealthy)),
    (ProgramRole::Web, FleetEvent::Interruption(ProgramPhase::InMaintenance)),
    (ProgramRole::Web, FleetEvent::Interruption(ProgramPhase::Draining)),
    (ProgramRole::Web, FleetEvent::Deploy),
    (ProgramRole::Web, FleetEvent::Eviction),
    (ProgramRole::Web, FleetEvent::Rescheduling),
    (ProgramRole::Api, FleetEvent::Interruption(ProgramPhase::Crashed)),
    (ProgramRole::Api, FleetEvent::Interruption(ProgramPhase::Unhealthy)),
    (ProgramRole::Api, FleetEvent::Interruption(ProgramPhase::Draining)),
    (ProgramRole::Api, FleetEvent::Deploy),
    (ProgramRole::Db, FleetEvent::Switchover),
    (ProgramRole::Db, FleetEvent::Failover),
    (ProgramRole::Db, FleetEvent::Flapping),
    (ProgramRole::Db, FleetEvent::Deploy),
    (ProgramRole::Db, FleetEvent::Rescheduling),
    (ProgramRole::Pg, FleetEvent::Switchover),
    (ProgramRole::Pg, FleetEvent::Failover),
    (ProgramRole::Shop, FleetEvent::SharedFailure),
    (ProgramRole::Shop, FleetEvent::Interruption(ProgramPhase::InMaintenance)),
    (ProgramRole::Shop, FleetEvent::Deploy),
];

/// A change of one program.
#[derive(Clone, Copy, Debug)]
enum PlannedStep {
    /// It enters a phase, and tells its agent what that needs.
    Enter(ProgramPhase),
    SetPrimary(bool),
    Flap,
    /// Nothing changes. Until this step, the program has no further event.
    Rest,
    /// It is gone, and tells its agent nothing.
    Vanish,
    /// Another program of its kind starts at a new address.
    StartSuccessor,
    /// A job on this host gets its address and port for some time.
    StartStranger(Host),
}

pub(super) struct EventPlanner {
    random: StdRng,
    steps: Vec<(Duration, ProgramId, PlannedStep)>,
    /// The rest of the present round of events.
    events: Vec<(ProgramRole, FleetEvent)>,
    next_event: Duration,
    /// The databases that are still to get a new primary in an outage.
    switchovers_in_outages: Vec<(Range<Duration>, ProgramRole)>,
}

impl EventPlanner {
    /// Starts the first programs. Events begin at `from`.
    pub(super) fn new(mut random: StdRng, world: &mut World, from: Duration) -> Self {
        for (role, count) in FLEET {
            for (rank, host) in HOSTS.sample(&mut random, count).into_iter().enumerate() {
                let id = world.programs.len();
                world.programs.push(Program {
                    phase: ProgramPhase::Running,
                    is_primary: rank == 0,
                    is_degraded: role == ProgramRole::Api && rank == 0,
                    ..Program::new(id, role, host)
                });
                world.register(id, role.services());
            }
        }
        let of_outage =
            |outage: &Range<Duration>| [ProgramRole::Db, ProgramRole::Pg].map(|role| (outage.clone(), role));
        let switchovers_in_outages = world.faults.outages.iter().flat_map(of_outage).collect();
        Self { random, steps: Vec::new(), events: Vec::new(), next_event: from, switchovers_in_outages }
    }

    /// Applies the steps that are due, and returns their descriptions.
    pub(super) fn advance(&mut self, world: &mut World) -> Vec<String> {
        if world.now >= self.next_event {
            self.next_event = world.now + seconds(&mut self.random, 1..2);
            self.begin_switchovers_in_outage(world);
            self.begin_event(world);
        }
        let due: Vec<_> = self.steps.extract_if(.., |(at, ..)| *at <= world.now).collect();
        let mut descriptions = Vec::new();
        for (_, id, step) in due {
            let Program { role, endpoint, host, .. } = world.programs[id];
            descriptions.push(format!("{role:?} {endpoint} on host {host}: {step:?}"));
            self.apply(world, id, step);
        }
        descriptions
    }

    fn begin_switchovers_in_outage(&mut self, world: &World) {
        for (outage, role) in mem::take(&mut self.switchovers_in_outages) {
            let free = self.free_programs(world, role, true);
            if outage.contains(&world.now) && free.len() == 2 {
                self.switch_over(world, &free, false);
                self.steps.extend(free.into_iter().map(|id| (outage.end, id, PlannedStep::Rest)));
            } else {
                self.switchovers_in_outages.push((outage, role));
            }
        }
    }

    /// The programs that no event occupies, on the hosts with power or on those without.
    fn free_programs(&self, world: &World, role: ProgramRole, has_power: bool) -> Vec<ProgramId> {
        let is_free = |(id, program): &(ProgramId, &Program)| {
            let is_busy = self.steps.iter().any(|(_, busy, _)| busy == id);
            program.phase == ProgramPhase::Running && world.has_power(program.host) == has_power && !is_busy
        };
        world.programs_of(role).filter(is_free).map(|(id, _)| id).collect()
    }

    /// Plans the steps of the next event, if a program is free for it.
    fn begin_event(&mut self, world: &World) {
        use PlannedStep::{Enter, Flap, StartStranger, StartSuccessor, Vanish};
        if self.events.is_empty() {
            self.events = EVENTS.to_vec();
            self.events.shuffle(&mut self.random);
        }
        let (role, event) = self.events.pop().unwrap();
        let free = self.free_programs(world, role, !matches!(event, FleetEvent::Rescheduling));
        let Some(&id) = free.choose(&mut self.random) else { return };
        match event {
            FleetEvent::Interruption(phase) => self.interrupt(world, id, phase),
            FleetEvent::Deploy => {
                self.plan(world, id, 0..1, Enter(ProgramPhase::Draining));
                self.plan(world, id, 2..4, Enter(ProgramPhase::Stopped));
                self.plan(world, id, 4..5, StartSuccessor);
            }
            FleetEvent::Eviction => {
                let host = if self.random.random() { world.programs[id].host } else { self.running_host(world) };
                self.plan(world, id, 0..1, Vanish);
                self.plan(world, id, 2..10, StartSuccessor);
                self.plan(world, id, 10..20, StartStranger(host));
            }
            FleetEvent::Rescheduling => {
                let host = self.running_host(world);
                self.plan(world, id, 0..1, Enter(ProgramPhase::Stopped));
                self.plan(world, id, 1..3, StartSuccessor);
                self.plan(world, id, 1..3, StartStranger(host));
            }
            FleetEvent::Switchover => self.switch_over(world, &free, false),
            FleetEvent::Failover => self.switch_over(world, &free, true),
            FleetEvent::Flapping => self.plan(world, id, 0..1, Flap),
            FleetEvent::SharedFailure => {
                for other in free.into_iter().filter(|other| *other != id) {
                    self.interrupt(world, other, ProgramPhase::Unhealthy);
                }
            }
        }
    }

    /// Has a program run again after some time in that phase.
    fn interrupt(&mut self, world: &World, id: ProgramId, phase: ProgramPhase) {
        self.plan(world, id, 0..1, PlannedStep::Enter(phase));
        self.plan(world, id, 12..25, PlannedStep::Enter(ProgramPhase::Running));
    }

    fn switch_over(&mut self, world: &World, free: &[ProgramId], has_crashed: bool) {
        let &[one, other] = free else { return };
        let (primary, standby) = if world.programs[one].is_primary { (one, other) } else { (other, one) };
        if has_crashed {
            self.interrupt(world, primary, ProgramPhase::Crashed);
        }
        self.plan(world, primary, 1..2, PlannedStep::SetPrimary(false));
        self.plan(world, standby, 2..4, PlannedStep::SetPrimary(true));
        self.plan(world, standby, 8..15, PlannedStep::Rest);
    }

    fn apply(&mut self, world: &mut World, id: ProgramId, step: PlannedStep) {
        let program = &mut world.programs[id];
        match step {
            PlannedStep::Enter(phase) => enter(world, id, phase),
            PlannedStep::SetPrimary(is_primary) => {
                program.is_primary = is_primary;
                if program.role == ProgramRole::Db && program.is_listening() {
                    world.register(id, &["db"]);
                }
            }
            PlannedStep::Flap => world.calls[program.host].queue.push_back(AgentCall::Flap(program.service_id("db"))),
            PlannedStep::Rest => {}
            PlannedStep::Vanish => program.phase = ProgramPhase::Stopped,
            PlannedStep::StartSuccessor => self.start_successor(world, id),
            PlannedStep::StartStranger(host) => {
                let endpoint = program.endpoint;
                let stranger = world.programs.len();
                let job = Program::new(stranger, ProgramRole::Job, host);
                world.programs.push(Program { endpoint, phase: ProgramPhase::Unannounced, ..job });
                self.plan(world, stranger, 0..4, PlannedStep::Enter(ProgramPhase::Running));
                self.plan(world, stranger, 20..30, PlannedStep::Enter(ProgramPhase::Stopped));
            }
        }
    }

    fn start_successor(&mut self, world: &mut World, former: ProgramId) {
        let Program { role, number, is_primary, is_degraded, .. } = world.programs[former];
        let id = world.programs.len();
        let mut program = Program { is_primary, is_degraded, ..Program::new(id, role, self.running_host(world)) };
        if role == ProgramRole::Db {
            program.number = number;
        }
        // Such a program registers once it listens.
        if role == ProgramRole::Api && !is_degraded && self.random.random() {
            program.starts_passing = true;
            program.phase = ProgramPhase::Running;
        }
        world.programs.push(program);
        world.register(id, role.services());
        let start_time = if role == ProgramRole::Web { 0..12 } else { 0..2 };
        self.plan(world, id, start_time, PlannedStep::Enter(ProgramPhase::Running));
    }

    /// A random host, with power if any has it.
    fn running_host(&mut self, world: &World) -> Host {
        HOSTS.filter(|host| world.has_power(*host)).choose(&mut self.random).unwrap_or(HOSTS.end - 1)
    }

    /// Plans a step within that many seconds from now.
    fn plan(&mut self, world: &World, id: ProgramId, delay: Range<u64>, step: PlannedStep) {
        let at = world.now + seconds(&mut self.random, delay);
        self.steps.push((at, id, step));
    }
}

fn enter(world: &mut World, id: ProgramId, phase: ProgramPhase) {
    use ProgramPhase::{Crashed, Draining, InMaintenance, Running, Stopped, Unannounced};
    let Program { role, phase: before, .. } = world.programs[id];
    world.programs[id].phase = phase;
    match (before, phase) {
        (_, Stopped) => world.call(id, AgentCall::Deregister),
        (Crashed | Unannounced, Running) => world.register(id, &role.services()[..1]),
        (Draining, _) | (_, Draining) => world.call(id, |service| AgentCall::Drain(service, phase == Draining)),
        (InMaintenance, _) | (_, InMaintenance) => {
            world.call(id, |service| AgentCall::Maintenance(service, phase == InMaintenance));
        }
        _ => {}
    }
}
