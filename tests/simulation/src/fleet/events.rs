//! Draws the events in the fleet, and applies their steps to the world when they are due. Pure.
//!
//! Events of programs, faults of single hosts and outages are drawn independently, so they overlap.

use std::{collections::BTreeSet, net::Ipv4Addr, ops::Range, time::Duration};

use rand::{
    RngExt,
    rngs::StdRng,
    seq::{IndexedRandom, IteratorRandom},
};

use super::{
    program::{CHECK_INTERVAL, Program, ProgramId, ProgramPhase, ProgramRole},
    world::{AgentCall, CLIENTS, HostState, Outage, OutageKind, SERVERS, World},
};
use crate::faults::{Fault, Host, PlannedFault};

/// The number of programs of each kind.
const FLEET: [(ProgramRole, usize); 5] =
    [(ProgramRole::Web, 3), (ProgramRole::Api, 3), (ProgramRole::Db, 2), (ProgramRole::Pg, 2), (ProgramRole::Shop, 4)];
/// Time in which a check notices that its program runs again.
const SOME_RUNS: Duration = Duration::from_secs(6);
const SERVER_PORT: u16 = 8300;

/// A change of one program.
#[derive(Clone, Copy, Debug)]
enum PlannedStep {
    /// It enters a phase, and tells its agent what that needs.
    Enter(ProgramPhase),
    SetPrimary(bool),
    Flap,
    /// It stops, and another program of its kind starts at a new address.
    Replace,
    /// A stranger gets its address, once its services are removed.
    Evict,
}

pub(super) struct EventPlanner {
    random: StdRng,
    steps: Vec<(Duration, ProgramId, PlannedStep)>,
    /// The programs whose services an agent may have lost. A removed service does not outlast its agent, and returns only if its
    /// check has passed beside the program's other service, and passes again within a minute.
    unsure: BTreeSet<ProgramId>,
    next_event: Duration,
    next_host_fault: Duration,
    next_outage: Duration,
}

impl EventPlanner {
    /// Starts the first programs. Events begin at `from`.
    pub(super) fn new(random: StdRng, world: &mut World, from: Duration) -> Self {
        let mut planner = Self {
            random,
            steps: Vec::new(),
            unsure: BTreeSet::new(),
            next_event: from,
            next_host_fault: from,
            next_outage: from,
        };
        planner.next_outage = from + planner.seconds(10..40);
        for (role, count) in FLEET {
            let hosts = CLIENTS.sample(&mut planner.random, count);
            for (rank, host) in hosts.into_iter().enumerate() {
                let id = add_program(world, role, host);
                let program = &mut world.programs[id];
                program.is_primary = rank == 0;
                program.is_degraded = role == ProgramRole::Api && rank == 0;
                world.set_phase(id, ProgramPhase::Running);
                world.register(id, role.services());
            }
        }
        planner
    }

    /// Begins the events that are due. Returns their faults of hosts and network.
    pub(super) fn draw(&mut self, world: &mut World) -> Vec<PlannedFault> {
        let mut faults = Vec::new();
        if world.now >= self.next_event {
            self.next_event = world.now + self.seconds(1..6);
            self.draw_program_event(world);
        }
        if world.now >= self.next_outage {
            faults = self.draw_outage(world);
        } else if world.now >= self.next_host_fault {
            faults.extend(self.draw_host_fault(world));
        }
        faults
    }

    /// Applies the steps that are due, and returns their descriptions. `is_registered` tells whether the agent of a program
    /// may have one of its services.
    pub(super) fn advance(&mut self, world: &mut World, is_registered: impl Fn(&Program) -> bool) -> Vec<String> {
        let due: Vec<_> = self.steps.extract_if(.., |(at, ..)| *at <= world.now).collect();
        let mut descriptions = Vec::new();
        for (_, id, step) in due {
            let program = &world.programs[id];
            let has_calls = !world.hosts[program.host].calls.is_empty();
            if matches!(step, PlannedStep::Evict) && (has_calls || is_registered(program)) {
                self.plan(world, id, 1..2, step);
                continue;
            }
            descriptions.push(format!("{:?} {} on host {}: {step:?}", program.role, program.address, program.host));
            self.apply(world, id, step);
        }
        self.register_lost_services(world);
        descriptions
    }

    fn register_lost_services(&mut self, world: &mut World) {
        for id in 0..world.programs.len() {
            let program = &world.programs[id];
            let HostState { agent_started, disturbed_until, .. } = world.hosts[program.host];
            let runs_checks = agent_started.is_some_and(|at| world.now >= at.max(disturbed_until) + CHECK_INTERVAL);
            let may_be_removed = program.phase != ProgramPhase::Running || world.now < program.changed + SOME_RUNS;
            if program.role == ProgramRole::Web && may_be_removed && !runs_checks {
                self.unsure.insert(id);
            } else if program.phase == ProgramPhase::Running && self.unsure.remove(&id) {
                world.register(id, ProgramRole::Web.services());
            }
        }
    }

