//! Finds the members whose liveness has changed in foca, which does not report all changes.

use std::{
    collections::{BTreeMap, BTreeSet},
    net::SocketAddr,
};

use foca::State;
use hashbrown::{HashMap, HashSet};

use super::{
    fingerprint::{self, Fingerprint},
    identity::MemberIdentity,
};

/// The process that foca knows at an address.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Liveness {
    /// Start time of the process, as in [`MemberIdentity`].
    pub(super) started: u64,
    /// A suspect is alive, too.
    pub(super) is_alive: bool,
}

/// Fingerprints of foca's members at the last [`LivenessTracker::update`].
#[derive(Debug, Default)]
pub(super) struct LivenessTracker {
    /// In foca's order, which seldom changes: comparing both lists takes no lookups.
    in_order: Vec<Fingerprint>,
}

impl LivenessTracker {
    /// Goes through all members of foca. Returns the liveness of those that are new or changed, and of the `wanted` ones,
    /// which foca may not know.
    pub(super) fn update<'a>(
        &mut self,
        members: impl Iterator<Item = &'a foca::Member<MemberIdentity>>,
        wanted: BTreeSet<SocketAddr>,
    ) -> BTreeMap<SocketAddr, Option<Liveness>> {
        let mut found: HashMap<_, _> = wanted.into_iter().map(|address| (address, None)).collect();
        let mut placed = Vec::new();
        let mut displaced = HashSet::new();
        let mut count = 0;
        for member in members {
            let address = member.id().address();
            let current = fingerprint::of_process(member);
            let liveness = Some(Liveness { started: member.id().started, is_alive: member.state() != State::Down });
            if let Some(wanted) = found.get_mut(&address) {
                *wanted = liveness;
            }
            match self.in_order.get_mut(count) {
                Some(known) if *known == current => {}
                Some(known) => {
                    displaced.insert(std::mem::replace(known, current));
                    placed.push((current, address, liveness));
                }
                None => {
                    self.in_order.push(current);
                    placed.push((current, address, liveness));
                }
            }
            count += 1;
        }
        displaced.extend(self.in_order.drain(count..));
        placed.retain(|(current, ..)| !displaced.contains(current));
        found.extend(placed.into_iter().map(|(_, address, liveness)| (address, liveness)));
        found.into_iter().collect()
    }
}

#[cfg(test)]
mod tests {
    use rand::{RngExt as _, SeedableRng as _, rngs::StdRng, seq::SliceRandom as _};

    use super::*;

    #[test]
    fn exactly_the_changed_and_the_wanted_members_are_found_in_any_order() {
        let mut rng = StdRng::seed_from_u64(38);
        let (mut tracker, mut before) = (LivenessTracker::default(), BTreeMap::new());
        let addresses: Vec<SocketAddr> = (0..20).map(|last| ([10, 0, 0, last], 8301).into()).collect();
        for round in 0..500 {
            let mut current = before.clone();
            for _ in 0..rng.random_range(0..4) {
                let address = addresses[rng.random_range(0..addresses.len())];
                match rng.random_range(0..3) {
                    0 => current.remove(&address),
                    started => current.insert(address, Liveness { started, is_alive: rng.random() }),
                };
            }
            let member = |(address, liveness): (&SocketAddr, &Liveness)| {
                let state = if liveness.is_alive { State::Alive } else { State::Down };
                foca::Member::new(MemberIdentity::new(*address, liveness.started), 0, state)
            };
            let mut members: Vec<_> = current.iter().map(member).collect();
            if round % 5 == 0 {
                members.shuffle(&mut rng);
            }
            let wanted = addresses[round % addresses.len()];
            let has_changed = |it: &&SocketAddr| current.get(*it).is_some_and(|now| before.get(*it) != Some(now));
            let expected = addresses.iter().filter(has_changed).chain([&wanted]);
            let expected: BTreeMap<_, _> = expected.map(|it| (*it, current.get(it).copied())).collect();
            assert_eq!(tracker.update(members.iter(), [wanted].into()), expected);
            before = current;
        }
    }
}
