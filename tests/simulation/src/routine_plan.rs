//! The faults of one routine operation, and what may be expected of the answers meanwhile. Pure.

use std::{collections::BTreeMap, ops::Range, time::Duration};

use rand::{Rng, RngExt, seq::SliceRandom};

use super::{
    Bug, ClusterSetup,
    application::TTL,
    faults::{Fault, Host, PlannedFault, RestartFlags},
    invariants::{availability::OutageVictims, truth::routine::MistakeBounds},
};

/// Time in which an agent announces its stop and ends.
const STOPPING: Duration = Duration::from_secs(2);
/// The default of `restart_grace`.
const GRACE: Duration = Duration::from_secs(20);
/// Time in which a host's word reaches all others.
const SPREADING: Duration = Duration::from_secs(3);
/// Time in which gossip finds a dead agent, and all others know of it.
const DETECTION: Duration = Duration::from_secs(10);
/// Time in which agents notice an outage, and turn to gossip.
const NOTICING: Duration = Duration::from_secs(15);
/// Further time in which an agent finds that only its server port is closed, and the leader acts on that.
const HALF_DEAD_NOTICING: Duration = Duration::from_secs(12);
/// Duration of the operations that have to outlast all bounds.
const LASTING: Duration = Duration::from_secs(50);
/// Time after the hosts have left at which the snapshot is restored.
pub(super) const BEFORE_RESTORE: Duration = Duration::from_secs(6);
const SERVER_PORT: u16 = 8300;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum RoutineOperation {
    /// Some client agents restart together.
    Restart,
    /// All agents restart one by one.
    RollingUpgrade,
    /// Most agents are stopped for good. In the end new hosts take their places.
    ScaleInAndOut,
    RejectingFirewall,
    /// A host gets another address.
    Move,
    /// Most hosts leave, and a snapshot that has them is restored.
    Restore,
    /// An application dies, and its agent is killed every few seconds.
    CrashLoop,
    /// An application dies, and its agent ends at each start before it has reached a server.
    FailedStarts,
    /// A host loses power for some seconds, and its application does not start again.
    Reboot,
    /// Some hosts shut down in order.
    Shutdown,
    /// An application gets another tag, and its agent restarts later.
    RestartAfterDemotion,
}

/// The outage in which an operation takes place.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum RoutineOutage {
    None,
    /// Client agents and servers are cut off from each other.
    Cut,
    ClosedServerPort,
    DeadServers,
}

/// One operation, with times from its start.
#[derive(Debug)]
pub(super) struct OperationPlan {
    pub(super) operation: RoutineOperation,
    pub(super) outage: RoutineOutage,
    pub(super) faults: Vec<PlannedFault>,
    pub(super) victims: OutageVictims,
    pub(super) bounds: MistakeBounds,
    /// Whether the session of a host exists in the end. For the other hosts that is open.
    pub(super) sessions: BTreeMap<Host, bool>,
    pub(super) duration: Duration,
}

/// Consecutive seeds have all operations. With a bug, it is one that makes the bug show.
fn draw_kinds(seed: u64, random: &mut impl Rng) -> (RoutineOperation, RoutineOutage) {
    use RoutineOperation::*;
    use RoutineOutage::{ClosedServerPort, Cut, DeadServers};
    let outages = [RoutineOutage::None, RoutineOutage::None, Cut, ClosedServerPort, DeadServers];
    let operations = [
        RollingUpgrade,
        Restart,
        ScaleInAndOut,
        RejectingFirewall,
        Move,
        Restore,
        CrashLoop,
        FailedStarts,
        Reboot,
        Shutdown,
        RestartAfterDemotion,
    ];
    // Each round begins with another one, so that all meet every setup.
    let turn = seed as usize + seed as usize / operations.len();
    match Bug::sought() {
        Some(Bug::RefusalsAreBelieved) => (RejectingFirewall, RoutineOutage::None),
        Some(Bug::StartsRenewTheGrace) => (FailedStarts, RoutineOutage::None),
        Some(Bug::StartsRenewResults) => (CrashLoop, RoutineOutage::None),
        Some(Bug::SessionsOutlastBoots) => (Reboot, RoutineOutage::None),
        Some(Bug::RestartsForgetChanges) => (RestartAfterDemotion, DeadServers),
        Some(_) => (ScaleInAndOut, RoutineOutage::None),
        None => (operations[turn % operations.len()], outages[random.random_range(0..outages.len())]),
    }
}

