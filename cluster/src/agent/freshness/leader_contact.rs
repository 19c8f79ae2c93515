//! The result of one look at an agent's contact with its leader, on a client agent or a server. Pure.

use std::time::Duration;

use usher_catalog::Freshness;

use crate::liveness::times::ELECTION_TIME;

/// Time within which the servers normally elect a leader, and client agents find it.
const FAILOVER_TIME: Duration = Duration::from_secs(5);

/// The state of an agent's contact with its leader.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct LeaderContact {
    pub(super) freshness: Freshness,
    /// See [`is_left_out`](usher_catalog::knowledge::HostKnowledge::is_left_out).
    pub(super) is_left_out: bool,
    /// Whether this agent's writes get no response, so that even a current copy lacks them.
    pub(super) has_stalled_writes: bool,
    /// Whether some services of the copy are not current. They can follow seconds after the others.
    pub(super) has_stale_part: bool,
    /// Whether the copy is from the disk. Hosts that it has as failed may have returned before the outage.
    pub(super) is_from_file: bool,
    /// See [`is_old_file`](usher_catalog::knowledge::HostKnowledge::is_old_file).
    pub(super) is_old_file: bool,
}

impl LeaderContact {
    pub(super) fn is_outage(self) -> bool {
        !self.freshness.is_current() || self.has_stalled_writes
    }

    /// Whether the copy may lack changes that hosts have already withdrawn from gossip.
    pub(super) fn may_lack_changes(self) -> bool {
        !self.freshness.is_current() || self.has_stale_part
    }

    /// Whether there has been no leader for longer than a failover takes, in the `uptime` of this process. A follower with
    /// a backlog has one.
    pub(super) fn is_lasting_outage(self, uptime: Duration) -> bool {
        !self.freshness.is_behind() && self.freshness.age().is_some_and(|age| age.min(uptime) >= FAILOVER_TIME)
    }
}

/// The state of a copy that no leader has confirmed for `age`. Only the `uptime` of this process shows that there is none.
pub(super) fn without_leader(age: Duration, uptime: Duration) -> Freshness {
    if age.min(uptime) >= ELECTION_TIME { Freshness::Leaderless { age } } else { Freshness::Interrupted { age } }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn contact(freshness: Freshness) -> LeaderContact {
        LeaderContact { freshness, ..LeaderContact::default() }
    }

    #[test]
    fn a_failover_a_start_and_a_backlog_are_no_lasting_outage() {
        let long = contact(Freshness::Leaderless { age: FAILOVER_TIME });
        assert!(long.is_lasting_outage(FAILOVER_TIME));
        assert!(!long.is_lasting_outage(ELECTION_TIME));
        assert!(!contact(Freshness::Leaderless { age: ELECTION_TIME }).is_lasting_outage(FAILOVER_TIME));
        assert!(!contact(Freshness::Behind { age: FAILOVER_TIME, is_stuck: false }).is_lasting_outage(FAILOVER_TIME));
    }

    #[test]
    fn plain_reads_wait_out_an_election_and_a_start() {
        let short = ELECTION_TIME / 2;
        assert!(without_leader(ELECTION_TIME, ELECTION_TIME).is_leaderless());
        assert!(!without_leader(short, ELECTION_TIME).is_leaderless());
        assert!(!without_leader(ELECTION_TIME, short).is_leaderless());
    }

    #[test]
    fn a_copy_may_lack_changes_until_all_its_parts_are_current() {
        let current = LeaderContact::default();
        assert!(!LeaderContact { has_stalled_writes: true, ..current }.may_lack_changes());
        assert!(LeaderContact { has_stale_part: true, ..current }.may_lack_changes());
        assert!(contact(Freshness::Interrupted { age: Duration::ZERO }).may_lack_changes());
    }
}
