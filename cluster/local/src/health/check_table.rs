//! The states of all checks. Gives each its events with the facts, publishes the results, and queues the deadlines and tasks.
//!
//! The registrations change without an event, as by a reload or by maintenance mode. So a state is compared with them before
//! each of its events.

use std::{
    collections::HashMap,
    sync::{Arc, atomic::Ordering},
};

use tokio::time::Instant;
use usher_model::{CheckId, HealthStatus, check::CheckSpec};
use usher_platform::deadline_queue::DeadlineQueue;

use super::{
    HealthShared,
    check_state::{CheckEffect, CheckEvent, CheckFacts, CheckState, CheckTask},
    output,
};
use crate::{
    LocalRegistry, RegistrationTable,
    registrations::{CheckResult, same_spec},
};

#[derive(Default)]
pub(super) struct CheckTable {
    entries: HashMap<CheckId, CheckEntry>,
    /// A deadline that has moved to a later time stays here until it is due, so that a heartbeat costs the queue nothing.
    due: DeadlineQueue<CheckId>,
    /// The tasks that the runner has not started yet.
    pub(super) tasks: Vec<PendingTask>,
    pub(super) early_runs: Vec<CheckId>,
}

struct CheckEntry {
    /// The definition that the state knows.
    spec: Arc<CheckSpec>,
    state: CheckState,
}

pub(super) struct PendingTask {
    pub(super) spec: Arc<CheckSpec>,
    pub(super) task: CheckTask,
    /// That of the event.
    pub(super) output: String,
}

impl CheckTable {
    pub(super) fn state(&self, key: &CheckId) -> Option<&CheckState> {
        self.entries.get(key).map(|entry| &entry.state)
    }

    pub(super) fn next_due(&self) -> Option<Instant> {
        self.due.next_due()
    }

    /// Applies the deadlines that have passed.
    pub(super) fn apply_due(&mut self, shared: &HealthShared) {
        let now = Instant::now();
        while let Some((_, key)) = self.due.pop(now) {
            self.apply(shared, &key, Some(CheckEvent::Due), String::new());
        }
    }

    /// Applies an event to every check.
    pub(super) fn apply_to_all(&mut self, shared: &HealthShared, event: &CheckEvent) {
        for key in shared.local.registrations().specs().keys() {
            self.apply(shared, key, Some(event.clone()), String::new());
        }
    }

    /// Lets the state follow the definition of a check, or its end.
    pub(super) fn follow_definition(&mut self, shared: &HealthShared, key: &CheckId) {
        self.apply(shared, key, None, String::new());
    }

    /// Applies an event that comes with this output. Returns whether the check has another status, or its first result.
    pub(super) fn apply(
        &mut self,
        shared: &HealthShared,
        key: &CheckId,
        event: Option<CheckEvent>,
        output: String,
    ) -> bool {
        let registrations = shared.local.registrations();
        let spec = registrations.specs().get(key);
        let is_gone = |entry: &CheckEntry| spec.is_none_or(|spec| spec.service_id != entry.spec.service_id);
        if self.entries.get(key).is_some_and(is_gone) {
            self.entries.remove(key);
            self.due.remove(key);
            shared.result_saver.mark_changed(key);
        }
        let Some(spec) = spec else { return false };
        let is_defined = !self.entries.get(key).is_some_and(|entry| same_spec(&entry.spec, spec));
        let entry = self
            .entries
            .entry(key.clone())
            .or_insert_with(|| CheckEntry { spec: spec.clone(), state: CheckState::new() });
        entry.spec.clone_from(spec);
        let state = &mut entry.state;
        let facts = CheckFacts {
            spec,
            now: Instant::now(),
            min_removal_time: shared.options.deregister_min,
            catalog_index: shared.local.catalog().load().applied_index(),
        };
        let saved_parts =
            |state: &CheckState| (state.status(), state.has_run(), state.inherited_until(), state.probation_index());
        let former_parts = saved_parts(state);
        let difference = find_difference(&registrations, state, spec);
        for change in is_defined.then_some(CheckEvent::Defined).into_iter().chain(difference) {
            state.next(change, &facts);
        }
        let (former_status, had_run) = (state.status(), state.has_run());
        let has_returned = matches!(event, Some(CheckEvent::Returned { .. }));
        let is_logged = matches!(event, Some(CheckEvent::Ran(_) | CheckEvent::Reported(_)));
        let effect = event.map_or(CheckEffect::None, |event| state.next(event, &facts));
        if is_defined || saved_parts(state) != former_parts {
            shared.result_saver.mark_changed(key);
        }
        // A new check is critical before it has run, so its first failure is no change.
        let is_first_failure = !had_run && state.has_run() && state.status() != HealthStatus::Passing;
        let is_news = !state.is_removed() && (state.status() != former_status || is_first_failure);
        if is_news && is_logged {
            log_status(&shared.local, spec, &state.status(), &output);
        }
        let (status, next_due) = (state.status(), state.next_due());
        let has_failed = status == HealthStatus::Critical && status != former_status;
        self.schedule(shared, key, next_due);
        self.carry_out(shared, spec, effect, status, output);
        if has_failed || has_returned {
            // A crash must not bring back the former status, or end a probation.
            shared.result_saver.hurry();
        }
        is_news
    }

