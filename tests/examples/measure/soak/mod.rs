//! Lets a cluster run under a load in which every name is new and all that is added is removed again:
//!
//!     cargo run --release -p usher-tests --example measure -- soak target/release/usher
//!
//! Three servers and two client agents, secured, run in a network namespace of their own. That needs root. Each minute it
//! prints what every agent holds. At the end it compares that with half time, and with the fresh agents at the moment when
//! the live set was first complete. `MEASURE_MINUTES` is the length, 60 by default.
//!
//! The load is such that the tables of removed things reach their limits within ten minutes: the history of instances, the
//! catalog's tombstones, the statistics of queries and the Raft log. What grows later is a leak or is kept by the
//! allocator, except for members that have left, which stay listed up to 2,048.

mod holdings;
mod names;
mod secured_cluster;
mod visitors;

use std::time::{Duration, Instant};

use anyhow::{Result, bail};
use usher_tests::cluster::TestCluster;

use self::{holdings::AgentHoldings, names::NameChurn};
use crate::figures::size;

/// The subcommand of this measurement.
pub(crate) const PART: &str = "soak";

const SERVERS: usize = 3;
const CLIENTS: usize = 2;
/// The agents that run to the end: the first hosts of the cluster.
const RESIDENTS: usize = SERVERS + CLIENTS;
/// Time from one round of new names to the next. A busy machine makes fewer rounds.
const ROUND: Duration = Duration::from_millis(500);
const ROUNDS_OF_A_VISITOR: u32 = 40;
/// Readings whose median is compared. A single one varies with the moment at which memory was last given back.
const READINGS: usize = 5;

/// Runs the soak and prints its figures.
pub(crate) fn run(binaries: &[String]) -> Result<()> {
    let [binary] = binaries else { bail!("usage: measure {PART} BINARY") };
    let minutes = size("MEASURE_MINUTES", 60)?;
    usher_tests::isolation::enter_own_network()?;
    let mut cluster = secured_cluster::start(&std::fs::canonicalize(binary)?, SERVERS, CLIENTS)?;
    let (began, mut churn, mut round) = (Instant::now(), NameChurn::default(), 0);
    let mut samples: Vec<Vec<AgentHoldings>> = Vec::new();
    let mut fresh = Vec::new();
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
            if round as usize == names::POPULATION {
                fresh = take_sample(&cluster, 0, round)?;
            }
            std::thread::sleep(next.saturating_duration_since(Instant::now()));
        }
        samples.push(take_sample(&cluster, minute, round)?);
    }
    if let (Some(half), Some(end)) = (samples[..minutes / 2].last_chunk(), samples.last_chunk()) {
        let end = medians(end);
        for (name, earlier) in [("half time", medians(half)), ("the fresh agents", fresh)] {
            println!("\nthe median of the last {READINGS} minutes, relative to {name}");
            end.iter().zip(&earlier).for_each(|(end, earlier)| end.print_ratio(earlier));
        }
    }
    Ok(())
}

fn take_sample(cluster: &TestCluster, minute: usize, round: u32) -> Result<Vec<AgentHoldings>> {
    let sample: Vec<_> = cluster.hosts().iter().take(RESIDENTS).map(AgentHoldings::of).collect::<Result<_>>()?;
    sample.iter().for_each(|agent| agent.print(minute, round));
    Ok(sample)
}

fn medians(minutes: &[Vec<AgentHoldings>; READINGS]) -> Vec<AgentHoldings> {
    (0..RESIDENTS).map(|agent| AgentHoldings::median(minutes.iter().map(|minute| &minute[agent]).collect())).collect()
}

/// Prints a failed request. The soak goes on, since a busy machine may cost the cluster its leader for a moment.
fn report(result: Result<(), String>) {
    if let Err(error) = result {
        println!("failed: {}", error.trim_end());
    }
}
