//! Keeps the pools of two clusters apart: decides whether a member exchanges its state with one that it does not know. Pure.
//!
//! | the stranger comes | admitted |
//! |---|---|
//! | by an operator's `join` | always |
//! | as a server that awaits a restore, or to one | not if the other side has a live server of a cluster |
//! | by its configuration | unless it brings live servers of another cluster; a server that does is admitted where all servers are lost |
//! | because it remembers this address | if it is of this cluster, or of none |
//!
//! Only first contact needs a check, since later messages name a process. An agent sends its joins one at a time. The
//! cluster's id is not in every message: agents of earlier releases read all messages, and a cluster may be rebuilt with
//! another id.

use std::{collections::BTreeSet, fmt, sync::Arc};

use usher_model::TagKey;

use crate::membership::{Member, MemberStatus};

/// Reason why a member joins another one. The numbers are sent.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[repr(u8)]
pub enum JoinReason {
    Operator = 1,
    /// The configuration has the address.
    Configured = 2,
    /// A member had the address.
    Remembered = 3,
}

/// The refusal of a server that awaits a restore.
pub const AWAITS_RESTORE: &str = "a server with await_restore joins no running cluster. To add it to this one, remove that setting, and raft/ from its data directory";

type ServerLookup = dyn Fn(&str) -> bool + Send + Sync;

/// Evidence from the configuration and from Raft of the pool to which a member belongs.
#[derive(Clone, Default)]
pub struct PoolAdmission {
    /// The entries of `retry_join`.
    pub join_entries: Vec<String>,
    /// Whether a node id is in this server's Raft configuration. The tags of such servers may differ after a partition.
    pub is_own_server: Option<Arc<ServerLookup>>,
}

impl fmt::Debug for PoolAdmission {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        // Entries may have credentials.
        formatter.debug_struct("PoolAdmission").field("join_entries", &self.join_entries.len()).finish_non_exhaustive()
    }
}

/// The clusters that one side stands for: those of its servers, alive or failed, or else the one in its own tag. A host
/// that was moved has its former tag for a while.
#[derive(Debug, Default)]
pub(super) struct Affiliation<'a> {
    clusters: BTreeSet<&'a str>,
    has_live_server: bool,
    is_server: bool,
    awaits_restore: bool,
}

impl<'a> Affiliation<'a> {
    pub(super) fn new(member: &'a Member, servers: &[(&'a Member, MemberStatus)]) -> Self {
        let cluster_of = |member: &'a Member| member.tags.get(TagKey::Cluster).filter(|id| !id.is_empty());
        let present = servers.iter().filter(|(_, status)| *status != MemberStatus::Left);
        let mut clusters: BTreeSet<&str> = present.filter_map(|(server, _)| cluster_of(server)).collect();
        if clusters.is_empty() {
            clusters.extend(cluster_of(member));
        }
        let has_live_server =
            servers.iter().any(|(server, status)| *status == MemberStatus::Alive && cluster_of(server).is_some());
        let awaits_restore = member.tags.contains_key(TagKey::AwaitsRestore);
        Self { clusters, has_live_server, is_server: member.is_server(), awaits_restore }
    }

    fn avoids(&self, other: &Affiliation<'_>) -> bool {
        self.awaits_restore && !self.has_live_server && other.has_live_server
    }
}

/// The member that a stranger has contacted.
pub(super) struct AdmittingMember<'a> {
    pub(super) affiliation: Affiliation<'a>,
    pub(super) has_join_entries: bool,
    /// Whether it waits for a configuration that it has never joined, so that its tag and its past count for nothing.
    pub(super) awaits_first_join: bool,
}

