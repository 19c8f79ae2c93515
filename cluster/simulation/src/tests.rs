//! Seeds that must pass, and bugs that some seed must find.
//!
//! Each simulation runs in a process of its own: this test program, with its arguments in [`CHILD_ARGUMENTS`].
//! The tests need Linux, because elsewhere a seed does not determine the run.

use std::{
    env, fs,
    ops::Range,
    process::{Command, Output},
};

use clap::Parser as _;
use parking_lot::Mutex;
use usher_tests::environment::clean_command;

use super::{Bug, Scenario, SimulationRun, for_each_seed};

/// The seeds of each scenario that must pass. `cargo test` runs the first one, `.ci/run` all.
const CLUSTER_SEEDS: Range<u64> = 0..8;
/// With one server and with three, with access control and without. With seed 4 tokens become known only after the first
/// subscriptions.
const DATACENTER_SEEDS: Range<u64> = 3..6;
const SECRETS_SEEDS: Range<u64> = 0..4;
const OUTAGE_SEEDS: Range<u64> = 0..4;
/// One for each operation.
const ROUTINE_SEEDS: Range<u64> = 0..12;
/// Each episode comes first in one of them.
const SPLIT_SEEDS: Range<u64> = 0..8;
/// Seeds of which one must find a reintroduced bug. Few bugs need more than three.
const FINDERS: Range<u64> = 0..40;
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
fn datacenters_stay_apart_and_come_together_again() {
    first_seed_passes(Scenario::Datacenters, DATACENTER_SEEDS);
}

#[test]
fn no_outage_takes_a_working_service_away() {
    first_seed_passes(Scenario::Outages, OUTAGE_SEEDS);
}

#[test]
fn routine_operations_never_make_dns_wrong_for_long() {
    first_seed_passes(Scenario::Routine, ROUTINE_SEEDS);
}

#[test]
#[ignore = "needs time"]
fn a_scale_in_that_looks_like_a_cut_is_found() {
    finds_by(Scenario::Routine, Bug::UnannouncedStops, &["truth: DeadInstance"]);
}

#[test]
#[ignore = "needs time"]
fn a_firewall_that_empties_dns_is_found() {
    finds_by(Scenario::Routine, Bug::RefusalsAreBelieved, &["availability: ", "denies the working"]);
}

#[test]
#[ignore = "needs time"]
fn failing_starts_that_keep_a_host_in_are_found() {
    finds_by(Scenario::Routine, Bug::StartsRenewTheGrace, &["truth: DeadInstance"]);
}

#[test]
#[ignore = "needs time"]
fn a_crash_loop_that_keeps_a_check_passing_is_found() {
    finds_by(Scenario::Routine, Bug::StartsRenewResults, &["truth: DeadInstance"]);
}

#[test]
#[ignore = "needs time"]
fn a_lock_that_outlasts_a_reboot_is_found() {
    finds_by(Scenario::Routine, Bug::SessionsOutlastBoots, &["sessions: ", " lasts"]);
}

#[test]
#[ignore = "needs time"]
fn a_restart_that_revives_a_former_tag_is_found() {
    finds_by(Scenario::Routine, Bug::RestartsForgetChanges, &["truth: FormerTag", "has come back"]);
}

#[test]
fn a_cluster_stays_one_and_heals_without_an_operator() {
    first_seed_passes(Scenario::Splits, SPLIT_SEEDS);
}

#[test]
#[ignore = "needs time"]
fn a_server_that_is_stranded_in_another_network_is_found() {
    finds_by(Scenario::Splits, Bug::AnyAddressIsTaken, &["healing: "]);
}

#[test]
#[ignore = "needs time"]
fn a_copy_that_completes_a_second_quorum_is_found() {
    finds_by(Scenario::Splits, Bug::CopiesCount, &["one quorum: "]);
}

#[test]
#[ignore = "needs time"]
fn a_moved_host_that_merges_two_clusters_is_found() {
    finds_by(Scenario::Splits, Bug::FormerPeersAreJoined, &["apart: "]);
}

