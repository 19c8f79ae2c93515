//! The rule of docs/outages.md: no agent denies an instance that is healthy, reachable and was known to it, and none
//! returns one that it knows to be dead.

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
    time::Duration,
};

use usher_catalog::{Lookup, knowledge::CatalogStaleness};
use usher_cluster::agent::Agent;
use usher_gossip::membership::MemberStatus;

use crate::{
    board::SimulationBoard,
    faults::{Fault, Host, PlannedFault},
    layout::{name, own_service},
};

/// Time after its start in which an agent lets queries wait.
const STARTING: Duration = Duration::from_secs(2);
/// Deadline for an agent to act on the state of its own instance.
const OWN_DEADLINE: Duration = Duration::from_secs(6);
/// The same for the death of another host. It has to find out first that its copy is old, as a silent connection ends.
const OTHERS_DEADLINE: Duration = Duration::from_secs(20);

/// The hosts that an outage hits one by one.
#[derive(Debug, Default)]
pub(crate) struct OutageVictims {
    /// Those whose instances are dead or out of everybody's reach at some time.
    pub(crate) troubled: BTreeSet<Host>,
    /// Those that reach nobody, and so cannot tell who is dead.
    pub(crate) alone: BTreeSet<Host>,
}

/// The response of DNS for the service of a host.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum InstanceAnswer {
    Returned,
    /// NXDOMAIN.
    Denied,
    /// SERVFAIL.
    Unknown,
}

/// The invariant during one outage and the recovery from it.
pub(crate) struct AvailabilityCheck {
    servers: usize,
    victims: OutageVictims,
    /// The time since which the agent of a host runs.
    running: BTreeMap<Host, Duration>,
    /// The time since which the agent of the first host knows that the instance on the second is dead.
    known_dead: BTreeMap<(Host, Host), Duration>,
}

impl AvailabilityCheck {
    pub(crate) fn new(servers: usize, victims: OutageVictims) -> Self {
        Self { servers, victims, running: BTreeMap::new(), known_dead: BTreeMap::new() }
    }

    /// `Ok` if all agents run, have all members as alive, and return all instances.
    pub(crate) fn is_whole(shared: &SimulationBoard, hosts: usize) -> Result<(), String> {
        let agents = shared.agents();
        for asked in 0..hosts {
            let agent = agents.get(&asked).ok_or_else(|| format!("host {asked} does not run"))?;
            for host in 0..hosts {
                let (answer, status) = (answer(agent, host), status(agent, host));
                if (answer, status) != (InstanceAnswer::Returned, Some(MemberStatus::Alive)) {
                    return Err(format!("host {asked} has host {host} as {status:?}, and its instance as {answer:?}"));
                }
            }
        }
        Ok(())
    }

    /// Asks all running agents for the services of all hosts, while the `active` faults last.
    pub(crate) fn look(&mut self, shared: &SimulationBoard, hosts: usize, active: &[PlannedFault]) -> Vec<String> {
        let (agents, now) = (shared.agents(), shared.now());
        self.running = agents.keys().map(|host| (*host, self.running.get(host).copied().unwrap_or(now))).collect();
        let (before, mut violations) = (std::mem::take(&mut self.known_dead), Vec::new());
        for (asked, agent, host) in agents.iter().flat_map(|(asked, it)| (0..hosts).map(move |host| (*asked, it, host)))
        {
            if self.knows_dead(asked, agent, host, active) {
                self.known_dead.insert((asked, host), before.get(&(asked, host)).copied().unwrap_or(now));
            }
            let is_working = !self.victims.troubled.contains(&host);
            let has_started = now >= self.running[&asked] + STARTING;
            let deadline = if asked == host { OWN_DEADLINE } else { OTHERS_DEADLINE };
            let is_overdue = self.known_dead.get(&(asked, host)).is_some_and(|since| now >= *since + deadline);
            // A server that lacks the newer data of the others asks the leader, or leaves the answer to them.
            let uses_own_data = |it: Arc<CatalogStaleness>| !it.freshness.is_behind() && it.leader_data.is_none();
            let is_behind = agent.is_server() && !agent.catalog().staleness().is_some_and(uses_own_data);
            let wrong = match answer(agent, host) {
                InstanceAnswer::Denied if is_working => "denies the working",
                InstanceAnswer::Unknown if is_working && has_started && !is_behind => "has forgotten the working",
                InstanceAnswer::Returned if is_overdue => "returns the dead",
                _ => continue,
            };
            violations.push(format!("availability: host {asked} {wrong} instance of host {host}"));
        }
        violations
    }

    fn knows_dead(&self, asked: Host, agent: &Agent, host: Host, active: &[PlannedFault]) -> bool {
        let is_active = |fault: Fault| active.iter().any(|it| it.fault == fault);
        // Servers that lose nearly all hosts cannot tell either.
        let can_tell = asked >= self.servers && !self.victims.alone.contains(&asked);
        asked == host && is_active(Fault::Maintenance(host))
            || can_tell && is_active(Fault::PowerLoss(host)) && status(agent, host) == Some(MemberStatus::Failed)
    }
}

pub(super) fn answer(agent: &Agent, host: Host) -> InstanceAnswer {
    let (state, service) = (agent.catalog().known(Duration::MAX), own_service(&name(host)));
    match state.service_entry(&service) {
        Lookup::Found(entry) if !entry.non_critical().is_empty() => InstanceAnswer::Returned,
        Lookup::Found(_) | Lookup::Absent if !state.may_lack_instances(&service) => InstanceAnswer::Denied,
        _ => InstanceAnswer::Unknown,
    }
}

fn status(agent: &Agent, host: Host) -> Option<MemberStatus> {
    agent.pools().members_lan().iter().find(|member| member.name == name(host)).map(|member| member.status)
}
