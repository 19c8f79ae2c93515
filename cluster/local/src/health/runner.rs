//! Task that runs the checks: follows their definitions, starts runs that are due, and passes their outcomes and the
//! deadlines to the states of the checks.
//!
//! ```text
//!   specs ─► added, changed, removed ─► schedule ─► due ─► run_queue (limits the runs) ─► check_table
//! ```
//!
//! While runs or TTLs are pending it wakes at least every [`MAX_SLEEP`], and so notices when this process was paused
//! (stopped, starved). A run that failed during such a pause is repeated, and TTLs are extended by it.
//!
//! A run that fails because this host lacks file descriptors, memory or processes changes no status: it says nothing
//! about the target.

use std::{collections::HashMap, sync::Arc, time::Duration};

use futures_util::FutureExt;
use imbl::ordmap::DiffItem;
use tokio::{sync::watch, task::JoinSet, time::Instant};
use tokio_util::sync::CancellationToken;
use usher_model::{CheckId, HealthStatus, check::CheckSpec};
use usher_platform::deadline_queue::DeadlineQueue;
use usher_probe::{CheckOutcome, CompletedCheck, Probe};

use super::{
    HealthShared,
    check_state::{CheckEvent, Finding},
    reaping,
    run_queue::{CheckSpeed, RunQueue},
    schedule::{CheckSchedule, LATE},
};
use crate::CheckSpecs;

/// Longest sleep of this task while runs or TTLs are pending.
const MAX_SLEEP: Duration = Duration::from_millis(500);
/// Limit of network checks running at a time, if the process may have twice as many files open. Further ones wait in
/// order, with one entry per check.
const MAX_NETWORK_RUNS: usize = 2048;
/// Limit of checks running at a time that start a process.
const MAX_PROCESS_RUNS: usize = 256;
/// Shortest pause of this process for which deadlines are extended.
const STALL: Duration = Duration::from_millis(250);
/// Pauses of the process from this length on are logged.
const LONG: Duration = Duration::from_secs(1);

/// Runs until `stop`.
pub(crate) async fn run(shared: Arc<HealthShared>, stop: CancellationToken) {
    let specs = shared.local.watch_specs();
    let runner = CheckRunner {
        shared,
        specs,
        seen: CheckSpecs::new(),
        checks: HashMap::new(),
        due: DeadlineQueue::default(),
        origin: Instant::now(),
        queues: [RunQueue::new(network_max()), RunQueue::new(MAX_PROCESS_RUNS)],
        runs: JoinSet::new(),
        ids: HashMap::new(),
        reaping: JoinSet::new(),
        stalls: 0,
    };
    // Runs in progress end with this task.
    stop.run_until_cancelled_owned(runner.run()).await;
}

struct CheckRunner {
    shared: Arc<HealthShared>,
    specs: watch::Receiver<CheckSpecs>,
    /// Check definitions that this task knows.
    seen: CheckSpecs,
    /// Those of them that have a probe.
    checks: HashMap<CheckId, ActiveCheck>,
    due: DeadlineQueue<CheckId>,
    /// Start of this task, and first of the common ticks.
    origin: Instant,
    /// Network checks, and checks that start a process.
    queues: [RunQueue<tokio::task::Id>; 2],
    runs: JoinSet<CheckOutcome>,
    /// Runs in progress by task id.
    ids: HashMap<tokio::task::Id, CheckRun>,
    reaping: JoinSet<()>,
    /// Number of times that this process was paused.
    stalls: u64,
}

/// A check with a probe.
struct ActiveCheck {
    spec: Arc<CheckSpec>,
    probe: Arc<Probe>,
    /// The definition that `probe` was made of, if the address of its service has completed that.
    completed: Option<Box<CompletedCheck>>,
    schedule: CheckSchedule,
    run: Option<ActiveRun>,
    /// Speed of its last run.
    speed: CheckSpeed,
}

enum ActiveRun {
    Waiting { since: Instant },
    Running(tokio::task::AbortHandle),
}

struct CheckRun {
    key: CheckId,
    spec: Arc<CheckSpec>,
    began: Instant,
    /// Lane in which it occupies a slot.
    speed: CheckSpeed,
    stalls: u64,
    repeated: bool,
}

impl CheckRunner {
    async fn run(mut self) {
        // Registered at the start: to an alert, 0 and a missing metric differ.
        for name in ["late", "skipped", "inconclusive", "stalls"] {
            metrics::counter!(format!("usher.health.{name}")).increment(0);
        }
        loop {
            self.apply_spec_changes();
            self.serve_states();
            self.queue_due();
            self.reclassify_slow_runs();
            self.start_waiting();
            let wake = self.next_wake();
            let ended = tokio::select! {
                changed = self.specs.changed() => match changed {
                    Ok(()) => None,
                    Err(_) => return,
                },
                Some(ended) = self.runs.join_next_with_id() => Some(ended),
                () = self.shared.checks_changed.notified() => None,
                () = sleep_until(wake) => None,
                Some(_) = self.reaping.join_next() => None,
            };
            // Comes before the evaluation of a run that the pause may have affected.
            self.notice_stall(wake);
            if let Some(ended) = ended {
                self.ended(ended);
            }
        }
    }

