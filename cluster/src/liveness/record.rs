//! The gossip tags of a member's record, besides its address and its phase. Gossip may still work where the server
//! port does not. Pure.

use usher_catalog::unreported::HostRecord;
use usher_gossip::membership::{Member, MemberList, MemberStatus};
use usher_model::TagKey;

/// Whether a member is alive and has the tag.
pub(crate) fn has_tag(member: &Member, tag: TagKey) -> bool {
    member.status == MemberStatus::Alive && member.tags.get(tag).is_some_and(|value| !value.is_empty())
}

/// Whether the leader says that it holds back.
pub(crate) fn is_held_back(members: &MemberList) -> bool {
    members.servers().iter().any(|server| has_tag(server, TagKey::HoldsBack))
}

/// A member's word on its instances. It stays valid after its process has ended.
pub(crate) fn of(member: &Member) -> HostRecord {
    HostRecord::from_tags(HostRecord::TAGS.map(|tag| member.tags.get(tag)))
}

#[cfg(test)]
mod tests {
    use usher_gossip::membership::MemberInfo;

    use super::*;

    #[test]
    fn only_a_live_server_holds_back() {
        for (role, value, status, expected) in [
            ("consul", "1", MemberStatus::Alive, true),
            ("consul", "", MemberStatus::Alive, false),
            ("consul", "1", MemberStatus::Failed, false),
            ("node", "1", MemberStatus::Alive, false),
        ] {
            let tags = [(TagKey::Role, role), (TagKey::HoldsBack, value)].into_iter().collect();
            let member = MemberInfo { name: "n".to_owned(), address: [10, 0, 0, 1].into(), port: 8301, tags, status };
            assert_eq!(
                is_held_back(&MemberList::from_iter([Member::from(member)])),
                expected,
                "{role} {value} {status:?}"
            );
        }
    }
}