    fn apply(&mut self, world: &mut World, id: ProgramId, step: PlannedStep) {
        let Program { role, phase, changed, .. } = world.programs[id];
        if role == ProgramRole::Web && phase == ProgramPhase::Running && world.now < changed + SOME_RUNS {
            self.unsure.insert(id);
        }
        match step {
            PlannedStep::Enter(phase) => enter(world, id, phase),
            PlannedStep::SetPrimary(is_primary) => {
                let program = &mut world.programs[id];
                (program.is_primary, program.changed) = (is_primary, world.now);
                if role == ProgramRole::Db && program.is_listening() {
                    world.register(id, &["db"]);
                }
            }
            PlannedStep::Flap => {
                world.programs[id].changed = world.now;
                world.call(id, &["db"], |program, service| AgentCall::Flap(program.service_id(service)));
            }
            PlannedStep::Replace => {
                enter(world, id, ProgramPhase::Stopped);
                self.deploy_successor(world, id);
            }
            PlannedStep::Evict => {
                let Program { host, address, .. } = world.programs[id];
                world.set_phase(id, ProgramPhase::Stopped);
                let stranger = add_program(world, ProgramRole::Job, host);
                world.programs[stranger].address = address;
                world.set_phase(stranger, ProgramPhase::Unannounced);
                self.plan(world, stranger, 0..4, PlannedStep::Enter(ProgramPhase::Running));
                self.deploy_successor(world, id);
            }
        }
    }

    fn deploy_successor(&mut self, world: &mut World, former: ProgramId) {
        let Program { role, number, is_primary, is_degraded, .. } = world.programs[former];
        let id = add_program(world, role, self.random.random_range(CLIENTS));
        let program = &mut world.programs[id];
        (program.is_primary, program.is_degraded) = (is_primary, is_degraded);
        program.starts_passing = role == ProgramRole::Api && !is_degraded && self.random.random();
        if role == ProgramRole::Db {
            program.number = number;
        }
        // Such a program registers once it listens.
        if program.starts_passing {
            program.phase = ProgramPhase::Running;
        }
        world.register(id, role.services());
        let start_time = if role == ProgramRole::Web { 0..15 } else { 0..2 };
        self.plan(world, id, start_time, PlannedStep::Enter(ProgramPhase::Running));
    }

    fn draw_program_event(&mut self, world: &World) {
        let (role, _) = *FLEET.choose(&mut self.random).unwrap();
        let is_busy = |id| self.steps.iter().any(|(_, busy, _)| *busy == id);
        let idle =
            world.programs_of(role).filter(|(id, program)| program.phase == ProgramPhase::Running && !is_busy(*id));
        let idle: Vec<ProgramId> = idle.map(|(id, _)| id).collect();
        let Some(&id) = idle.choose(&mut self.random) else { return };
        match (role, self.random.random_range(0..10)) {
            (_, 0) => self.interrupt(world, id, ProgramPhase::Crashed),
            (_, 1) => self.interrupt(world, id, ProgramPhase::InMaintenance),
            (ProgramRole::Db, 2) => self.plan(world, id, 0..1, PlannedStep::Flap),
            (ProgramRole::Db, 3) => self.plan(world, id, 0..1, PlannedStep::Replace),
            (ProgramRole::Db | ProgramRole::Pg, kind) if idle.len() == 2 => self.switch_over(world, &idle, kind >= 7),
            (ProgramRole::Db | ProgramRole::Pg, _) => {}
            (_, 2) => self.interrupt(world, id, ProgramPhase::Unhealthy),
            (_, 3) => self.interrupt(world, id, ProgramPhase::Draining),
            (ProgramRole::Shop, 5..) => {
                idle.iter().take(3).for_each(|id| self.interrupt(world, *id, ProgramPhase::Unhealthy))
            }
            (ProgramRole::Web, 6 | 7) => self.interrupt(world, id, ProgramPhase::Crashed),
            (ProgramRole::Web, 8 | 9) => {
                self.plan(world, id, 0..1, PlannedStep::Enter(ProgramPhase::Crashed));
                self.plan(world, id, 8..30, PlannedStep::Evict);
            }
            _ => {
                self.plan(world, id, 0..1, PlannedStep::Enter(ProgramPhase::Draining));
                self.plan(world, id, 1..6, PlannedStep::Replace);
            }
        }
    }

    /// Has a program run again after some time in that phase. A removed service can still return then.
    fn interrupt(&mut self, world: &World, id: ProgramId, phase: ProgramPhase) {
        self.plan(world, id, 0..1, PlannedStep::Enter(phase));
        let length = if world.programs[id].role == ProgramRole::Web { 2..40 } else { 2..70 };
        self.plan(world, id, length, PlannedStep::Enter(ProgramPhase::Running));
    }

    fn switch_over(&mut self, world: &World, pair: &[ProgramId], has_crashed: bool) {
        let (primary, standby) =
            if world.programs[pair[0]].is_primary { (pair[0], pair[1]) } else { (pair[1], pair[0]) };
        if has_crashed {
            self.interrupt(world, primary, ProgramPhase::Crashed);
        }
        self.plan(world, primary, 1..2, PlannedStep::SetPrimary(false));
        self.plan(world, standby, 2..4, PlannedStep::SetPrimary(true));
        // The roles stay for longer than any answer may be wrong.
        self.plan(world, standby, 25..60, PlannedStep::Enter(ProgramPhase::Running));
    }