    fn may_run(&self) -> bool {
        self.shared.ports_open.is_cancelled()
    }

    /// Time at which there is something to do, or a pause to detect.
    fn next_wake(&self) -> Option<Instant> {
        let checks = self.shared.checks.lock();
        let [network, process] = &self.queues;
        let next_run = if self.may_run() { self.due.next_due() } else { None };
        let times = [next_run, checks.next_due(), network.next_due(), process.next_due()];
        let idle = self.runs.is_empty() && !checks.has_ttl_checks();
        drop(checks);
        let next_look = (!idle).then(|| Instant::now() + MAX_SLEEP);
        times.into_iter().flatten().chain(next_look).min()
    }

    /// Extends deadlines if this task woke up late.
    fn notice_stall(&mut self, wake: Option<Instant>) {
        let Some(late) = wake.map(|wake| wake.elapsed()).filter(|late| *late >= STALL) else { return };
        self.stalls += 1;
        metrics::counter!("usher.health.stalls").increment(1);
        self.shared.checks.lock().apply_to_all(&self.shared, &CheckEvent::Paused(late));
        if late >= LONG {
            tracing::warn!(
                target: "agent",
                "This process was suspended for {late:?}: the deadlines of checks are extended"
            );
        }
    }

    /// Applies changes of the check definitions.
    fn apply_spec_changes(&mut self) {
        let next = self.specs.borrow_and_update().clone();
        if next.ptr_eq(&self.seen) {
            return;
        }
        let now = Instant::now();
        let before = std::mem::replace(&mut self.seen, next.clone());
        for item in before.diff(&next) {
            let (DiffItem::Add(key, _) | DiffItem::Remove(key, _) | DiffItem::Update { new: (key, _), .. }) = item;
            self.remove(key);
            self.shared.checks.lock().follow_definition(&self.shared, key);
            if let Some(spec) = next.get(key) {
                self.add(key, spec, now);
            }
        }
    }

    /// Starts to run a check, if it has a probe.
    fn add(&mut self, key: &CheckId, spec: &Arc<CheckSpec>, now: Instant) {
        let completed = self.shared.completed_spec(spec).map(Box::new);
        let options = &self.shared.options.probe;
        let probe =
            match completed.as_ref().map_or_else(|| Probe::new(spec, options), |it| Probe::for_service(it, options)) {
                Ok(None) => return,
                Ok(Some(probe)) => Arc::new(probe),
                Err(error) => {
                    tracing::warn!(target: "agent", "Check cannot be run: check={} error={error}", spec.id);
                    self.shared.apply(spec, CheckEvent::Unrunnable, error.to_string());
                    return;
                }
            };
        let schedule =
            CheckSchedule::new(spec.interval.unwrap_or_default(), self.origin, now, self.checks.len(), rand::random());
        self.due.set(key.clone(), schedule.next_run());
        let active =
            ActiveCheck { spec: spec.clone(), probe, completed, schedule, run: None, speed: CheckSpeed::Quick };
        self.checks.insert(key.clone(), active);
    }

    fn remove(&mut self, key: &CheckId) {
        self.due.remove(key);
        let Some(active) = self.checks.remove(key) else { return };
        match active.run {
            Some(ActiveRun::Running(run)) => run.abort(),
            Some(ActiveRun::Waiting { .. }) => {
                queue_of(&mut self.queues, &active.spec).forget(key);
            }
            None => {}
        }
    }

    /// Applies the deadlines of the states that have passed, and starts what the states ask for.
    fn serve_states(&mut self) {
        let mut checks = self.shared.checks.lock();
        checks.apply_due(&self.shared);
        let tasks = std::mem::take(&mut checks.tasks);
        let early_runs = std::mem::take(&mut checks.early_runs);
        drop(checks);
        for task in tasks {
            self.reaping.spawn(reaping::run(self.shared.clone(), task));
        }
        for key in early_runs {
            if self.may_run()
                && let Some(active) = self.checks.get_mut(&key)
                && active.run.is_none()
            {
                active.run = Some(ActiveRun::Waiting { since: Instant::now() });
                queue_of(&mut self.queues, &active.spec).enqueue(key, active.speed);
            }
        }
    }

    /// Queues the checks that are due.
    fn queue_due(&mut self) {
        let now = Instant::now();
        while self.may_run()
            && let Some((at, key)) = self.due.pop(now)
        {
            let Some(active) = self.checks.get_mut(&key) else { continue };
            let mut skipped = active.schedule.advance(now);
            self.due.set(key.clone(), active.schedule.next_run());
            if active.run.is_some() {
                skipped += 1;
            } else {
                active.run = Some(ActiveRun::Waiting { since: at });
                queue_of(&mut self.queues, &active.spec).enqueue(key.clone(), active.speed);
            }
            if skipped > 0 {
                metrics::counter!("usher.health.skipped").increment(skipped);
            }
        }
    }

