//! The members of a pool at one point in time.

use std::{collections::BTreeMap, net::SocketAddr, ops::Deref};

use super::{Member, MemberStatus};

/// The members of a pool, ordered by name. The servers are also listed apart, so that looking for them costs the same in
/// a pool of any size.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct MemberList {
    all: Vec<Member>,
    servers: Vec<Member>,
    duplicates: Vec<Member>,
    alive_count: usize,
}

impl MemberList {
    /// The members that are servers, in any status.
    pub fn servers(&self) -> &[Member] {
        &self.servers
    }

    /// The number of members that are alive.
    pub fn alive_count(&self) -> usize {
        self.alive_count
    }

    /// Other live agents that have this one's node id. They are not among the members.
    pub fn duplicates(&self) -> &[Member] {
        &self.duplicates
    }

    /// The member with exactly this name.
    pub fn named(&self, name: &str) -> Option<&Member> {
        self.all.get(self.all.binary_search_by(|member| member.name.as_str().cmp(name)).ok()?)
    }

    /// Whether a live member has this gossip address.
    pub fn has_alive_at(&self, address: SocketAddr) -> bool {
        self.all.iter().any(|member| member.gossip_address() == address && member.status == MemberStatus::Alive)
    }

    /// The members of either list that the other does not have as they are. Those that both share are not read.
    pub fn differences<'m>(&'m self, other: &'m Self) -> Vec<&'m Member> {
        let (mut own, mut others) = (self.iter().peekable(), other.iter().peekable());
        let mut different = Vec::new();
        while let (Some(one), Some(another)) = (own.peek(), others.peek()) {
            if one == another {
                own.next();
                others.next();
            } else {
                different.extend(if one.name <= another.name { own.next() } else { others.next() });
            }
        }
        different.extend(own.chain(others));
        different
    }

    /// The list without the `removed` members, and with the `added` ones in place of those of the same name.
    pub(crate) fn with_changes(&self, removed: &[Member], added: &[Member]) -> Self {
        let removed = removed.iter().map(|member| (member.name.as_str(), None));
        let mut changes: BTreeMap<&str, Option<&Member>> = removed.collect();
        changes.extend(added.iter().map(|member| (member.name.as_str(), Some(member))));
        let of_servers = changes.iter().map(|(name, member)| (*name, member.filter(|member| member.is_server())));
        let is_alive = |member: &&Member| member.status == MemberStatus::Alive;
        let were_alive = changes.keys().filter_map(|name| self.named(name)).filter(is_alive).count();
        Self {
            alive_count: self.alive_count - were_alive + changes.values().flatten().copied().filter(is_alive).count(),
            servers: merge(&self.servers, of_servers),
            all: merge(&self.all, changes.into_iter()),
            duplicates: self.duplicates.clone(),
        }
    }

    pub(crate) fn with_duplicates(self, duplicates: Vec<Member>) -> Self {
        Self { duplicates, ..self }
    }
}

/// Applies changes that are ordered by name; `None` removes a member. Only a few of the other members are read.
fn merge<'a>(mut members: &[Member], changes: impl Iterator<Item = (&'a str, Option<&'a Member>)>) -> Vec<Member> {
    let mut merged = Vec::with_capacity(members.len());
    for (name, member) in changes {
        let (before, rest) = members.split_at(members.partition_point(|other| other.name.as_str() < name));
        merged.extend(before.iter().chain(member).cloned());
        members = rest.split_first().filter(|(first, _)| first.name == name).map_or(rest, |(_, after)| after);
    }
    merged.extend_from_slice(members);
    merged
}

impl Deref for MemberList {
    type Target = [Member];

    fn deref(&self) -> &[Member] {
        &self.all
    }
}

impl FromIterator<Member> for MemberList {
    fn from_iter<I: IntoIterator<Item = Member>>(members: I) -> Self {
        Self::default().with_changes(&[], &members.into_iter().collect::<Vec<_>>())
    }
}

#[cfg(test)]
mod tests {
    use rand::{RngExt as _, SeedableRng as _, rngs::StdRng};
    use usher_model::TagKey;

    use super::*;
    use crate::membership::MemberInfo;

    /// Every third port is a server's, and every second a failed member's.
    fn member(name: u16, port: u16) -> Member {
        let role = if port.is_multiple_of(3) { "consul" } else { "node" };
        let tags = [(TagKey::Role, role)].into_iter().collect();
        let address = [10, 0, 0, 1].into();
        let status = if port.is_multiple_of(2) { MemberStatus::Failed } else { MemberStatus::Alive };
        Member::from(MemberInfo { name: format!("n{name}"), address, port, tags, status })
    }

    #[test]
    fn the_list_is_that_of_a_map_by_name() {
        let mut rng = StdRng::seed_from_u64(38);
        let (mut members, mut expected) = (MemberList::default(), BTreeMap::new());
        for port in 0..500 {
            let [removed, added]: [Vec<Member>; 2] =
                [(); 2].map(|()| (0..rng.random_range(0..4)).map(|_| member(rng.random_range(0..30), port)).collect());
            removed.iter().for_each(|it| drop(expected.remove(&it.name)));
            expected.extend(added.iter().map(|it| (it.name.clone(), it.clone())));
            let before = members.clone();
            members = members.with_changes(&removed, &added);
            let mut different: Vec<_> = members.iter().chain(before.iter()).collect();
            different.retain(|it| members.contains(it) != before.contains(it));
            different.sort_by_key(|it| &it.name);
            assert_eq!(members.differences(&before), different);
            assert!(members.iter().eq(expected.values()));
            assert!(members.servers().iter().eq(expected.values().filter(|it| it.is_server())));
            assert_eq!(members.named("n7"), expected.get("n7"));
            assert_eq!(members.alive_count(), expected.values().filter(|it| it.status == MemberStatus::Alive).count());
        }
    }
}
