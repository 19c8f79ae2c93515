//! Members of a pool as other crates see them: name, address, tags and status.
//!
//! The list is immutable, so every reader sees a consistent one. It is replaced within a second of a change, less often
//! in a larger pool. Servers are listed apart, because only the leader needs more.

mod member_list;
mod tags;

use std::{net::SocketAddr, ops::Deref, sync::Arc, time::Duration};

use usher_model::{NodeName, TagKey};
use usher_syntax::duration;

pub use self::{member_list::MemberList, tags::MemberTags};

/// Version of Consul whose API agents implement. Clients read it where Consul reports its own version, and choose their
/// requests by it.
pub const API_VERSION: &str = "1.22.0";

/// Version of Usher whose agents report it in place of [`API_VERSION`].
const USHER_BUILD_VERSION: &str = "0.1.0";

/// Version of Consul's API that a member implements, from its `build` tag: the part before the first colon.
pub fn api_version(build: &str) -> &str {
    match build.split_once(':').map_or(build, |(version, _)| version) {
        USHER_BUILD_VERSION => API_VERSION,
        version => version,
    }
}

/// A member's version of Usher, from its `build` tag: `API_VERSION:usher-VERSION`, or `VERSION:` in the first release.
pub fn usher_version(build: &str) -> Option<&str> {
    let (first, rest) = build.split_once(':').unwrap_or((build, ""));
    rest.strip_prefix("usher-").or((first == USHER_BUILD_VERSION).then_some(first))
}

/// Versions of Consul's protocols, as reported for members. Clients choose their requests by them.
pub mod protocol {
    /// Consul's protocol, in the tag `vsn`.
    pub const CONSUL: &str = "2";
    /// Its oldest version, in `vsn_min`.
    pub const CONSUL_MIN: &str = "2";
    /// Its newest version, in `vsn_max`.
    pub const CONSUL_MAX: &str = "3";
    /// Raft's protocol, in `raft_vsn`.
    pub const RAFT: &str = "3";
    /// Serf's protocol.
    pub const SERF_CURRENT: &str = "2";
    /// Its oldest version.
    pub const SERF_MIN: &str = "1";
    /// Its newest version.
    pub const SERF_MAX: &str = "5";
}

/// The value with which [`TagKey::Stopping`] is published once the grace is over.
pub(crate) const OVERDUE: &str = "overdue";
/// The value with which [`TagKey::Starting`] is published for [`MemberPhase::Looping`].
pub(crate) const LOOPING: &str = "looping";
/// Largest broadcast: it has to fit into a datagram beside the header and a few updates. Larger records travel by
/// push/pull.
pub(crate) const MAX_BROADCAST_BYTES: usize = 1000;
/// Longest restart grace that counts.
pub const MAX_RESTART_GRACE: Duration = Duration::from_mins(30);

/// A member of a gossip pool. Clones share the description, because every change of one member creates a new list of
/// all.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Member(Arc<MemberInfo>);

impl From<MemberInfo> for Member {
    fn from(info: MemberInfo) -> Self {
        Self(Arc::new(info))
    }
}

impl Deref for Member {
    type Target = MemberInfo;

    fn deref(&self) -> &MemberInfo {
        &self.0
    }
}

/// Description of a [`Member`].
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct MemberInfo {
    /// Node name (`<name>.<datacenter>` in the WAN pool).
    pub name: String,
    pub address: std::net::IpAddr,
    pub port: u16,
    pub tags: MemberTags,
    pub status: MemberStatus,
}

impl MemberInfo {
    /// The node's UUID, from its tags.
    pub fn id(&self) -> &str {
        self.tags.get(TagKey::Id).unwrap_or_default()
    }

    /// The bytes that the values of these tags may have together, so that its record is still broadcast. A larger one spreads
    /// only by exchanges over TCP.
    pub fn room_for_tags(&self, keys: &[TagKey]) -> usize {
        /// For the fixed fields, and for tags that are set meanwhile.
        const RESERVE: usize = 96;
        /// The lengths of a key and its value.
        const TAG_OVERHEAD: usize = 4;
        let others = self.tags.iter().filter(|(text, _)| keys.iter().all(|key| key.as_str() != *text));
        let tags = others.chain(keys.iter().map(|key| (key.as_str(), "")));
        let tag_bytes: usize = tags.map(|(key, value)| key.len() + value.len() + TAG_OVERHEAD).sum();
        MAX_BROADCAST_BYTES.saturating_sub(RESERVE + self.name.len() + self.id().len() + tag_bytes)
    }

