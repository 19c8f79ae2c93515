//! Tests that run simulations, and the one that replays a seed.
//!
//! Each simulation runs in a process of its own (this test binary with the test [`one`]), in parallel on all
//! processors. `USHER_SIM_SEEDS` sets the number of seeds, `USHER_SIM_FIRST` the first one. For [`one`],
//! `USHER_SIM_TRACE` names a file for the whole trace, and `USHER_SIM_LOG` is the filter of the printed log (such as
//! `info` or `simulation=debug,info`).

use std::{
    env, fs,
    process::{Command, Output},
    sync::atomic::{AtomicU64, Ordering},
    time::Duration,
};

use super::{Bug, ClusterSetup, cluster, datacenters, entropy, log, time};

/// First seed in CI, and the number of seeds.
const SEEDS: (u64, u64) = (0, 8);
/// First seed in CI for several datacenters, and their number: with one server and with three, with access control and
/// without. With seed 4 tokens become known only after the first subscriptions.
const SEEDS_OF_DATACENTERS: (u64, u64) = (3, 3);
/// Number of seeds of which one must find a reintroduced bug. Few bugs need more than three.
const FINDERS: u64 = 40;
/// Lines of the trace printed after a failure.
const LAST_LINES: usize = 60;
/// Log filter for comparing two equal runs: this program's messages and every packet. openraft's messages contain clock
/// times.
const OURS: &str = "agent=info,turmoil=trace";
/// Stack size in bytes, for the recursive search of an order of several hundred calls.
const STACK: usize = 256 * 1024 * 1024;

fn number(variable: &str) -> Option<u64> {
    env::var(variable).ok().map(|text| text.parse().unwrap_or_else(|_| panic!("{variable} is no number: {text}")))
}

/// Tests that run one seed.
const ONE: &str = "simulation::runs::one";
const ONE_OF_DATACENTERS: &str = "simulation::runs::one_of_datacenters";

fn replay(seed: u64, bug: Option<Bug>) -> String {
    let bug = bug.map_or(String::new(), |bug| format!("USHER_SIM_BUG={bug:?} "));
    replay_test(ONE, &format!("{bug}USHER_SIM_SEED={seed}"))
}

fn replay_test(test: &str, variables: &str) -> String {
    format!("{variables} cargo test -p usher-cluster --lib {test} -- --exact --ignored --nocapture")
}

/// Runs one seed in a process of its own.
fn run(seed: u64, bug: Option<Bug>, trace: Option<&std::path::Path>) -> Output {
    run_test(ONE, seed, bug, trace)
}

fn run_test(test: &str, seed: u64, bug: Option<Bug>, trace: Option<&std::path::Path>) -> Output {
    let mut command = Command::new(env::current_exe().unwrap());
    command.args([test, "--exact", "--ignored", "--nocapture", "--test-threads=1"]);
    // Equal seeds draw equal names for temporary files. With a common folder, one of two parallel runs would have to
    // draw again, and its randomness would differ from there on.
    let temporary = tempfile::tempdir().unwrap();
    command.env("TMPDIR", temporary.path());
    command.env("USHER_SIM_SEED", seed.to_string()).env_remove("USHER_SIM_BUG").env_remove("USHER_SIM_TRACE");
    if let Some(bug) = bug {
        command.env("USHER_SIM_BUG", format!("{bug:?}"));
    }
    if let Some(trace) = trace {
        command.env("USHER_SIM_TRACE", trace);
    }
    command.output().unwrap()
}

/// Runs `count` seeds from `first` on in `workers` parallel processes, until `stop` accepts an output. Returns the
/// outputs by seed.
fn run_many(
    (first, count): (u64, u64),
    workers: usize,
    run: impl Fn(u64) -> Output + Sync,
    stop: impl Fn(&Output) -> bool + Sync,
) -> Vec<(u64, Output)> {
    let next = AtomicU64::new(first);
    let finished = parking_lot::Mutex::new(Vec::new());
    std::thread::scope(|scope| {
        for _ in 0..workers {
            scope.spawn(|| {
                loop {
                    let seed = next.fetch_add(1, Ordering::Relaxed);
                    if seed >= first + count {
                        return;
                    }
                    let output = run(seed);
                    if stop(&output) {
                        next.store(first + count, Ordering::Relaxed);
                    }
                    finished.lock().push((seed, output));
                }
            });
        }
    });
    finished.into_inner()
}

fn text(output: &Output) -> String {
    String::from_utf8_lossy(&output.stdout).into_owned() + &String::from_utf8_lossy(&output.stderr)
}

#[test]
fn clusters_keep_their_promises_whatever_happens() {
    all_pass(ONE, SEEDS);
}

/// Data of one datacenter never appears as another's, and cut links heal.
#[test]
fn datacenters_stay_apart_and_come_together_again() {
    all_pass(ONE_OF_DATACENTERS, SEEDS_OF_DATACENTERS);
}

