//! Tasks that deregister the service of a check that is critical for too long, and that bring it back.

use std::{sync::Arc, time::Duration};

use tokio::time::{Instant, sleep_until};
use usher_model::{CheckId, check::CheckSpec};

use super::{HealthShared, reaper};
use crate::{LocalError, registrations::CheckResult};

/// Pause before a failed deregistration is repeated.
const RETRY_PAUSE: Duration = Duration::from_secs(1);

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
    if shared.local.reap(key, spec, kept_until).await? {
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
    let spec = result.spec.clone();
    let service = &spec.service_id;
    match shared.local.revive(result).await {
        Ok(true) => {
            shared.result_saver.mark_changed(&spec.id);
            tracing::info!(target: "agent", %service, check = %spec.id, "Check has recovered; registered service again");
        }
        Ok(false) => {}
        Err(error) => tracing::warn!(target: "agent", %service, %error, "Cannot register service again"),
    }
}
