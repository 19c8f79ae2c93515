//! The hosts that a reconciliation looks at. Pure.
//!
//! A change of one member costs that host and those whose verdict is open. A review of all hosts follows, the later the more
//! there are. It also finds what others have changed in the catalog.

use std::{
    collections::{BTreeMap, HashSet},
    time::Duration,
};

use tokio::time::Instant;
use usher_gossip::membership::MemberList;
use usher_model::{NodeName, fold_case};

/// Shortest time between two reviews of all hosts, for each member.
const PAUSE_PER_MEMBER: Duration = Duration::from_millis(1);

#[derive(Debug, PartialEq, Eq)]
pub(super) enum ReviewScope {
    All,
    /// Names in lower case.
    Only(HashSet<String>),
}

impl ReviewScope {
    pub(super) fn includes(&self, name: &str) -> bool {
        match self {
            Self::All => true,
            Self::Only(names) => names.contains(&*fold_case(name)),
        }
    }

    /// Takes the hosts of this scope out of a table.
    pub(super) fn take_from<T>(&self, table: &mut BTreeMap<NodeName, T>) -> BTreeMap<NodeName, T> {
        match self {
            Self::All => std::mem::take(table),
            Self::Only(names) => {
                names.iter().filter_map(|name| table.remove_entry(&NodeName::from(name.as_str()))).collect()
            }
        }
    }
}

#[derive(Debug, Default)]
pub(super) struct ReviewSchedule {
    /// The hosts that every review includes.
    unsettled: HashSet<String>,
    /// Time from which on a review is of all hosts.
    all_due: Option<Instant>,
}

impl ReviewSchedule {
    /// The scope of a review. `before` are the members of the last one that was completed.
    pub(super) fn begin(&mut self, before: &MemberList, members: &MemberList, now: Instant) -> ReviewScope {
        if self.all_due.is_none_or(|due| due <= now) {
            return ReviewScope::All;
        }
        self.unsettled.extend(members.differences(before).into_iter().map(|it| fold_case(&it.name).into_owned()));
        ReviewScope::Only(self.unsettled.clone())
    }

    /// Records a review that has written all its commands.
    pub(super) fn complete<'n>(
        &mut self,
        scope: &ReviewScope,
        unsettled: impl Iterator<Item = &'n NodeName>,
        members: usize,
        now: Instant,
    ) {
        self.unsettled = unsettled.map(|name| fold_case(name).into_owned()).collect();
        if *scope == ReviewScope::All {
            self.all_due = Some(now + PAUSE_PER_MEMBER.mul_f64(members as f64));
        }
    }

    /// The longest pause after a review of this scope.
    pub(super) fn max_pause(&self, scope: &ReviewScope, now: Instant) -> Duration {
        match (scope, self.all_due) {
            (ReviewScope::Only(_), Some(due)) => due.saturating_duration_since(now),
            _ => Duration::MAX,
        }
    }
}

#[cfg(test)]
mod tests {
    use usher_gossip::membership::{MemberInfo, MemberStatus};

    use super::*;

    fn members(names: &[&str]) -> MemberList {
        let member = |name: &&str| MemberInfo {
            name: (*name).to_owned(),
            address: [10, 0, 0, 1].into(),
            port: 8301,
            tags: Default::default(),
            status: MemberStatus::Alive,
        };
        names.iter().map(|name| member(name).into()).collect()
    }

    #[test]
    fn between_reviews_of_all_hosts_only_changed_and_unsettled_ones_are_reviewed() {
        let (before, after) = (members(&["open", "reaped", "same"]), members(&["New", "open", "same"]));
        let (mut schedule, now) = (ReviewSchedule::default(), Instant::now());
        assert_eq!(schedule.begin(&before, &before, now), ReviewScope::All);
        schedule.complete(&ReviewScope::All, ["Open".into()].iter(), 10_000, now);

        let scope = schedule.begin(&before, &after, now);
        assert_eq!(["NEW", "open", "reaped", "same"].map(|name| scope.includes(name)), [true, true, true, false]);
        assert_eq!(schedule.begin(&before, &before, now), scope, "a review that fails is repeated");
        schedule.complete(&scope, [].iter(), 10_000, now);
        let pause = schedule.max_pause(&scope, now);
        assert_eq!(pause, Duration::from_secs(10));
        assert_eq!(schedule.begin(&after, &after, now + pause), ReviewScope::All);
    }
}
