//! Decides when the connections to an instance are closed. Pure: time is an argument.
//!
//! | the instance | connections | sessions of UDP |
//! |---|---|---|
//! | is listed, or nothing speaks against it | stay | stay |
//! | has left the name | are closed | end |
//! | fails, and there is another one | are closed after the time of grace | end |
//! | fails, and there is no other one | stay | stay |
//! | is deregistered | stay: it may be finishing them | end: nothing else would tell them that it is gone |

use std::time::{Duration, Instant};

use crate::{InstanceOrigin, InstanceSet, UnlistedState};

/// What is known about an instance that has or may get connections.
#[derive(Clone, Debug, Default)]
pub(crate) struct InstanceStanding {
    /// The place where it was last listed. `None` if that was for an earlier target of the forward.
    origin: Option<InstanceOrigin>,
    verdict: InstanceVerdict,
}

#[derive(Clone, Copy, Debug, Default)]
enum InstanceVerdict {
    #[default]
    Kept,
    /// Since then it has been failing while there was another instance. Time without one does not count, so that
    /// instances that fail together keep their connections while they recover one after the other.
    Replaceable(Instant),
    Deregistered,
    Left,
}

impl InstanceStanding {
    /// The standing of an instance that is listed in `set`.
    pub(crate) fn listed(set: &InstanceSet) -> Self {
        Self { origin: Some(set.origin.clone()), verdict: InstanceVerdict::Kept }
    }

    /// Judges the instance with this name, which is not listed in `set`.
    pub(crate) fn update(&mut self, name: &str, set: &InstanceSet, now: Instant) {
        let Some(origin) = &self.origin else { return };
        let has_other = !set.instances.is_empty();
        self.verdict = match (set.unlisted.get(name), self.verdict) {
            (Some(UnlistedState::Left), _) => InstanceVerdict::Left,
            (Some(UnlistedState::Failing), InstanceVerdict::Replaceable(_)) if has_other => self.verdict,
            (Some(UnlistedState::Failing), _) if has_other => InstanceVerdict::Replaceable(now),
            (Some(UnlistedState::Failing | UnlistedState::Sound), _) => InstanceVerdict::Kept,
            (None, InstanceVerdict::Deregistered) => self.verdict,
            (None, _) if is_covered(origin, set) => InstanceVerdict::Deregistered,
            // The name leads to another service or datacenter.
            (None, _) if has_other => InstanceVerdict::Left,
            (None, _) => InstanceVerdict::Kept,
        };
    }

    /// Whether its connections are to be closed.
    pub(crate) fn is_wrong(&self, is_udp: bool, grace: Duration, now: Instant) -> bool {
        match self.verdict {
            InstanceVerdict::Kept => false,
            InstanceVerdict::Replaceable(since) => is_udp || now.saturating_duration_since(since) >= grace,
            InstanceVerdict::Deregistered => is_udp,
            InstanceVerdict::Left => true,
        }
    }
}

/// Whether `set` would have an instance from `origin` if it were still registered.
fn is_covered(origin: &InstanceOrigin, set: &InstanceSet) -> bool {
    let is_same_service =
        origin.service == set.origin.service || origin.service.is_empty() || set.origin.service.is_empty();
    is_same_service && (origin.failover.is_empty() || origin.failover == set.origin.failover)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{
        Instance,
        UnlistedState::{Failing, Left, Sound},
    };

    const GRACE: Duration = Duration::from_secs(2);

    /// `origin` is `SERVICE` or `SERVICE@FAILOVER`, with `+` in front if there is another instance.
    fn set(origin: &str, state: Option<UnlistedState>) -> InstanceSet {
        let other = origin.starts_with('+').then(|| Instance {
            name: "b".into(),
            addresses: Vec::new(),
            rank: 1,
            weight: 1,
            group: 0,
        });
        let origin = origin.trim_start_matches('+');
        let (service, failover) = origin.split_once('@').unwrap_or((origin, ""));
        InstanceSet {
            instances: other.into_iter().collect(),
            unlisted: state.map(|state| ("a".to_owned(), state)).into_iter().collect(),
            origin: InstanceOrigin { service: service.into(), failover: failover.into() },
            reason: String::new(),
        }
    }

    /// Each step takes a second, and has a letter: `-` if all stays, `u` if sessions end, `x` if connections are closed, too.
    #[test]
    fn connections_are_closed_if_they_are_wrong() {
        let (failing, alone) = (("+db", Some(Failing)), ("db", Some(Failing)));
        for (listed_at, steps, expected) in [
            ("db", &[("db", Some(Left))][..], "x"),
            ("db", &[("+db", Some(Sound)); 3], "---"),
            ("db", &[failing; 3], "uux"),
            ("db", &[alone, alone, alone, failing, failing, failing], "---uux"),
            ("db", &[failing, failing, alone, failing], "uu-u"),
            ("db", &[failing, ("+db", None), ("+db", None), ("+other", None)], "uuuu"),
            ("db", &[("+db@dc2", None)], "u"),
            ("db", &[("other", None), ("+other", None)], "-x"),
            ("db", &[("+", None)], "u"),
            ("db@dc2", &[("+db@dc2", None)], "u"),
            ("db@dc2", &[("db", None), ("+db", None)], "-x"),
            ("db@dc2", &[("+db@dc3", None)], "x"),
        ] {
            let (mut standing, mut now) = (InstanceStanding::listed(&set(listed_at, None)), Instant::now());
            let step = |(origin, state): &(&str, Option<UnlistedState>)| {
                now += Duration::from_secs(1);
                standing.update("a", &set(origin, *state), now);
                match [false, true].map(|is_udp| standing.is_wrong(is_udp, GRACE, now)) {
                    [true, _] => 'x',
                    [_, true] => 'u',
                    _ => '-',
                }
            };
            assert_eq!(steps.iter().map(step).collect::<String>(), expected, "{listed_at} {steps:?}");
        }
    }
}
