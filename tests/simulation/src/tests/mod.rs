//! Seeds that must pass.
//!
//! Each simulation runs in a process of its own: this test program, with its arguments in [`CHILD_ARGUMENTS`].
//! The tests need Linux, because elsewhere a seed does not determine the run.

mod budgets;
mod deliberate_bugs;

use std::{
    env, fs,
    ops::Range,
    process::{Command, Output},
    thread,
};

use clap::{Parser as _, ValueEnum as _};
use parking_lot::Mutex;
use rand::RngExt as _;
use usher_tests::{environment::clean_command, seed::seeded_rng, size::small_or_full};

use super::{Scenario, SimulationRun, for_each_seed};

/// The seeds of each scenario that must pass. The gate runs the first one, `.ci/run full` all.
const CLUSTER_SEEDS: Range<u64> = 0..8;
/// With one server and with three, with access control and without. With seed 4 tokens become known only after the first
/// subscriptions.
const DATACENTER_SEEDS: Range<u64> = 3..6;
const SECRETS_SEEDS: Range<u64> = 0..4;
const OUTAGE_SEEDS: Range<u64> = 0..4;
/// One for each operation.
const ROUTINE_SEEDS: Range<u64> = 0..11;
/// Each episode comes first in one of them.
const SPLIT_SEEDS: Range<u64> = 0..8;
/// Three for each kind of fault.
const GREY_SEEDS: Range<u64> = 0..30;
const BURST_SEEDS: Range<u64> = 0..6;
/// Variable with the arguments of the simulation that a child process runs, one on each line.
const CHILD_ARGUMENTS: &str = "USHER_TEST_SIMULATION";

fn child(run: &SimulationRun) -> Command {
    let mut command = clean_command(env::current_exe().unwrap());
    command.args([
        "tests::clusters_keep_their_promises_whatever_happens",
        "--exact",
        "--nocapture",
        "--test-threads=1",
    ]);
    command.env(CHILD_ARGUMENTS, run.arguments().join("\n"));
    command
}

fn text(output: &Output) -> String {
    String::from_utf8_lossy(&output.stdout).into_owned() + &String::from_utf8_lossy(&output.stderr)
}

/// Also the entry of all child processes.
#[test]
fn clusters_keep_their_promises_whatever_happens() {
    match env::var(CHILD_ARGUMENTS) {
        Ok(arguments) => {
            let run = SimulationRun::parse_from(["child"].into_iter().chain(arguments.lines()));
            println!("{}", run.run().unwrap_or_else(|report| panic!("{report}")));
        }
        Err(_) => first_seed_passes(Scenario::Cluster, CLUSTER_SEEDS),
    }
}

/// Data of one datacenter never appears as another's, and cut links heal.
#[test]
#[ignore = "needs time"]
fn datacenters_stay_apart_and_come_together_again() {
    first_seed_passes(Scenario::Datacenters, DATACENTER_SEEDS);
}

#[test]
fn no_outage_takes_a_working_service_away() {
    first_seed_passes(Scenario::Outages, OUTAGE_SEEDS);
}

#[test]
#[ignore = "needs time"]
fn routine_operations_never_make_dns_wrong_for_long() {
    first_seed_passes(Scenario::Routine, ROUTINE_SEEDS);
}

#[test]
fn a_server_that_does_not_work_is_left_within_seconds() {
    first_seed_passes(Scenario::Grey, GREY_SEEDS);
}

#[test]
fn agents_catch_up_in_about_the_time_that_their_data_needs() {
    first_seed_passes(Scenario::Bursts, BURST_SEEDS);
}

#[test]
fn a_cluster_stays_one_and_heals_without_an_operator() {
    first_seed_passes(Scenario::Splits, SPLIT_SEEDS);
}

#[test]
#[ignore = "needs time"]
fn no_secret_comes_back_and_no_host_is_locked_out() {
    first_seed_passes(Scenario::Secrets, SECRETS_SEEDS);
}

#[test]
#[ignore = "needs time"]
fn further_seeds_pass() {
    for (scenario, seeds) in [
        (Scenario::Bursts, BURST_SEEDS),
        (Scenario::Cluster, CLUSTER_SEEDS),
        (Scenario::Datacenters, DATACENTER_SEEDS),
        (Scenario::Grey, GREY_SEEDS),
        (Scenario::Outages, OUTAGE_SEEDS),
        (Scenario::Routine, ROUTINE_SEEDS),
        (Scenario::Secrets, SECRETS_SEEDS),
        (Scenario::Splits, SPLIT_SEEDS),
    ] {
        all_pass(seeds.start + 1..seeds.end, |seed| SimulationRun::new(scenario, seed));
    }
}

/// Budgets hold only for their own seeds. In `fleet` a drawn one can only break an invariant of every cluster, or panic.
#[test]
#[ignore = "needs time"]
fn a_drawn_seed_passes() {
    let seed = seeded_rng().random_range(100..1_000_000);
    for scenario in Scenario::value_variants() {
        all_pass(seed..seed + 1, |seed| SimulationRun::new(*scenario, seed));
    }
}

fn first_seed_passes(scenario: Scenario, seeds: Range<u64>) {
    let short = small_or_full(true, false);
    all_pass(seeds.start..seeds.start + 1, |seed| SimulationRun { short, ..SimulationRun::new(scenario, seed) });
}

fn all_pass(seeds: Range<u64>, run: impl Fn(u64) -> SimulationRun + Sync) {
    let failed = Mutex::new(Vec::new());
    let judge = |seed, output: Output| {
        let text = text(&output);
        // A child that has run no test succeeds, too.
        if !output.status.success() || !text.contains(&format!("seed {seed}: ")) {
            failed.lock().push(text);
        }
        true
    };
    let workers = thread::available_parallelism().map_or(1, usize::from);
    for_each_seed(seeds, workers, |seed| child(&run(seed)), judge);
    assert!(failed.lock().is_empty(), "{}", failed.lock().join("\n"));
}

#[test]
#[ignore = "needs time"]
fn equal_seeds_make_equal_runs() {
    let directory = tempfile::tempdir().unwrap();
    let traces = ["one", "other"].map(|name| {
        let trace = directory.path().join(name);
        all_pass(1..2, |seed| SimulationRun {
            trace: Some(trace.clone()),
            ..SimulationRun::new(Scenario::Cluster, seed)
        });
        fs::read_to_string(trace).unwrap()
    });
    assert!(traces[0].len() > 10_000, "a trace of {} bytes", traces[0].len());
    let pairs = traces[0].lines().zip(traces[1].lines());
    if let Some((line_number, (one, other))) = pairs.enumerate().find(|(_, (one, other))| one != other) {
        panic!("line {line_number} differs:\n{one}\n{other}");
    }
    assert_eq!(traces[0], traces[1]);
}
