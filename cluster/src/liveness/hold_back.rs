//! The rule for hosts or leases that are lost together: the observer doubts its own view, and marks none of them. Pure.
//!
//! ```text
//!   Watching ─ nearly all are lost ─► Holding ─ most respond, for a while ─► Watching
//!                                        └─ the time is over ─► Expired ─ most respond, or are marked ─► Watching
//! ```

use std::time::Duration;

use tokio::time::Instant;

use super::{roll_call::RollCall, times::SETTLING_TIME};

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
        Self { percent: 75, min_hosts: 3, max_time: Duration::from_mins(30) }
    }
}

impl HoldBackOptions {
    /// Whether `some` are nearly all of `hosts`.
    pub(crate) fn is_nearly_all(&self, some: usize, hosts: usize) -> bool {
        !self.max_time.is_zero() && some >= self.min_hosts && some * 100 >= self.percent * hosts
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

    pub(crate) fn is_mass_silence(self, roll_call: &RollCall, options: &HoldBackOptions) -> bool {
        options.is_nearly_all(self.silent(roll_call), self.total())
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

#[cfg(test)]
mod tests {
    use super::*;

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
            let roll_call = RollCall { asked, silent, ..RollCall::default() };
            let is_mass_silence =
                HostCount { members, absent }.is_mass_silence(&roll_call, &HoldBackOptions::default());
            assert_eq!(is_mass_silence, holds, "{members} {absent} {silent}");
        }
    }

    #[test]
    fn holding_back_ends_after_the_return_or_when_its_time_is_over() {
        let (start, mut phase) = (Instant::now(), HoldPhase::default());
        // Seconds since the start, whether nearly all are lost, the change, and whether the observer holds back.
        for (seconds, is_mass_loss, change, holds) in [
            (0, true, Some(HoldChange::Began), true),
            (60, true, None, true),
            (69, false, None, true),
            (70, false, Some(HoldChange::Ended), false),
            (100, true, Some(HoldChange::Began), true),
            (1899, true, None, true),
            (1900, true, Some(HoldChange::Expired), false),
            (1901, true, None, false),
            (1902, false, None, false),
            (1903, true, Some(HoldChange::Began), true),
        ] {
            let now = start + Duration::from_secs(seconds);
            assert_eq!(phase.advance(is_mass_loss, HoldBackOptions::default().max_time, now), change, "{seconds}");
            assert_eq!(phase.is_holding(), holds, "{seconds}");
        }
    }
}
