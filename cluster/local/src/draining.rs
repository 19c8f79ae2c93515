//! Functions of the registry for draining, and the task that ends it on time.

use std::{sync::Arc, time::Duration};

use tokio::time::{sleep, timeout};
use tokio_util::sync::CancellationToken;
use usher_model::ServiceId;
use usher_platform::clock;

use super::{
    LocalError, LocalRegistry,
    registrations::{RegistrationOperation, SyncTarget},
};

/// Pause after a mark could not be removed.
const RETRY_PAUSE: Duration = Duration::from_secs(5);

impl LocalRegistry {
    /// Sets the mark that lets a service of this agent drain, for a time or without an end, or removes it. It is saved, also
    /// for a service from a file.
    pub async fn set_draining(&self, id: &ServiceId, enable: bool, time: Option<Duration>) -> Result<(), LocalError> {
        let until = time.and_then(|time| u64::try_from((clock::unix_time() + time).as_millis()).ok());
        let operation = RegistrationOperation::SetDraining { id: id.clone(), enable, until };
        self.change_target(SyncTarget::Service(id.clone()), operation).await.map(drop)
    }

    /// Whether the service with this id was drained and then removed, since the start of this process.
    pub fn is_drained(&self, id: &str) -> bool {
        self.registrations.load().is_drained(&id.into())
    }

    /// Removes a mark, unless it has been extended meanwhile.
    async fn end_draining(&self, id: ServiceId, until: u64) -> Result<(), LocalError> {
        let _lock = self.sync.lock(&SyncTarget::Service(id.clone())).await;
        if self.registrations.load().next_draining_end() != Some((until, id.clone())) {
            return Ok(());
        }
        tracing::info!(target: "agent", service = %id, "The time for draining is over");
        let effect = self.sync.change(RegistrationOperation::SetDraining { id, enable: false, until: None }).await?;
        self.sync.push_or_log(&effect).await;
        Ok(())
    }
}

/// Runs until `stop`.
pub async fn run(local: Arc<LocalRegistry>, stop: CancellationToken) {
    let mut states = local.watch_states();
    let ending = async {
        loop {
            let (next, now) = (local.registrations.load().next_draining_end(), clock::unix_millis());
            match next {
                None => _ = states.changed().await,
                Some((until, _)) if now < until => {
                    _ = timeout(Duration::from_millis(until - now), states.changed()).await
                }
                Some((until, id)) => {
                    if let Err(error) = local.end_draining(id, until).await {
                        tracing::warn!(target: "agent", %error, "Cannot end the draining of a service, retrying");
                        sleep(RETRY_PAUSE).await;
                    }
                }
            }
        }
    };
    stop.run_until_cancelled(ending).await;
}
