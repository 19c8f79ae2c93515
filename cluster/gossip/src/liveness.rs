//! Finds the members whose liveness has changed in foca, which does not report all changes.

use std::{
    collections::{HashMap, HashSet},
    net::SocketAddr,
};

use foca::State;

use super::identity::MemberIdentity;

/// The process that foca knows at an address.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Liveness {
    /// Start time of the process, as in [`MemberIdentity`].
    pub(super) started: u64,
    /// A suspect is alive, too.
    pub(super) is_alive: bool,
}

/// Copy of foca's members at the last [`LivenessTracker::update`].
#[derive(Debug, Default)]
pub(super) struct LivenessTracker {
    /// In foca's order, which seldom changes: comparing both lists takes no lookups.
    in_order: Vec<(SocketAddr, Liveness)>,
    by_address: HashMap<SocketAddr, Liveness>,
}

impl LivenessTracker {
    pub(super) fn get(&self, address: SocketAddr) -> Option<Liveness> {
        self.by_address.get(&address).copied()
    }

    /// Takes over all members of foca, and returns the addresses of those that are new, changed or gone.
    pub(super) fn update<'a>(
        &mut self,
        members: impl Iterator<Item = &'a foca::Member<MemberIdentity>>,
    ) -> Vec<SocketAddr> {
        let (mut placed, mut displaced, mut count) = (Vec::new(), Vec::new(), 0);
        for member in members {
            let liveness = Liveness { started: member.id().started, is_alive: member.state() != State::Down };
            let current = (member.id().address, liveness);
            match self.in_order.get_mut(count) {
                Some(known) if *known == current => {}
                Some(known) => {
                    displaced.push(std::mem::replace(known, current).0);
                    placed.push(current);
                }
                None => {
                    self.in_order.push(current);
                    placed.push(current);
                }
            }
            count += 1;
        }
        displaced.extend(self.in_order.drain(count..).map(|(address, _)| address));
        let present: HashSet<SocketAddr> = placed.iter().map(|(address, _)| *address).collect();
        displaced.retain(|address| !present.contains(address) && self.by_address.remove(address).is_some());
        placed.retain(|(address, liveness)| self.by_address.insert(*address, *liveness) != Some(*liveness));
        displaced.into_iter().chain(placed.into_iter().map(|(address, _)| address)).collect()
    }
}

#[cfg(test)]
mod tests {
    use std::collections::{BTreeMap, BTreeSet};

    use rand::{RngExt as _, SeedableRng as _, rngs::StdRng, seq::SliceRandom as _};

    use super::*;

    #[test]
    fn exactly_the_changed_members_are_found_in_any_order() {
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
            let changed: BTreeSet<SocketAddr> = tracker.update(members.iter()).into_iter().collect();
            assert!(changed.iter().eq(addresses.iter().filter(|it| before.get(*it) != current.get(*it))));
            assert!(addresses.iter().all(|it| tracker.get(*it) == current.get(it).copied()));
            before = current;
        }
    }
}
