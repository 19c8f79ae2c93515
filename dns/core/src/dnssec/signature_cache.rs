//! Cache of RRSIG data, keyed by a fingerprint of the signed RRset.

use std::{
    collections::HashMap,
    hash::{BuildHasherDefault, Hasher},
};

use super::signer::{PERIOD, ZoneSigner};

/// Maximum number of RRsets in each of the two generations.
const SETS: usize = 4096;

/// Signatures by RRset fingerprint, in two generations. An entry that is not used for a whole generation is dropped.
#[derive(Default)]
pub(crate) struct SignatureCache {
    /// The signer's id and the period that the signatures are of.
    key: Option<(u64, u32)>,
    current: Sets,
    previous: Sets,
}

type Sets = HashMap<u128, Box<[u8]>, BuildHasherDefault<FingerprintHasher>>;

/// Uses half of the fingerprint as the hash: a fingerprint is a hash already.
#[derive(Default)]
struct FingerprintHasher(u64);

impl Hasher for FingerprintHasher {
    fn write(&mut self, bytes: &[u8]) {
        self.0 = bytes.first_chunk().map_or(0, |half| u64::from_ne_bytes(*half));
    }

    fn finish(&self) -> u64 {
        self.0
    }
}

impl SignatureCache {
    /// Empties the cache if the signer or its period has changed.
    pub(crate) fn reset_if_outdated(&mut self, signer: &ZoneSigner, now: u32) {
        let key = Some((signer.id, now / PERIOD));
        if self.key != key {
            *self = Self { key, ..Self::default() };
        }
    }

    /// The signatures of an RRset, made by `sign` if they are not cached.
    pub(crate) fn get_or_sign(&mut self, fingerprint: u128, sign: impl FnOnce() -> Vec<u8>) -> &[u8] {
        if self.current.len() >= SETS && !self.current.contains_key(&fingerprint) {
            self.previous = std::mem::take(&mut self.current);
        }
        let Self { current, previous, .. } = self;
        current.entry(fingerprint).or_insert_with(|| previous.remove(&fingerprint).unwrap_or_else(|| sign().into()))
    }
}