    /// Moves runs that have become slow to the slow ones.
    fn reclassify_slow_runs(&mut self) {
        let now = Instant::now();
        for queue in &mut self.queues {
            let is_quick = |run: &CheckRun| run.speed == CheckSpeed::Quick;
            while let Some(id) = queue.reclassify_slow(now, |id| self.ids.get(id).is_some_and(is_quick)) {
                if let Some(run) = self.ids.get_mut(&id) {
                    run.speed = CheckSpeed::Slow;
                }
            }
        }
    }

    /// Starts queued checks as far as there are free slots.
    fn start_waiting(&mut self) {
        for queue in 0..self.queues.len() {
            while let Some((key, speed)) = self.queues.get_mut(queue).and_then(RunQueue::take) {
                self.start(key, speed, false);
            }
        }
    }

    /// Starts a run that has a slot.
    fn start(&mut self, key: CheckId, speed: CheckSpeed, repeated: bool) {
        // A removed check has left the queue, so it is found.
        let Some(active) = self.checks.get_mut(&key) else { return };
        if let Some(ActiveRun::Waiting { since }) = active.run
            && since.elapsed() > LATE
        {
            metrics::counter!("usher.health.late").increment(1);
        }
        // The service may have moved.
        if let Some(completed) = self.shared.completed_spec(&active.spec)
            && active.completed.as_deref() != Some(&completed)
            && let Ok(Some(probe)) = Probe::for_service(&completed, &self.shared.options.probe)
        {
            (active.probe, active.completed) = (Arc::new(probe), Some(Box::new(completed)));
        }
        let probe = active.probe.clone();
        let handle = self.runs.spawn(async move { probe.run().await }.boxed());
        let began = Instant::now();
        if speed == CheckSpeed::Quick {
            queue_of(&mut self.queues, &active.spec).began(handle.id(), began);
        }
        let run = CheckRun { key, spec: active.spec.clone(), began, speed, stalls: self.stalls, repeated };
        self.ids.insert(handle.id(), run);
        active.run = Some(ActiveRun::Running(handle));
    }

    /// Evaluates a run that has ended.
    fn ended(&mut self, ended: Result<(tokio::task::Id, CheckOutcome), tokio::task::JoinError>) {
        let (id, outcome) = match ended {
            Ok((id, outcome)) => (id, Some(outcome)),
            Err(error) => (error.id(), None),
        };
        let Some(CheckRun { key, spec, began, speed, stalls, repeated }) = self.ids.remove(&id) else { return };
        let current = self.checks.get_mut(&key).filter(|active| Arc::ptr_eq(&active.spec, &spec));
        let Some(active) = current else {
            return queue_of(&mut self.queues, &spec).ended(speed);
        };
        active.run = None;
        if let Some(outcome) = &outcome
            && outcome.status != HealthStatus::Passing
            && (stalls != self.stalls || outcome.was_terminated)
            && !repeated
        {
            // The failure may come from the pause or the stop of this process, and tells nothing about the target.
            return self.start(key, speed, true);
        }
        queue_of(&mut self.queues, &spec).ended(speed);
        let outcome = outcome.unwrap_or_else(|| {
            tracing::error!(target: "agent", "A run of a check panicked: check={}", spec.id);
            CheckOutcome::new(
                HealthStatus::Critical,
                "The run of this check failed because of a bug in the agent".to_owned(),
            )
        });
        active.speed = CheckSpeed::of(began.elapsed());
        let CheckOutcome { status, output, inconclusive, .. } = outcome;
        let event = if inconclusive {
            metrics::counter!("usher.health.inconclusive").increment(1);
            tracing::warn!(target: "agent", "Check could not be run on this host: check={} reason={output}", spec.id);
            CheckEvent::Inconclusive
        } else {
            tracing::debug!(target: "agent", "Check was run: check={} status={}", spec.id, status.as_str());
            CheckEvent::Ran(Finding { status, began })
        };
        self.shared.apply(&spec, event, output);
    }
}

/// Queue for the runs of a check.
fn queue_of<'a>(queue: &'a mut [RunQueue<tokio::task::Id>; 2], spec: &CheckSpec) -> &'a mut RunQueue<tokio::task::Id> {
    let [network, process] = queue;
    if spec.args.is_empty() { network } else { process }
}

/// Limit of network checks running at a time: leaves half of the files that this process may open for everything else.
fn network_max() -> usize {
    let files = usher_platform::process::open_file_limit().unwrap_or(u64::MAX);
    usize::try_from(files / 2).unwrap_or(usize::MAX).min(MAX_NETWORK_RUNS)
}

async fn sleep_until(at: Option<Instant>) {
    match at {
        Some(at) => tokio::time::sleep_until(at).await,
        None => std::future::pending().await,
    }
}
