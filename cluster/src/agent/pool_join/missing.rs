//! What an agent misses in a pool, and which of the addresses that it knows may lead there. Pure.

use std::{collections::BTreeSet, net::SocketAddr};

use usher_gossip::{
    KnownPeers,
    membership::{Member, MemberList, MemberStatus},
};
use usher_model::TagKey;
use usher_raft::RaftPeer;

#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Missing {
    /// No server other than this agent is alive.
    Servers,
    Leader,
    /// A server of the Raft configuration, by node id.
    Peer(String),
    /// A live server of this datacenter, by its address in the WAN pool.
    WanMember(SocketAddr),
    /// A datacenter that was in the WAN pool, and has not left it.
    Datacenter(String),
}

/// What the agent `own` misses in its datacenter. `peers` is its Raft configuration, which a client agent lacks.
pub(super) fn in_lan(members: &MemberList, own: &str, has_leader: bool, peers: &[RaftPeer]) -> BTreeSet<Missing> {
    let absent = peers.iter().filter(|peer| !live_servers(members).any(|it| peer.node_id == it.id()));
    let mut missing: BTreeSet<Missing> = absent.map(|peer| Missing::Peer(peer.node_id.to_string())).collect();
    missing.extend(live_servers(members).all(|it| it.name == own).then_some(Missing::Servers));
    missing.extend((!has_leader).then_some(Missing::Leader));
    missing
}

/// What a server misses in the pool between datacenters.
pub(super) fn in_wan(wan: &MemberList, lan: &MemberList, known: &KnownPeers) -> BTreeSet<Missing> {
    let own_servers = live_servers(lan).filter_map(|server| {
        let name = format!("{}.{}", server.name, server.tags.get(TagKey::Datacenter)?);
        let address = SocketAddr::new(server.address, server.tags.get(TagKey::WanJoinPort)?.parse().ok()?);
        live_servers(wan).all(|it| it.name != name).then_some(Missing::WanMember(address))
    });
    let present: BTreeSet<&str> = live_servers(wan).map(|it| datacenter_of(&it.name)).collect();
    let lost = known.servers.iter().map(|it| datacenter_of(&it.name)).filter(|name| !present.contains(name));
    own_servers.chain(lost.map(|name| Missing::Datacenter(name.to_owned()))).collect()
}

/// The known servers of the datacenters that are missing.
pub(super) fn servers_of_datacenters(known: &KnownPeers, missing: &BTreeSet<Missing>) -> Vec<SocketAddr> {
    let is_missing = |name: &str| missing.contains(&Missing::Datacenter(datacenter_of(name).to_owned()));
    known.servers.iter().filter(|it| is_missing(&it.name)).map(|it| it.address).collect()
}

pub(super) fn live_servers(members: &MemberList) -> impl Iterator<Item = &Member> {
    members.servers().iter().filter(|it| it.status == MemberStatus::Alive)
}

/// Names in the WAN pool end in the datacenter.
fn datacenter_of(name: &str) -> &str {
    name.rsplit('.').next().unwrap_or(name)
}

#[cfg(test)]
mod tests {
    use usher_gossip::{
        KnownServer,
        membership::{MemberInfo, MemberStatus::*},
    };

    use super::*;

    fn servers(all: &[(&str, MemberStatus)]) -> MemberList {
        let server = |(name, status): &(&str, MemberStatus)| {
            let tags = [
                (TagKey::Role, "consul"),
                (TagKey::Id, name),
                (TagKey::Datacenter, "dc1"),
                (TagKey::WanJoinPort, "8302"),
            ];
            let tags = tags.into_iter().collect();
            let address = [10, 0, 0, 1].into();
            Member::from(MemberInfo { name: (*name).to_owned(), address, port: 8301, tags, status: *status })
        };
        all.iter().map(server).collect()
    }

    fn peer(name: &str) -> RaftPeer {
        let (node_id, node_name) = (name.to_owned(), name.to_owned());
        RaftPeer { raft_id: 0, node_id: node_id.into(), node_name, address: String::new(), leader: false, voter: true }
    }

    #[test]
    fn a_client_agent_needs_one_server_and_a_server_all_its_peers() {
        let members = servers(&[("s1", Alive), ("s2", Alive), ("s3", Failed)]);
        assert_eq!(in_lan(&members, "c1", true, &[]), [].into());
        assert_eq!(in_lan(&members, "c1", false, &[]), [Missing::Leader].into());
        assert_eq!(in_lan(&servers(&[("s3", Failed)]), "c1", true, &[]), [Missing::Servers].into());
        let expected = ["reaped", "s3"].map(|name| Missing::Peer(name.to_owned()));
        assert_eq!(in_lan(&members, "s1", true, &["s1", "s2", "s3", "reaped"].map(peer)), expected.into());
    }

    #[test]
    fn a_datacenter_is_missing_while_none_of_its_servers_is_alive() {
        let address = SocketAddr::from(([10, 0, 0, 1], 8302));
        let remembered = ["a.dc2", "b.dc2", "a.dc3"].map(|name| KnownServer { name: name.to_owned(), address });
        let known = KnownPeers { servers: remembered.into(), clients: Vec::new() };
        let wan = servers(&[("s1.dc1", Alive), ("a.dc2", Failed), ("b.dc2", Alive)]);
        let missing = in_wan(&wan, &servers(&[("s1", Alive), ("s2", Alive)]), &known);
        assert_eq!(missing, [Missing::WanMember(address), Missing::Datacenter("dc3".to_owned())].into());
        assert_eq!(servers_of_datacenters(&known, &missing), [address]);
    }
}
