//! The true state of the fleet. It has nothing of what an agent knows. Pure.

use std::{collections::VecDeque, net::SocketAddr, ops::Range, time::Duration};

use usher_model::ServiceDefinition;

use super::{
    fault_plan::FaultPlan,
    program::{Program, ProgramId, ProgramRole},
};
use crate::faults::{Fault, Host};

pub(super) const SERVERS: Range<Host> = 0..3;
pub(super) const CLIENTS: Range<Host> = 3..8;
/// All of them have programs, and clients that ask their agent.
pub(super) const HOSTS: Range<Host> = 0..8;

/// A request of a program to its agent. It is repeated until the agent has accepted it.
#[derive(Clone, Debug)]
pub(super) enum AgentCall {
    Register(Box<ServiceDefinition>),
    Deregister(String),
    Drain(String, bool),
    Maintenance(String, bool),
    /// Many changes of a TTL check within a second.
    Flap(String),
}

/// The calls of a host's programs that have not returned.
#[derive(Debug, Default)]
pub(super) struct PendingCalls {
    pub(super) queue: VecDeque<AgentCall>,
    /// Whether the agent has not even got some of them.
    pub(super) has_unsent: bool,
}

#[derive(Debug)]
pub(crate) struct World {
    pub(crate) now: Duration,
    /// All that have ever run.
    pub(crate) programs: Vec<Program>,
    pub(super) calls: [PendingCalls; HOSTS.end],
    pub(super) faults: FaultPlan,
}

impl World {
    pub(super) fn new(faults: FaultPlan) -> Self {
        Self { now: Duration::ZERO, programs: Vec::new(), calls: Default::default(), faults }
    }

    pub(crate) fn has_power(&self, host: Host) -> bool {
        !self
            .faults
            .active(self.now)
            .any(|fault| matches!(fault, Fault::PowerLoss(off) | Fault::Shutdown(off) if *off == host))
    }

    /// Whether the network lets a client on one host connect to a program on another.
    pub(crate) fn connects(&self, from: Host, to: Host) -> bool {
        let is_between = |fault: &Fault| match fault {
            Fault::Firewall(senders, receivers, None) => senders.contains(&from) && receivers.contains(&to),
            _ => false,
        };
        from == to || !self.faults.active(self.now).any(is_between)
    }

    /// Whether a program accepts connections.
    pub(crate) fn is_up(&self, program: &Program) -> bool {
        program.is_listening() && self.has_power(program.host)
    }

    /// The program that accepts connections at this address and port.
    pub(crate) fn listener_at(&self, endpoint: SocketAddr) -> Option<&Program> {
        self.programs.iter().find(|program| program.endpoint == endpoint && self.is_up(program))
    }

    /// All programs of a kind that have ever run.
    pub(crate) fn programs_of(&self, role: ProgramRole) -> impl Iterator<Item = (ProgramId, &Program)> {
        self.programs.iter().enumerate().filter(move |(_, program)| program.role == role)
    }

    /// Has a program make a call for each of its services, with the ID of that.
    pub(super) fn call(&mut self, id: ProgramId, call: impl Fn(String) -> AgentCall) {
        let program = &self.programs[id];
        let calls = program.role.services().iter().map(|service| call(program.service_id(service)));
        self.calls[program.host].queue.extend(calls);
    }

    pub(super) fn register(&mut self, id: ProgramId, services: &[&str]) {
        let program = &self.programs[id];
        let calls = services.iter().map(|service| AgentCall::Register(Box::new(program.definition(service))));
        self.calls[program.host].queue.extend(calls);
    }
}
