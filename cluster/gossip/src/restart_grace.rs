//! The restart grace of one member. It is granted once: starts do not renew it until a process has come up. Pure.
//!
//! ```text
//!   up ─ announces its stop, and fails ─┐
//!                                       ├─► the grace runs ─ a process comes up ─► up
//!   up ─ another process starts ────────┘          └─ it ends ─► stopped; looping after further starts
//! ```

use std::time::Duration;

use tokio::time::Instant;
use usher_model::TagKey;
use usher_syntax::duration;

use crate::{
    membership::{LOOPING, Member, MemberInfo, MemberStatus, OVERDUE},
    record::MemberRecord,
};

/// The course of a member's absence, from the records of its processes.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct RestartGrace {
    /// The shortest grace that was announced since the member was up.
    announced: Option<Duration>,
    /// The failure that followed the announcement, or the first start.
    began: Option<Instant>,
    /// Start time of the process that wrote the latest record.
    process: u64,
    /// Processes that have started since the member was up.
    starts: u32,
    is_looping: bool,
}

impl RestartGrace {
    /// Takes in a newer record of the member.
    pub(super) fn on_record(&mut self, record: &MemberRecord, now: Instant) {
        let is_new_process = std::mem::replace(&mut self.process, record.started) != record.started;
        let stop = record.alive.grace_in(TagKey::Stopping);
        let Some(grace) = record.alive.grace_in(TagKey::Starting) else {
            let began = self.began.filter(|_| !is_new_process && self.starts == 0);
            *self = Self { announced: stop, began, process: record.started, ..Self::default() };
            return;
        };
        self.announced = self.announced.into_iter().chain(stop).min();
        let began = *self.began.get_or_insert(now);
        if is_new_process {
            self.starts = self.starts.saturating_add(1);
            self.is_looping |= self.starts > 1 && now >= began + grace;
        }
    }

    /// Takes in that the member is listed as failed at this time.
    pub(super) fn on_failure(&mut self, time: Instant) {
        if self.announced.is_some() {
            self.began.get_or_insert(time);
        }
    }

    /// The end of the grace, if a stop was announced.
    pub(super) fn end(&self) -> Option<Instant> {
        Some(self.began? + self.announced?)
    }

    /// The member with the tags that tell what is left of its grace at `now`.
    pub(super) fn applied_to(&self, member: Member, now: Instant) -> Member {
        let is_over = self.end().is_some_and(|end| end <= now);
        let stop = self.announced.filter(|_| member.status == MemberStatus::Failed);
        if stop.is_none() && !self.is_looping {
            return member;
        }
        let mut tags = member.tags.clone();
        if let Some(grace) = stop {
            let left = if is_over && !grace.is_zero() { OVERDUE.to_owned() } else { duration::format(grace) };
            tags.insert(TagKey::Stopping, &left);
        }
        if self.is_looping {
            tags.insert(TagKey::Starting, LOOPING);
        }
        MemberInfo { tags, ..(*member).clone() }.into()
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::membership::{
        MemberPhase::{self, Looping, Restarting, Starting, Stopped, Up},
        MemberStatus::{Alive, Failed},
    };

    const GRACE: Duration = Duration::from_secs(20);
    const STARTS: &[(TagKey, &str)] = &[(TagKey::Starting, "20s")];
    const STOPS: &[(TagKey, &str)] = &[(TagKey::Stopping, "20s")];
    const STARTS_AND_STOPS: &[(TagKey, &str)] = &[(TagKey::Starting, "20s"), (TagKey::Stopping, "20s")];

    /// The second, the process with its tags, the status, and the phase that is published.
    type Step = (u64, u64, &'static [(TagKey, &'static str)], MemberStatus, MemberPhase);

    fn assert_course(steps: &[Step]) {
        let (start, mut grace) = (Instant::now(), RestartGrace::default());
        for (second, process, tags, status, expected) in steps {
            let now = start + Duration::from_secs(*second);
            let (address, tags) = (([10, 0, 0, 1], 8301).into(), tags.iter().copied().collect());
            let record = MemberRecord::new(address, *process, "a".to_owned(), "id".to_owned(), tags);
            grace.on_record(&record, now);
            if *status == Failed {
                grace.on_failure(now);
            }
            assert_eq!(grace.applied_to(record.member(*status), now).phase(), *expected, "second {second}");
        }
    }

    #[test]
    fn the_grace_begins_with_the_failure_and_anew_after_each_return() {
        assert_course(&[
            (0, 1, STOPS, Alive, Restarting(GRACE)),
            (5, 1, STOPS, Failed, Restarting(GRACE)),
            (24, 1, STOPS, Failed, Restarting(GRACE)),
            (25, 1, STOPS, Failed, Stopped),
            (60, 2, STARTS, Alive, Starting),
            (61, 2, &[], Alive, Up),
            (62, 2, STOPS, Failed, Restarting(GRACE)),
            // The records of this process before its last one are missed.
            (80, 3, STOPS, Failed, Restarting(GRACE)),
            (99, 3, STOPS, Failed, Restarting(GRACE)),
            (100, 3, STOPS, Failed, Stopped),
        ]);
    }

    #[test]
    fn starts_that_do_not_come_up_renew_nothing() {
        assert_course(&[
            (0, 1, STOPS, Failed, Restarting(GRACE)),
            (5, 2, STARTS, Alive, Starting),
            (7, 2, STARTS, Failed, Restarting(GRACE)),
            (15, 3, STARTS_AND_STOPS, Failed, Restarting(GRACE)),
            (20, 3, STARTS_AND_STOPS, Failed, Stopped),
            (21, 4, STARTS, Alive, Looping),
            (22, 4, STARTS, Failed, Looping),
            (23, 5, &[], Alive, Up),
        ]);
    }

    #[test]
    fn after_a_crash_only_the_starts_have_a_grace() {
        assert_course(&[
            (0, 1, &[], Failed, Up),
            (60, 2, STARTS, Alive, Starting),
            (62, 2, STARTS, Failed, Starting),
            (79, 3, STARTS, Alive, Starting),
            // A process that has begun in time may finish its start.
            (85, 3, STARTS, Alive, Starting),
            (86, 4, STARTS, Alive, Looping),
        ]);
    }

    #[test]
    fn a_shutdown_ends_the_grace() {
        let shuts_down = &[(TagKey::Starting, "20s"), (TagKey::Stopping, "0s")];
        assert_course(&[(0, 1, STOPS, Failed, Restarting(GRACE)), (1, 2, shuts_down, Failed, Stopped)]);
    }
}
