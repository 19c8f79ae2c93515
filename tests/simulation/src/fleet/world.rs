//! The true state of the fleet, and the part of it that each agent can know. Pure.

use std::{collections::VecDeque, net::Ipv4Addr, ops::Range, time::Duration};

use usher_model::ServiceDefinition;

use super::program::{Program, ProgramId, ProgramPhase, ProgramRole, REMOVAL_TIME};
use crate::faults::Host;

pub(crate) const SERVERS: Range<Host> = 0..3;
/// The hosts that have programs.
pub(super) const CLIENTS: Range<Host> = 3..8;
/// Time in which agents notice that an outage has begun or ended, and act on that.
pub(crate) const NOTICING: Duration = Duration::from_secs(15);
/// Time in which an agent that has started or has been disturbed reports on its host, and the others know of that.
const RESUMING: Duration = Duration::from_secs(8);
/// Time in which a change reaches the copy on disk.
const SAVING: Duration = Duration::from_secs(30);

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum OutageKind {
    /// That many servers are down. There is no quorum.
    DeadServers(usize),
    /// All hosts lose power, and the client hosts boot before the servers.
    PowerCut,
    /// Client hosts and servers are cut off from each other.
    Cut,
    /// No client host reaches the servers' RPC port.
    ClosedPort,
    /// This host does not.
    ClosedPortAt(Host),
    /// This host reaches nobody.
    Isolation(Host),
}

#[derive(Clone, Copy, Debug)]
pub(crate) struct Outage {
    pub(crate) kind: OutageKind,
    pub(crate) from: Duration,
    pub(crate) until: Duration,
}

/// The changes of a program that an agent can learn of.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum KnowableChanges {
    Nothing,
    /// Only that it has failed, changed or gone.
    Losses,
    All,
}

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

#[derive(Debug, Default)]
pub(super) struct HostState {
    pub(super) is_powerless: bool,
    /// The start of its agent, if that runs.
    pub(super) agent_started: Option<Duration>,
    /// The end of the last time in which its agent was paused, or could not run checks.
    pub(super) disturbed_until: Duration,
    /// The time up to which the copy of its agent has all changes of the catalog for sure.
    copy_time: Duration,
    /// Whether that copy has a database with the tag of the primary for sure.
    has_primary_tag: bool,
    /// The calls that have not returned.
    pub(super) calls: VecDeque<AgentCall>,
    /// Whether the agent has not even got some of them.
    pub(super) has_waiting_calls: bool,
}

#[derive(Debug, Default)]
pub(crate) struct World {
    pub(crate) now: Duration,
    pub(crate) programs: Vec<Program>,
    pub(super) hosts: [HostState; CLIENTS.end],
    /// The last outage that has begun.
    pub(crate) outage: Option<Outage>,
    /// The last time at which the catalog may have had no database with the tag of the primary.
    lacked_primary: Duration,
}

impl Outage {
    /// Whether the host's agent lacks a working leader in it.
    pub(crate) fn hits(&self, host: Host) -> bool {
        match self.kind {
            OutageKind::DeadServers(_) | OutageKind::PowerCut => true,
            OutageKind::Cut | OutageKind::ClosedPort => CLIENTS.contains(&host),
            OutageKind::ClosedPortAt(victim) | OutageKind::Isolation(victim) => host == victim,
        }
    }

    pub(crate) fn hits_only_one_host(&self) -> bool {
        matches!(self.kind, OutageKind::ClosedPortAt(_) | OutageKind::Isolation(_))
    }

    /// The time that agents need after its beginning and after its end.
    fn noticing(&self) -> Duration {
        match self.kind {
            OutageKind::DeadServers(_) | OutageKind::PowerCut => NOTICING,
            // Silence takes longer to find than a refusal, and members that have failed are seldom tried again.
            _ => 2 * NOTICING,
        }
    }
}

impl World {
    /// The outage that lasts, or whose end the agents may not have noticed.
    pub(crate) fn felt_outage(&self) -> Option<Outage> {
        self.outage.filter(|outage| self.now < outage.until + outage.noticing())
    }

    pub(crate) fn is_in_outage(&self, host: Host) -> bool {
        self.felt_outage().is_some_and(|outage| outage.hits(host))
    }

    pub(crate) fn has_power(&self, host: Host) -> bool {
        !self.hosts[host].is_powerless
    }

    pub(crate) fn agent_started(&self, host: Host) -> Option<Duration> {
        self.hosts[host].agent_started
    }

    /// Whether the host's agent has been working for some time.
    pub(crate) fn is_steady(&self, host: Host) -> bool {
        let HostState { agent_started, disturbed_until, .. } = self.hosts[host];
        agent_started.is_some_and(|started| self.now >= started.max(disturbed_until) + RESUMING)
    }

    /// Whether one of the two hosts reaches nobody, and the other may take it for dead.
    pub(crate) fn is_isolated_from(&self, one: Host, other: Host) -> bool {
        let kind = self.felt_outage().map(|outage| outage.kind);
        one != other && [one, other].into_iter().any(|host| kind == Some(OutageKind::Isolation(host)))
    }

