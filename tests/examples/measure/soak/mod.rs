//! Lets a cluster run under a load in which every name is new and all that is added is removed again:
//!
//!     cargo run --release -p usher-tests --example measure -- soak target/release/usher
//!
//! Three servers and two client agents with ACLs run in a network namespace of their own. That needs root. Each minute it
//! prints what every agent holds, and at the end the change since minute ten. `MEASURE_MINUTES` is the length,
//! 120 by default.
//!
//! The load is such that the tables of removed things reach their limits within ten minutes: the history of instances, the
//! catalog's tombstones, the statistics of queries and the Raft log. What grows later is a leak or is kept by the
//! allocator, except for members that have left, which stay listed up to 2,048.

mod holdings;
mod names;
mod visitors;

use std::{
    path::Path,
    time::{Duration, Instant},
};

use anyhow::{Result, bail};
use serde_json::json;
use usher_tests::cluster::TestCluster;

use self::{holdings::AgentHoldings, names::NameChurn};
use crate::{cluster::plain, figures::size, isolation};

/// The subcommand of this measurement.
pub(crate) const PART: &str = "soak";

const SERVERS: usize = 3;
const CLIENTS: usize = 2;
/// The agents that run to the end: the first hosts of the cluster.
const RESIDENTS: usize = SERVERS + CLIENTS;
/// The token of all agents, and of requests without one.
const MANAGEMENT_TOKEN: &str = "5f0c1d7e-3b7a-4c59-9a41-6d2e8b0f7c13";
/// Time from one round of new names to the next. A busy machine makes fewer rounds.
const ROUND: Duration = Duration::from_millis(1500);
const ROUNDS_OF_A_VISITOR: u32 = 14;
/// The minute with which the end is compared.
const BASELINE: usize = 10;
/// Readings whose median is compared. A single one varies with the moment at which memory was last given back.
const READINGS: usize = 5;

/// Runs the soak and prints its figures.
pub(crate) fn run(binaries: &[String]) -> Result<()> {
    let [binary] = binaries else { bail!("usage: measure {PART} BINARY") };
    let minutes = size("MEASURE_MINUTES", 120)?;
    isolation::enter_own_network()?;
    let mut cluster = start(&std::fs::canonicalize(binary)?);
    let (began, mut churn, mut round) = (Instant::now(), NameChurn::default(), 0);
    let mut samples: Vec<Vec<AgentHoldings>> = Vec::new();
    holdings::print_heading();
    for minute in 1..=minutes {
        while began.elapsed().as_secs() < 60 * minute as u64 {
            let next = Instant::now() + ROUND;
            if round % ROUNDS_OF_A_VISITOR == 0 {
                report(visitors::replace(&mut cluster, round / ROUNDS_OF_A_VISITOR));
            }
            let hosts: Vec<_> = cluster.hosts().iter().take(RESIDENTS).collect();
            report(churn.add(&hosts, round));
            churn.remove_old(&hosts).into_iter().for_each(report);
            round += 1;
            std::thread::sleep(next.saturating_duration_since(Instant::now()));
        }
        let sample: Vec<_> = cluster.hosts().iter().take(RESIDENTS).map(AgentHoldings::of).collect::<Result<_>>()?;
        sample.iter().for_each(|agent| agent.print(minute, round));
        samples.push(sample);
    }
    if let (Some(then), Some(end)) =
        (samples.get(BASELINE - 1..BASELINE - 1 + READINGS), samples.last_chunk::<READINGS>())
    {
        println!("\nthe median of the last {READINGS} minutes, less that of the {READINGS} from minute {BASELINE} on");
        let median =
            |minutes: &[Vec<_>], agent| AgentHoldings::median(minutes.iter().map(|minute| &minute[agent]).collect());
        (0..RESIDENTS).for_each(|agent| median(end, agent).print_change(&median(then, agent)));
    }
    Ok(())
}

fn start(binary: &Path) -> TestCluster {
    let tokens =
        json!({"initial_management": MANAGEMENT_TOKEN, "agent": MANAGEMENT_TOKEN, "default": MANAGEMENT_TOKEN});
    let settings = json!({"log_level": "info", "acl": {"enabled": true, "default_policy": "deny", "tokens": tokens}});
    let cluster = plain(TestCluster::loopback(), binary).with(settings).servers(SERVERS).clients(CLIENTS);
    cluster.wait_until_formed();
    cluster
}

/// Prints a failed request. The soak goes on, since a busy machine may cost the cluster its leader for a moment.
fn report(result: Result<(), String>) {
    if let Err(error) = result {
        println!("failed: {}", error.trim_end());
    }
}
