//! Health checks of this agent: runs them, derives their statuses, and deregisters services that stay critical.
//!
//! ```text
//!   local: specs ─► schedule ─► probe (I/O) ─► CheckOutcome ─► status_thresholds ─┐
//!          report of a TTL check ─► ttl_deadlines ────────────────────────────────┼─► local: result ─► catalog
//!          catalog, local state ─► alias ─────────────────────────────────────────┘        │
//!          deregistration ◄── reaper (critical for too long) ◄─────────────────────────────┘
//! ```
//!
//! `local` owns the check definitions, and this module follows their changes: an unchanged check is not disturbed by a
//! reload or by another registration. Nothing here knows consensus, DNS or the HTTP API.
//!
//! One task (`runner`) keeps the times of all checks and starts the runs that are due. A report of a TTL check touches
//! two tables in memory and, if it changes nothing, nothing else. Another task (`result_file`) saves the results for
//! the next start.

mod alias;
mod alias_runner;
mod inheritance;
mod options;
mod outage_failures;
mod output;
mod reaper;
mod reaping;
mod result_file;
mod run_queue;
mod runner;
mod schedule;
mod status_thresholds;
mod ttl_deadlines;
mod unserved_reads;

use std::{
    collections::{BTreeMap, HashMap, HashSet},
    sync::{
        Arc,
        atomic::{AtomicBool, Ordering},
    },
    time::{Duration, SystemTime},
};

use parking_lot::Mutex;
use tokio::{sync::Notify, time::Instant};
use tokio_util::sync::CancellationToken;
use usher_catalog::unreported::InstanceSet;
use usher_model::{CheckId, HealthStatus, Service, check::CheckSpec};
use usher_platform::{clock, supervisor, tasks::TaskSet};
use usher_probe::{CheckOutcome, CompletedCheck};

use self::{
    inheritance::Downtime,
    outage_failures::OutageFailures,
    reaper::{LastPass, Reaper},
    result_file::{ResultSaver, SavedResult},
    ttl_deadlines::TtlDeadlines,
    unserved_reads::UnservedReads,
};
pub use self::{inheritance::ResultStorage, options::Options, unserved_reads::DiscoveryReadGuard};
use crate::{LocalRegistry, ResultTicket, lease_check_id, registrations::CheckResult};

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
    timers: Mutex<CheckTimers>,
    /// Signals that a timer is due earlier than the runner knows.
    timers_changed: Notify,
    result_saver: Arc<ResultSaver>,
    unserved_reads: UnservedReads,
}

#[derive(Default)]
struct CheckTimers {
    deadlines: TtlDeadlines,
    reaper: Reaper,
    outage: OutageFailures,
    /// Results that bring back a deregistered service.
    recovered: BTreeMap<CheckId, CheckResult>,
    /// The deadlines of the results from before the start that nothing has confirmed since.
    inherited: HashMap<CheckId, SystemTime>,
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
        let result_saver = Arc::new(if storage.is_some() { ResultSaver::default() } else { ResultSaver::disabled() });
        let shared = HealthShared {
            local,
            discard_output: AtomicBool::new(options.discard_output),
            options,
            ports_open: CancellationToken::new(),
            timers: Mutex::default(),
            timers_changed: Notify::new(),
            result_saver: result_saver.clone(),
            unserved_reads: UnservedReads::default(),
        };
        let shared = Arc::new(shared);
        let mut restored = HashSet::new();
        if let Some(storage) = storage {
            let path = storage.data_dir.clone();
            let saved = usher_platform::blocking::run(move || result_file::read(&path)).await.unwrap_or_default();
            restored = shared.restore(saved, &storage).await;
            tasks.spawn(supervisor::essential(
                "check-results-file",
                result_saver.run(shared.clone(), storage, stop.clone()),
            ));
        }
        tasks.spawn(supervisor::essential(
            "alias-checks",
            alias_runner::run(shared.clone(), tasks.clone(), stop.clone()),
        ));
        tasks.spawn(supervisor::essential("checks", runner::run(shared.clone(), restored, stop)));
        Self { shared }
    }

    /// Lets the first runs begin.
    pub fn allow_runs(&self) {
        self.shared.ports_open.cancel();
        self.shared.timers_changed.notify_one();
    }

    /// Sets whether the agent lacks a working leader. Returns once the results that this changes are published.
    pub async fn set_outage(&self, is_outage: bool) {
        if let Some(ticket) = self.shared.set_outage(is_outage) {
            // This fails only if the agent is stopping.
            let _stopped = self.shared.local.wait_published(ticket).await;
        }
    }

    /// Ends the excuses of the `services`, of which an instance has become healthy in the outage.
    pub fn end_excuses_of<'s>(&self, services: impl Iterator<Item = &'s InstanceSet>) {
        let shared = &self.shared;
        let mut timers = shared.timers.lock();
        if !timers.outage.add_recovered_services(services) {
            return;
        }
        for (key, spec) in shared.local.registrations().specs() {
            if shared.is_critical(key) && shared.has_successor(&timers, spec) {
                timers.outage.confirm_failure(key);
                shared.submit_again(&mut timers, key);
            }
        }
    }

    /// Records a discovery read of a client of this agent, until the guard is dropped.
    pub fn begin_discovery_read(&self) -> DiscoveryReadGuard<'_> {
        self.shared.unserved_reads.begin()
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
        let (ticket, is_new) = {
            // One lock for the report and its deadline: an expiry comes either before or after both.
            let mut timers = shared.timers.lock();
            shared.renew(&mut timers, &key, &spec);
            let is_new = shared.local.latest(&key).is_none_or(|(known, _)| known != status);
            if is_new {
                log_status(&shared.local, &spec, &status, &output);
            }
            (shared.submit_run(&mut timers, &key, &spec, CheckOutcome::new(status, output), Instant::now()), is_new)
        };
        let Some(ticket) = ticket else { return Ok(()) };
        shared.local.wait_published(ticket).await.map_err(|_| ReportError::Stopped)?;
        if is_new {
            shared.result_saver.wait_saved(shared.result_saver.mark_changed(&key)).await;
        }
        Ok(())
    }
}

