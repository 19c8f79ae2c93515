//! Bugs that some seed must find, in the program that `.ci/build-bugs` builds.

use std::{ops::Range, process::Command};

use parking_lot::Mutex;
use usher_tests::{binary::other_build, environment::clean_command};

use super::{budgets::BudgetAccounts, text};
use crate::{Bug, Scenario, SimulationRun, for_each_seed};

/// Seeds of which one must find a deliberate bug. Few bugs need more than three.
const FINDERS: Range<u64> = 0..40;

/// Checks that some seed of a cluster finds a deliberate bug.
fn finds(bug: Bug, violation: &str) {
    finds_by(Scenario::Cluster, bug, &[violation]);
}

/// Checks that some seed finds a deliberate bug by all of these violations.
fn finds_by(scenario: Scenario, bug: Bug, violations: &[&str]) {
    let is_found = |text: &str| violations.iter().all(|violation| text.contains(violation));
    let outputs = Mutex::new(Vec::new());
    let command = |seed| with_bug(bug, SimulationRun::new(scenario, seed));
    for_each_seed(FINDERS, 1, command, |_, output| {
        outputs.lock().push(text(&output));
        !is_found(&text(&output))
    });
    let outputs = outputs.into_inner();
    assert!(outputs.iter().any(|text| is_found(text)), "no seed finds {bug:?}; the first says\n{}", outputs[0]);
}

/// Checks that a deliberate bug exceeds this budget, with the seeds of `cargo test`.
fn exceeds(bug: Bug, budget: &str) {
    let accounts = BudgetAccounts::count(|run| with_bug(bug, run));
    assert!(accounts.is_overdrawn(budget), "{bug:?} stays within the budget `{budget}`:\n{accounts}");
    println!("\n{accounts}");
}

fn with_bug(bug: Bug, run: SimulationRun) -> Command {
    let run = SimulationRun { bug: Some(bug), ..run };
    let mut command = clean_command(other_build("USHER_BUGS"));
    command.arg("run").args(run.arguments()).env(format!("BUG_{bug:?}"), "1");
    command
}

#[test]
#[ignore = "needs the patched simulation in USHER_BUGS"]
fn a_scale_in_that_looks_like_a_cut_is_found() {
    finds_by(Scenario::Routine, Bug::UnannouncedStops, &["truth: DeadInstance"]);
}

#[test]
#[ignore = "needs the patched simulation in USHER_BUGS"]
fn a_firewall_that_empties_dns_is_found() {
    finds_by(Scenario::Routine, Bug::RefusalsAreBelieved, &["availability: ", "denies the working"]);
}

#[test]
#[ignore = "needs the patched simulation in USHER_BUGS"]
fn failing_starts_that_keep_a_host_in_are_found() {
    finds_by(Scenario::Routine, Bug::StartsRenewTheGrace, &["truth: DeadInstance"]);
}

#[test]
#[ignore = "needs the patched simulation in USHER_BUGS"]
fn a_crash_loop_that_keeps_a_check_passing_is_found() {
    finds_by(Scenario::Routine, Bug::StartsRenewResults, &["truth: DeadInstance"]);
}

#[test]
#[ignore = "needs the patched simulation in USHER_BUGS"]
fn a_lock_that_outlasts_a_reboot_is_found() {
    finds_by(Scenario::Routine, Bug::SessionsOutlastBoots, &["sessions: ", " lasts"]);
}

#[test]
#[ignore = "needs the patched simulation in USHER_BUGS"]
fn a_restart_that_revives_a_former_tag_is_found() {
    finds_by(Scenario::Routine, Bug::RestartsForgetChanges, &["truth: FormerTag", "has come back"]);
}

#[test]
#[ignore = "needs the patched simulation in USHER_BUGS"]
fn a_server_that_is_stranded_in_another_network_is_found() {
    finds_by(Scenario::Splits, Bug::AnyAddressIsTaken, &["healing: "]);
}

#[test]
#[ignore = "needs the patched simulation in USHER_BUGS"]
fn a_copy_that_completes_a_second_quorum_is_found() {
    finds_by(Scenario::Splits, Bug::CopiesCount, &["one quorum: "]);
}

#[test]
#[ignore = "needs the patched simulation in USHER_BUGS"]
fn a_moved_host_that_merges_two_clusters_is_found() {
    finds_by(Scenario::Splits, Bug::FormerPeersAreJoined, &["apart: "]);
}

#[test]
#[ignore = "needs the patched simulation in USHER_BUGS"]
fn an_election_that_slow_disks_prevent_is_found() {
    finds_by(Scenario::Splits, Bug::SlowVotesAreLost, &["healing: writing after the last fault"]);
}

