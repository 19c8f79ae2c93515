//! A map by address for values that contain their address. Every agent has one value for each member, so the map keeps
//! little else: an index of four bytes.

use std::{
    hash::{BuildHasher, RandomState},
    net::SocketAddr,
};

use hashbrown::HashTable;
use usher_invariant::DebugUnwrap as _;

/// A value of an [`AddressMap`]. Its address must not change while it is in there.
pub(super) trait HasAddress {
    fn address(&self) -> SocketAddr;
}

/// Values by their address. Their order depends only on the insertions and removals, so simulations are repeatable.
#[derive(Debug)]
pub(super) struct AddressMap<T> {
    values: Vec<T>,
    /// Positions in `values`.
    index: HashTable<u32>,
    hasher: RandomState,
}

impl<T: HasAddress> AddressMap<T> {
    pub(super) fn new() -> Self {
        Self { values: Vec::new(), index: HashTable::new(), hasher: RandomState::new() }
    }

    pub(super) fn len(&self) -> usize {
        self.values.len()
    }

    pub(super) fn values(&self) -> impl Iterator<Item = &T> {
        self.values.iter()
    }

    pub(super) fn get(&self, address: SocketAddr) -> Option<&T> {
        self.values.get(self.position(address)?)
    }

    pub(super) fn get_mut(&mut self, address: SocketAddr) -> Option<&mut T> {
        let position = self.position(address)?;
        self.values.get_mut(position)
    }

    /// Adds a value whose address is not in the map.
    pub(super) fn insert_new(&mut self, value: T) {
        let Self { values, index, hasher } = self;
        let rehash = |at: &u32| values.get(*at as usize).map(|value| hasher.hash_one(value.address())).debug_unwrap();
        index.insert_unique(hasher.hash_one(value.address()), values.len() as u32, rehash);
        values.push(value);
    }

    /// Removes a value. The last one takes its place.
    pub(super) fn remove(&mut self, address: SocketAddr) -> Option<T> {
        let position = self.position(address)?;
        self.index.find_entry(self.hasher.hash_one(address), |at| *at as usize == position).ok()?.remove();
        let removed = self.values.swap_remove(position);
        if let Some(moved) = self.values.get(position) {
            let last = self.values.len();
            *self.index.find_mut(self.hasher.hash_one(moved.address()), |at| *at as usize == last)? = position as u32;
        }
        Some(removed)
    }

    fn position(&self, address: SocketAddr) -> Option<usize> {
        let is_there = |at: &u32| self.values.get(*at as usize).is_some_and(|value| value.address() == address);
        self.index.find(self.hasher.hash_one(address), is_there).map(|at| *at as usize)
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeMap;

    use rand::{RngExt as _, SeedableRng as _, rngs::StdRng};

    use super::*;

    impl HasAddress for (SocketAddr, u32) {
        fn address(&self) -> SocketAddr {
            self.0
        }
    }

    #[test]
    fn it_holds_what_any_map_holds() {
        let mut rng = StdRng::seed_from_u64(38);
        let (mut map, mut expected) = (AddressMap::new(), BTreeMap::new());
        let addresses: Vec<SocketAddr> = (0..100).map(|last| ([10, 0, 0, last], 8301).into()).collect();
        for round in 0..1000 {
            let address = addresses[rng.random_range(0..addresses.len())];
            if rng.random_ratio(1, 3) {
                assert_eq!(map.remove(address), expected.remove(&address));
            } else if expected.insert(address, (address, round)).is_some() {
                *map.get_mut(address).unwrap() = (address, round);
            } else {
                map.insert_new((address, round));
            }
            assert_eq!((map.len(), map.values().count()), (expected.len(), expected.len()));
            assert!(addresses.iter().all(|it| map.get(*it) == expected.get(it)));
        }
    }
}
