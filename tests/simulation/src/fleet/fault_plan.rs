//! The outages of a run, and the faults of single hosts before, in and after them. Pure.

use std::{ops::Range, time::Duration};

use rand::{RngExt, rngs::StdRng, seq::SliceRandom};

use super::world::{CLIENTS, HOSTS, SERVERS};
use crate::faults::{Fault, Host, PlannedFault};

const OUTAGES_IN_A_RUN: usize = 2;
const TIME_BEFORE_OUTAGE: Duration = Duration::from_secs(10);
const OUTAGE_TIME: Duration = Duration::from_secs(50);
const TIME_AFTER_OUTAGE: Duration = Duration::from_secs(25);
const SERVER_PORT: u16 = 8300;

#[derive(Clone, Copy, Debug)]
enum OutageKind {
    /// The agents of all servers are killed. The programs on their hosts go on.
    KilledServers,
    /// Two servers lose power.
    LostQuorum,
    /// No client host reaches the servers' RPC port.
    ClosedPort,
    /// One client host reaches nobody.
    Isolation,
    /// Client hosts and servers are cut off from each other.
    Cut,
    /// One client host does not reach the servers' RPC port.
    ClosedPortAtOneHost,
    /// All hosts lose power, and the client hosts boot long before the servers.
    PowerCut,
}

/// Consecutive seeds go through them in this order.
const OUTAGE_KINDS: [OutageKind; 7] = [
    OutageKind::KilledServers,
    OutageKind::LostQuorum,
    OutageKind::ClosedPort,
    OutageKind::Isolation,
    OutageKind::Cut,
    OutageKind::ClosedPortAtOneHost,
    OutageKind::PowerCut,
];

/// The faults of a single host, each with its length in seconds. With `None` its agent lacks the resources to run checks.
type HostFault = (Option<fn(Host) -> Fault>, Range<u64>);
const HOST_FAULTS: [HostFault; 6] = [
    (Some(Fault::Stop), 2..6),
    (Some(Fault::Kill), 2..6),
    (Some(Fault::PowerLoss), 20..30),
    (Some(Fault::PowerLoss), 20..30),
    (Some(Fault::Shutdown), 10..20),
    (None, 3..8),
];

#[derive(Debug, Default)]
pub(super) struct FaultPlan {
    /// In the order of their beginnings.
    pub(super) faults: Vec<PlannedFault>,
    /// The times in which an agent cannot run checks.
    exhaustions: Vec<(Host, Range<Duration>)>,
    pub(super) outages: Vec<Range<Duration>>,
    /// The end of the run.
    pub(super) end: Duration,
}

impl FaultPlan {
    pub(super) fn draw(seed: u64, random: &mut StdRng, from: Duration) -> Self {
        let mut plan = Self { end: from, ..Self::default() };
        let first_kind = usize::try_from(seed).unwrap() % OUTAGE_KINDS.len() * OUTAGES_IN_A_RUN;
        for kind in OUTAGE_KINDS.into_iter().cycle().skip(first_kind).take(OUTAGES_IN_A_RUN) {
            plan.add_outage(kind, random);
        }
        plan.add_host_faults(random, from);
        plan.faults.sort_by_key(|planned| planned.from);
        plan
    }

    pub(super) fn active(&self, now: Duration) -> impl Iterator<Item = &Fault> {
        let active = self.faults.iter().filter(move |planned| (planned.from..planned.until).contains(&now));
        active.map(|planned| &planned.fault)
    }

    pub(super) fn is_exhausted(&self, host: Host, now: Duration) -> bool {
        self.exhaustions.iter().any(|(exhausted, time)| *exhausted == host && time.contains(&now))
    }

    pub(super) fn has_begun_an_outage(&self, now: Duration) -> bool {
        self.outages.iter().any(|outage| now > outage.start)
    }

    fn add_outage(&mut self, kind: OutageKind, random: &mut StdRng) {
        let from = self.end + TIME_BEFORE_OUTAGE;
        let until = from + OUTAGE_TIME;
        self.outages.push(from..until);
        self.end = until + TIME_AFTER_OUTAGE;
        let victim = random.random_range(CLIENTS);
        let faults = match kind {
            OutageKind::KilledServers => SERVERS.map(Fault::Kill).collect(),
            OutageKind::LostQuorum => SERVERS.take(2).map(Fault::PowerLoss).collect(),
            OutageKind::ClosedPort => firewall(SERVERS, CLIENTS, Some(SERVER_PORT)),
            OutageKind::Isolation => firewall(HOSTS, victim..victim + 1, None),
            OutageKind::Cut => firewall(SERVERS, CLIENTS, None),
            OutageKind::ClosedPortAtOneHost => firewall(SERVERS, victim..victim + 1, Some(SERVER_PORT)),
            OutageKind::PowerCut => {
                for host in CLIENTS {
                    self.add(Fault::PowerLoss(host), from..from + seconds(random, 3..8));
                }
                SERVERS.map(Fault::PowerLoss).collect()
            }
        };
        for fault in faults {
            self.add(fault, from..until);
        }
    }

    /// Adds one fault after another, each kind equally often.
    fn add_host_faults(&mut self, random: &mut StdRng, mut from: Duration) {
        let mut kinds = HOST_FAULTS;
        kinds.shuffle(random);
        for (fault, length) in kinds.into_iter().cycle() {
            from += seconds(random, 1..4);
            if from >= self.end {
                return;
            }
            let time = from..from + seconds(random, length);
            from = time.end;
            // A further fault of a server would change the kind of the outage.
            let is_in_outage = self.outages.iter().any(|outage| overlap(outage, &time));
            let host = random.random_range(if is_in_outage { CLIENTS } else { HOSTS });
            match fault {
                Some(_) if self.loses_power(host, &time) => {}
                Some(fault) => self.add(fault(host), time),
                None => self.exhaustions.push((host, time)),
            }
        }
    }

    fn loses_power(&self, host: Host, time: &Range<Duration>) -> bool {
        let mut losses = self.faults.iter().filter(|planned| planned.fault == Fault::PowerLoss(host));
        losses.any(|planned| overlap(&(planned.from..planned.until), time))
    }

    fn add(&mut self, fault: Fault, time: Range<Duration>) {
        self.faults.push(PlannedFault { from: time.start, until: time.end, fault, at_leader: false });
    }
}

fn firewall(one: Range<Host>, other: Range<Host>, port: Option<u16>) -> Vec<Fault> {
    let (one, other) = (Vec::from_iter(one), Vec::from_iter(other));
    vec![Fault::Firewall(one.clone(), other.clone(), port), Fault::Firewall(other, one, port)]
}

/// Whether two times overlap, or one follows the other within a second.
fn overlap(one: &Range<Duration>, other: &Range<Duration>) -> bool {
    one.start.max(other.start) <= one.end.min(other.end) + Duration::from_secs(1)
}

/// A random time in this range of seconds.
pub(super) fn seconds(random: &mut StdRng, range: Range<u64>) -> Duration {
    Duration::from_millis(random.random_range(range.start * 1000..range.end * 1000))
}
