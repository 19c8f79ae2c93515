//! Decides whether the leader works, and which servers would do better. Pure.
//!
//! A successor has shown that it lacks the leader's fault, so leadership does not circle when all servers have it. Only a
//! leader can show that it commits, so the transfers for that fault are limited instead.

use std::{collections::BTreeMap, time::Duration};

use usher_model::STALL_TIME;
use usher_raft::ProgressReport;

/// A successor's probes wait for less. A fault of all paths shows on them up to one interval of probes later than on the
/// leader's.
const PROMPT: Duration = Duration::from_millis(750);
/// If this many leaders have recently committed nothing, the next is unlikely to do better.
const MAX_RESIGNATIONS: usize = 2;

/// Why a leader hands over.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub(super) enum LeaderFault {
    #[error("too few servers can exchange requests with this leader")]
    Unreachable,
    #[error("this leader commits nothing")]
    NotCommitting,
    #[error("this leader's disk is full")]
    DiskFull,
}

/// The response of a voter.
#[derive(Clone, Debug, Default)]
pub(super) struct VoterHealth {
    pub(super) progress: ProgressReport,
    pub(super) is_disk_full: bool,
    /// Time for which it has responded promptly and has not been behind. A report from just after an outage still
    /// describes that outage.
    pub(super) steady_for: Duration,
}

/// All voters by Raft id, with the leader. Those that have not responded have `None`.
pub(super) struct VoterSurvey {
    pub(super) leader: u64,
    pub(super) voters: BTreeMap<u64, Option<VoterHealth>>,
}

impl VoterSurvey {
    /// Whether the requests of a quorum reach the leader.
    pub(super) fn is_leader_reachable(&self) -> bool {
        self.has_quorum(self.leader, STALL_TIME)
    }

    /// The leader's first fault that other voters lack, and these voters.
    pub(super) fn find_successors(&self) -> Option<(LeaderFault, Vec<u64>)> {
        let own = self.health_of(self.leader)?;
        let steady = self.candidates(|health| health.steady_for >= STALL_TIME);
        if !self.is_leader_reachable() {
            return (!steady.is_empty()).then_some((LeaderFault::Unreachable, steady));
        }
        // The others lack the leader's last entries, and so its vote.
        let can_elect = self.is_quorum(steady.len());
        let resignations: usize = self.voters.values().flatten().map(|health| health.progress.resignations).sum();
        if own.progress.commit_wait >= STALL_TIME && can_elect && resignations < MAX_RESIGNATIONS {
            return Some((LeaderFault::NotCommitting, steady));
        }
        let with_space = self.candidates(|health| !health.is_disk_full);
        (own.is_disk_full && !with_space.is_empty()).then_some((LeaderFault::DiskFull, with_space))
    }

    fn candidates(&self, is_fit: impl Fn(&VoterHealth) -> bool) -> Vec<u64> {
        let others = self.voters.keys().copied().filter(|id| *id != self.leader && self.has_quorum(*id, PROMPT));
        others
            .filter(|id| self.health_of(*id).is_some_and(|health| !health.progress.is_behind && is_fit(health)))
            .collect()
    }

    /// Whether a quorum and this voter reach each other within `limit`, as far as anyone has reported.
    fn has_quorum(&self, id: u64, limit: Duration) -> bool {
        let wait = |from, to| self.health_of(from)?.progress.probe_waits.get(&to);
        let misses = |from, to| wait(from, to).is_some_and(|wait| *wait >= limit);
        self.is_quorum(self.voters.keys().filter(|other| !misses(id, **other) && !misses(**other, id)).count())
    }

    fn is_quorum(&self, count: usize) -> bool {
        count > self.voters.len() / 2
    }

    fn health_of(&self, id: u64) -> Option<&VoterHealth> {
        self.voters.get(&id)?.as_ref()
    }
}

#[cfg(test)]
mod tests {
    use super::{LeaderFault::*, *};

    /// A voter is described by words, and by the numbers of those that it does not reach. The first one leads.
    fn survey(voters: &[&str]) -> VoterSurvey {
        let health = |text: &&str| {
            let wait = if text.contains("lately") { STALL_TIME / 2 } else { STALL_TIME };
            let progress = ProgressReport {
                is_behind: text.contains("behind"),
                probe_waits: text.split(' ').filter_map(|word| Some((word.parse().ok()?, wait))).collect(),
                commit_wait: STALL_TIME * u32::from(text.contains("stuck")),
                resignations: text.matches("resigned").count(),
                ..ProgressReport::default()
            };
            let steady_for = STALL_TIME * u32::from(!text.contains("back"));
            (*text != "dead").then(|| VoterHealth { progress, is_disk_full: text.contains("full"), steady_for })
        };
        VoterSurvey { leader: 0, voters: (0..).zip(voters.iter().map(health)).collect() }
    }

    #[test]
    fn a_leader_hands_over_to_those_that_lack_its_fault() {
        for (voters, fault, successors) in [
            (&["", "0", "0"][..], Unreachable, &[1, 2][..]),
            (&["1 2", "", "behind"], Unreachable, &[1]),
            (&["2 3 4", "4", "dead", "dead", "dead"], Unreachable, &[1]),
            (&["stuck", "resigned", ""], NotCommitting, &[1, 2]),
            (&["full", "full", "back"], DiskFull, &[2]),
        ] {
            assert_eq!(survey(voters).find_successors(), Some((fault, successors.to_vec())), "{voters:?}");
        }
    }

    #[test]
    fn a_leader_stays_if_nobody_would_do_better() {
        for (voters, is_reachable) in [
            (&["", "", ""][..], true),
            (&["stuck full"], true),
            (&["", "0", ""], true),
            (&["", "0 back", "0 back"], false),
            (&["1 2", "0 2", "0 1"], false),
            (&["1 2", "0 2 lately", "0 1 lately"], false),
            (&["2", "0 2", "dead"], false),
            (&["", "0"], false),
            (&["stuck", "", "behind"], true),
            (&["stuck", "resigned", "resigned"], true),
            (&["full", "full", "0 1"], true),
        ] {
            let survey = survey(voters);
            assert_eq!((survey.find_successors(), survey.is_leader_reachable()), (None, is_reachable), "{voters:?}");
        }
    }
}
