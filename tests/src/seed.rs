//! Reproducible random numbers: the seed is printed and can be set for another run.

use rand::{RngExt as _, SeedableRng as _, rngs::StdRng};

/// Environment variable with the seed of a run to replay.
pub const USHER_TEST_SEED: &str = "USHER_TEST_SEED";

/// A generator seeded from [`USHER_TEST_SEED`] or at random. Prints the seed, so that a failed test shows it.
pub fn seeded_rng() -> StdRng {
    let given = std::env::var(USHER_TEST_SEED).ok().map(|seed| seed.parse().expect("a seed is a number"));
    let seed: u64 = given.unwrap_or_else(|| rand::rng().random());
    eprintln!("{USHER_TEST_SEED}={seed}");
    StdRng::seed_from_u64(seed)
}