fn milliseconds(random: &mut impl Rng, range: Range<u64>) -> Duration {
    Duration::from_millis(random.random_range(range))
}

impl OperationPlan {
    pub(super) fn draw(random: &mut impl Rng, setup: &ClusterSetup) -> Self {
        let (operation, outage) = draw_kinds(setup.seed, random);
        let servers: Vec<Host> = (0..setup.servers).collect();
        let mut clients: Vec<Host> = (setup.servers..setup.servers + setup.clients).collect();
        clients.shuffle(random);
        let mut plan = Self {
            operation,
            outage,
            faults: Vec::new(),
            victims: OutageVictims::default(),
            bounds: MistakeBounds { former_tag: SPREADING + STOPPING, ..MistakeBounds::default() },
            sessions: servers.iter().chain(&clients).map(|host| (*host, true)).collect(),
            duration: Duration::from_secs(20),
        };
        plan.add_operation(random, &servers, &clients, setup.is_closed);
        plan.add_outage(&servers, &clients);
        plan.faults.sort_by_key(|planned| planned.from);
        plan
    }

    fn add_operation(&mut self, random: &mut impl Rng, servers: &[Host], clients: &[Host], is_closed: bool) {
        let has_outage = self.outage != RoutineOutage::None;
        let is_half_dead = self.outage == RoutineOutage::ClosedServerPort;
        let first = milliseconds(random, 0..if has_outage { 8_000 } else { 100 });
        let (last, victim) = (first + LASTING, clients[0]);
        match self.operation {
            RoutineOperation::Restart => {
                for host in &clients[..random.random_range(1..=clients.len())] {
                    self.add(Fault::Stop(*host), first, first + STOPPING + milliseconds(random, 200..12_000));
                }
            }
            RoutineOperation::RollingUpgrade => {
                let running_servers = if self.outage == RoutineOutage::DeadServers { &[] } else { servers };
                for (turn, host) in (0..).zip(running_servers.iter().chain(clients)) {
                    let from = first + Duration::from_secs(5) * turn;
                    self.add(Fault::Stop(*host), from, from + Duration::from_secs(3));
                }
            }
            RoutineOperation::ScaleInAndOut => {
                for host in &clients[1..] {
                    self.add(Fault::Stop(*host), first, last);
                    self.add(Fault::Wipe(*host, RestartFlags::Same), first + STOPPING, last);
                    self.add_death(*host, first, GRACE + DETECTION + SPREADING);
                    self.sessions.remove(host);
                }
            }
            RoutineOperation::RejectingFirewall => {
                self.add(Fault::Reject(servers.to_vec(), clients.to_vec()), first, LASTING);
            }
            RoutineOperation::Move => {
                self.add(Fault::Stop(victim), first, first + STOPPING * 2);
                self.add(Fault::Move(victim), first + STOPPING, first + STOPPING * 2);
                self.victims.troubled.insert(victim);
                self.duration = LASTING;
                self.bounds.former_address = STOPPING + DETECTION;
                // Only the agent's token proves its new address.
                if is_closed && has_outage {
                    (self.bounds.former_address, self.bounds.denied) = (GRACE + DETECTION, LASTING);
                    self.sessions.remove(&victim);
                }
            }
            RoutineOperation::Restore => {
                for host in &clients[1..] {
                    self.add(Fault::Leave(*host), Duration::ZERO, LASTING);
                    self.add_death(*host, Duration::ZERO, DETECTION);
                    self.sessions.remove(host);
                }
                self.bounds.allows_relapse = true;
            }
            RoutineOperation::CrashLoop => {
                // The first restart extends the TTL.
                self.add_death(victim, first, 2 * TTL + SPREADING);
                // None of its processes may come up then.
                self.sessions.retain(|host, _| *host != victim || !is_half_dead);
                self.add_kills(victim, first..last, || {
                    (milliseconds(random, 2_000..9_000), Duration::from_millis(250))
                });
            }
            RoutineOperation::FailedStarts => {
                self.add_death(victim, first, GRACE + DETECTION);
                self.add(Fault::Stop(victim), first, first + STOPPING);
                self.add(Fault::Firewall(vec![victim], servers.to_vec(), Some(SERVER_PORT)), first + STOPPING, last);
                let cycle = || (milliseconds(random, 300..900), milliseconds(random, 250..1_000));
                self.add_kills(victim, first + STOPPING..last, cycle);
                self.sessions.remove(&victim);
                self.sessions.extend((!has_outage).then_some((victim, false)));
            }
            RoutineOperation::Reboot => {
                self.add_death(victim, first, DETECTION);
                self.add(Fault::PowerLoss(victim), first, first + milliseconds(random, 1_000..15_000));
                self.sessions.insert(victim, false);
            }
            RoutineOperation::Shutdown => {
                for host in &clients[..random.random_range(1..clients.len())] {
                    self.add_death(*host, first, SPREADING);
                    self.add(Fault::Shutdown(*host), first, first + milliseconds(random, 5_000..50_000));
                    self.sessions.insert(*host, false);
                }
            }
            RoutineOperation::RestartAfterDemotion => {
                self.add(Fault::Demotion(victim), first, last);
                // The leader knows only that the instance has changed, and takes it out.
                self.bounds.denied = if is_half_dead { LASTING } else { Duration::ZERO };
                self.victims.troubled.insert(victim);
                let from = first + TTL + NOTICING;
                self.add(Fault::Stop(victim), from, from + STOPPING + milliseconds(random, 200..12_000));
            }
        }
    }

