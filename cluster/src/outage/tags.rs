//! Gossip tags about outages. Gossip may still work where the server port does not. Pure.

use std::collections::BTreeSet;

use usher_gossip::membership::{Member, MemberList, MemberStatus};

/// Tag of a leader that holds back.
pub(crate) const HOLDS_BACK: &str = "holds_back";
/// Tag of a client agent that reaches no server, although gossip has one as alive.
pub(crate) const CUT_OFF: &str = "cut_off";
/// Tag of such an agent with its instances that have failed or are gone: checksums of their ids, or [`ALL`].
pub(crate) const UNREPORTED: &str = "unreported";

/// Stands for all instances of a host.
const ALL: &str = "*";
/// Instances that the tag lists. With them a member's record still fits into a datagram.
const MAX_UNREPORTED: usize = 64;

/// Whether a member is alive and has the tag.
pub(crate) fn has_tag(member: &Member, tag: &str) -> bool {
    member.status == MemberStatus::Alive && member.tags.get(tag).is_some_and(|value| !value.is_empty())
}

/// Whether the leader says that it holds back.
pub(crate) fn is_held_back(members: &MemberList) -> bool {
    members.servers().iter().any(|server| has_tag(server, HOLDS_BACK))
}

/// The value of [`UNREPORTED`] for these service ids, or for all of a node that `has_failed` itself. `None` for none.
pub(crate) fn encode_unreported(service_ids: &BTreeSet<String>, has_failed: bool) -> Option<String> {
    if has_failed {
        return Some(ALL.to_owned());
    }
    let checksums: Vec<String> = service_ids.iter().take(MAX_UNREPORTED).map(|id| checksum(id)).collect();
    (!checksums.is_empty()).then(|| checksums.join(","))
}

/// Whether a member lists the instance with this id as failed or gone.
pub(crate) fn is_unreported(member: &Member, service_id: &str) -> bool {
    let (listed, checksum) = (member.tags.get(UNREPORTED).unwrap_or_default(), checksum(service_id));
    listed == ALL || listed.split(',').any(|item| item == checksum)
}

fn checksum(service_id: &str) -> String {
    format!("{:08x}", crc32fast::hash(service_id.to_ascii_lowercase().as_bytes()))
}
