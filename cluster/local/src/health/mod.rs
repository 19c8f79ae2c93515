//! Health checks of this agent: runs them, derives their statuses, and deregisters services that stay critical.
//!
//! ```text
//!   local: specs ─► probe_task (I/O) ────────┐
//!   report of a TTL check ───────────────────┤                              ┌─► local: result ─► catalog
//!   catalog, local state ─► alias_task ──────┼─► check_table ─► check_state ┤
//!   deadlines, result_file ──────────────────┘        ▲                     └─► reaping: removal, return
//!                                                     └────────────────────────────┘
//! ```
//!
//! `local` owns the check definitions, and this module follows their changes: an unchanged check is not disturbed by a
//! reload or by another registration. Nothing here knows consensus, DNS or the HTTP API.
//!
//! `check_state` has all rules for a check. One task (`runner`) gives each check its own task, and wakes for the deadlines of
//! the states. A report of a TTL check that changes nothing touches only its state. Another task (`result_file`) saves the
//! results for the next start.

mod alias;
mod alias_task;
mod check_state;
mod check_table;
mod heirs;
mod inheritance;
mod options;
mod output;
mod pauses;
mod probe_task;
mod reaping;
mod result_file;
mod run_slots;
mod runner;
mod schedule;
mod status_thresholds;

use std::{
    sync::{
        Arc,
        atomic::{AtomicBool, Ordering},
    },
    time::Duration,
};

use parking_lot::Mutex;
use tokio::{sync::Notify, time::Instant};
use tokio_util::sync::CancellationToken;
use usher_model::{
    CheckId, HealthStatus,
    check::{CheckKind, CheckSpec},
};
use usher_platform::{clock, supervisor, tasks::TaskSet};
use usher_probe::CompletedCheck;

use self::{
    check_state::{CheckEvent, Finding},
    check_table::CheckTable,
    inheritance::Downtime,
    result_file::{ResultSaver, SavedResult},
    run_slots::RunSlots,
};
pub use self::{inheritance::ResultStorage, options::Options};
use crate::{
    LocalRegistry, RegisteredDefinition,
    check_ids::is_lease,
    registrations::{RegistrationOperation, same_spec},
};

/// Limit of network checks running at a time, if the process may have twice as many files open.
const MAX_NETWORK_RUNS: u64 = 2048;
/// Limit of checks running at a time that start a process.
const MAX_PROCESS_RUNS: usize = 256;

/// Reason why the report of a TTL check was refused. Clients match the texts.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum ReportError {
    #[error("CheckID \"{0}\" does not have associated TTL")]
    NoTtl(String),
    #[error("the agent is stopping")]
    Stopped,
}

/// Health checks of an agent. Clones share them.
#[derive(Clone)]
pub struct HealthChecks {
    shared: Arc<HealthShared>,
}

/// State shared by callers and tasks.
struct HealthShared {
    local: Arc<LocalRegistry>,
    options: Options,
    /// The only option that a reload changes.
    discard_output: AtomicBool,
    /// Cancelled when the agent's ports are open. Checks may be of these, so none runs before.
    ports_open: CancellationToken,
    stop: CancellationToken,
    checks: Mutex<CheckTable>,
    /// Signals a task, or a deadline that is earlier than the runner knows.
    checks_changed: Notify,
    result_saver: ResultSaver,
    network_slots: RunSlots,
    process_slots: RunSlots,
}

impl HealthChecks {
    /// Runs the checks of `local` on `tasks`, from [`Self::allow_runs`] until `stop`. When this returns, checks from before
    /// the restart have the results that were saved in `storage`.
    pub async fn start(
        local: Arc<LocalRegistry>,
        options: Options,
        storage: Option<ResultStorage>,
        tasks: &TaskSet,
        stop: CancellationToken,
    ) -> Self {
        let open_files = usher_platform::process::open_file_limit().unwrap_or(u64::MAX);
        let shared = HealthShared {
            local,
            discard_output: AtomicBool::new(options.discard_output),
            options,
            ports_open: CancellationToken::new(),
            stop: stop.clone(),
            checks: Mutex::default(),
            checks_changed: Notify::new(),
            result_saver: ResultSaver::default(),
            network_slots: RunSlots::new(MAX_NETWORK_RUNS.min(open_files / 2) as usize),
            process_slots: RunSlots::new(MAX_PROCESS_RUNS),
        };
        let shared = Arc::new(shared);
        if let Some(storage) = &storage {
            let path = storage.data_dir.clone();
            let saved = usher_platform::blocking::run(move || result_file::read(&path)).await.unwrap_or_default();
            shared.restore(saved, storage).await;
        }
        tasks.spawn(supervisor::essential("check-results-file", result_file::run(shared.clone(), storage)));
        tasks.spawn_until(&stop, supervisor::essential("checks", runner::run(shared.clone())));
        Self { shared }
    }

    /// Lets the first runs begin.
    pub fn allow_runs(&self) {
        self.shared.ports_open.cancel();
    }

    /// Applies a reload: whether output is discarded from now on (known output stays), and the contents of certificate
    /// files.
    pub fn reload(&self, discard_output: bool) {
        self.shared.discard_output.store(discard_output, Ordering::Relaxed);
        usher_net::dial::tls_client::reload_files();
    }