    /// Adds the outage, which lasts as long as the operation.
    fn add_outage(&mut self, servers: &[Host], clients: &[Host]) {
        let firewall = |port| {
            [(servers, clients), (clients, servers)].map(|(from, to)| Fault::Firewall(from.to_vec(), to.to_vec(), port))
        };
        let faults = match self.outage {
            RoutineOutage::None => return,
            RoutineOutage::Cut => firewall(None).to_vec(),
            RoutineOutage::ClosedServerPort => firewall(Some(SERVER_PORT)).to_vec(),
            RoutineOutage::DeadServers => {
                self.victims.troubled.extend(servers);
                servers.iter().copied().map(Fault::Kill).collect()
            }
        };
        faults.into_iter().for_each(|fault| self.add(fault, Duration::ZERO, self.duration));
        let is_half_dead = self.outage == RoutineOutage::ClosedServerPort;
        let noticing = if is_half_dead { NOTICING + HALF_DEAD_NOTICING } else { NOTICING };
        for bound in [&mut self.bounds.dead, &mut self.bounds.former_address, &mut self.bounds.former_tag] {
            *bound += noticing;
        }
    }

    /// Has an application die until the operation ends. Its instance may be returned for the time of `bound`.
    fn add_death(&mut self, host: Host, from: Duration, bound: Duration) {
        self.add(Fault::Death(host), from, from + LASTING);
        self.victims.troubled.insert(host);
        self.bounds.dead = bound;
    }

    /// Kills an agent again and again. `cycle` draws the time for which it runs, and the pause until its next start.
    fn add_kills(&mut self, host: Host, span: Range<Duration>, mut cycle: impl FnMut() -> (Duration, Duration)) {
        let mut start = span.start;
        loop {
            let (life, pause) = cycle();
            if start + life + pause >= span.end {
                return;
            }
            self.add(Fault::Kill(host), start + life, start + life + pause);
            start += life + pause;
        }
    }

    fn add(&mut self, fault: Fault, from: Duration, until: Duration) {
        self.duration = self.duration.max(until);
        self.faults.push(PlannedFault { from, until, fault, at_leader: false });
    }
}
