//! Main loop of the leader's duties: waits for leadership, and runs them while it lasts.

use std::time::Duration;

use tokio::{
    sync::watch,
    time::{Instant, sleep},
};
use tokio_util::sync::CancellationToken;
use usher_catalog::{
    CatalogState, Topic,
    command::Command,
    restore::RestoreStep,
    service_rules::{RuleChange, ServiceRule as _},
    traffic::TrafficRule,
};
use usher_platform::clock;

use super::{
    LeaderContext, acl, autopilot_loop, catalog_maintenance, departed_hosts, displaced_instances, dnssec_keys,
    handover, host_census::HELD_BACK_GAUGE, lost_sources, sessions,
};

/// Runs the duties whenever this server is the leader, until `stop`.
pub(crate) async fn run(context: LeaderContext, stop: CancellationToken) {
    metrics::gauge!(HELD_BACK_GAUGE).set(0.0);
    let mut leads = false;
    while !stop.is_cancelled() {
        tokio::select! {
            () = stop.cancelled() => return,
            now = context.consensus.leadership_changed(leads) => {
                leads = now;
                tracing::info!(
                    target: "agent.server",
                    "cluster leadership {}",
                    if leads { "acquired" } else { "lost" }
                );
            }
            () = lead(&context), if leads => {}
        }
        if !leads {
            context.health_report.clear();
        }
    }
}

/// Runs all duties until it is dropped.
async fn lead(context: &LeaderContext) {
    let (holds_back, is_holding) = watch::channel(false);
    let (reachability, is_reachable) = watch::channel(true);
    tokio::join!(
        catalog_maintenance::maintain_catalog(context, holds_back),
        remove_ended_rules(context),
        autopilot_loop::run_autopilot(context),
        sessions::expire_sessions(context, is_holding, is_reachable),
        abandon_stale_restores(context),
        handover::hand_over_when_faulty(context, reachability),
        acl::maintain_acl(context),
        departed_hosts::end_their_tokens(context),
        displaced_instances::take_their_names(context),
        lost_sources::drain_their_instances(context),
        dnssec_keys::roll_over_keys(context)
    );
}

// Removes the rules whose time is over. Agents ignore them by their own clocks; the removal changes the zones of
// secondaries, too.

/// Longest sleep while a rule has an end, since the clock may jump. Also the pause after a failed removal.
const MAX_SLEEP: Duration = Duration::from_secs(10);

/// Runs until it is dropped.
async fn remove_ended_rules(context: &LeaderContext) {
    let mut rules = context.node.catalog.watch(Topic::ServiceRules);
    loop {
        let lock = context.node.traffic_rule_lock.lock().await;
        let now = clock::unix_time();
        let Some((end, removal)) = first_rule_end(&context.node.catalog.state(), now.as_secs()) else {
            drop(lock);
            rules.changed().await;
            continue;
        };
        let left = Duration::from_secs(end).saturating_sub(now);
        if left.is_zero()
            && let Err(error) = context.proposer.propose(removal).await
        {
            tracing::warn!(target: "agent.server", %error, "cannot remove expired rules yet, retrying");
        }
        drop(lock);
        let pause = if left.is_zero() { MAX_SLEEP } else { left.min(MAX_SLEEP) };
        let _unchanged = tokio::time::timeout(pause, rules.changed()).await;
    }
}

/// The earliest end of a rule, and the command that removes the rules of its kind that have ended at `now`.
fn first_rule_end(state: &CatalogState, now: u64) -> Option<(u64, Command)> {
    // A limit of addresses outlasts the shares of its rule.
    let mut ended = state.traffic_rules().filter(|rule| !rule.is_in_force(now) && !rule.shares.is_empty());
    if let Some(limit) = ended.find_map(TrafficRule::without_shares) {
        return Some((now, Command::Traffic(RuleChange::Set(limit))));
    }
    let kinds = [
        (state.fail_open_rules().filter_map(|rule| rule.until).min(), Command::FailOpen(RuleChange::Expire(now))),
        (state.traffic_rules().filter_map(|rule| rule.until).min(), Command::Traffic(RuleChange::Expire(now))),
    ];
    kinds.into_iter().filter_map(|(end, removal)| Some((end?, removal))).min_by_key(|(end, _)| *end)
}

/// Interval at which the progress is checked.
const CHECK_INTERVAL: Duration = Duration::from_secs(10);
/// Time without progress after which a restore is abandoned. A client gives up long before.
const GIVEN_UP: Duration = Duration::from_secs(120);

/// Abandons stale restores until it is dropped.
async fn abandon_stale_restores(context: &LeaderContext) {
    let mut observed = None;
    loop {
        sleep(CHECK_INTERVAL).await;
        let progress = context.node.catalog.load().restore_progress();
        let (previous, since) = *observed.get_or_insert((progress, Instant::now()));
        if progress != previous {
            observed = None;
            continue;
        }
        let Some(stuck) = progress.filter(|_| since.elapsed() >= GIVEN_UP) else { continue };
        tracing::warn!(target: "agent.server", pieces = stuck.pieces, "Aborted an unfinished restore of a snapshot");
        let command = Command::Restore(RestoreStep::Abandon { restore: stuck.restore });
        if let Err(error) = context.proposer.propose(command).await {
            tracing::warn!(target: "agent.server", %error, "cannot abort an unfinished restore yet, retrying");
        }
    }
}
