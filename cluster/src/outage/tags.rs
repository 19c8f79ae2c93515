//! Gossip tags about outages. Gossip may still work where the server port does not. Pure.

use std::net::SocketAddr;

use usher_catalog::unreported::{InstanceSet, UnreportedChanges};
use usher_gossip::membership::{Member, MemberList, MemberStatus};

/// Tag of a leader that holds back.
pub(crate) const HOLDS_BACK: &str = "holds_back";
/// Tag of a client agent that reaches no server, although gossip has one as alive.
pub(crate) const CUT_OFF: &str = "cut_off";
/// Tags of an agent that reaches no leader, with the parts of its [`UnreportedChanges`].
pub(crate) const UNREPORTED: &str = "unreported";
pub(crate) const RETAGGED: &str = "retagged";
/// Tag of a new leader, with the server address of the former one while that is silent.
pub(crate) const DEPOSED: &str = "deposed";

/// Whether a member is alive and has the tag.
pub(crate) fn has_tag(member: &Member, tag: &str) -> bool {
    member.status == MemberStatus::Alive && member.tags.get(tag).is_some_and(|value| !value.is_empty())
}

/// Whether the leader says that it holds back.
pub(crate) fn is_held_back(members: &MemberList) -> bool {
    members.servers().iter().any(|server| has_tag(server, HOLDS_BACK))
}

/// The changes that a member lists; `None` if there are none.
pub(crate) fn unreported_changes(member: &Member) -> Option<UnreportedChanges> {
    let listed = |tag| InstanceSet::from_tag(member.tags.get(tag));
    (has_tag(member, UNREPORTED) || has_tag(member, RETAGGED))
        .then(|| UnreportedChanges { unusable: listed(UNREPORTED), retagged: listed(RETAGGED) })
}

/// Whether a new leader says that it has replaced the server with this address.
pub(crate) fn is_deposed(members: &MemberList, server: SocketAddr) -> bool {
    let mut announcers = members.servers().iter().filter(|member| has_tag(member, DEPOSED));
    announcers.any(|member| member.tags.get(DEPOSED).and_then(|address| address.parse().ok()) == Some(server))
}
