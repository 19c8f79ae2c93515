//! Tests of several pool members: over real sockets, and many simulated ones in virtual time.

mod announcements;
mod convergence;
mod coordinates;
mod departed;
mod events;
mod healing;
mod large_pools;
mod pings;
mod released_messages;
mod sockets;

use usher_tests::size::small_or_full;

/// Runs a scenario with that many seeds in the full tier, and otherwise with a fifth. Prints the seed that failed.
fn for_each_seed(seeds: u64, scenario: impl Fn(u64) + std::panic::RefUnwindSafe) {
    for seed in 0..small_or_full(seeds.div_ceil(5), seeds) {
        if let Err(panic) = std::panic::catch_unwind(|| scenario(seed)) {
            eprintln!("seed {seed}");
            std::panic::resume_unwind(panic);
        }
    }
}
