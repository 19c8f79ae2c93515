//! Schedule of a check's runs. Pure.
//!
//! ```text
//!   first run: at once, or with a short delay if many checks start together
//!       └─► second: anywhere within an interval after it ─► then each interval after the start before
//! ```
//!
//! So the status of a new check is known soon, and checks that were added together are spread evenly over their
//! interval from then on. A run that could not start in time is skipped: the next one is at the next time of the same
//! grid. From the second run on all checks start at common ticks, since most of the cost of thousands of runs is waking
//! up for each of them.

use std::time::Duration;

use tokio::time::Instant;

/// Shortest interval; shorter ones are raised to it.
const MIN_INTERVAL: Duration = Duration::from_millis(100);
/// First runs are spread over this time per check, at most over their interval. A check that was just registered runs
/// at once, and thousands that a start brings do not all run at the same moment, then or later.
const SPREAD: Duration = Duration::from_millis(5);
/// Interval of the common ticks.
const TICK: Duration = Duration::from_millis(50);
/// Runs that start this long after they were due are counted as late.
pub(super) const LATE: Duration = Duration::from_millis(250);

/// Times at which a check runs.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct CheckSchedule {
    interval: Duration,
    /// Time from the first run to the second.
    phase: Duration,
    /// Next time of the grid. The run is due at the following tick.
    next_at: Instant,
    /// First of the common ticks.
    origin: Instant,
    is_first: bool,
}

impl CheckSchedule {
    /// Schedule of a check that is added at `now` beside `others`. The two numbers of `random`, in 0..1, spread the
    /// first run and the following ones. `origin` is a common tick.
    pub(super) fn new(interval: Duration, origin: Instant, now: Instant, others: usize, random: [f64; 2]) -> Self {
        let [first, following] = random.map(|it| it.clamp(0.0, 1.0));
        let interval = interval.max(MIN_INTERVAL);
        let spread = SPREAD.saturating_mul(u32::try_from(others).unwrap_or(u32::MAX)).min(interval);
        let phase = interval.mul_f64(following).max(MIN_INTERVAL);
        Self { interval, phase, next_at: now + spread.mul_f64(first), origin, is_first: true }
    }

    /// Time at which the next run is due.
    pub(super) fn next_run(&self) -> Instant {
        if self.is_first {
            return self.next_at;
        }
        let ticks = self.next_at.saturating_duration_since(self.origin).as_nanos().div_ceil(TICK.as_nanos());
        // 32 bits of ticks last six years. Later ones are not common any more, which costs a little.
        let Ok(ticks) = u32::try_from(ticks) else { return self.next_at };
        self.origin + TICK.saturating_mul(ticks)
    }

    /// Advances to the first time after `now`. Returns the number of runs skipped.
    pub(super) fn advance(&mut self, now: Instant) -> u64 {
        if self.is_first {
            self.is_first = false;
            self.next_at = now.max(self.next_at) + self.phase;
            return 0;
        }
        let behind = now.saturating_duration_since(self.next_at).as_nanos() / self.interval.as_nanos().max(1);
        // This many intervals are at most the time that has passed, which fits.
        let behind = u32::try_from(behind).unwrap_or(u32::MAX);
        self.next_at += self.interval.saturating_mul(behind) + self.interval;
        u64::from(behind)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn times_stay_on_their_grid() {
        let (start, five) = (Instant::now(), Duration::from_secs(5));
        let at = |seconds: f64| start + Duration::from_secs_f64(seconds);
        let mut schedule = CheckSchedule::new(five, start, start, 1_000_000, [0.5, 1.0]);
        assert_eq!(schedule.next_run(), at(2.5));
        assert_eq!((schedule.advance(at(2.5)), schedule.next_run()), (0, at(7.5)));
        assert_eq!((schedule.advance(at(12.0)), schedule.next_run()), (0, at(12.5)));
        assert_eq!((schedule.advance(at(30.0)), schedule.next_run()), (3, at(32.5)));
        assert_eq!((schedule.advance(at(20.0)), schedule.next_run()), (0, at(37.5)));
    }

    #[test]
    fn runs_begin_at_common_ticks_from_the_second_on() {
        let (start, five) = (Instant::now(), Duration::from_secs(5));
        let mut schedule = CheckSchedule::new(five, start, start, 100, [0.254, 0.6]);
        assert_eq!(schedule.next_run(), start + Duration::from_millis(127));
        for run in 0..1000 {
            schedule.advance(schedule.next_run());
            assert_eq!(
                schedule.next_run(),
                start + five * run + Duration::from_millis(3150),
                "never earlier, and no drift"
            );
        }
    }

    #[test]
    fn the_first_times_are_spread_where_many_begin() {
        let (start, five) = (Instant::now(), Duration::from_secs(5));
        let first =
            |interval, others, random| CheckSchedule::new(interval, start, start, others, [random, 0.0]).next_run();
        assert_eq!(first(five, 0, 0.9), start, "one alone runs at once");
        assert_eq!(first(five, 100, 0.5), start + SPREAD * 50);
        assert_eq!(first(five, 2_000, 7.0), start + five, "at most over the interval");
        assert_eq!(first(Duration::ZERO, usize::MAX, 1.0), start + MIN_INTERVAL);
    }

    #[test]
    fn those_that_began_together_are_spread_over_their_interval() {
        let (start, ten) = (Instant::now(), Duration::from_secs(10));
        let mut runs = [0; 10];
        for check in 0..1000_u32 {
            let mut schedule = CheckSchedule::new(ten, start, start, 10, [0.5, f64::from(check) / 1000.0]);
            schedule.advance(schedule.next_run());
            schedule.advance(schedule.next_run());
            let second = (schedule.next_run() - start).as_secs() % 10;
            runs[usize::try_from(second).unwrap()] += 1;
        }
        assert!(runs.iter().all(|runs| (90..=110).contains(runs)), "{runs:?}");
    }

    #[test]
    fn a_first_run_that_began_late_moves_the_second() {
        let (start, five) = (Instant::now(), Duration::from_secs(5));
        let mut schedule = CheckSchedule::new(five, start, start, 0, [0.0, 0.2]);
        let late = start + Duration::from_secs(60);
        assert_eq!((schedule.advance(late), schedule.next_run()), (0, late + Duration::from_secs(1)));
    }
}