impl AdmittingMember<'_> {
    /// Whether a server that awaits a restore would join a running cluster.
    pub(super) fn keeps_apart(&self, reason: JoinReason, stranger: &Affiliation<'_>) -> bool {
        reason != JoinReason::Operator && (stranger.avoids(&self.affiliation) || self.affiliation.avoids(stranger))
    }

    pub(super) fn admits(&self, reason: JoinReason, stranger: &Affiliation<'_>) -> bool {
        let own = &self.affiliation;
        let is_shared = !own.clusters.is_disjoint(&stranger.clusters);
        match reason {
            JoinReason::Operator => true,
            JoinReason::Configured if is_shared || !stranger.has_live_server => true,
            JoinReason::Configured if own.clusters.is_empty() || self.awaits_first_join => true,
            // The successor of lost servers.
            JoinReason::Configured => stranger.is_server && !own.has_live_server,
            JoinReason::Remembered if self.awaits_first_join => false,
            JoinReason::Remembered => is_shared || stranger.clusters.is_empty() || self.is_unclaimed(),
        }
    }

    /// Whether neither a cluster nor its configuration claims this member, so that any pool may take it in.
    pub(super) fn is_unclaimed(&self) -> bool {
        self.affiliation.clusters.is_empty() && !self.has_join_entries
    }
}

#[cfg(test)]
mod tests {
    use super::{JoinReason::*, *};
    use crate::membership::{
        MemberInfo,
        MemberStatus::{Alive, Failed, Left},
    };

    /// A capital letter is a cluster with a live server, a small one a tag alone. `!` marks a server, and `?` one that awaits a restore.
    fn affiliation(text: &str) -> Affiliation<'static> {
        let clusters = ["a", "b"].into_iter().filter(|id| text.to_lowercase().contains(id)).collect();
        Affiliation {
            clusters,
            has_live_server: text != text.to_lowercase(),
            is_server: text.contains('!'),
            awaits_restore: text.contains('?'),
        }
    }

    #[test]
    fn a_server_that_awaits_a_restore_meets_only_agents_without_a_live_server() {
        for (one, other, is_apart) in
            [("!?", "A", true), ("!?", "a", false), ("!?", "!?", false), ("!", "A", false), ("A!?", "A", false)]
        {
            for (own, stranger) in [(one, other), (other, one)] {
                let member =
                    AdmittingMember { affiliation: affiliation(own), has_join_entries: true, awaits_first_join: false };
                let verdicts =
                    [Configured, Remembered, Operator].map(|it| member.keeps_apart(it, &affiliation(stranger)));
                assert_eq!(verdicts, [is_apart, is_apart, false], "{own} {stranger}");
            }
        }
    }

    #[test]
    fn a_side_stands_for_the_clusters_of_its_servers_before_its_own_tag() {
        let [a, b] = ["a", "b"].map(|cluster| {
            let tags = [(TagKey::Cluster, cluster)].into_iter().collect();
            Member::from(MemberInfo {
                name: cluster.to_owned(),
                address: [10, 0, 0, 1].into(),
                port: 1,
                tags,
                status: Alive,
            })
        });
        for (servers, clusters, has_live_server) in [
            (vec![], "a", false),
            (vec![(&b, Left)], "a", false),
            (vec![(&b, Failed)], "b", false),
            (vec![(&b, Alive)], "b", true),
            (vec![(&a, Failed), (&b, Alive)], "ab", true),
        ] {
            let side = Affiliation::new(&a, &servers);
            assert_eq!((String::from_iter(side.clusters).as_str(), side.has_live_server), (clusters, has_live_server));
        }
    }

    #[test]
    fn only_an_operator_joins_two_live_clusters() {
        for (own, stranger, configured, remembered) in [
            ("A", "A", true, true),
            ("A", "a", true, true),
            ("AB", "B", true, true),
            ("A", "", true, true),
            ("A", "B", false, false),
            ("A", "b", true, false),
            ("A", "B!", false, false),
            ("a", "B", false, false),
            ("a", "B!", true, false),
            ("", "B", true, false),
            ("", "", true, true),
        ] {
            let member =
                AdmittingMember { affiliation: affiliation(own), has_join_entries: true, awaits_first_join: false };
            let admitted = [Operator, Configured, Remembered].map(|it| member.admits(it, &affiliation(stranger)));
            assert_eq!(admitted, [true, configured, remembered], "{stranger:?} at {own:?}");
        }
    }

    #[test]
    fn a_former_pool_takes_in_only_a_member_that_is_not_meant_for_another() {
        let admits = |own, has_join_entries, awaits_first_join| {
            AdmittingMember { affiliation: affiliation(own), has_join_entries, awaits_first_join }
                .admits(Remembered, &affiliation("A"))
        };
        assert!(admits("", false, false), "a host that was reinstalled");
        assert!(!admits("a", true, true), "a host that was moved");
    }
}
