//! Plan of the faults in a simulation, drawn from the seed before it begins.
//!
//! Pure: a plan is a list of faults with their start and end. `cluster` applies them.

use std::time::Duration;

use rand::{
    Rng, RngExt,
    seq::{IndexedRandom, SliceRandom},
};
use usher_raft::simulated::DiskHealth;

use super::{Bug, closed_cluster::MissingGuard};

/// Number of a host: servers first, then clients.
pub(super) type Host = usize;

/// A fault.
#[derive(Clone, Debug, PartialEq)]
pub(super) enum Fault {
    /// The process ends at once: its connections close, and unsynced data is lost. It restarts at the fault's end.
    Kill(Host),
    /// The machine loses power: as `Kill`, but its connections do not close.
    PowerLoss(Host),
    /// The agent leaves the cluster and stops. It restarts at the fault's end.
    Leave(Host),
    /// The agent stops without leaving, as on SIGTERM. It restarts at the fault's end.
    Stop(Host),
    /// The host shuts down in order. It boots at the fault's end.
    Shutdown(Host),
    /// The host's application does not run.
    Death(Host),
    /// The host's application has another tag.
    Demotion(Host),
    /// Network partition between these hosts and the others. Streams continue afterwards.
    Split(Vec<Host>),
    /// Partition in one direction only. Bytes sent in the meantime are lost, and with them their streams.
    OneWay(Host, Host),
    /// A firewall drops the packets from the first hosts to the second: those of one port, or all.
    Firewall(Vec<Host>, Vec<Host>, Option<u16>),
    /// A firewall rejects all packets from the first hosts to the second.
    Reject(Vec<Host>, Vec<Host>),
    /// The service of the host's agent is in maintenance.
    Maintenance(Host),
    /// Share of datagrams lost.
    Loss(f64),
    Delay(Duration),
    /// Maximum time of a sync on the host's disk.
    SlowDisk(Host, Duration),
    /// The host's clock jumps ahead, as after a suspended machine resumes.
    ClockJump(Host, Duration),
    /// The host's disk is full, or its syncs fail.
    Disk(Host, DiskHealth),
    /// The host is reinstalled: same name and address, empty disk. It starts at the fault's end.
    Wipe(Host, RestartFlags),
    /// The first host, a server, gets a copy of all data of the second. It starts at the fault's end.
    Clone(Host, Host),
    /// All servers stop and recover by `peers.json`. They start after the fault's end, in any order.
    Recover,
    /// The host's data is backed up at the start and restored at the end.
    SetBack(Host),
    /// The host's data moves to another machine with another address, which starts at the fault's end.
    Move(Host),
    /// All servers stop and get other addresses. They start after the fault's end, in any order.
    Renumber,
    /// All servers stop and get each other's addresses, as containers do. They start after the fault's end, in any order.
    Exchange,
    /// The host restarts without a guard of its closed cluster, and with it at the fault's end.
    ForgetGuard(Host, MissingGuard),
}

/// Flags with which an operator restarts a host.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum RestartFlags {
    /// As before.
    Same,
    /// With `-bootstrap-expect=1`, as if it were the only server.
    Alone,
}

impl Fault {
    /// Whether it justifies that members are declared failed.
    pub(super) fn may_look_like_death(&self) -> bool {
        match self {
            Self::Kill(_) | Self::PowerLoss(_) | Self::Leave(_) | Self::Stop(_) | Self::Reject(..) => true,
            Self::Split(_) | Self::OneWay(..) | Self::Firewall(..) | Self::ClockJump(..) => true,
            Self::Wipe(..) | Self::Clone(..) | Self::Recover | Self::Disk(_, DiskHealth::Failing) => true,
            Self::SetBack(_) | Self::Move(_) | Self::Renumber | Self::Exchange | Self::ForgetGuard(..) => true,
            Self::Shutdown(_) => true,
            Self::Loss(rate) => *rate > 0.1,
            Self::Delay(longest) => *longest > Duration::from_millis(200),
            Self::SlowDisk(..) | Self::Disk(..) | Self::Maintenance(_) | Self::Death(_) | Self::Demotion(_) => false,
        }
    }

