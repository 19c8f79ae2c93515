//! The rule for hosts or leases that are lost together: the observer doubts its own view, and marks none of them. Pure.
//!
//! Silence and refusal weigh the same, since a firewall causes either. A host that has announced its stop is no evidence.
//!
//! ```text
//!   Watching ─ nearly all are lost ─► Holding ─ most respond, for a while ─► Watching
//!                                        └─ the time is over ─► Expired ─ most respond, or are marked ─► Watching
//! ```

use std::{collections::BTreeSet, time::Duration};

use tokio::time::Instant;
use usher_gossip::{ProbeResult, membership::Member};

use super::roll_call::RollCall;

/// Time for which the leader goes on holding back when most hosts respond again. Gossip has all of them back by then.
const SETTLING_TIME: Duration = Duration::from_secs(10);

/// When the leader holds back.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct HoldBackOptions {
    /// Percentage of the hosts of client agents that have to be silent.
    pub percent: usize,
    /// Number of them that have to be silent.
    pub min_hosts: usize,
    /// Longest time of holding back; zero for none at all.
    pub max_time: Duration,
}

impl Default for HoldBackOptions {
    fn default() -> Self {
        Self { percent: 75, min_hosts: 3, max_time: Duration::from_secs(30 * 60) }
    }
}

impl HoldBackOptions {
    /// Whether `some` are nearly all of `hosts`.
    pub(crate) fn is_nearly_all(&self, some: usize, hosts: usize) -> bool {
        !self.max_time.is_zero() && some >= self.min_hosts && some * 100 >= self.percent * hosts
    }
}

/// Whether a member that gossip lists as failed is gone, for an observer that `doubts_itself` or not. The leader and client
/// agents judge alike.
pub(crate) fn is_gone(member: &Member, probe: Option<ProbeResult>, doubts_itself: bool) -> bool {
    #[cfg(feature = "simulation")]
    if usher_platform::simulation::Bug::RefusalsAreBelieved.is_reintroduced() && probe == Some(ProbeResult::Refused) {
        return true;
    }
    match probe {
        _ if member.is_restarting() => false,
        Some(ProbeResult::Answered) => false,
        Some(ProbeResult::Replaced) => true,
        Some(ProbeResult::Refused | ProbeResult::Silent) | None => member.has_announced_stop() || !doubts_itself,
    }
}

/// The hosts of client agents that the catalog has as healthy, and that are expected to respond.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct HostCount {
    /// Those that gossip knows.
    pub(crate) members: usize,
    /// Those that it does not know, and that are silent therefore.
    pub(crate) absent: usize,
}

impl HostCount {
    /// The silent ones, as far as a roll call of the members shows.
    pub(crate) fn silent(self, roll_call: &RollCall) -> usize {
        roll_call.silent_among(self.members) + self.absent
    }

    pub(crate) fn total(self) -> usize {
        self.members + self.absent
    }
}

/// The course of holding back, as the diagram above shows it.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) enum HoldPhase {
    #[default]
    Watching,
    Holding {
        since: Instant,
        last_silence: Instant,
    },
    Expired,
}

impl HoldPhase {
    pub(crate) fn is_holding(self) -> bool {
        matches!(self, Self::Holding { .. })
    }

    /// Takes in whether nearly all are lost at `now`.
    pub(crate) fn advance(&mut self, is_mass_loss: bool, max_time: Duration, now: Instant) -> Option<HoldChange> {
        let (phase, change) = match (*self, is_mass_loss) {
            (Self::Watching, true) => (Self::Holding { since: now, last_silence: now }, Some(HoldChange::Began)),
            (Self::Holding { since, .. }, true) if now - since >= max_time => {
                (Self::Expired, Some(HoldChange::Expired))
            }
            (Self::Holding { since, .. }, true) => (Self::Holding { since, last_silence: now }, None),
            (Self::Holding { last_silence, .. }, false) if now - last_silence >= SETTLING_TIME => {
                (Self::Watching, Some(HoldChange::Ended))
            }
            (Self::Expired, false) => (Self::Watching, None),
            (phase, _) => (phase, None),
        };
        *self = phase;
        change
    }
}

/// A change that operators have to know of.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum HoldChange {
    Began,
    /// Most hosts respond.
    Ended,
    Expired,
}

/// State of the rule during one leadership.
#[derive(Debug)]
pub(crate) struct HoldBack {
    options: HoldBackOptions,
    phase: HoldPhase,
    /// Members that failed before this server led, or while it held back: perhaps only in its own eyes.
    unconfirmed: BTreeSet<String>,
}

impl HoldBack {
    /// The rule of a new leader, for which the members with these names have failed already.
    pub(crate) fn new(options: HoldBackOptions, failed: BTreeSet<String>) -> Self {
        Self { options, phase: HoldPhase::Watching, unconfirmed: failed }
    }

    pub(crate) fn is_holding(&self) -> bool {
        self.phase.is_holding()
    }

    /// Whether a roll call has shown all that the rule needs about the members that have `failed`.
    pub(crate) fn is_decided(&self, hosts: HostCount, roll_call: &RollCall, failed: &BTreeSet<String>) -> bool {
        let lacks_result = |name: &String| self.needs_probe(name) && !roll_call.doubted.contains_key(name);
        !self.is_mass_silence(hosts, roll_call) && !failed.iter().any(lacks_result)
    }

    /// Takes the result of a roll call. `failed` are the members that gossip has as failed, and the catalog as healthy.
    pub(crate) fn review(
        &mut self,
        now: Instant,
        hosts: HostCount,
        roll_call: &RollCall,
        failed: &BTreeSet<String>,
    ) -> Option<HoldChange> {
        let change = self.phase.advance(self.is_mass_silence(hosts, roll_call), self.options.max_time, now);
        match self.phase {
            HoldPhase::Holding { .. } => self.unconfirmed.clone_from(failed),
            HoldPhase::Watching => self.unconfirmed.retain(|name| failed.contains(name)),
            HoldPhase::Expired => self.unconfirmed.clear(),
        }
        change
    }

