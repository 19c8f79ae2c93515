//! Compares clusters in one run:
//!
//!     cargo run --release -p usher-tests --example measure -- cluster target/release/usher [OTHER-BINARY ...]
//!
//! Usher runs with its default settings, and Consul with `raft_multiplier = 1`, which its makers recommend for production.
//! Parts that count packets need network namespaces (root, `ip`, `nft`)
//! and are skipped without them. `MEASURE=part,part` selects parts.

mod membership;
mod writes;

use std::path::Path;

use anyhow::Result;
use serde_json::json;
use usher_tests::{cluster::TestCluster, environment::clean_command};

use crate::figures::{self, Measure};

/// The subcommand of this measurement.
pub(crate) const PART: &str = "cluster";

const PARTS: [(&str, Measure); 7] = [
    ("leader", writes::leader_killed),
    ("host", membership::host_killed),
    ("alarms", membership::false_alarms),
    ("idle", membership::idle),
    ("registrations", writes::registrations),
    ("catch-up", writes::catch_up),
    ("change", writes::change_until_seen),
];

/// Measures every binary, part by part, and prints each figure with its ratio to the last binary's.
pub(crate) fn compare(binaries: &[String]) -> Result<()> {
    figures::compare(PART, &PARTS, binaries)
}

/// A cluster that runs this binary with its settings for production.
pub(crate) fn plain(cluster: TestCluster, binary: &Path) -> TestCluster {
    let version = clean_command(binary).arg("version").output().expect("the binary runs").stdout;
    let cluster = cluster.with_binary(binary).with(json!({
        "log_level": "err", "performance": null, "retry_interval": null, "autopilot": null,
        "limits": {"http_max_conns_per_client": 1000},
    }));
    if version.starts_with(b"Consul") { cluster.with(json!({"performance": {"raft_multiplier": 1}})) } else { cluster }
}
