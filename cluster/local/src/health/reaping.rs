//! The tasks that remove the service of a check, and that bring it back. Each tells the check's state how it has ended.

use std::sync::Arc;

use usher_model::check::CheckSpec;

use super::{
    HealthShared,
    check_state::{CheckEvent, CheckTask},
    check_table::PendingTask,
};
use crate::{
    LocalError, SyncTarget,
    registrations::{CheckResult, RegistrationOperation, ReturnTerms},
};

pub(super) async fn run(shared: Arc<HealthShared>, PendingTask { spec, task, output }: PendingTask) {
    let (service, cause) = (&spec.service_id, spec.id.clone());
    let ended = match task {
        CheckTask::Remove { may_return, passed_at } => {
            Ok(Some(remove(&shared, &spec, may_return.then_some(ReturnTerms { passed_at })).await))
        }
        CheckTask::Return { status, passed_index } => {
            bring_back(&shared, CheckResult { spec: spec.clone(), status, output }, passed_index).await
        }
        CheckTask::Review { passed_index } => Ok(Some(review(&shared, &spec, passed_index).await)),
        CheckTask::Forget => {
            shared.local.sync.change(RegistrationOperation::ForgetReaped { cause }).await.map(|_| None)
        }
        CheckTask::EndProbation => {
            shared.local.sync.change(RegistrationOperation::EndProbation { cause }).await.map(|_| None)
        }
    };
    match ended {
        Ok(event) => _ = shared.checks.lock().apply(&shared, &spec.id, event, String::new()),
        // The next result of the check tries a return again.
        Err(error) => {
            tracing::warn!(target: "agent", %service, %error, "Cannot change the registration of a removed service")
        }
    }
}

async fn remove(shared: &HealthShared, spec: &Arc<CheckSpec>, terms: Option<ReturnTerms>) -> CheckEvent {
    if shared.local.may_be_failing_open(&spec.service_id).await {
        return CheckEvent::RemovalEnded { has_failed: false };
    }
    let removal = RegistrationOperation::Reap { check: spec.id.clone(), spec: spec.clone(), terms };
    let result = shared.local.change_target(SyncTarget::Service(spec.service_id.clone()), removal).await;
    match &result {
        Ok(true) => tracing::info!(
            target: "agent",
            "Check for service has been critical for too long; deregistered service: service={} check={}",
            spec.service_id,
            spec.id
        ),
        Ok(false) => {}
        Err(error) => {
            tracing::warn!(target: "agent", "Cannot remove service: service={} error={error}", spec.service_id)
        }
    }
    CheckEvent::RemovalEnded { has_failed: result.is_err() }
}

async fn bring_back(
    shared: &HealthShared,
    result: CheckResult,
    passed_index: u64,
) -> Result<Option<CheckEvent>, LocalError> {
    let spec = result.spec.clone();
    let service = &spec.service_id;
    if !shared.local.review_return(service, passed_index).await?
        || !shared
            .local
            .change_target(SyncTarget::Service(service.clone()), RegistrationOperation::Revive { result })
            .await?
    {
        return Ok(None);
    }
    tracing::info!(target: "agent", %service, check = %spec.id, "Check has recovered; registered service again");
    Ok(Some(CheckEvent::Returned { passed_index }))
}

async fn review(shared: &HealthShared, spec: &CheckSpec, passed_index: u64) -> CheckEvent {
    let service = &spec.service_id;
    let is_on_probation = shared.local.review_return(service, passed_index).await.unwrap_or_else(|error| {
        tracing::warn!(target: "agent", %service, %error, "Cannot remove a service whose address another one has taken");
        true
    });
    CheckEvent::Reviewed { is_on_probation }
}