    /// The name of its node in the catalog. Gossip itself tells apart names that differ in case.
    pub fn node_name(&self) -> NodeName {
        self.name.as_str().into()
    }

    /// Whether it is a server, and not a client agent.
    pub fn is_server(&self) -> bool {
        self.tags.is_server()
    }

    /// The phase of its agent, by its latest record.
    pub fn phase(&self) -> MemberPhase {
        match (self.tags.get(TagKey::Starting), self.grace_in(TagKey::Stopping)) {
            (Some(LOOPING), _) => MemberPhase::Looping,
            (_, Some(Duration::ZERO)) => MemberPhase::Stopped,
            (_, Some(grace)) => MemberPhase::Restarting(grace),
            (Some(_), None) => MemberPhase::Starting,
            (None, None) => MemberPhase::Up,
        }
    }

    /// Whether it has stopped without a grace, as its host shuts down.
    pub fn has_shut_down(&self) -> bool {
        self.phase() == MemberPhase::Stopped && self.tags.get(TagKey::Stopping) != Some(OVERDUE)
    }

    /// The grace in a tag, if the member has that. Any other text grants none.
    pub(crate) fn grace_in(&self, tag: TagKey) -> Option<Duration> {
        let nanos = duration::parse(self.tags.get(tag)?).unwrap_or_default();
        Some(duration::from_nanos(nanos.max(0)).min(MAX_RESTART_GRACE))
    }

    /// Whether it reports that nobody reaches it at its advertised address.
    pub fn is_unreachable(&self) -> bool {
        self.tags.contains_key(TagKey::Unreachable)
    }

    pub fn gossip_address(&self) -> SocketAddr {
        SocketAddr::new(self.address, self.port)
    }

    /// Address of its server port, if it is a server.
    pub fn server_address(&self) -> Option<SocketAddr> {
        let port = self.tags.get(TagKey::ServerPort).filter(|_| self.is_server())?;
        let port = port.parse().ok().filter(|port| *port != 0)?;
        Some(SocketAddr::new(self.address, port))
    }
}

/// The phase of a member's agent. It is that agent's own word, and stays valid after the process has ended.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum MemberPhase {
    /// It has started, and has not reported on its host yet.
    Starting,
    /// It reports on its host.
    Up,
    /// It has announced its stop, and may still return within this restart grace.
    Restarting(Duration),
    /// It has stopped without a grace, as its host shuts down, or has not returned within its grace.
    Stopped,
    /// It has started again and again for its whole grace, and has not come up.
    Looping,
}

/// Serf's member statuses. The numbers are those of Consul's HTTP API.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum MemberStatus {
    None = 0,
    Alive = 1,
    Leaving = 2,
    /// Left gracefully, or by `force-leave`.
    Left = 3,
    /// Does not respond to probes.
    Failed = 4,
}

impl MemberStatus {
    /// Status as the `members` command prints it.
    pub fn as_str(self) -> &'static str {
        match self {
            Self::None => "none",
            Self::Alive => "alive",
            Self::Leaving => "leaving",
            Self::Left => "left",
            Self::Failed => "failed",
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_other_tags_take_room() {
        let keys = [TagKey::Instances, TagKey::Unreported];
        let room_beside = |key, value: &str| {
            let (name, tags) = ("n".to_owned(), MemberTags::from_iter([(key, value)]));
            MemberInfo { name, address: [10, 0, 0, 1].into(), port: 1, tags, status: MemberStatus::Alive }
                .room_for_tags(&keys)
        };
        assert_eq!(room_beside(TagKey::Instances, "abc"), room_beside(TagKey::Unreported, ""));
        assert_eq!(room_beside(TagKey::Boot, "abc") + 3, room_beside(TagKey::Boot, ""));
    }
}
