//! Tasks that deregister the service of a check that is critical for too long, and that bring it back.

use std::{sync::Arc, time::Duration};

use tokio::time::{Instant, sleep, sleep_until};
use usher_model::{CheckId, check::CheckSpec};

use super::{HealthShared, reaper};
use crate::{
    LocalError,
    registrations::{CheckResult, ReturnTerms},
};

/// Pause before a failed deregistration is repeated.
const RETRY_PAUSE: Duration = Duration::from_secs(1);
/// Time after its return in which a service is removed again if another registers its address and port.
const PROBATION_TIME: Duration = Duration::from_secs(60);
/// Interval between looks at the catalog in that time.
const REVIEW_INTERVAL: Duration = Duration::from_millis(500);

pub(super) async fn deregister(shared: Arc<HealthShared>, key: CheckId, spec: Arc<CheckSpec>) {
    if shared.local.may_be_failing_open(&spec.service_id).await {
        shared.timers.lock().reaper.start_again(&key, &spec, Instant::now());
    } else if let Err(error) = deregister_and_expire(&shared, &key, &spec).await {
        tracing::warn!(target: "agent", "Cannot remove service: service={} error={error}", spec.service_id);
        shared.timers.lock().reaper.again(&key, Instant::now() + RETRY_PAUSE);
    }
    shared.timers_changed.notify_one();
}

async fn deregister_and_expire(shared: &HealthShared, key: &CheckId, spec: &Arc<CheckSpec>) -> Result<(), LocalError> {
    let kept_until = reaper::time_to_return(spec, shared.options.deregister_min).map(|time| Instant::now() + time);
    let passed_at = shared.timers.lock().reaper.last_pass(key).map(|pass| pass.registration_count);
    if shared.local.reap(key, spec, kept_until.map(|until| ReturnTerms { until, passed_at })).await? {
        tracing::info!(
            target: "agent",
            "Check for service has been critical for too long; deregistered service: service={} check={}",
            spec.service_id,
            spec.id
        );
        sleep_until(kept_until.unwrap_or_else(Instant::now)).await;
        // Maintenance mode and draining bring back a service whose check may stay critical without a further result.
        let mut timers = shared.timers.lock();
        if let Some((spec, (status, _))) = shared.local.spec(key).zip(shared.local.latest(key)) {
            shared.track_critical(&mut timers, key, &spec, &status);
        }
    }
    shared.local.expire_reaped(&spec.service_id).await
}

/// After an error, the next result of the check tries again.
pub(super) async fn revive(shared: Arc<HealthShared>, result: CheckResult) {
    let service = result.spec.service_id.clone();
    if let Err(error) = revive_and_review(&shared, result).await {
        tracing::warn!(target: "agent", %service, %error, "Cannot register service again");
    }
}

async fn revive_and_review(shared: &HealthShared, result: CheckResult) -> Result<(), LocalError> {
    let spec = result.spec.clone();
    let service = &spec.service_id;
    let final_at = Instant::now() + PROBATION_TIME;
    let passed_index = shared.timers.lock().reaper.last_pass(&spec.id).map_or(0, |pass| pass.catalog_index);
    if !shared.local.review_return(service, passed_index).await? || !shared.local.revive(result, final_at).await? {
        return Ok(());
    }
    shared.result_saver.mark_changed(&spec.id);
    tracing::info!(target: "agent", %service, check = %spec.id, "Check has recovered; registered service again");
    while Instant::now() < final_at && shared.local.review_return(service, passed_index).await? {
        sleep(REVIEW_INTERVAL).await;
    }
    shared.local.expire_reaped(service).await
}
