//! Selects and orders the instances of a service for an answer. Pure, but for its own random numbers.

use std::{
    collections::HashSet,
    hash::{BuildHasherDefault, Hasher},
};

use rand::{RngExt, SeedableRng, rngs::SmallRng, seq::SliceRandom};

/// Replaces a weight of 0, which stands for a very small chance (RFC 2782).
const WEIGHT_OF_NONE: f64 = 1.0 / 1024.0;

/// Selects instances: random numbers, and lists kept between answers.
pub struct InstancePicker {
    pub(super) rng: SmallRng,
    pub(super) order: Vec<u32>,
    /// Whether `order` is final. Otherwise [`Self::pick`] shuffles it step by step.
    pub(super) is_ordered: bool,
    keys: Vec<(u16, f64, u32)>,
    /// Priority, distance, previous position in `order`, instance.
    distances: Vec<(u16, f64, u32, u32)>,
    /// The keys of the records that an answer has so far.
    pub(super) seen: HashSet<u64, BuildHasherDefault<KeyHasher>>,
}

/// Spreads keys that are hashes or small numbers.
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
        let (order, keys, distances, seen) = (Vec::new(), Vec::new(), Vec::new(), HashSet::default());
        Self { rng: SmallRng::seed_from_u64(seed), order, is_ordered: false, keys, distances, seen }
    }

    /// Puts `order` into a weighted random order, lower priorities first: each instance comes first with the
    /// probability of its weight among those left (the algorithm of RFC 2782, with the keys of Efraimidis and Spirakis,
    /// 2006).
    pub(super) fn shuffle_by_weight(&mut self, tier_and_weight: impl Fn(u32) -> (u16, u16)) {
        self.keys.clear();
        for instance in &self.order {
            let (tier, weight) = tier_and_weight(*instance);
            let weight = if weight == 0 { WEIGHT_OF_NONE } else { f64::from(weight) };
            let exponential = -(1.0 - self.rng.random::<f64>()).ln();
            self.keys.push((tier, exponential / weight, *instance));
        }
        self.keys.sort_unstable_by(|one, other| one.0.cmp(&other.0).then(one.1.total_cmp(&other.1)));
        self.order.clear();
        self.order.extend(self.keys.iter().map(|(_, _, instance)| *instance));
        self.is_ordered = true;
    }

    /// Sorts `order` by priority, then by distance. Equal distances stay in random order.
    pub(super) fn sort_by_distance(&mut self, tier_and_distance: impl Fn(u32) -> (u16, f64)) {
        if !std::mem::replace(&mut self.is_ordered, true) {
            self.order.shuffle(&mut self.rng);
        }
        self.distances.clear();
        self.distances.extend((0_u32..).zip(&self.order).map(|(position, instance)| {
            let (tier, distance) = tier_and_distance(*instance);
            (tier, distance, position, *instance)
        }));
        let order = |one: &(u16, f64, u32, u32), other: &(u16, f64, u32, u32)| {
            one.0.cmp(&other.0).then(one.1.total_cmp(&other.1)).then(one.2.cmp(&other.2))
        };
        self.distances.sort_unstable_by(order);
        self.order.clear();
        self.order.extend(self.distances.iter().map(|(.., instance)| *instance));
    }

    /// Chooses `count` of the numbers below `all`, in a random order.
    pub(crate) fn choose(&mut self, count: usize, all: usize) -> &[u32] {
        let all = u32::try_from(all).unwrap_or(0);
        self.order.clear();
        self.order.extend(0..all);
        for at in (0..all.saturating_sub(1)).take(count) {
            self.order.swap(at as usize, self.rng.random_range(at..all) as usize);
        }
        self.order.get(..count).unwrap_or_default()
    }

    /// Swaps a random element of `order[from..]` to `from`, and returns it.
    pub(super) fn pick(&mut self, from: usize) -> Option<u32> {
        let to = self.order.len();
        if from >= to {
            return None;
        }
        if self.is_ordered {
            return self.order.get(from).copied();
        }
        self.order.swap(from, self.rng.random_range(from..to));
        self.order.get(from).copied()
    }
}
