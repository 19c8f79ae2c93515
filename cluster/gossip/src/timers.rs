//! Timer queue of the core: one ordered heap, so that no task is lost and their order holds even when they run late.

use std::{cmp::Reverse, collections::BinaryHeap, time::Duration};

use tokio::time::Instant;

use super::identity::MemberIdentity;

/// Task to run when a timer is due.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) enum TimerTask {
    Foca(foca::Timer<MemberIdentity>),
    /// Pull from a random member.
    Repair,
    ProbeFailed,
    RefreshMembers,
    /// The restart grace of a member ends.
    EndGrace,
    /// Pull the updates that this member has missed.
    Pull,
    Reap,
    /// Contact the members that others take for dead.
    CheckAccusations,
    /// Ask a suspect again. foca's timer `verdict` is due after `limit`, of which `waited` has passed.
    CallSuspect {
        verdict: foca::Timer<MemberIdentity>,
        waited: Duration,
        limit: Duration,
    },
    /// Next step of a graceful leave.
    Leave,
    RelayEvents,
    /// Deliver user events that waited for their predecessor.
    DeliverEvents,
}

impl TimerTask {
    /// Order of tasks that are due at the same time. foca requires that an indirect probe runs before the next probe.
    fn rank(&self) -> u8 {
        match self {
            Self::Foca(foca::Timer::SendIndirectProbe { .. }) => 0,
            Self::Foca(foca::Timer::ProbeRandomMember(_)) => 1,
            Self::Foca(_) => 2,
            _ => 3,
        }
    }
}

/// Scheduled tasks. Bounded by their sources: a handful of the core's own, a handful of foca's, one per suspicion and
/// one per restarting member.
#[derive(Debug, Default)]
pub(super) struct TimerQueue {
    heap: BinaryHeap<Reverse<TimerEntry>>,
    count: u64,
}

#[derive(Debug)]
struct TimerEntry {
    /// Due time, rank, and order of scheduling.
    key: (Instant, u8, u64),
    task: TimerTask,
}

impl TimerQueue {
    pub(super) fn schedule(&mut self, due: Instant, task: TimerTask) {
        self.count = self.count.wrapping_add(1);
        self.heap.push(Reverse(TimerEntry { key: (due, task.rank(), self.count), task }));
    }

    /// Time at which the next task is due.
    pub(super) fn next_due(&self) -> Option<Instant> {
        self.heap.peek().map(|Reverse(entry)| entry.key.0)
    }

    /// Takes the next task that is due.
    pub(super) fn take_due(&mut self, now: Instant) -> Option<TimerTask> {
        if self.next_due()? > now {
            return None;
        }
        self.heap.pop().map(|Reverse(entry)| entry.task)
    }

    /// Takes the indirect probe, before it is due.
    pub(super) fn take_indirect_probe(&mut self) -> Option<TimerTask> {
        let mut taken = None;
        self.heap.retain(|Reverse(TimerEntry { task, .. })| {
            let is_indirect = matches!(task, TimerTask::Foca(foca::Timer::SendIndirectProbe { .. }));
            if is_indirect {
                taken = Some(task.clone());
            }
            !is_indirect
        });
        taken
    }

    /// Postpones all tasks by `delay`, as if the time in between had not passed.
    pub(super) fn postpone(&mut self, delay: Duration) {
        let entry = std::mem::take(&mut self.heap).into_vec();
        self.heap = entry
            .into_iter()
            .map(|Reverse(TimerEntry { key: (due, rank, count), task })| {
                Reverse(TimerEntry { key: (due + delay, rank, count), task })
            })
            .collect();
    }
}

impl PartialEq for TimerEntry {
    fn eq(&self, other: &Self) -> bool {
        self.key == other.key
    }
}

impl Eq for TimerEntry {}

impl PartialOrd for TimerEntry {
    fn partial_cmp(&self, other: &Self) -> Option<std::cmp::Ordering> {
        Some(self.cmp(other))
    }
}

impl Ord for TimerEntry {
    fn cmp(&self, other: &Self) -> std::cmp::Ordering {
        self.key.cmp(&other.key)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test(start_paused = true)]
    async fn an_indirect_probe_goes_before_the_next_probe() {
        let (now, mut timers) = (Instant::now(), TimerQueue::default());
        let indirect = TimerTask::Foca(foca::Timer::SendIndirectProbe {
            probed_id: MemberIdentity::new("10.0.0.1:1".parse().unwrap(), 1),
            token: 0,
        });
        let probe = TimerTask::Foca(foca::Timer::ProbeRandomMember(0));
        timers.schedule(now, TimerTask::Repair);
        timers.schedule(now, probe.clone());
        timers.schedule(now, indirect.clone());
        timers.schedule(now + Duration::from_secs(1), TimerTask::Reap);
        assert_eq!(
            std::iter::from_fn(|| timers.take_due(now)).collect::<Vec<_>>(),
            [indirect, probe, TimerTask::Repair]
        );
        assert_eq!(timers.next_due(), Some(now + Duration::from_secs(1)));
        timers.postpone(Duration::from_secs(5));
        assert_eq!(timers.take_due(now + Duration::from_secs(5)), None);
        assert_eq!(timers.take_due(now + Duration::from_secs(6)), Some(TimerTask::Reap));
    }
}