    /// Whether it can make the bug show.
    pub(super) fn brings_out(&self, bug: Bug) -> bool {
        let ends = matches!(self, Self::Kill(_) | Self::PowerLoss(_) | Self::Recover | Self::Renumber);
        let parts = matches!(self, Self::Split(_) | Self::OneWay(..));
        match bug {
            Bug::AcknowledgeBeforeSync => ends || matches!(self, Self::SlowDisk(..)),
            Bug::ForgetVote => ends || parts,
            Bug::SilentSnapshot => parts,
            Bug::NamesAreKept => matches!(self, Self::Wipe(..) | Self::Move(_)),
            Bug::RecoveryCommitsAll => matches!(self, Self::Recover),
            Bug::CopiesAreTaken => matches!(self, Self::Clone(..)),
            Bug::ConfiguredAddresses => matches!(self, Self::Exchange),
            Bug::OpenServers | Bug::UnsignedLeaves => ends,
            Bug::FormerIndexes => matches!(self, Self::Loss(_)),
            _ => true,
        }
    }
}

/// Whether a drill brings out the bug, whatever came before.
pub(super) fn needs_no_storm(bug: Bug) -> bool {
    matches!(
        bug,
        Bug::SilentRelays
            | Bug::HiddenLag
            | Bug::UnconditionalExpiry
            | Bug::SuspendedTimers
            | Bug::ConfiguredKeyIsIgnored
            | Bug::TornReplacement
    )
}

/// A fault that lasts for the whole plan: for this bug, entries must be in flight when all servers stop.
fn background_fault(bug: Bug) -> Option<Fault> {
    (bug == Bug::RecoveryCommitsAll).then_some(Fault::Delay(Duration::from_millis(200)))
}

/// A fault with its start and end, as time since the simulation began.
#[derive(Clone, Debug, PartialEq)]
pub(super) struct PlannedFault {
    pub(super) from: Duration,
    pub(super) until: Duration,
    pub(super) fault: Fault,
    /// Whether it hits the current leader instead of the planned host.
    pub(super) at_leader: bool,
}

impl PlannedFault {
    /// Redirects it to this server.
    pub(super) fn aim(&mut self, leader: Host) {
        match &mut self.fault {
            Fault::Kill(host)
            | Fault::PowerLoss(host)
            | Fault::Leave(host)
            | Fault::Shutdown(host)
            | Fault::Death(host)
            | Fault::Demotion(host)
            | Fault::Stop(host)
            | Fault::OneWay(host, _)
            | Fault::SlowDisk(host, _)
            | Fault::ClockJump(host, _)
            | Fault::Disk(host, _)
            | Fault::Wipe(host, _)
            | Fault::Clone(host, _)
            | Fault::SetBack(host)
            | Fault::Move(host)
            | Fault::ForgetGuard(host, _) => *host = leader,
            Fault::Split(part) => *part = vec![leader],
            Fault::Loss(_) | Fault::Delay(_) | Fault::Recover | Fault::Renumber | Fault::Exchange => {}
            Fault::Firewall(..) | Fault::Reject(..) | Fault::Maintenance(_) => {}
        }
    }
}

/// Severity of the faults.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum FaultIntensity {
    Heavy,
    /// Up to a tenth of the datagrams lost, small delays, slow disks: no member may be declared failed.
    Light,
    /// The outages of `outages`, one after the other.
    Outages,
}

/// Draws a plan for that many servers and clients between two times. With a bug, it only has faults that can make the
/// bug show.
pub(super) fn plan(
    random: &mut impl Rng,
    intensity: FaultIntensity,
    (servers, clients): (usize, usize),
    (from, until): (Duration, Duration),
    bug: Option<Bug>,
) -> Vec<PlannedFault> {
    let count = random.random_range(6..=16);
    let mut plan: Vec<PlannedFault> = (0..count)
        .map(|_| {
            let start = random.random_range(from..until);
            let end = (start + Duration::from_millis(random.random_range(200..8_000))).min(until);
            let mut candidates = std::iter::repeat_with(|| fault(random, intensity, servers, clients));
            let fault = candidates.find(|fault| bug.is_none_or(|bug| fault.brings_out(bug))).unwrap();
            PlannedFault { from: start, until: end, fault, at_leader: random.random_bool(0.4) }
        })
        .collect();
    plan.extend(bug.and_then(background_fault).map(|fault| PlannedFault { from, until, fault, at_leader: false }));
    plan.sort_by_key(|planned| planned.from);
    plan
}

/// Draws the times in which hosts of a closed cluster lack a guard, one after the other.
pub(super) fn forgotten_guards(
    random: &mut impl Rng,
    (servers, clients): (usize, usize),
    (from, until): (Duration, Duration),
) -> Vec<PlannedFault> {
    let half = (until - from) / 2;
    let mut fault = |start: Duration| {
        let hosts = if random.random_bool(0.7) { servers } else { servers + clients };
        let host = random.random_range(0..hosts);
        let guard = if random.random_bool(0.6) { MissingGuard::AccessControl } else { MissingGuard::Tls };
        let from = start + half.mul_f64(random.random_range(0.0..0.3));
        let until = from + half.mul_f64(random.random_range(0.2..0.7));
        PlannedFault { from, until, fault: Fault::ForgetGuard(host, guard), at_leader: false }
    };
    [from, from + half].map(&mut fault).into()
}

