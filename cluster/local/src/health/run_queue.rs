//! Limits the number of check runs at a time, and queues the others. Pure.
//!
//! ```text
//!   due ─┬─► quick: checks whose last run was quick, or that have not run yet ─┬─► running ─► ended
//!        └─► slow: the others ────────────────────────────────────────────────┘     │
//!              ▲ slots of its own                        takes too long: is slow ◄───┘
//! ```
//!
//! A run whose target hangs occupies its slot until the timeout. With one kind of slot, many such runs would delay the
//! other checks, whose statuses would be wrong because the agent was busy. So slow runs have slots of their own, and a
//! run that turns out to be slow is moved to one of these while it is still going.

use std::{collections::VecDeque, time::Duration};

use tokio::time::Instant;
use usher_model::CheckId;

/// Runs that take longer are slow.
pub(super) const SLOW: Duration = Duration::from_millis(250);

/// Speed of a check: decides which queue it waits in and which slots its run occupies.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum CheckSpeed {
    Quick,
    Slow,
}

impl CheckSpeed {
    /// Speed of a check whose last run took this long.
    pub(super) fn of(time: Duration) -> Self {
        if time < SLOW { Self::Quick } else { Self::Slow }
    }
}

/// Runs of one kind. `Id` identifies a run.
pub(super) struct RunQueue<Id> {
    quick: Lane,
    slow: Lane,
    /// Limit of slow runs, including those that were moved here while running.
    slow_max: usize,
    /// Quick runs in the order of their start. Some have ended.
    begun: VecDeque<(Instant, Id)>,
}

#[derive(Debug)]
struct Lane {
    running: usize,
    /// Limit of runs that are started.
    max: usize,
    /// Ids of waiting checks, one entry each.
    waiting: VecDeque<CheckId>,
}

impl<Id> RunQueue<Id> {
    /// Allows `max` runs at a time: a quarter for quick ones, half for slow ones, and a quarter for those that turn out
    /// to be slow.
    pub(super) fn new(max: usize) -> Self {
        let quick = (max / 4).max(1);
        let lane = |max| Lane { running: 0, max, waiting: VecDeque::new() };
        Self { quick: lane(quick), slow: lane((max / 2).max(1)), slow_max: max - quick, begun: VecDeque::new() }
    }

    /// Queues a run of a check.
    pub(super) fn enqueue(&mut self, key: CheckId, speed: CheckSpeed) {
        self.lane(speed).waiting.push_back(key);
    }

    /// Takes the next check for which a slot is free, quick ones first, and occupies the slot.
    pub(super) fn take(&mut self) -> Option<(CheckId, CheckSpeed)> {
        [CheckSpeed::Quick, CheckSpeed::Slow].into_iter().find_map(|speed| Some((self.lane(speed).take()?, speed)))
    }

    /// Records the start of a quick run.
    pub(super) fn began(&mut self, id: Id, now: Instant) {
        self.begun.push_back((now, id));
    }

    /// Moves the next quick run that has become slow to the slow ones and returns it. `is_quick` tells whether a run is
    /// still going and counts as quick.
    pub(super) fn reclassify_slow(&mut self, now: Instant, is_quick: impl Fn(&Id) -> bool) -> Option<Id> {
        while self.slow_down_at().is_some_and(|at| at <= now) {
            let (_, id) = self.begun.pop_front()?;
            if is_quick(&id) {
                self.quick.running -= 1;
                self.slow.running += 1;
                return Some(id);
            }
        }
        None
    }

    /// Time at which a quick run may have to be moved; `None` if no check would profit.
    pub(super) fn next_due(&self) -> Option<Instant> {
        if self.quick.waiting.is_empty() {
            return None;
        }
        self.slow_down_at()
    }

    fn slow_down_at(&self) -> Option<Instant> {
        if self.slow.running >= self.slow_max {
            return None;
        }
        let (begun, _) = self.begun.front()?;
        Some(*begun + SLOW)
    }

    /// Releases the slot of a run that has ended.
    pub(super) fn ended(&mut self, speed: CheckSpeed) {
        self.lane(speed).running -= 1;
    }

