//! Simulation of whole clusters in one process, from a seed: network, clocks and disks are simulated, with all their
//! faults.
//!
//! ```text
//!   seed ─► entropy ─► cluster: hosts with agents (turmoil), disks, workload ◄─ faults
//!                        │ history, observations                    then: no faults, everything must heal
//!                        ▼
//!                      invariants (one file each)  ─► a violation names the seed and the command that replays it
//! ```
//!
//! - `entropy`: seeded randomness. `time`: simulated clocks. `driver`: ticks and links, for all scenarios. `layout`: names
//!   and addresses. `cluster`: the run of one cluster. `faults`: its plan. `operators`: actions of operators on hosts.
//! - `board`: shared state of hosts and driver. `hosts`: their processes. `workload`: calls to the agents.
//!   `usher_tests::linearizability` judges their results.
//! - `log`: log output. `invariants`: the conditions checked. `observer`: events reported by the code under test.
//!   `drills`: single faults in a healthy cluster. `shared_names`, `renewals`: changes that rest on what was read, as DNS
//!   updates and Eureka's clients make them, and what lasts only while it is renewed. `replacement`: crashes within
//!   a registration.
//! - `outages`: a run in which hosts lose their servers, and have to go on answering.
//! - `routine`: a run with restarts, crash loops, reboots, shutdowns, new addresses and restores, also during an outage.
//!   `routine_plan`: its faults. `application`: what really runs on its hosts.
//! - `fleet`: a run with programs, checks and outages of all kinds, which counts the wrong seconds of DNS and HTTP.
//!   `http_api`: the API of an agent.
//! - `splits`: a run with copies of servers, lost addresses, a second cluster, slow disks and long cuts.
//! - `grey`: a run with a server or link that responds and does not work.
//! - `bursts`: a run in which client agents need much data over narrow links.
//! - `secrets`: a run with tickets, rotations, revocations and restores.
//! - `closed_cluster`: access control, TLS and gossip keys of some clusters. `anonymous`: requests without a token.
//!   `key_holder`: a stranger who knows the gossip key alone.
//! - `datacenters`: simulation of several datacenters. `credentials`: tokens and policies of their primary one. `run`: one
//!   simulation with its options, for the tests and the example `simulate`. `bug`: deliberate bugs that it must find.
//!
//! A simulation needs a thread and a process of its own: global state of libraries (such as a counter that seeds a
//! runtime) would change a second run in the same process. [`for_each_seed`] starts the processes.

#![allow(clippy::unwrap_used, clippy::expect_used, clippy::indexing_slicing, reason = "a panic fails a simulation")]

mod anonymous;
mod application;
mod board;
mod bug;
mod bursts;
mod closed_cluster;
mod cluster;
mod credentials;
mod datacenters;
mod drills;
mod driver;
mod entropy;
mod faults;
mod fleet;
mod grey;
mod hosts;
mod http_api;
mod invariants;
mod key_holder;
mod layout;
mod log;
mod observer;
mod operators;
mod outages;
mod renewals;
mod replacement;
mod routine;
mod routine_plan;
mod run;
mod secrets;
mod shared_names;
mod splits;
#[cfg(all(test, target_os = "linux"))]
mod tests;
mod time;
mod workload;

use std::time::Duration;

pub use self::{
    bug::Bug,
    run::{Scenario, SimulationRun, for_each_seed, measure_traffic},
};
use self::{faults::FaultIntensity, observer::observe};

/// The time of faults: none if a drill brings out the sought bug by itself.
fn storm_time(usual: Duration) -> Duration {
    let has_drill = Bug::sought().is_some_and(faults::needs_no_storm);
    if has_drill { Duration::ZERO } else { usual }
}

/// Software on the hosts.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Software {
    Agents,
    /// Agents with DNS and HTTP, and the programs of `fleet`.
    Fleet,
    /// Agents that use the service of `bursts`.
    Bursts,
    /// Gossip only, with more hosts.
    Gossip,
}

/// Setup of a simulation, derived from the seed.
#[derive(Clone, Debug)]
struct ClusterSetup {
    seed: u64,
    software: Software,
    servers: usize,
    clients: usize,
    intensity: FaultIntensity,
    multiplier: u32,
    snapshot_threshold: u64,
    /// Whether a server of another cluster joins the gossip pool.
    stranger: bool,
    /// Whether the cluster has access control, TLS and encrypted gossip.
    is_closed: bool,
}

impl ClusterSetup {
    fn of(seed: u64) -> Self {
        let (software, servers, clients) = match seed % 5 {
            0 => (Software::Agents, 1, 0),
            4 => (Software::Gossip, 3, 9),
            _ => (Software::Agents, 3, 2),
        };
        Self {
            seed,
            software,
            servers,
            clients,
            intensity: if seed.is_multiple_of(2) { FaultIntensity::Light } else { FaultIntensity::Heavy },
            multiplier: if seed.is_multiple_of(3) { 5 } else { 1 },
            snapshot_threshold: if seed.is_multiple_of(4) { 400 } else { 40 },
            stranger: seed % 5 == 3,
            is_closed: seed % 5 == 2,
        }
    }

    /// The setup for outages: enough hosts that the leader holds back, also if one of them has died.
    fn for_outages(seed: u64) -> Self {
        Self {
            software: Software::Agents,
            servers: 3,
            clients: 5,
            intensity: FaultIntensity::Outages,
            stranger: false,
            is_closed: seed % 4 == 3,
            ..Self::of(seed)
        }
    }

    /// The same for a fleet. Every second one has access control.
    fn for_fleet(seed: u64) -> Self {
        Self { software: Software::Fleet, is_closed: seed % 2 == 1, ..Self::for_outages(seed) }
    }

    /// The same for bursts.
    fn for_bursts(seed: u64) -> Self {
        Self { software: Software::Bursts, clients: 6, multiplier: 1, is_closed: false, ..Self::for_outages(seed) }
    }

    /// A setup in which the bug can show.
    fn to_find(seed: u64, bug: Bug) -> Self {
        Self {
            software: Software::Agents,
            servers: 3,
            clients: 2,
            intensity: FaultIntensity::Heavy,
            snapshot_threshold: 40,
            stranger: bug == Bug::AnyCluster,
            is_closed: matches!(bug, Bug::OpenServers | Bug::UnsignedLeaves | Bug::ConfiguredKeyIsIgnored),
            ..Self::of(seed)
        }
    }
}