#[test]
#[ignore = "needs the patched simulation in USHER_BUGS"]
fn a_restore_that_brings_back_secrets_is_found() {
    finds_by(Scenario::Secrets, Bug::RestoreReplacesMembers, &["dead secrets: "]);
}

#[test]
#[ignore = "needs the patched simulation in USHER_BUGS"]
fn a_write_that_no_audit_log_has_is_found() {
    finds_by(Scenario::Secrets, Bug::ChangesEndWithClients, &["audit: the write "]);
}

#[test]
#[ignore = "needs the patched simulation in USHER_BUGS"]
fn an_acknowledgement_before_the_sync_is_found() {
    finds(Bug::AcknowledgeBeforeSync, "VIOLATED");
}

#[test]
#[ignore = "needs the patched simulation in USHER_BUGS"]
fn a_vote_that_is_not_kept_is_found() {
    finds(Bug::ForgetVote, "VIOLATED");
}

#[test]
#[ignore = "needs the patched simulation in USHER_BUGS"]
fn a_watcher_that_is_not_told_of_a_snapshot_is_found() {
    finds(Bug::SilentSnapshot, "watchers: ");
}

#[test]
#[ignore = "needs the patched simulation in USHER_BUGS"]
fn a_name_that_stays_with_a_former_host_is_found() {
    finds(Bug::NamesAreKept, "VIOLATED");
}

#[test]
#[ignore = "needs the patched simulation in USHER_BUGS"]
fn a_recovery_that_takes_everything_for_committed_is_found() {
    finds(Bug::RecoveryCommitsAll, "VIOLATED");
}

#[test]
#[ignore = "needs the patched simulation in USHER_BUGS"]
fn a_copy_that_takes_over_a_raft_id_is_found() {
    finds(Bug::CopiesAreTaken, "VIOLATED");
}

#[test]
#[ignore = "needs the patched simulation in USHER_BUGS"]
fn agents_that_ask_any_cluster_are_found() {
    finds(Bug::AnyCluster, "VIOLATED");
}

#[test]
#[ignore = "needs the patched simulation in USHER_BUGS"]
fn a_datacenter_that_is_shown_as_another_is_found() {
    finds_by(Scenario::Datacenters, Bug::OwnForOthers, &["takes a number of"]);
}

#[test]
#[ignore = "needs the patched simulation in USHER_BUGS"]
fn a_deleted_token_that_returns_is_found() {
    finds_by(Scenario::Datacenters, Bug::DeletedTokensReturn, &["access control: "]);
}

#[test]
#[ignore = "needs the patched simulation in USHER_BUGS"]
fn a_server_that_opens_its_cluster_is_found() {
    finds(Bug::OpenServers, "without a token");
}

#[test]
#[ignore = "needs the patched simulation in USHER_BUGS"]
fn a_stranger_who_removes_a_host_is_found() {
    finds(Bug::UnsignedLeaves, "closed: ");
}

#[test]
#[ignore = "needs the patched simulation in USHER_BUGS"]
fn servers_that_are_taken_for_each_other_are_found() {
    finds(Bug::ConfiguredAddresses, "VIOLATED");
}

#[test]
#[ignore = "needs the patched simulation in USHER_BUGS"]
fn a_write_that_undoes_another_is_found() {
    finds_by(Scenario::Cluster, Bug::UnconditionalWrites, &["lost updates: ", "returned: "]);
}

#[test]
#[ignore = "needs the patched simulation in USHER_BUGS"]
fn a_suspension_that_ends_sessions_is_found() {
    finds(Bug::SuspendedTimers, "expiry: ");
}

#[test]
#[ignore = "needs the patched simulation in USHER_BUGS"]
fn a_client_agent_that_stays_with_a_cut_off_relay_is_found() {
    finds_by(Scenario::Datacenters, Bug::SilentRelays, &["beside a server that is cut off"]);
}

#[test]
#[ignore = "needs the patched simulation in USHER_BUGS"]
fn a_revoked_token_that_a_restore_brings_back_is_found() {
    finds_by(Scenario::Datacenters, Bug::RestoredTokensStay, &["access control: "]);
}

#[test]
#[ignore = "needs the patched simulation in USHER_BUGS"]
fn a_server_that_hides_its_lag_is_found() {
    finds(Bug::HiddenLag, "lag: ");
}

#[test]
#[ignore = "needs the patched simulation in USHER_BUGS"]
fn indexes_of_a_former_cluster_are_found() {
    finds(Bug::FormerIndexes, "servers that return empty");
}