    /// The changes of a program that the agent of the `asked` host can have learnt of by now.
    pub(crate) fn knowledge(&self, asked: Host, program: &Program) -> KnowableChanges {
        let host = program.host;
        if !self.is_steady(asked) || self.has_power(host) && !self.is_steady(host) {
            return KnowableChanges::Nothing;
        }
        let Some(outage) = self.felt_outage() else { return KnowableChanges::All };
        if !outage.hits(asked) && !outage.hits(host) {
            return KnowableChanges::All;
        }
        let is_noticed = (outage.from + outage.noticing()..outage.until).contains(&self.now);
        if !is_noticed || self.is_isolated_from(asked, host) || self.has_old_copy(asked, program) {
            return KnowableChanges::Nothing;
        }
        match (outage.hits(asked), outage.hits(host)) {
            _ if asked == host => KnowableChanges::All,
            // Only servers admit an address.
            (true, true) if !program.is_admitted => KnowableChanges::Losses,
            (true, true) => KnowableChanges::All,
            (false, _) if outage.kind != OutageKind::Cut => KnowableChanges::Losses,
            // Hosts that have a leader gossip no changes.
            _ => KnowableChanges::Nothing,
        }
    }

    /// Whether the agent of the `asked` host has started without a leader, from a copy that may lack a change of the program.
    /// Hosts do not gossip what the catalog has.
    pub(crate) fn has_old_copy(&self, asked: Host, program: &Program) -> bool {
        let HostState { agent_started, copy_time, .. } = self.hosts[asked];
        let is_late = |outage: Outage| outage.hits(asked) && agent_started.is_none_or(|at| at + RESUMING > outage.from);
        self.felt_outage().is_some_and(is_late) && copy_time < program.catalog_changed
    }

    /// Whether the agent of the `asked` host can read the tag of the primary in the record of a program's host. It recognizes only
    /// tags that its copy has.
    pub(crate) fn can_read_primary_tag(&self, asked: Host, program: &Program) -> bool {
        asked == program.host || !self.is_in_outage(asked) || self.hosts[asked].has_primary_tag
    }

    /// Whether a program's agent has started with a leader, while that of the `asked` host may have none. It gossips no changes,
    /// so its host returns as the copy has it.
    pub(crate) fn has_missed_start(&self, asked: Host, program: &Program) -> bool {
        let started = self.agent_started(program.host);
        let has_leader =
            |outage: Outage, at| at >= outage.from && (at + RESUMING >= outage.until || !outage.hits(program.host));
        self.is_in_outage(asked) && self.outage.zip(started).is_some_and(|(outage, at)| has_leader(outage, at))
    }

    /// All programs of a kind that have ever run.
    pub(crate) fn programs_of(&self, role: ProgramRole) -> impl Iterator<Item = (ProgramId, &Program)> + Clone {
        self.programs.iter().enumerate().filter(move |(_, program)| program.role == role)
    }

    /// The last program that has got this address.
    pub(crate) fn holder_of(&self, address: Ipv4Addr) -> &Program {
        self.programs.iter().rfind(|program| program.address == address).unwrap()
    }

    /// Follows which changes have reached the catalog. A host whose agent is away may have been marked as failed.
    pub(super) fn follow_reports(&mut self) {
        let now = self.now;
        for id in 0..self.programs.len() {
            let Program { host, changed, is_reported, .. } = self.programs[id];
            let has_settled = now >= changed + RESUMING;
            let is_reported = has_settled && if self.is_in_outage(host) { is_reported } else { self.is_steady(host) };
            let program = &mut self.programs[id];
            program.is_reported = is_reported;
            if self.outage.is_some_and(|outage| outage.hits(host) && now < outage.until) {
                continue;
            }
            if !is_reported {
                program.catalog_changed = now;
            }
            let may_be_removed = program.may_be_removed() && now >= changed + REMOVAL_TIME;
            program.is_admitted = (program.is_admitted || is_reported) && !may_be_removed;
        }
        let is_primary = |it: &Program| it.is_primary && it.is_reported && it.is_listening();
        let has_primary = self.programs_of(ProgramRole::Db).any(|(_, program)| is_primary(program));
        if !has_primary && self.felt_outage().is_none() {
            self.lacked_primary = now;
        }
        for host in 0..CLIENTS.end {
            if self.is_steady(host) && !self.is_in_outage(host) {
                self.hosts[host].copy_time = now;
                self.hosts[host].has_primary_tag = has_primary;
            }
        }
    }

    pub(super) fn end_agent(&mut self, host: Host) {
        let state = &mut self.hosts[host];
        if state.agent_started.take().is_some() {
            state.copy_time = state.copy_time.min(self.now.saturating_sub(SAVING));
            state.has_primary_tag &= self.lacked_primary < state.copy_time;
        }
    }

    pub(super) fn set_phase(&mut self, id: ProgramId, phase: ProgramPhase) {
        let program = &mut self.programs[id];
        (program.phase, program.changed) = (phase, self.now);
    }

    pub(super) fn set_power(&mut self, host: Host, has_power: bool) {
        if self.has_power(host) == has_power {
            return;
        }
        self.hosts[host].is_powerless = !has_power;
        for program in self.programs.iter_mut().filter(|program| program.host == host && program.is_listening()) {
            program.changed = self.now;
        }
    }

    /// Has a program make a call for each of these services.
    pub(super) fn call(&mut self, id: ProgramId, services: &[&str], call: impl Fn(&Program, &str) -> AgentCall) {
        let program = &self.programs[id];
        self.hosts[program.host].calls.extend(services.iter().map(|service| call(program, service)));
    }

    pub(super) fn register(&mut self, id: ProgramId, services: &[&str]) {
        self.call(id, services, |program, service| AgentCall::Register(Box::new(program.definition(service))));
    }
}