    /// Whether the node of a failed member is marked, after this result of its probe.
    pub(crate) fn may_mark(&self, member: &Member, probe: Option<ProbeResult>) -> bool {
        #[cfg(feature = "simulation")]
        if usher_platform::simulation::Bug::ReturningHostsAreBelieved.is_reintroduced() {
            return true;
        }
        is_gone(member, probe, self.is_holding() || probe.is_none() && self.needs_probe(&member.name))
    }

    fn needs_probe(&self, name: &str) -> bool {
        self.is_holding() || self.unconfirmed.contains(name)
    }

    fn is_mass_silence(&self, hosts: HostCount, roll_call: &RollCall) -> bool {
        #[cfg(feature = "simulation")]
        if usher_platform::simulation::Bug::SilentHostsAreMarked.is_reintroduced() {
            return false;
        }
        self.options.is_nearly_all(hosts.silent(roll_call), hosts.total())
    }
}

#[cfg(test)]
mod tests {
    use usher_gossip::membership::{MemberInfo, MemberStatus};

    use super::*;

    const SILENT: Option<ProbeResult> = Some(ProbeResult::Silent);

    fn roll_call(silent: usize, asked: usize) -> RollCall {
        RollCall { asked, silent, ..RollCall::default() }
    }

    fn failed_with(name: &str, tags: &[(&str, &str)]) -> Member {
        let tags = tags.iter().copied().collect();
        MemberInfo { name: name.to_owned(), address: [10, 0, 0, 1].into(), port: 1, tags, status: MemberStatus::Failed }
            .into()
    }

    fn member(name: &str) -> Member {
        failed_with(name, &[])
    }

    #[test]
    fn all_evidence_about_a_member_is_weighed() {
        use ProbeResult::{Answered, Refused, Replaced, Silent};
        // The grace that it has left, its probe, and whether it is gone for an observer without and with doubts.
        for (grace, probe, expected) in [
            (None, Answered, [false, false]),
            (None, Replaced, [true, true]),
            (None, Refused, [true, false]),
            (None, Silent, [true, false]),
            (Some("20s"), Refused, [false, false]),
            (Some("0s"), Silent, [true, true]),
            (Some("0s"), Answered, [false, false]),
        ] {
            let member = failed_with("a", grace.map(|grace| ("stopping", grace)).as_slice());
            assert_eq!(
                [false, true].map(|doubts| is_gone(&member, Some(probe), doubts)),
                expected,
                "{grace:?} {probe:?}"
            );
        }
    }

    fn names(names: &[&str]) -> BTreeSet<String> {
        names.iter().map(|name| (*name).to_owned()).collect()
    }

    #[test]
    fn only_nearly_all_hosts_and_at_least_three_are_held() {
        // Members, absent nodes, silent and asked ones of the sample, and whether the leader holds back.
        for (members, absent, silent, asked, holds) in [
            (1, 0, 1, 1, false),
            (2, 0, 2, 2, false),
            (3, 0, 2, 3, false),
            (3, 0, 3, 3, true),
            (4, 0, 3, 4, true),
            (12, 0, 4, 12, false),
            (1000, 0, 23, 32, false),
            (1000, 0, 24, 32, true),
            (0, 1, 0, 0, false),
            (1, 3, 0, 1, true),
        ] {
            let mut rule = HoldBack::new(HoldBackOptions::default(), BTreeSet::new());
            rule.review(Instant::now(), HostCount { members, absent }, &roll_call(silent, asked), &names(&["a"]));
            assert_eq!(
                (rule.is_holding(), rule.may_mark(&member("a"), SILENT)),
                (holds, !holds),
                "{members} {absent} {silent}"
            );
        }
    }

    #[test]
    fn one_dead_host_is_marked_as_soon_as_enough_others_respond() {
        let rule = HoldBack::new(HoldBackOptions::default(), names(&["earlier"]));
        let hosts = HostCount { members: 100, absent: 0 };
        assert!(!rule.is_decided(hosts, &roll_call(24, 32), &names(&["a"])));
        assert!(rule.is_decided(hosts, &roll_call(23, 32), &names(&["a"])) && rule.may_mark(&member("a"), None));
        assert!(
            !rule.is_decided(hosts, &roll_call(0, 32), &names(&["earlier"]))
                && !rule.may_mark(&member("earlier"), None)
        );
    }

    #[test]
    fn holding_back_ends_after_the_return_or_when_its_time_is_over() {
        let (start, hosts, failed) = (Instant::now(), HostCount { members: 6, absent: 0 }, names(&["a"]));
        let mut rule = HoldBack::new(HoldBackOptions::default(), BTreeSet::new());
        // Seconds since the start, silent hosts, the change, and whether a silent host is marked.
        for (seconds, silent, change, marks) in [
            (0, 6, Some(HoldChange::Began), false),
            (60, 6, None, false),
            (69, 1, None, false),
            (70, 1, Some(HoldChange::Ended), true),
            (100, 6, Some(HoldChange::Began), false),
            (1899, 6, None, false),
            (1900, 6, Some(HoldChange::Expired), true),
            (1901, 6, None, true),
            (1902, 0, None, true),
            (1903, 6, Some(HoldChange::Began), false),
        ] {
            let now = start + Duration::from_secs(seconds);
            assert_eq!(rule.review(now, hosts, &roll_call(silent, 6), &failed), change, "{seconds}");
            assert_eq!(rule.may_mark(&member("a"), SILENT), marks, "{seconds}");
        }
    }
}