impl HealthChecks {
    /// Renews the TTLs of checks whose service was registered again, as Consul does, and its lease.
    pub async fn renew_ttls(&self, checks: &[CheckId]) {
        for key in checks {
            let Some(spec) = self.shared.local.spec(key).filter(|spec| spec.ttl.is_some()) else { continue };
            self.shared.renew(&mut self.shared.timers.lock(), key, &spec);
            if *key == lease_check_id(&spec.service_id) {
                // A check that was removed just now needs no renewal.
                let _gone = self.report(&spec.id, HealthStatus::Passing, String::new()).await;
            }
        }
    }
}

impl HealthShared {
    fn set_outage(&self, is_outage: bool) -> Option<ResultTicket> {
        let mut timers = self.timers.lock();
        if timers.outage.is_in_outage() == is_outage {
            return None;
        }
        if !is_outage {
            timers.outage.end(Instant::now(), |key| self.local.spec(key)?.ttl);
            self.timers_changed.notify_one();
            return None;
        }
        let healthy = self.local.check_keys().into_iter().filter(|key| !self.is_critical(key));
        let early = timers.outage.begin(Instant::now(), healthy, |key| self.local.is_healthy_in_catalog(key));
        early.iter().fold(None, |last, key| self.submit_again(&mut timers, key).or(last))
    }

    fn is_critical(&self, key: &CheckId) -> bool {
        self.local.latest(key).is_none_or(|(known, _)| known == HealthStatus::Critical)
    }

    /// Submits the last result of a check, with its present mark.
    fn submit_again(&self, timers: &mut CheckTimers, key: &CheckId) -> Option<ResultTicket> {
        let (status, output) = self.local.latest(key)?;
        let outcome =
            CheckOutcome { failed_in_outage: timers.outage.is_marked(key), ..CheckOutcome::new(status, output) };
        self.submit(timers, key, &self.local.spec(key)?, outcome)
    }

    /// Whether another instance has become healthy in the outage, for the service of a check or for any of a node check.
    fn has_successor(&self, timers: &CheckTimers, spec: &CheckSpec) -> bool {
        let is_recovered = |service: &Arc<Service>| timers.outage.is_recovered_service(&service.name);
        match self.local.service_of_check(spec) {
            Some(service) => is_recovered(&service),
            None => self.local.state().services.values().any(is_recovered),
        }
    }

    /// Submits the result of a run that began at `since`, or of a report. Marks a failure that an outage may have caused.
    fn submit_run(
        &self,
        timers: &mut CheckTimers,
        key: &CheckId,
        spec: &Arc<CheckSpec>,
        mut outcome: CheckOutcome,
        since: Instant,
    ) -> Option<ResultTicket> {
        if outcome.status != HealthStatus::Critical || outcome.is_unreachable {
            timers.outage.forget(key);
        } else if self.unserved_reads.has_any_since(outage_failures::evidence_start(since, spec.ttl)) {
            outcome.failed_in_outage = timers.outage.record_failure(key, self.is_critical(key), since);
        } else {
            timers.outage.confirm_failure(key);
        }
        self.submit(timers, key, spec, outcome)
    }

