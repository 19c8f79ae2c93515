//! Reproducible random numbers: every run has the same seed, unless another one is set.

use std::env;

use rand::{SeedableRng as _, rngs::StdRng};

/// Environment variable with the seed. `.ci/run full` draws one.
pub const USHER_TEST_SEED: &str = "USHER_TEST_SEED";

/// A generator seeded from [`USHER_TEST_SEED`], or with 0. Prints the seed, so that a failed test shows it.
pub fn seeded_rng() -> StdRng {
    let seed = env::var(USHER_TEST_SEED).map_or(0, |seed| seed.parse().expect("USHER_TEST_SEED is a number"));
    eprintln!("{USHER_TEST_SEED}={seed}");
    StdRng::seed_from_u64(seed)
}