#[test]
#[ignore = "needs time"]
fn an_election_that_slow_disks_prevent_is_found() {
    finds_by(Scenario::Splits, Bug::SlowVotesAreLost, &["healing: writing after the last fault"]);
}

#[test]
fn no_secret_comes_back_and_no_host_is_locked_out() {
    first_seed_passes(Scenario::Secrets, SECRETS_SEEDS);
}

#[test]
#[ignore = "needs time"]
fn a_restore_that_brings_back_secrets_is_found() {
    finds_by(Scenario::Secrets, Bug::RestoreReplacesMembers, &["dead secrets: "]);
}

#[test]
#[ignore = "needs time"]
fn a_write_that_no_audit_log_has_is_found() {
    finds_by(Scenario::Secrets, Bug::ChangesEndWithClients, &["audit: the write "]);
}

#[test]
#[ignore = "needs time"]
fn further_seeds_pass() {
    for (scenario, seeds) in [
        (Scenario::Cluster, CLUSTER_SEEDS),
        (Scenario::Datacenters, DATACENTER_SEEDS),
        (Scenario::Outages, OUTAGE_SEEDS),
        (Scenario::Routine, ROUTINE_SEEDS),
        (Scenario::Secrets, SECRETS_SEEDS),
        (Scenario::Splits, SPLIT_SEEDS),
    ] {
        all_pass(seeds.start + 1..seeds.end, |seed| SimulationRun::new(scenario, seed));
    }
}

