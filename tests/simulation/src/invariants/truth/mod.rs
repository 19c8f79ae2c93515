//! Every answer is compared with what really runs.
//!
//! `fleet` counts the seconds in which DNS and HTTP are wrong about services of several instances. `routine` judges one
//! instance on each host, with the types of this file: a wrong answer may last only for a bounded time, and an answer that
//! was corrected stays so.

pub(crate) mod fleet;
pub(crate) mod routine;

use std::{collections::BTreeMap, fmt, time::Duration};

/// An agent's answers since a mistake became possible.
#[derive(Clone, Copy, Debug)]
enum MistakeCourse {
    WrongSince(Duration),
    Corrected,
}

/// The limits of a mistake.
#[derive(Clone, Copy, Debug)]
struct Tolerance {
    /// The time for which it may last; `None` while the agent cannot know better.
    bound: Option<Duration>,
    allows_relapse: bool,
}

/// The way in which a mistake has exceeded its limits.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum ToleranceBreach {
    Lasts(Duration),
    Relapses,
}

/// The course of each mistake that is possible.
#[derive(Debug)]
struct MistakeCourses<K>(BTreeMap<K, MistakeCourse>);

impl<K: Ord> MistakeCourses<K> {
    fn new() -> Self {
        Self(BTreeMap::new())
    }

    /// Records whether an answer makes a mistake. A breach is reported once.
    fn record(&mut self, key: K, is_made: bool, tolerance: Tolerance, now: Duration) -> Option<ToleranceBreach> {
        let before = self.0.remove(&key);
        let course = match (is_made, before, tolerance.bound) {
            (false, ..) => MistakeCourse::Corrected,
            (true, Some(MistakeCourse::Corrected), _) if !tolerance.allows_relapse => {
                return Some(ToleranceBreach::Relapses);
            }
            (true, _, None) => return None,
            (true, Some(MistakeCourse::WrongSince(since)), Some(bound)) if now - since > bound => {
                return Some(ToleranceBreach::Lasts(bound));
            }
            (true, Some(MistakeCourse::WrongSince(since)), _) => MistakeCourse::WrongSince(since),
            (true, ..) => MistakeCourse::WrongSince(now),
        };
        self.0.insert(key, course);
        None
    }

    /// Forgets a mistake that is not possible at present.
    fn forget(&mut self, key: &K) {
        self.0.remove(key);
    }
}

impl fmt::Display for ToleranceBreach {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Lasts(bound) => write!(f, "lasts for {bound:?}"),
            Self::Relapses => f.write_str("has come back"),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The breaches of answers at intervals of a second: `w` is wrong, `r` right, `u` wrong while the agent cannot know.
    fn breaches(answers: &str, allows_relapse: bool) -> Vec<(u64, ToleranceBreach)> {
        let mut courses = MistakeCourses::new();
        let judged = (0..).zip(answers.chars()).filter_map(|(second, answer)| {
            let bound = (answer != 'u').then_some(Duration::from_secs(2));
            let tolerance = Tolerance { bound, allows_relapse };
            Some((second, courses.record((), answer != 'r', tolerance, Duration::from_secs(second))?))
        });
        judged.collect()
    }

    #[test]
    fn a_mistake_is_bounded_while_the_agent_can_know_and_never_relapses() {
        assert_eq!(breaches("wwwr", false), []);
        assert_eq!(breaches("wwww", false), [(3, ToleranceBreach::Lasts(Duration::from_secs(2)))]);
        assert_eq!(breaches("wwuuuuwww", false), []);
        assert_eq!(breaches("wru", false), [(2, ToleranceBreach::Relapses)]);
        assert_eq!(breaches("wrww", true), []);
    }
}