    /// Removes a check from the queue.
    pub(super) fn forget(&mut self, key: &CheckId) {
        for lane in [&mut self.quick, &mut self.slow] {
            lane.waiting.retain(|waiting| waiting != key);
        }
    }

    fn lane(&mut self, speed: CheckSpeed) -> &mut Lane {
        match speed {
            CheckSpeed::Quick => &mut self.quick,
            CheckSpeed::Slow => &mut self.slow,
        }
    }
}

impl Lane {
    fn take(&mut self) -> Option<CheckId> {
        if self.running >= self.max {
            return None;
        }
        let key = self.waiting.pop_front()?;
        self.running += 1;
        Some(key)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Starts all runs that may start. The id of a run is its position in `speeds`.
    fn start(queue: &mut RunQueue<usize>, speeds: &mut Vec<Option<CheckSpeed>>, now: Instant) -> Vec<CheckId> {
        let mut started = Vec::new();
        while let Some((key, speed)) = queue.take() {
            if speed == CheckSpeed::Quick {
                queue.began(speeds.len(), now);
            }
            speeds.push(Some(speed));
            started.push(key);
        }
        started
    }

    fn slow_down(queue: &mut RunQueue<usize>, speeds: &mut [Option<CheckSpeed>], now: Instant) -> usize {
        let mut moved = 0;
        while let Some(id) = queue.reclassify_slow(now, |id| speeds[*id] == Some(CheckSpeed::Quick)) {
            speeds[id] = Some(CheckSpeed::Slow);
            moved += 1;
        }
        moved
    }

    #[test]
    fn each_speed_has_its_own_slots_and_order() {
        let (mut queue, mut speeds, now) = (RunQueue::new(8), Vec::new(), Instant::now());
        for number in 0..6 {
            queue.enqueue(format!("s{number}").into(), CheckSpeed::Slow);
        }
        for number in 0..3 {
            queue.enqueue(format!("q{number}").into(), CheckSpeed::Quick);
        }
        assert_eq!(start(&mut queue, &mut speeds, now), ["q0", "q1", "s0", "s1", "s2", "s3"]);
        queue.forget(&"s4".into());
        queue.ended(CheckSpeed::Slow);
        queue.ended(CheckSpeed::Slow);
        queue.ended(CheckSpeed::Quick);
        assert_eq!(start(&mut queue, &mut speeds, now), ["q2", "s5"]);
    }

    #[test]
    fn slow_runs_release_quick_slots_up_to_the_limit() {
        let (mut queue, mut speeds, now) = (RunQueue::new(8), Vec::new(), Instant::now());
        for number in 0..20 {
            queue.enqueue(format!("q{number}").into(), CheckSpeed::Quick);
        }
        let mut time = now;
        let mut started = start(&mut queue, &mut speeds, time).len();
        assert_eq!((started, queue.next_due()), (2, Some(now + SLOW)));
        assert_eq!(slow_down(&mut queue, &mut speeds, now + SLOW / 2), 0);
        for _ in 0..9 {
            time += SLOW;
            slow_down(&mut queue, &mut speeds, time);
            started += start(&mut queue, &mut speeds, time).len();
        }
        assert_eq!((started, queue.next_due()), (8, None), "never more than there may be, and nothing to wake up for");
        // A run that has ended is skipped.
        speeds[6] = None;
        queue.ended(CheckSpeed::Quick);
        queue.ended(CheckSpeed::Slow);
        assert_eq!(slow_down(&mut queue, &mut speeds, time + SLOW), 1);
        assert_eq!(start(&mut queue, &mut speeds, time).len(), 2);
    }

    #[test]
    fn an_empty_queue_has_nothing_due() {
        let (mut queue, mut speeds, now) = (RunQueue::new(8), Vec::new(), Instant::now());
        queue.enqueue("q".into(), CheckSpeed::Quick);
        start(&mut queue, &mut speeds, now);
        assert_eq!(queue.next_due(), None);
        assert_eq!((CheckSpeed::of(SLOW / 2), CheckSpeed::of(SLOW)), (CheckSpeed::Quick, CheckSpeed::Slow));
    }
}