/// Runs a test with that many seeds from the first one on, or with those in the environment.
fn all_pass(test: &str, (first, seeds): (u64, u64)) {
    let first = number("USHER_SIM_FIRST").unwrap_or(first);
    let workers = std::thread::available_parallelism().map_or(1, usize::from);
    let seeds = number("USHER_SIM_SEEDS").unwrap_or(seeds);
    let run = |seed| {
        let output = run_test(test, seed, None, None);
        // At once, since thousands of seeds take long.
        if !output.status.success() {
            let again = replay_test(test, &format!("USHER_SIM_SEED={seed}"));
            println!("seed {seed}:\n{}\nreplay it with\n  {again}\n", text(&output));
        }
        output
    };
    let finished = run_many((first, seeds), workers, run, |_| false);
    let seeds: Vec<_> = finished.iter().filter(|(_, output)| !output.status.success()).map(|(seed, _)| seed).collect();
    assert!(seeds.is_empty(), "of {} seeds these fail: {seeds:?}", finished.len());
}

#[test]
fn equal_seeds_make_equal_runs() {
    let directory = tempfile::tempdir().unwrap();
    let traces: Vec<Vec<u8>> = ["one", "other"]
        .into_iter()
        .map(|name| {
            let trace = directory.path().join(name);
            let output = run(1, None, Some(&trace));
            assert!(output.status.success(), "{}", text(&output));
            fs::read(trace).unwrap()
        })
        .collect();
    assert!(traces[0].len() > 10_000, "a trace of {} bytes", traces[0].len());
    let lines = |trace: &[u8]| String::from_utf8_lossy(trace).lines().map(str::to_owned).collect::<Vec<_>>();
    let pairs = lines(&traces[0]).into_iter().zip(lines(&traces[1]));
    if let Some((line_number, (one, other))) = pairs.enumerate().find(|(_, (one, other))| one != other) {
        panic!("line {line_number} differs:\n{one}\n{other}");
    }
    assert_eq!(traces[0], traces[1]);
}

/// Checks that some seed finds a reintroduced bug.
fn finds(bug: Bug, violation: &str) {
    finds_by(ONE, bug, &[violation]);
}

/// Checks that some seed of that test finds a reintroduced bug by all of these violations.
fn finds_by(test: &str, bug: Bug, violations: &[&str]) {
    let is_found = |output: &Output| violations.iter().all(|violation| text(output).contains(violation));
    let finished = run_many((0, FINDERS), 1, |seed| run_test(test, seed, Some(bug), None), is_found);
    let found = finished.iter().find(|(_, output)| is_found(output));
    assert!(found.is_some(), "none of {FINDERS} seeds finds {bug:?}; the first says\n{}", text(&finished[0].1));
}

#[test]
fn an_acknowledgement_before_the_sync_is_found() {
    finds(Bug::AcknowledgeBeforeSync, "VIOLATED");
}

#[test]
fn a_vote_that_is_not_kept_is_found() {
    finds(Bug::ForgetVote, "VIOLATED");
}

#[test]
fn a_watcher_that_is_not_told_of_a_snapshot_is_found() {
    finds(Bug::SilentSnapshot, "watchers: ");
}

#[test]
fn a_name_that_stays_with_a_former_host_is_found() {
    finds(Bug::NamesAreKept, "VIOLATED");
}

#[test]
fn a_recovery_that_takes_everything_for_committed_is_found() {
    finds(Bug::RecoveryCommitsAll, "VIOLATED");
}

#[test]
fn a_copy_that_takes_over_a_raft_id_is_found() {
    finds(Bug::CopiesAreTaken, "VIOLATED");
}

#[test]
fn agents_that_ask_any_cluster_are_found() {
    finds(Bug::AnyCluster, "VIOLATED");
}

#[test]
fn a_datacenter_that_is_shown_as_another_is_found() {
    finds_by(ONE_OF_DATACENTERS, Bug::OwnForOthers, &["takes a number of"]);
}

#[test]
fn a_deleted_token_that_returns_is_found() {
    finds_by(ONE_OF_DATACENTERS, Bug::DeletedTokensReturn, &["access control: "]);
}

#[test]
fn a_server_that_opens_its_cluster_is_found() {
    finds(Bug::OpenServers, "without a token");
}

#[test]
fn a_stranger_who_removes_a_host_is_found() {
    finds(Bug::UnsignedLeaves, "closed: ");
}

#[test]
fn servers_that_are_taken_for_each_other_are_found() {
    finds(Bug::ConfiguredAddresses, "VIOLATED");
}

#[test]
fn a_write_that_undoes_another_is_found() {
    finds_by(ONE, Bug::UnconditionalWrites, &["lost updates: ", "returned: "]);
}