#[test]
#[ignore = "needs the patched simulation in USHER_BUGS"]
fn an_expiry_that_takes_a_new_registration_is_found() {
    finds(Bug::UnconditionalExpiry, "expiry: ");
}

#[test]
#[ignore = "needs the patched simulation in USHER_BUGS"]
fn a_secret_that_goes_with_one_of_its_tokens_is_found() {
    finds_by(Scenario::Datacenters, Bug::SecretOfOneToken, &["access control: "]);
}

#[test]
#[ignore = "needs the patched simulation in USHER_BUGS"]
fn a_host_that_takes_the_place_of_a_virtual_node_is_found() {
    finds(Bug::VirtualNodesAreHosts, "lost updates: ");
}

#[test]
#[ignore = "needs the patched simulation in USHER_BUGS"]
fn a_host_that_is_left_out_with_the_new_key_is_found() {
    finds(Bug::ConfiguredKeyIsIgnored, "returning with a new gossip key takes more");
}

#[test]
#[ignore = "needs the patched simulation in USHER_BUGS"]
fn a_registration_that_a_crash_tears_is_found() {
    finds(Bug::TornReplacement, "replacement: ");
}

#[test]
#[ignore = "needs the patched simulation in USHER_BUGS"]
fn a_leader_that_marks_all_silent_hosts_is_found() {
    finds_by(Scenario::Outages, Bug::SilentHostsAreMarked, &["availability: ", " denies "]);
}

#[test]
#[ignore = "needs the patched simulation in USHER_BUGS"]
fn a_returning_host_that_is_believed_is_found() {
    finds_by(Scenario::Outages, Bug::ReturningHostsAreBelieved, &["availability: ", " denies "]);
}

#[test]
#[ignore = "needs the patched simulation in USHER_BUGS"]
fn a_copy_that_a_restart_loses_is_found() {
    finds_by(Scenario::Outages, Bug::CopyIsForgotten, &["availability: ", " has forgotten "]);
}

#[test]
#[ignore = "needs the patched simulation in USHER_BUGS"]
fn an_old_copy_that_goes_before_own_knowledge_is_found() {
    finds_by(Scenario::Outages, Bug::OldCopyIsTrusted, &["availability: ", " returns "]);
}

#[test]
#[ignore = "needs the patched simulation in USHER_BUGS"]
fn a_failure_that_gossip_does_not_spread_exceeds_a_budget() {
    exceeds(Bug::GossipedFailuresAreIgnored, "dns demoted");
}

#[test]
#[ignore = "needs the patched simulation in USHER_BUGS"]
fn a_former_tag_in_an_outage_exceeds_a_budget() {
    exceeds(Bug::GossipedTagsAreIgnored, "dns demoted");
}

#[test]
#[ignore = "needs the patched simulation in USHER_BUGS"]
fn a_deregistered_instance_in_an_outage_exceeds_a_budget() {
    exceeds(Bug::DeregisteredInstancesStay, "dns dead");
}

#[test]
#[ignore = "needs the patched simulation in USHER_BUGS"]
fn a_dead_host_in_an_outage_exceeds_a_budget() {
    exceeds(Bug::DeadHostsStay, "dns dead");
}

#[test]
#[ignore = "needs the patched simulation in USHER_BUGS"]
fn a_copy_that_is_not_saved_exceeds_a_budget() {
    exceeds(Bug::CopyIsNotSaved, "dns failed");
}

#[test]
#[ignore = "needs the patched simulation in USHER_BUGS"]
fn a_denial_without_proof_exceeds_a_budget() {
    exceeds(Bug::UncertainNamesAreDenied, "dns denied");
}

#[test]
#[ignore = "needs the patched simulation in USHER_BUGS"]
fn a_draining_instance_in_answers_exceeds_a_budget() {
    exceeds(Bug::DrainingIsIgnored, "dns unfit");
}

#[test]
#[ignore = "needs the patched simulation in USHER_BUGS"]
fn a_critical_instance_among_the_passing_exceeds_a_budget() {
    exceeds(Bug::PassingIsIgnored, "http demoted");
}

#[test]
#[ignore = "needs the patched simulation in USHER_BUGS"]
fn a_removed_service_that_never_returns_exceeds_a_budget() {
    exceeds(Bug::RemovalsAreFinal, "dns missing");
}

#[test]
#[ignore = "needs the patched simulation in USHER_BUGS"]
fn a_return_that_leads_to_a_stranger_exceeds_a_budget() {
    exceeds(Bug::StrangersAreCompanions, "dns foreign");
}
