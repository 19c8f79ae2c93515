//! Compares the key-value store in one run:
//!
//!     cargo run --release -p usher-tests --example measure -- keys target/release/usher [OTHER-BINARY ...]
//!
//! Clients run in this program, whose CPU time is not counted. `MEASURE=part,part` selects parts.

mod load;
mod snapshots;
mod watchers;

use anyhow::Result;

use crate::figures::{self, Measure};

/// The subcommand of this measurement.
pub(crate) const PART: &str = "keys";

const PARTS: [(&str, Measure); 8] = [
    ("puts", load::puts),
    ("audit", load::audited_puts),
    ("puts-cluster", load::puts_of_a_cluster),
    ("puts-secure", load::puts_of_a_secure_cluster),
    ("reads", load::reads),
    ("watchers", watchers::many),
    ("snapshots", snapshots::million),
    ("backup", snapshots::backup),
];

/// Measures every binary, part by part, and prints each figure with its ratio to the last binary's.
pub(crate) fn compare(binaries: &[String]) -> Result<()> {
    figures::compare(PART, &PARTS, binaries)
}