fn first_seed_passes(scenario: Scenario, seeds: Range<u64>) {
    all_pass(seeds.start..seeds.start + 1, |seed| SimulationRun::new(scenario, seed));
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
    for_each_seed(seeds.clone(), seeds.count(), |seed| child(&run(seed)), judge);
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

/// Checks that some seed of a cluster finds a reintroduced bug.
fn finds(bug: Bug, violation: &str) {
    finds_by(Scenario::Cluster, bug, &[violation]);
}

/// Checks that some seed finds a reintroduced bug by all of these violations.
fn finds_by(scenario: Scenario, bug: Bug, violations: &[&str]) {
    let is_found = |text: &str| violations.iter().all(|violation| text.contains(violation));
    let outputs = Mutex::new(Vec::new());
    let command = |seed| child(&SimulationRun { bug: Some(bug), ..SimulationRun::new(scenario, seed) });
    for_each_seed(FINDERS, 1, command, |_, output| {
        outputs.lock().push(text(&output));
        !is_found(&text(&output))
    });
    let outputs = outputs.into_inner();
    assert!(outputs.iter().any(|text| is_found(text)), "no seed finds {bug:?}; the first says\n{}", outputs[0]);
}

#[test]
#[ignore = "needs time"]
fn an_acknowledgement_before_the_sync_is_found() {
    finds(Bug::AcknowledgeBeforeSync, "VIOLATED");
}

#[test]
#[ignore = "needs time"]
fn a_vote_that_is_not_kept_is_found() {
    finds(Bug::ForgetVote, "VIOLATED");
}

#[test]
#[ignore = "needs time"]
fn a_watcher_that_is_not_told_of_a_snapshot_is_found() {
    finds(Bug::SilentSnapshot, "watchers: ");
}

#[test]
#[ignore = "needs time"]
fn a_name_that_stays_with_a_former_host_is_found() {
    finds(Bug::NamesAreKept, "VIOLATED");
}

#[test]
#[ignore = "needs time"]
fn a_recovery_that_takes_everything_for_committed_is_found() {
    finds(Bug::RecoveryCommitsAll, "VIOLATED");
}

#[test]
#[ignore = "needs time"]
fn a_copy_that_takes_over_a_raft_id_is_found() {
    finds(Bug::CopiesAreTaken, "VIOLATED");
}

#[test]
#[ignore = "needs time"]
fn agents_that_ask_any_cluster_are_found() {
    finds(Bug::AnyCluster, "VIOLATED");
}

#[test]
#[ignore = "needs time"]
fn a_datacenter_that_is_shown_as_another_is_found() {
    finds_by(Scenario::Datacenters, Bug::OwnForOthers, &["takes a number of"]);
}

#[test]
#[ignore = "needs time"]
fn a_deleted_token_that_returns_is_found() {
    finds_by(Scenario::Datacenters, Bug::DeletedTokensReturn, &["access control: "]);
}

#[test]
#[ignore = "needs time"]
fn a_server_that_opens_its_cluster_is_found() {
    finds(Bug::OpenServers, "without a token");
}

#[test]
#[ignore = "needs time"]
fn a_stranger_who_removes_a_host_is_found() {
    finds(Bug::UnsignedLeaves, "closed: ");
}

#[test]
#[ignore = "needs time"]
fn servers_that_are_taken_for_each_other_are_found() {
    finds(Bug::ConfiguredAddresses, "VIOLATED");
}

#[test]
#[ignore = "needs time"]
fn a_write_that_undoes_another_is_found() {
    finds_by(Scenario::Cluster, Bug::UnconditionalWrites, &["lost updates: ", "returned: "]);
}

#[test]
#[ignore = "needs time"]
fn a_suspension_that_ends_sessions_is_found() {
    finds(Bug::SuspendedTimers, "expiry: ");
}

#[test]
#[ignore = "needs time"]
fn a_client_agent_that_stays_with_a_cut_off_relay_is_found() {
    finds_by(Scenario::Datacenters, Bug::SilentRelays, &["beside a server that is cut off"]);
}

#[test]
#[ignore = "needs time"]
fn a_revoked_token_that_a_restore_brings_back_is_found() {
    finds_by(Scenario::Datacenters, Bug::RestoredTokensStay, &["access control: "]);
}

#[test]
#[ignore = "needs time"]
fn a_server_that_hides_its_lag_is_found() {
    finds(Bug::HiddenLag, "lag: ");
}

#[test]
#[ignore = "needs time"]
fn indexes_of_a_former_cluster_are_found() {
    finds(Bug::FormerIndexes, "servers that return empty");
}

#[test]
#[ignore = "needs time"]
fn an_expiry_that_takes_a_new_registration_is_found() {
    finds(Bug::UnconditionalExpiry, "expiry: ");
}

#[test]
#[ignore = "needs time"]
fn a_secret_that_goes_with_one_of_its_tokens_is_found() {
    finds_by(Scenario::Datacenters, Bug::SecretOfOneToken, &["access control: "]);
}

#[test]
#[ignore = "needs time"]
fn a_host_that_takes_the_place_of_a_virtual_node_is_found() {
    finds(Bug::VirtualNodesAreHosts, "lost updates: ");
}

#[test]
#[ignore = "needs time"]
fn a_host_that_is_left_out_with_the_new_key_is_found() {
    finds(Bug::ConfiguredKeyIsIgnored, "returning with a new gossip key takes more");
}

#[test]
#[ignore = "needs time"]
fn a_registration_that_a_crash_tears_is_found() {
    finds(Bug::TornReplacement, "replacement: ");
}

#[test]
#[ignore = "needs time"]
fn a_leader_that_marks_all_silent_hosts_is_found() {
    finds_by(Scenario::Outages, Bug::SilentHostsAreMarked, &["availability: ", " denies "]);
}

#[test]
#[ignore = "needs time"]
fn a_returning_host_that_is_believed_is_found() {
    finds_by(Scenario::Outages, Bug::ReturningHostsAreBelieved, &["availability: ", " denies "]);
}

#[test]
#[ignore = "needs time"]
fn a_copy_that_a_restart_loses_is_found() {
    finds_by(Scenario::Outages, Bug::CopyIsForgotten, &["availability: ", " has forgotten "]);
}

#[test]
#[ignore = "needs time"]
fn an_old_copy_that_goes_before_own_knowledge_is_found() {
    finds_by(Scenario::Outages, Bug::OldCopyIsTrusted, &["availability: ", " returns "]);
}
