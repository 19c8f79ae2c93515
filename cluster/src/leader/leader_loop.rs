//! Main loop of the leader's duties: waits for leadership, and runs them while it lasts.

use tokio::sync::watch;
use tokio_util::sync::CancellationToken;

use super::{
    LeaderContext, acl, autopilot_loop, catalog_maintenance, disk_full_handover, dnssec_keys, fail_open_expiry,
    host_census::HELD_BACK_GAUGE, sessions, stale_restores,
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
    tokio::join!(
        catalog_maintenance::maintain_catalog(context, holds_back),
        fail_open_expiry::remove_ended_rules(context),
        autopilot_loop::run_autopilot(context),
        sessions::expire_sessions(context, is_holding),
        stale_restores::abandon_stale_restores(context),
        disk_full_handover::hand_over_when_disk_full(context),
        acl::maintain_acl(context),
        dnssec_keys::roll_over_keys(context)
    );
}