    fn schedule(&mut self, shared: &HealthShared, key: &CheckId, at: Option<Instant>) {
        let Some(at) = at else { return };
        if self.due.get(key).is_some_and(|queued| queued <= at) {
            return;
        }
        if self.due.next_due().is_none_or(|first| at < first) {
            shared.checks_changed.notify_one();
        }
        self.due.set(key.clone(), at);
    }

    fn carry_out(
        &mut self,
        shared: &HealthShared,
        spec: &Arc<CheckSpec>,
        effect: CheckEffect,
        status: HealthStatus,
        output: String,
    ) {
        let publish = |output| {
            shared.local.set_result(CheckResult { spec: spec.clone(), status, output: shared.kept_output(output) });
        };
        match effect {
            CheckEffect::None => {}
            CheckEffect::Publish => publish(output),
            CheckEffect::PublishExpiry => {
                tracing::warn!(target: "agent", "Check missed TTL, is now critical: check={}", spec.id);
                publish(output::expired(
                    shared.local.registrations().check(&spec.id).map_or("", |check| &check.output),
                ));
            }
            CheckEffect::Start(task) => {
                self.tasks.push(PendingTask { spec: spec.clone(), task, output: shared.kept_output(output) });
                shared.checks_changed.notify_one();
            }
            CheckEffect::RunEarly => {
                self.early_runs.push(spec.id.clone());
                shared.checks_changed.notify_one();
            }
        }
    }
}

/// The event by which a state learns what the registrations have, if that differs.
fn find_difference(registrations: &RegistrationTable, state: &CheckState, spec: &CheckSpec) -> Option<CheckEvent> {
    if registrations.has_reaped(spec) {
        return (!state.is_removed()).then_some(CheckEvent::Unlisted);
    }
    // The other checks of a removed service are not listed either, and keep their states.
    let status = registrations.check(&spec.id)?.status.clone();
    (state.is_removed() || status != state.status()).then_some(CheckEvent::Listed(status))
}

/// Logs a new status of a check, with the reason if it is not passing.
fn log_status(local: &LocalRegistry, spec: &CheckSpec, status: &HealthStatus, output: &str) {
    if *status == HealthStatus::Passing {
        return tracing::info!(target: "agent", "Check is now passing: check={}", spec.id);
    }
    let reason = local.find_cause(&spec.id, output);
    let reason = if reason.is_empty() { reason } else { format!(" reason={reason:?}") };
    tracing::warn!(target: "agent", "Check is now {}: check={}{reason}", status.as_str(), spec.id);
}

impl HealthShared {
    fn kept_output(&self, output: String) -> String {
        if self.discard_output.load(Ordering::Relaxed) { String::new() } else { output }
    }
}