    /// Records and submits the result of a check.
    fn submit(
        &self,
        timers: &mut CheckTimers,
        key: &CheckId,
        spec: &Arc<CheckSpec>,
        outcome: CheckOutcome,
    ) -> Option<ResultTicket> {
        let CheckOutcome { status, output, mut failed_in_outage, .. } = outcome;
        if failed_in_outage && self.has_successor(timers, spec) {
            timers.outage.confirm_failure(key);
            failed_in_outage = false;
        }
        let output = if self.discard_output.load(Ordering::Relaxed) { String::new() } else { output };
        let registrations = self.local.registrations();
        if registrations.has_reaped(spec) {
            if status != HealthStatus::Critical || failed_in_outage {
                timers
                    .recovered
                    .insert(key.clone(), CheckResult { spec: spec.clone(), status, output, failed_in_outage });
                self.timers_changed.notify_one();
            }
            return None;
        }
        if status != HealthStatus::Critical {
            let catalog_index = self.local.catalog().load().applied_index();
            timers.reaper.on_pass(
                key,
                spec,
                LastPass { registration_count: registrations.registration_count(), catalog_index },
            );
        }
        self.track_critical(timers, key, spec, if failed_in_outage { &HealthStatus::Passing } else { &status });
        let has_failed = status == HealthStatus::Critical && self.local.latest(key).is_some_and(|(it, _)| it != status);
        let ticket = self.local.submit(key, CheckResult { spec: spec.clone(), status, output, failed_in_outage })?;
        self.result_saver.mark_changed(key);
        if has_failed {
            // A crash must not bring back the former status.
            self.result_saver.hurry();
        }
        Some(ticket)
    }

    /// Gives a TTL check its whole time, after its application has called.
    fn renew(&self, timers: &mut CheckTimers, key: &CheckId, spec: &Arc<CheckSpec>) {
        timers.deadlines.renew(key, spec, Instant::now());
        self.confirm(timers, key);
    }

    /// Records that the status of a check has new evidence, or that the check is gone.
    fn confirm(&self, timers: &mut CheckTimers, key: &CheckId) {
        if !timers.inherited.is_empty() && timers.inherited.remove(key).is_some() {
            self.result_saver.mark_changed(key);
        }
    }

    /// Restores the results that checks had before this agent started. Returns the ids of those that still count.
    async fn restore(&self, saved: result_file::SavedResults, storage: &ResultStorage) -> HashSet<CheckId> {
        let now = clock::now();
        let downtime = Downtime {
            began: saved.heard.map_or(now, |heard| heard + result_file::MAX_HEARD_ERROR),
            now,
            restart_grace: storage.restart_grace,
            has_booted: !saved.boot_id.is_empty() && saved.boot_id != storage.boot_id,
        };
        let specs = self.local.watch_specs().borrow().clone();
        let mut restored = HashSet::new();
        let mut last = None;
        for (key, result) in saved.results {
            let Some(spec) = specs.get(&key) else { continue };
            let time_left = downtime.time_left(spec, result.deadline());
            let SavedResult { mut status, mut output, mut failed_in_outage, .. } = result;
            if time_left == Some(Duration::ZERO) {
                status = HealthStatus::Critical;
                failed_in_outage = false;
                output = if spec.ttl.is_some() { output::expired(&output) } else { String::new() };
            } else {
                restored.insert(key.clone());
            }
            if let Some(time_left) = time_left.filter(|left| !left.is_zero()) {
                let mut timers = self.timers.lock();
                timers.inherited.extend(now.checked_add(time_left).map(|deadline| (key.clone(), deadline)));
                if spec.ttl.is_some() {
                    timers.deadlines.set(&key, spec, Instant::now() + time_left);
                }
            }
            if failed_in_outage {
                self.timers.lock().outage.restore(&key, spec.ttl, Instant::now());
            }
            last =
                self.local.submit(&key, CheckResult { spec: spec.clone(), status, output, failed_in_outage }).or(last);
        }
        if let Some(last) = last {
            // This fails only if the agent is stopping already.
            let _stopped = self.local.wait_published(last).await;
            self.local.discard_pending_updates();
        }
        restored
    }

    /// The definition with the address of its service, if its target has no host or that one.
    fn completed_spec(&self, spec: &CheckSpec) -> Option<CompletedCheck> {
        CompletedCheck::new(spec, &self.local.service_of_check(spec).unwrap_or_default(), &self.local.node_address())
    }

    /// Records since when a check is critical.
    fn track_critical(&self, timers: &mut CheckTimers, key: &CheckId, spec: &CheckSpec, status: &HealthStatus) {
        let first = timers.reaper.next_due();
        timers.reaper.on_status(key, spec, status, self.options.deregister_min, Instant::now());
        if timers.reaper.next_due() != first {
            self.timers_changed.notify_one();
        }
    }
}

/// Shortest pause of this process for which deadlines are extended.
const STALL: Duration = Duration::from_millis(250);

/// Logs a new status of a check, with the reason if it is not passing.
fn log_status(local: &LocalRegistry, spec: &CheckSpec, status: &HealthStatus, output: &str) {
    if *status == HealthStatus::Passing {
        return tracing::info!(target: "agent", "Check is now passing: check={}", spec.id);
    }
    let reason = local.find_cause(&spec.id, output);
    let reason = if reason.is_empty() { reason } else { format!(" reason={reason:?}") };
    tracing::warn!(target: "agent", "Check is now {}: check={}{reason}", status.as_str(), spec.id);
}

#[cfg(test)]
mod tests;
