//! Whether there is access control is the cluster's property, not a server's. A server whose configuration lacks it
//! would show everybody what the others protect.
//!
//! | the catalog | the other servers of the configuration | a server without access control |
//! |---|---|---|
//! | has no access control | | serves reads and writes |
//! | has it | one has it enabled | stops with an error that says why |
//! | has it | with this one a majority is known, and none has it enabled | serves both: it was switched off everywhere |
//! | has it | too few are known yet | waits, also as the leader |

use std::sync::Arc;

use usher_gossip::membership::{Member, MemberStatus};
use usher_raft::RaftPeer;

use crate::{role::ServerRole, server_member::ServerMember};

/// Compares this server's access control with the cluster's.
pub(super) struct AclAgreement(pub(super) Arc<ServerRole>);

/// Whether this server may serve reads.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) enum ServingDecision {
    /// It may.
    Serve,
    /// Too few other servers are known.
    Wait,
    /// It may not: this server has access control.
    Refuse(String),
}

impl AclAgreement {
    fn is_enabled(&self) -> bool {
        self.0.node.options.acl.settings.enabled
    }

    /// Whether the cluster has access control and this server has not.
    pub(super) fn is_in_question(&self) -> bool {
        !self.is_enabled() && *self.0.consensus.watch_access_control().borrow()
    }

    pub(super) fn decide(&self) -> ServingDecision {
        if !self.is_in_question() {
            return ServingDecision::Serve;
        }
        decide(
            self.0.consensus.raft_id(),
            &self.0.node.node_id,
            &self.0.consensus.status().peers,
            self.0.node.members.borrow().servers(),
        )
    }

    /// Waits until the cluster has access control and this server has not.
    pub(super) async fn wait_until_in_question(&self) {
        if self.is_enabled() || self.0.consensus.watch_access_control().wait_for(|has_acl| *has_acl).await.is_err() {
            std::future::pending().await
        }
    }

    /// A live server with access control, if this one has none: its cluster does not take this one in.
    pub(super) fn closed_server(&self) -> Option<String> {
        let members = self.0.node.members.borrow();
        let mut servers = members.servers().iter().filter_map(ServerMember::of).filter(ServerMember::is_alive);
        servers.find(|server| !self.is_enabled() && server.has_acl).map(|server| server.name)
    }
}

/// A server that runs on a copy of another one's Raft data has that one's Raft id, and its node may be in the configuration
/// with another. It still counts once.
fn decide(own: u64, own_node: &str, peers: &[RaftPeer], members: &[Member]) -> ServingDecision {
    let member_of = |peer: &RaftPeer| {
        let servers = members.iter().filter_map(ServerMember::of).filter(|server| server.status != MemberStatus::Left);
        let mut others = servers.filter(|server| server.node_id != own_node);
        others.find(|server| server.node_id == peer.node_id)
    };
    if let Some(closed) = peers.iter().filter_map(member_of).find(|server| server.has_acl) {
        return ServingDecision::Refuse(closed.name);
    }
    let voters = peers.iter().filter(|peer| peer.voter);
    let agreed = |peer: &&RaftPeer| peer.raft_id == own || member_of(peer).is_some_and(|it| it.is_alive());
    match voters.clone().filter(agreed).count() > voters.count() / 2 {
        true => ServingDecision::Serve,
        false => ServingDecision::Wait,
    }
}

#[cfg(test)]
mod tests {
    use usher_gossip::membership::MemberInfo;
    use usher_model::TagKey;

    use super::*;

    #[test]
    fn the_servers_of_the_configuration_decide() {
        let peer = |id: u64| RaftPeer {
            raft_id: id,
            node_id: format!("id{id}").into(),
            node_name: format!("s{id}"),
            address: String::new(),
            leader: false,
            voter: true,
        };
        let member = |(id, acls, status): &(u64, &str, MemberStatus)| {
            let (id, port) = (*id, "8300".to_owned());
            let tags = [
                (TagKey::Role, "consul".to_owned()),
                (TagKey::ServerPort, port),
                (TagKey::Id, format!("ID{id}")),
                (TagKey::Acls, (*acls).into()),
            ];
            let tags = tags.into_iter().collect();
            Member::from(MemberInfo {
                name: format!("s{id}"),
                address: [10, 0, 0, 1].into(),
                port: 1,
                tags,
                status: *status,
            })
        };
        use MemberStatus::{Alive, Failed, Left};
        use ServingDecision::{Refuse, Serve, Wait};
        for (servers, members, expected) in [
            (1, vec![(1, "0", Alive)], Serve),
            (3, vec![(1, "0", Alive)], Wait),
            (3, vec![(1, "0", Alive), (2, "0", Failed)], Wait),
            (3, vec![(1, "0", Alive), (2, "0", Alive)], Serve),
            (3, vec![(1, "0", Alive), (2, "0", Alive), (3, "1", Alive)], Refuse("s3".to_owned())),
            (3, vec![(1, "0", Alive), (2, "0", Alive), (3, "1", Failed)], Refuse("s3".to_owned())),
            (3, vec![(1, "0", Alive), (2, "0", Alive), (3, "1", Left)], Serve),
            (3, vec![(1, "0", Alive), (2, "0", Alive), (9, "1", Alive)], Serve),
        ] {
            let peers: Vec<RaftPeer> = (1..=servers).map(peer).collect();
            let known: Vec<Member> = members.iter().map(member).collect();
            assert_eq!(decide(1, "id1", &peers, &known), expected, "{members:?} of {servers}");
        }
        let copy = [member(&(2, "0", Alive))];
        assert_eq!(decide(1, "id2", &[1, 2, 3].map(peer), &copy), Wait, "s2 has the Raft data of s1");
    }
}
