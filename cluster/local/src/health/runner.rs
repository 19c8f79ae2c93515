//! Task that gives each check its own task, and passes the deadlines and the pauses of this process to their states.

use std::{collections::HashMap, sync::Arc, time::Duration};

use futures_util::FutureExt as _;
use imbl::ordmap::DiffItem;
use tokio::{
    sync::Notify,
    task::JoinSet,
    time::{Instant, sleep_until},
};
use tokio_util::task::AbortOnDropHandle;
use usher_model::{
    CheckId,
    check::{CheckKind, CheckSpec},
};
use usher_platform::{supervisor, tasks};

use super::{HealthShared, alias_task, check_state::CheckEvent, pauses, probe_task, reaping, schedule::CheckSchedule};
use crate::CheckSpecs;

/// Interval between looks at the clock while no deadline is pending.
const IDLE_INTERVAL: Duration = Duration::from_secs(5);
/// Pauses of the process from this length on are logged.
const LONG_PAUSE: Duration = Duration::from_secs(1);

struct CheckRunner {
    shared: Arc<HealthShared>,
    /// Check definitions that this task knows.
    seen: CheckSpecs,
    /// Those of them that have a task.
    running: HashMap<CheckId, RunningCheck>,
    /// Start of this task, and first of the common ticks.
    origin: Instant,
    reaping: JoinSet<()>,
}

struct RunningCheck {
    _task: AbortOnDropHandle<()>,
    is_awaited: Arc<Notify>,
}

/// Runs until it is dropped. The runs in progress end with it.
pub(super) async fn run(shared: Arc<HealthShared>) {
    // Registered at the start: to an alert, 0 and a missing metric differ.
    for name in ["late", "skipped", "inconclusive", "stalls"] {
        metrics::counter!(format!("usher.health.{name}")).increment(0);
    }
    let mut specs = shared.local.watch_specs();
    let mut runner = CheckRunner {
        shared: shared.clone(),
        seen: CheckSpecs::new(),
        running: HashMap::new(),
        origin: Instant::now(),
        reaping: JoinSet::new(),
    };
    loop {
        let present = specs.borrow_and_update().clone();
        runner.follow(present);
        let wake = runner.serve_states();
        tokio::select! {
            Ok(()) = specs.changed() => {}
            () = shared.checks_changed.notified() => {}
            () = sleep_until(wake) => {}
            Some(_) = runner.reaping.join_next() => {}
        }
        if let Some(pause) = pauses::since(wake) {
            extend_deadlines(&shared, pause);
        }
    }
}

impl CheckRunner {
    /// Applies the changes of the definitions.
    fn follow(&mut self, present: CheckSpecs) {
        let before = std::mem::replace(&mut self.seen, present.clone());
        for item in before.diff(&present) {
            let (DiffItem::Add(key, _) | DiffItem::Remove(key, _) | DiffItem::Update { new: (key, _), .. }) = item;
            self.running.remove(key);
            self.shared.checks.lock().follow_definition(&self.shared, key);
            if let Some(check) = present.get(key).and_then(|spec| self.start(spec.clone())) {
                self.running.insert(key.clone(), check);
            }
        }
    }

    /// `None` for a check that needs no task.
    fn start(&self, spec: Arc<CheckSpec>) -> Option<RunningCheck> {
        let (shared, is_awaited) = (self.shared.clone(), Arc::<Notify>::default());
        let task = match spec.kind()? {
            CheckKind::Ttl => return None,
            CheckKind::Alias => alias_task::run(shared, spec).boxed(),
            _ => {
                let interval = spec.interval.unwrap_or_default();
                let schedule =
                    CheckSchedule::new(interval, self.origin, Instant::now(), self.running.len(), rand::random());
                probe_task::run(shared, spec, schedule, is_awaited.clone()).boxed()
            }
        };
        Some(RunningCheck {
            _task: AbortOnDropHandle::new(tasks::spawn(supervisor::essential("check", task))),
            is_awaited,
        })
    }

    /// Applies the deadlines that have passed, and starts what the states ask for. Returns the time of the next look.
    fn serve_states(&mut self) -> Instant {
        let mut checks = self.shared.checks.lock();
        checks.apply_due(&self.shared);
        for task in checks.tasks.drain(..) {
            self.reaping.spawn(reaping::run(self.shared.clone(), task));
        }
        for check in checks.early_runs.drain(..).filter_map(|key| self.running.get(&key)) {
            check.is_awaited.notify_one();
        }
        let now = Instant::now();
        checks.next_due().map_or(now + IDLE_INTERVAL, |due| due.min(now + pauses::LOOK_INTERVAL))
    }
}

fn extend_deadlines(shared: &HealthShared, pause: Duration) {
    metrics::counter!("usher.health.stalls").increment(1);
    shared.checks.lock().apply_to_all(shared, &CheckEvent::Paused(pause));
    if pause >= LONG_PAUSE {
        tracing::warn!(target: "agent", "This process was suspended for {pause:?}: the deadlines of checks are extended");
    }
}