#[test]
fn a_suspension_that_ends_sessions_is_found() {
    finds(Bug::SuspendedTimers, "expiry: ");
}

#[test]
fn a_client_agent_that_stays_with_a_cut_off_relay_is_found() {
    finds_by(ONE_OF_DATACENTERS, Bug::SilentRelays, &["beside a server that is cut off"]);
}

#[test]
fn a_revoked_token_that_a_restore_brings_back_is_found() {
    finds_by(ONE_OF_DATACENTERS, Bug::RestoredTokensStay, &["access control: "]);
}

#[test]
fn a_server_that_hides_its_lag_is_found() {
    finds(Bug::HiddenLag, "lag: ");
}

#[test]
fn indexes_of_a_former_cluster_are_found() {
    finds(Bug::FormerIndexes, "servers that return empty");
}

#[test]
fn an_expiry_that_takes_a_new_registration_is_found() {
    finds(Bug::UnconditionalExpiry, "expiry: ");
}

#[test]
fn a_secret_that_goes_with_one_of_its_tokens_is_found() {
    finds_by(ONE_OF_DATACENTERS, Bug::SecretOfOneToken, &["access control: "]);
}

#[test]
fn a_host_that_takes_the_place_of_a_virtual_node_is_found() {
    finds(Bug::VirtualNodesAreHosts, "lost updates: ");
}

#[test]
fn a_host_that_is_left_out_with_the_new_key_is_found() {
    finds(Bug::ConfiguredKeyIsIgnored, "returning with a new gossip key takes more");
}

#[test]
fn a_registration_that_a_crash_tears_is_found() {
    finds(Bug::TornReplacement, "replacement: ");
}

/// Replays `USHER_SIM_SEED`.
#[test]
#[ignore = "one simulation, to be told its seed"]
fn one() {
    let seed = number("USHER_SIM_SEED").unwrap_or(0);
    let bug = env::var("USHER_SIM_BUG").ok().map(|name| Bug::named(&name).expect("the name of a bug"));
    let trace = env::var_os("USHER_SIM_TRACE").map(|path| std::path::absolute(path).unwrap());
    let filter = env::var("USHER_SIM_LOG").ok();
    log::note_panics();
    match &filter {
        Some(filter) => log::listen(filter, true),
        None if trace.is_some() => log::listen(OURS, false),
        None => {}
    }
    let run = move || {
        entropy::seed(seed);
        time::set(Duration::ZERO);
        bug.into_iter().for_each(Bug::reintroduce);
        cluster::run(&bug.map_or_else(|| ClusterSetup::of(seed), |bug| ClusterSetup::to_find(seed, bug)))
    };
    let report = std::thread::Builder::new().stack_size(STACK).spawn(run).unwrap().join().unwrap();
    if let Some(path) = trace {
        fs::write(path, report.trace.join("\n")).unwrap();
    }
    println!("seed {seed}: {}", report.summary);
    if report.violations.is_empty() {
        return;
    }
    let skipped = report.trace.len().saturating_sub(LAST_LINES);
    println!("the last of {} lines of the trace:\n{}", report.trace.len(), report.trace[skipped..].join("\n"));
    panic!("VIOLATED with seed {seed}: {}\nreplay it with\n  {}", report.violations.join("\n"), replay(seed, bug));
}

/// Replays `USHER_SIM_SEED` of several datacenters.
#[test]
#[ignore = "one simulation, to be told its seed"]
fn one_of_datacenters() {
    let seed = number("USHER_SIM_SEED").unwrap_or(0);
    let bug = env::var("USHER_SIM_BUG").ok().map(|name| Bug::named(&name).expect("the name of a bug"));
    log::note_panics();
    if let Ok(filter) = env::var("USHER_SIM_LOG") {
        log::listen(&filter, true);
    }
    let run = move || {
        entropy::seed(seed);
        time::set(Duration::ZERO);
        bug.into_iter().for_each(Bug::reintroduce);
        datacenters::run(seed)
    };
    let ended = std::thread::Builder::new().stack_size(STACK).spawn(run).unwrap().join().unwrap();
    match ended {
        Ok(summary) => println!("seed {seed}: {summary}"),
        Err(violation) => panic!("VIOLATED with seed {seed}: {violation}"),
    }
}

/// Measures the traffic of each host with `USHER_SIM_AGENTS` client agents in all (by default 1,000).
#[test]
#[ignore = "a measurement that takes long"]
fn what_many_agents_cost() {
    let clients = number("USHER_SIM_AGENTS").unwrap_or(1000);
    let run = move || {
        entropy::seed(0);
        time::set(Duration::ZERO);
        datacenters::measure(usize::try_from(clients).unwrap())
    };
    println!("{}", std::thread::Builder::new().stack_size(STACK).spawn(run).unwrap().join().unwrap().unwrap());
}