    /// Sets the status of the TTL check with this id, which holds until the TTL has passed. Returns once the agent
    /// shows the status and, if it is new, a restart would not lose it. No leader is needed.
    pub async fn report(&self, id: &str, status: HealthStatus, output: String) -> Result<(), ReportError> {
        let shared = &self.shared;
        let key = id.into();
        let spec = shared.local.spec(&key).filter(|spec| spec.ttl.is_some());
        let spec = spec.ok_or_else(|| ReportError::NoTtl(id.to_owned()))?;
        tracing::debug!(target: "agent", "Check status updated: check={} status={}", spec.id, status.as_str());
        let output = output::limit(output, shared.options.probe.output_max(&spec));
        let finding = Finding { status, began: Instant::now(), is_early: false };
        let is_news = shared.apply(&spec, CheckEvent::Reported(finding), output);
        if shared.stop.is_cancelled() {
            return Err(ReportError::Stopped);
        }
        if is_news {
            shared.result_saver.wait_saved(shared.result_saver.mark_changed(&key)).await;
        }
        Ok(())
    }

    /// Runs a check at once if its last run began before `since`. That run no longer counts for [`Self::has_passed`].
    pub fn run_again(&self, spec: &Arc<CheckSpec>, since: Instant) {
        self.shared.apply(spec, CheckEvent::Awaited(since), String::new());
    }

    /// Whether the last result of a check is a pass, and is newer than the definition of its instance. An alias check
    /// always has the present status of its target.
    pub fn has_passed(&self, spec: &CheckSpec, definition: &RegisteredDefinition) -> bool {
        let mut checks = self.shared.checks.lock();
        checks.follow_definition(&self.shared, &spec.id);
        checks
            .state(&spec.id)
            .is_some_and(|state| spec.kind() == Some(CheckKind::Alias) || state.has_passed_since(definition.defined_at))
    }

    /// Renews the TTLs of checks whose service was registered again, as Consul does, and its lease.
    pub async fn renew_ttls(&self, checks: &[CheckId]) {
        for key in checks {
            let Some(spec) = self.shared.local.spec(key).filter(|spec| spec.ttl.is_some()) else { continue };
            self.shared.apply(&spec, CheckEvent::Renewed, String::new());
            if is_lease(key, &spec.service_id) {
                // A check that was removed just now needs no renewal.
                let _gone = self.report(&spec.id, HealthStatus::Passing, String::new()).await;
            }
        }
    }
}

impl HealthShared {
    /// Applies an event of a check, unless that has another definition by now. See [`CheckTable::apply`].
    fn apply(&self, spec: &Arc<CheckSpec>, event: CheckEvent, output: String) -> bool {
        let mut checks = self.checks.lock();
        if !self.local.spec(&spec.id).is_some_and(|present| same_spec(&present, spec)) {
            return false;
        }
        checks.apply(self, &spec.id, Some(event), output)
    }

    /// Restores the results that checks had before this agent started.
    async fn restore(&self, saved: result_file::SavedResults, storage: &ResultStorage) {
        let now = clock::now();
        let downtime = Downtime {
            began: saved.heard.map_or(now, |heard| heard + result_file::MAX_HEARD_ERROR),
            now,
            restart_grace: storage.restart_grace,
            has_booted: !saved.boot_id.is_empty() && saved.boot_id != storage.boot_id,
        };
        for (spec, result) in heirs::assign(&saved.results, self.local.registrations().specs()) {
            let time_left = downtime.time_left(&spec, result.deadline());
            let SavedResult { status, mut output, is_initial, probation_index, .. } = result;
            if time_left == Some(Duration::ZERO) {
                output = if spec.ttl.is_some() { output::expired(&output) } else { String::new() };
            }
            let until = time_left.and_then(|time_left| now.checked_add(time_left));
            let event = CheckEvent::Inherited { status, has_run: !is_initial, time_left, until };
            self.apply(&spec, event, output);
            if let Some(passed_index) = probation_index {
                self.resume_probation(&spec, passed_index).await;
            }
        }
        self.local.discard_pending_updates();
    }

    /// Begins the probation anew in which the former process has ended.
    async fn resume_probation(&self, spec: &Arc<CheckSpec>, passed_index: u64) {
        match self.local.sync.change(RegistrationOperation::ResumeProbation { cause: spec.id.clone() }).await {
            Ok(_) => _ = self.apply(spec, CheckEvent::Returned { passed_index }, String::new()),
            Err(error) => tracing::warn!(
                target: "agent", service = %spec.service_id, %error,
                "Cannot watch for other instances at the address and port of a service that has returned"
            ),
        }
    }

    /// The definition with the address of its service, if its target has no host or that one.
    fn completed_spec(&self, spec: &CheckSpec) -> Option<Box<CompletedCheck>> {
        let service = self.local.service_of_check(spec).unwrap_or_default();
        CompletedCheck::new(spec, &service, &self.local.node_address()).map(Box::new)
    }
}

#[cfg(test)]
mod tests;
