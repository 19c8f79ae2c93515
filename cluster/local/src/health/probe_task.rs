//! The task of a check that this agent runs.
//!
//! ```text
//!   schedule, or somebody waits ─► run_slots ─► probe ─► check_table
//! ```

use std::{panic::AssertUnwindSafe, sync::Arc, time::Duration};

use futures_util::FutureExt as _;
use tokio::{
    sync::Notify,
    time::{Instant, sleep_until},
};
use usher_model::{HealthStatus, check::CheckSpec};
use usher_probe::{CheckOutcome, Probe};

use super::{
    HealthShared,
    check_state::{CheckEvent, Finding},
    pauses,
    schedule::{CheckSchedule, LATE},
};

/// Runs until it is dropped. `is_awaited` asks for a run ahead of the schedule.
pub(super) async fn run(
    shared: Arc<HealthShared>,
    spec: Arc<CheckSpec>,
    mut schedule: CheckSchedule,
    is_awaited: Arc<Notify>,
) {
    let options = &shared.options.probe;
    let probed = shared.local.registrations.load().followed_check(&spec).map_or_else(|| spec.clone(), Arc::new);
    let mut target = shared.completed_spec(&probed);
    let mut probe = match target
        .as_ref()
        .map_or_else(|| Probe::new(&probed, options), |target| Probe::for_service(target, options))
    {
        Ok(Some(probe)) => probe,
        Ok(None) => return,
        Err(error) => {
            tracing::warn!(target: "agent", "Check cannot be run: check={} error={error}", spec.id);
            shared.apply(&spec, CheckEvent::Unrunnable, error.to_string());
            return;
        }
    };
    let slots = if spec.args.is_empty() { &shared.network_slots } else { &shared.process_slots };
    let mut last_time = Duration::ZERO;
    shared.ports_open.cancelled().await;
    loop {
        let due = schedule.next_run();
        let is_early = tokio::select! {
            biased;
            () = sleep_until(due) => false,
            () = is_awaited.notified() => true,
        };
        // The service may have moved.
        if let Some(present) = shared.completed_spec(&probed)
            && target.as_ref() != Some(&present)
            && let Ok(Some(moved)) = Probe::for_service(&present, options)
        {
            (probe, target) = (moved, Some(present));
        }
        // Boxed, so that a check that waits for its next run does not hold the memory of one.
        let (began, outcome) = Box::pin(slots.run(last_time, conclusive_run(&probe, &spec))).await;
        last_time = began.elapsed();
        if began > due + LATE {
            metrics::counter!("usher.health.late").increment(1);
        }
        if !is_early && let skipped @ 1.. = schedule.advance(Instant::now()) {
            metrics::counter!("usher.health.skipped").increment(skipped);
        }
        let CheckOutcome { status, output, inconclusive, .. } = outcome;
        let event = if inconclusive {
            metrics::counter!("usher.health.inconclusive").increment(1);
            tracing::warn!(target: "agent", "Check could not be run on this host: check={} reason={output}", spec.id);
            CheckEvent::Inconclusive
        } else {
            tracing::debug!(target: "agent", "Check was run: check={} status={}", spec.id, status.as_str());
            CheckEvent::Ran(Finding { status, began, is_early })
        };
        shared.apply(&spec, event, output);
    }
}

/// The start and the outcome of a run. A failure that may come from a pause or the stop of this process tells nothing about
/// the target, so that run is repeated.
async fn conclusive_run(probe: &Probe, spec: &CheckSpec) -> (Instant, CheckOutcome) {
    let began = Instant::now();
    let (outcome, was_paused) = pauses::during(run_once(probe, spec)).await;
    if outcome.status != HealthStatus::Passing && (was_paused || outcome.was_terminated) {
        return (Instant::now(), run_once(probe, spec).await);
    }
    (began, outcome)
}

async fn run_once(probe: &Probe, spec: &CheckSpec) -> CheckOutcome {
    AssertUnwindSafe(probe.run()).catch_unwind().await.unwrap_or_else(|_| {
        tracing::error!(target: "agent", "A run of a check panicked: check={}", spec.id);
        CheckOutcome::new(
            HealthStatus::Critical,
            "The run of this check failed because of a bug in the agent".to_owned(),
        )
    })
}