    fn draw_host_fault(&mut self, world: &mut World) -> Option<PlannedFault> {
        let host = self.random.random_range(0..CLIENTS.end);
        let (from, short, long) = (world.now, self.seconds(3..12), self.seconds(3..40));
        self.next_host_fault = from + short + self.seconds(5..20);
        if !world.is_steady(host) {
            return None;
        }
        let (fault, length) = match self.random.random_range(0..8) {
            0 | 1 => (Fault::Stop(host), short),
            2 => (Fault::Kill(host), short),
            3 | 4 => (Fault::PowerLoss(host), long),
            5 => (Fault::Shutdown(host), long),
            _ => {
                world.hosts[host].disturbed_until = from + short;
                return None;
            }
        };
        self.next_host_fault = self.next_host_fault.max(from + length);
        // Two servers that fail together are an outage.
        let is_allowed = CLIENTS.contains(&host) || world.felt_outage().is_none() && from + length < self.next_outage;
        is_allowed.then_some(PlannedFault { from, until: from + length, fault, at_leader: false })
    }

    fn draw_outage(&mut self, world: &mut World) -> Vec<PlannedFault> {
        let victim = self.random.random_range(CLIENTS);
        let kinds = [
            OutageKind::DeadServers(2),
            OutageKind::DeadServers(3),
            OutageKind::PowerCut,
            OutageKind::Cut,
            OutageKind::ClosedPort,
            OutageKind::ClosedPortAt(victim),
            OutageKind::Isolation(victim),
        ];
        let kind = *kinds.choose(&mut self.random).unwrap();
        let (from, until) = (world.now, world.now + self.seconds(50..80));
        world.outage = Some(Outage { kind, from, until });
        self.next_outage = until + self.seconds(45..70);
        let during = |fault| PlannedFault { from, until, fault, at_leader: false };
        let firewall = |one: Range<Host>, other: Range<Host>, port| {
            let (one, other) = (Vec::from_iter(one), Vec::from_iter(other));
            [Fault::Firewall(one.clone(), other.clone(), port), Fault::Firewall(other, one, port)].map(during).to_vec()
        };
        match kind {
            OutageKind::DeadServers(count) => SERVERS.take(count).map(Fault::Kill).map(during).collect(),
            OutageKind::PowerCut => {
                let mut faults: Vec<_> = (0..CLIENTS.end).map(Fault::PowerLoss).map(during).collect();
                for fault in &mut faults[CLIENTS] {
                    fault.until = from + self.seconds(3..8);
                }
                faults
            }
            OutageKind::Cut => firewall(SERVERS, CLIENTS, None),
            OutageKind::ClosedPort => firewall(SERVERS, CLIENTS, Some(SERVER_PORT)),
            OutageKind::ClosedPortAt(host) => firewall(SERVERS, host..host + 1, Some(SERVER_PORT)),
            OutageKind::Isolation(host) => firewall(0..CLIENTS.end, host..host + 1, None),
        }
    }

    /// Plans a step within that many seconds from now.
    fn plan(&mut self, world: &World, id: ProgramId, seconds: Range<u64>, step: PlannedStep) {
        let at = world.now + self.seconds(seconds);
        self.steps.push((at, id, step));
    }

    fn seconds(&mut self, range: Range<u64>) -> Duration {
        Duration::from_millis(self.random.random_range(range.start * 1000..range.end * 1000))
    }
}

/// Adds a program that is starting, at an address of its own.
fn add_program(world: &mut World, role: ProgramRole, host: Host) -> ProgramId {
    let id = world.programs.len();
    world.programs.push(Program {
        role,
        number: id,
        host,
        address: Ipv4Addr::new(10, 0, u8::try_from(host).unwrap(), u8::try_from(id).unwrap()),
        phase: ProgramPhase::Starting,
        is_primary: false,
        is_degraded: false,
        starts_passing: false,
        is_admitted: false,
        is_reported: false,
        catalog_changed: world.now,
        changed: world.now,
    });
    id
}

fn enter(world: &mut World, id: ProgramId, phase: ProgramPhase) {
    use ProgramPhase::{Crashed, Draining, InMaintenance, Running, Stopped, Unannounced};
    let Program { role, phase: before, .. } = world.programs[id];
    if phase == before {
        return;
    }
    world.set_phase(id, phase);
    let services = role.services();
    match (before, phase) {
        (_, Stopped) => world.call(id, services, |program, service| AgentCall::Deregister(program.service_id(service))),
        (Crashed | Unannounced, Running) => world.register(id, &services[..1]),
        (Draining, _) | (_, Draining) => {
            world.call(id, services, |program, service| {
                AgentCall::Drain(program.service_id(service), phase == Draining)
            });
        }
        (InMaintenance, _) | (_, InMaintenance) => world.call(id, services, |program, service| {
            AgentCall::Maintenance(program.service_id(service), phase == InMaintenance)
        }),
        _ => {}
    }
}
