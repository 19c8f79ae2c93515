//! The members through which this one can find its pool again, after a restart or a partition of any length. Pure.

use std::{collections::BTreeSet, net::SocketAddr};

use serde::{Deserialize, Serialize};

use crate::membership::{Member, MemberList, MemberStatus};

/// Servers that are remembered, and as many client agents.
const MAX_PEERS: usize = 48;

/// A server with its gossip address.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct KnownServer {
    pub name: String,
    pub address: SocketAddr,
}

/// Servers and client agents, those that were alive last first. They stay after they are reaped, until newer ones take their
/// place, so any number of terminated hosts hides no live one.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct KnownPeers {
    pub servers: Vec<KnownServer>,
    pub clients: Vec<SocketAddr>,
}

impl KnownPeers {
    /// Takes in the members of the pool, which include the one with the name `own`.
    pub(super) fn update(&mut self, members: &MemberList, own: &str) {
        // Each member begins after itself, so that the members of a large pool remember different ones.
        let (before, after) = members.split_at(members.iter().position(|it| it.name == own).unwrap_or(0));
        let alive = after.iter().chain(before).filter(|it| it.status == MemberStatus::Alive && it.name != own);
        let is_obsolete = |member: &&Member| member.status == MemberStatus::Left || member.name == own;
        let mut taken: BTreeSet<SocketAddr> =
            members.iter().filter(is_obsolete).map(|it| it.gossip_address()).collect();

        let failed = members.servers().iter().filter(|it| it.status == MemberStatus::Failed);
        let mut names = BTreeSet::new();
        let servers = alive.clone().filter(|it| it.is_server()).map(KnownServer::from);
        let servers = servers.chain(std::mem::take(&mut self.servers)).chain(failed.map(KnownServer::from));
        let servers = servers.filter(|it| names.insert(it.name.clone()) && taken.insert(it.address));
        self.servers = servers.take(MAX_PEERS).collect();

        let clients = alive.filter(|it| !it.is_server()).map(|it| it.gossip_address());
        let clients = clients.chain(std::mem::take(&mut self.clients)).filter(|address| taken.insert(*address));
        self.clients = clients.take(MAX_PEERS).collect();
    }

    /// Forgets the servers that an operator has removed. Returns whether there was one.
    pub(super) fn forget_servers(&mut self, is_removed: impl Fn(&KnownServer) -> bool) -> bool {
        let before = self.servers.len();
        self.servers.retain(|server| !is_removed(server));
        self.servers.len() < before
    }

    /// All addresses, those of servers first.
    pub fn addresses(&self) -> impl Iterator<Item = SocketAddr> {
        self.servers.iter().map(|server| server.address).chain(self.clients.iter().copied())
    }
}

impl From<&Member> for KnownServer {
    fn from(member: &Member) -> Self {
        Self { name: member.name.clone(), address: member.gossip_address() }
    }
}

#[cfg(test)]
mod tests {
    use usher_model::TagKey;

    use super::*;
    use crate::membership::{MemberInfo, MemberStatus::*};

    /// A member whose port is its number. Names of servers begin with `s`.
    fn member(kind: &str, number: u16, status: MemberStatus) -> Member {
        let tags = [(TagKey::Role, if kind == "s" { "consul" } else { "node" })].into_iter().collect();
        let name = format!("{kind}{number:04}");
        Member::from(MemberInfo { name, address: [10, 0, 0, 1].into(), port: number, tags, status })
    }

    fn ports_after(peers: &mut KnownPeers, members: impl IntoIterator<Item = Member>) -> Vec<u16> {
        peers.update(&members.into_iter().chain([member("m", 9999, Alive)]).collect(), "m9999");
        peers.addresses().map(|address| address.port()).collect()
    }

    #[test]
    fn terminated_hosts_hide_no_live_one() {
        let terminated = (1000..6000).map(|number| member("a", number, Failed));
        let members = terminated.chain([member("c", 3, Alive), member("s", 1, Failed), member("s", 2, Alive)]);
        assert_eq!(ports_after(&mut KnownPeers::default(), members), [2, 1, 3]);
    }

    #[test]
    fn peers_are_kept_until_they_leave_or_newer_ones_replace_them() {
        let mut peers = KnownPeers::default();
        ports_after(&mut peers, [member("c", 3, Alive), member("c", 4, Alive), member("s", 1, Alive)]);
        assert_eq!(ports_after(&mut peers, []), [1, 3, 4], "all are reaped");
        assert_eq!(ports_after(&mut peers, [member("c", 3, Left), member("c", 5, Alive)]), [1, 5, 4]);
        let ports = ports_after(&mut peers, (100..200).map(|number| member("c", number, Alive)));
        assert_eq!((ports.len(), ports[0], ports[1]), (1 + MAX_PEERS, 1, 100));
    }
}