fn fault(random: &mut impl Rng, intensity: FaultIntensity, servers: usize, clients: usize) -> Fault {
    let hosts = servers + clients;
    let kind = match intensity {
        FaultIntensity::Heavy => random.random_range(0..25),
        FaultIntensity::Light | FaultIntensity::Outages => random.random_range(8..11),
    };
    let is_heavy = intensity == FaultIntensity::Heavy;
    // Most faults hit servers, which have more to go wrong.
    let host = if random.random_bool(0.75) { random.random_range(0..servers) } else { random.random_range(0..hosts) };
    match kind {
        0 | 1 => Fault::Kill(host),
        2 => Fault::PowerLoss(host),
        3 | 4 => {
            let mut all: Vec<Host> = (0..hosts).collect();
            all.shuffle(random);
            all.truncate(random.random_range(1..=hosts.div_ceil(2)));
            Fault::Split(all)
        }
        5 => match (0..hosts).filter(|other| *other != host).collect::<Vec<_>>().choose(random) {
            Some(other) => Fault::OneWay(host, *other),
            None => Fault::Kill(host),
        },
        6 | 7 => Fault::ClockJump(host, Duration::from_millis(random.random_range(100..10_000))),
        8 => Fault::Loss(random.random_range(0.01..if is_heavy { 0.4 } else { 0.1 })),
        9 => Fault::Delay(Duration::from_millis(random.random_range(10..if is_heavy { 800 } else { 100 }))),
        10 => Fault::SlowDisk(host, Duration::from_millis(random.random_range(20..if is_heavy { 2_000 } else { 200 }))),
        11 => Fault::Leave(host),
        12 | 13 => Fault::Wipe(host, if random.random_bool(0.3) { RestartFlags::Alone } else { RestartFlags::Same }),
        14 | 15 => Fault::Clone(random.random_range(0..servers), random.random_range(0..servers)),
        16 => Fault::SetBack(host),
        17 | 18 => Fault::Recover,
        19 => Fault::Disk(host, DiskHealth::Full),
        20 => Fault::Move(host),
        21 => Fault::Renumber,
        22 => Fault::Exchange,
        23 => Fault::Disk(host, DiskHealth::Hanging),
        _ => Fault::Disk(host, DiskHealth::Failing),
    }
}

#[cfg(test)]
mod tests {
    use rand::{SeedableRng, rngs::StdRng};

    use super::*;

    fn planned(seed: u64, intensity: FaultIntensity) -> Vec<PlannedFault> {
        let span = (Duration::from_secs(5), Duration::from_secs(30));
        plan(&mut StdRng::seed_from_u64(seed), intensity, (3, 2), span, None)
    }

    #[test]
    fn plans_follow_from_the_seed_and_stay_within_their_time() {
        for seed in 0..200 {
            let plan = planned(seed, FaultIntensity::Heavy);
            assert_eq!(plan, planned(seed, FaultIntensity::Heavy));
            assert!(plan.iter().all(|it| it.from <= it.until && it.until <= Duration::from_secs(30)), "{plan:?}");
        }
        assert_ne!(planned(1, FaultIntensity::Heavy), planned(2, FaultIntensity::Heavy));
    }

    #[test]
    fn a_bug_is_met_with_what_brings_it_out() {
        let span = (Duration::from_secs(5), Duration::from_secs(30));
        let bug = Bug::RecoveryCommitsAll;
        let plans = (0..20)
            .flat_map(|seed| plan(&mut StdRng::seed_from_u64(seed), FaultIntensity::Heavy, (3, 2), span, Some(bug)));
        let (recoveries, others): (Vec<_>, Vec<_>) = plans.map(|it| it.fault).partition(|it| *it == Fault::Recover);
        assert!(recoveries.len() > 100, "{recoveries:?}");
        assert_eq!(others, vec![Fault::Delay(Duration::from_millis(200)); 20]);
    }

    #[test]
    fn light_faults_do_not_look_like_death() {
        assert!(
            (0..200).flat_map(|seed| planned(seed, FaultIntensity::Light)).all(|it| !it.fault.may_look_like_death())
        );
        assert!((0..20).flat_map(|seed| planned(seed, FaultIntensity::Heavy)).any(|it| it.fault.may_look_like_death()));
    }
}
