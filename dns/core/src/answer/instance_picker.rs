//! A responder's state for selecting and ordering instances. Pure, except for its random numbers.

use std::{
    collections::HashSet,
    hash::{BuildHasherDefault, Hasher},
};

use rand::{RngExt, SeedableRng, rngs::SmallRng};
use usher_invariant::DebugUnwrap as _;

use super::selection::{InstanceDraw, SelectionCache};

/// Random numbers, cached selections and buffers.
pub struct InstancePicker {
    pub(super) rng: SmallRng,
    pub(super) selections: SelectionCache,
    pub(super) draw: InstanceDraw,
    /// The keys of the records that an answer has so far.
    pub(super) seen: HashSet<u64, BuildHasherDefault<KeyHasher>>,
    /// Draws for the names that an answer refers to.
    spare_draws: Vec<InstanceDraw>,
    order: Vec<u32>,
}

/// A fast hasher for keys that are already hashes or small integers.
#[derive(Default)]
pub(super) struct KeyHasher(u64);

impl Hasher for KeyHasher {
    fn write(&mut self, bytes: &[u8]) {
        bytes.iter().for_each(|byte| self.write_u64(u64::from(*byte)));
    }

    fn write_u64(&mut self, key: u64) {
        self.0 = (self.0 ^ key).wrapping_mul(0x9e37_79b9_7f4a_7c15);
    }

    fn finish(&self) -> u64 {
        self.0
    }
}

impl InstancePicker {
    /// Creates a picker with random numbers from `seed`.
    pub fn new(seed: u64) -> Self {
        Self {
            rng: SmallRng::seed_from_u64(seed),
            selections: SelectionCache::default(),
            draw: InstanceDraw::default(),
            seen: HashSet::default(),
            spare_draws: Vec::new(),
            order: Vec::new(),
        }
    }

    pub(crate) fn reseed(&mut self, seed: u64) {
        self.rng = SmallRng::seed_from_u64(seed);
    }

    /// Computes a nested answer, such as that of an alias target, and preserves the state of the current one.
    pub(super) fn nested<T>(&mut self, answer: impl FnOnce(&mut Self) -> T) -> T {
        let draw = std::mem::replace(&mut self.draw, self.spare_draws.pop().unwrap_or_default());
        let seen = std::mem::take(&mut self.seen);
        let result = answer(self);
        self.spare_draws.push(std::mem::replace(&mut self.draw, draw));
        self.seen = seen;
        result
    }

    /// Chooses `count` of the numbers below `all`, in a random order.
    pub(crate) fn choose(&mut self, count: usize, all: usize) -> &[u32] {
        let all = u32::try_from(all).debug_unwrap();
        self.order.clear();
        self.order.extend(0..all);
        for at in (0..all.saturating_sub(1)).take(count) {
            self.order.swap(at as usize, self.rng.random_range(at..all) as usize);
        }
        self.order.get(..count).debug_unwrap()
    }
}
