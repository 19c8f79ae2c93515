//! Runs three loops around a reconciler, none of which waits for another: one follows the source, one writes to the
//! store, and one reads the store back.

use std::{
    cell::{Cell, RefCell},
    collections::HashSet,
    fmt::Display,
    rc::Rc,
    time::Duration,
};

use tokio::{
    sync::Notify,
    time::{Instant, sleep, sleep_until, timeout, timeout_at},
};
use usher_client::ClientError;
use usher_model::registrar::RegistrarState;
use usher_platform::backoff::Backoff;
use usher_syntax::one_line;

use super::{
    instance::{InstanceChange, InstanceGroup, RegistrarInstance},
    reconciler::Reconciler,
};

/// Interval at which the store is read back.
const AUDIT_INTERVAL: Duration = Duration::from_secs(30);
/// Pauses after errors of the source.
const SOURCE_PAUSES: Backoff = Backoff::new(Duration::from_millis(500), Duration::from_secs(4));
/// Pause after an error of the store, and the minimum time between two lists, reads or heartbeats.
const MIN_PAUSE: Duration = Duration::from_secs(1);

/// A line for the user.
pub enum RegistrarReport {
    Change(String),
    Problem(String),
}

/// An engine that runs instances.
pub(super) trait InstanceSource {
    type Instance;
    type Error: Display;

    /// Passes a complete list to `feed`, and then changes. Returns `Ok` to start again with a new list. The future may be
    /// dropped at any time.
    async fn follow(&mut self, feed: &SourceFeed<'_, Self::Instance>) -> Result<(), Self::Error>;
}

/// The place where instances are registered.
pub(super) trait InstanceStore {
    type Instance;
    /// Maximum number of changes in one call of [`Self::write`].
    const BATCH_SIZE: usize;
    const HEARTBEAT_INTERVAL: Duration;

    /// The instances of this registrar, and those of other sources that share the store.
    async fn read(&self) -> Result<Vec<Self::Instance>, ClientError>;

    /// Returns for each change the reason why it was refused, or `None` if it was written.
    async fn write(&self, changes: &[InstanceChange<Self::Instance>]) -> Result<Vec<Option<String>>, ClientError>;

    /// Tells the store that the registrar of the source with this ID is alive.
    async fn heartbeat(&self, state: &RegistrarState, source: &str) -> Result<HeartbeatResult, ClientError>;
}

#[derive(PartialEq)]
pub(super) enum HeartbeatResult {
    Renewed,
    /// The store lacks something that was to be renewed, so it may have lost more.
    Forgotten,
}

/// The state that the loops share.
pub(super) struct SourceFeed<'a, I> {
    reconciler: RefCell<Reconciler<I>>,
    /// Whether the source has yet to complete its current list.
    is_listing: Cell<bool>,
    changed: Notify,
    list_requested: Notify,
    read_requested: Notify,
    /// The errors of the store that were reported since the last successful heartbeat.
    store_problems: RefCell<HashSet<String>>,
    report: &'a dyn Fn(RegistrarReport),
}

impl<I: RegistrarInstance> SourceFeed<'_, I> {
    /// See [`Reconciler::set_source_ids`]. It has to precede the first list.
    pub(super) fn set_source_ids(&self, ids: Vec<String>) {
        self.reconciler.borrow_mut().set_source_ids(ids);
    }

    /// See [`Reconciler::own_instances`].
    pub(super) fn own_instances(&self, prefix: &str) -> Vec<Rc<I>> {
        self.reconciler.borrow().own_instances(prefix)
    }

    /// Takes a complete list.
    pub(super) fn replace_all(&self, groups: impl IntoIterator<Item = InstanceGroup<I>>) {
        // The instances may have expired meanwhile.
        if matches!(self.reconciler.borrow().state(), Some(RegistrarState::SourceUnreachable(_))) {
            self.read_requested.notify_one();
        }
        let problems = self.reconciler.borrow_mut().replace_all(groups);
        problems.iter().for_each(|reason| self.report_problem(reason));
        self.is_listing.set(false);
        self.changed.notify_one();
    }

    /// Takes a change of one group, whose IDs all have its prefix.
    pub(super) fn replace_group(&self, group: InstanceGroup<I>) {
        let problems = self.reconciler.borrow_mut().replace_group(group);
        problems.iter().for_each(|reason| self.report_problem(reason));
        self.changed.notify_one();
    }

    pub(super) fn report_problem(&self, problem: &str) {
        (self.report)(RegistrarReport::Problem(one_line(problem)));
    }

    fn report_store_error(&self, error: &ClientError) {
        let problem = format!("{error}; retrying");
        if self.store_problems.borrow_mut().insert(problem.clone()) {
            self.report_problem(&problem);
        }
    }
}

/// Keeps the store equal to the source until the future is dropped.
pub(super) async fn run<I: RegistrarInstance>(
    source: impl InstanceSource<Instance = I>,
    store: impl InstanceStore<Instance = I>,
    report: &dyn Fn(RegistrarReport),
) -> ! {
    let feed = SourceFeed {
        reconciler: RefCell::new(Reconciler::new()),
        is_listing: Cell::new(false),
        changed: Notify::new(),
        list_requested: Notify::new(),
        read_requested: Notify::new(),
        store_problems: RefCell::default(),
        report,
    };
    let writer = StoreWriter { store: &store, feed: &feed, last_heartbeat: None };
    tokio::select! {
        never = follow_source(source, &feed) => never,
        never = audit_store(&store, &feed) => never,
        never = writer.run() => never,
    }
}

async fn follow_source<I: RegistrarInstance>(
    mut source: impl InstanceSource<Instance = I>,
    feed: &SourceFeed<'_, I>,
) -> ! {
    let mut pauses = SOURCE_PAUSES;
    // The first list follows the first read of the store, so that it has all that other replicas have written.
    feed.list_requested.notified().await;
    loop {
        let started = Instant::now();
        feed.is_listing.set(true);
        let result = tokio::select! {
            result = source.follow(feed) => result,
            () = feed.list_requested.notified() => Ok(()),
        };
        if !feed.is_listing.replace(true) {
            pauses.reset();
        }
        if let Err(error) = result {
            let reason = one_line(&error.to_string());
            if feed.reconciler.borrow_mut().lose_source(reason.clone()) {
                feed.report_problem(&format!("{reason}; retrying"));
                feed.changed.notify_one();
            }
            pauses.wait().await;
        }
        sleep_until(started + MIN_PAUSE).await;
    }
}

/// Reads the store periodically and on request, and has the source listed if it differs from what was written.
async fn audit_store<I: RegistrarInstance>(store: &impl InstanceStore<Instance = I>, feed: &SourceFeed<'_, I>) -> ! {
    loop {
        feed.reconciler.borrow_mut().begin_read();
        let read = store.read().await.inspect_err(|error| feed.report_store_error(error));
        let is_read = read.is_ok();
        let has_drift = read.is_ok_and(|instances| feed.reconciler.borrow_mut().set_registered(instances));
        let conflict = feed.reconciler.borrow_mut().review_conflict();
        conflict.iter().for_each(|conflict| feed.report_problem(conflict));
        let needs_list = has_drift || feed.reconciler.borrow().state().is_none();
        if needs_list && !feed.is_listing.replace(true) {
            feed.list_requested.notify_one();
        }
        sleep(MIN_PAUSE).await;
        if is_read {
            let _is_due = timeout(AUDIT_INTERVAL, feed.read_requested.notified()).await;
        }
    }
}

struct StoreWriter<'a, S: InstanceStore> {
    store: &'a S,
    feed: &'a SourceFeed<'a, S::Instance>,
    /// Its time and its state, without which it is repeated early.
    last_heartbeat: Option<(Instant, Option<RegistrarState>)>,
}

impl<S: InstanceStore<Instance: RegistrarInstance>> StoreWriter<'_, S> {
    async fn run(mut self) -> ! {
        loop {
            if let Err(error) = self.step().await {
                self.feed.report_store_error(&error);
                // A write may have been applied all the same, and a restarted agent waits for a heartbeat.
                self.feed.read_requested.notify_one();
                self.last_heartbeat = None;
                sleep(MIN_PAUSE).await;
            }
        }
    }

    /// Does what is due, or waits until something is.
    async fn step(&mut self) -> Result<(), ClientError> {
        let round = self.feed.reconciler.borrow_mut().next_round(Instant::now());
        for ids in round.chunks(S::BATCH_SIZE) {
            self.write(ids).await?;
            self.send_heartbeat_if_due().await?;
        }
        if round.is_empty() {
            self.send_heartbeat_if_due().await?;
            let next_retry = self.feed.reconciler.borrow().next_retry();
            match next_retry.into_iter().chain(self.next_heartbeat().map(|(at, _)| at)).min() {
                Some(deadline) => _ = timeout_at(deadline, self.feed.changed.notified()).await,
                None => self.feed.changed.notified().await,
            }
        }
        Ok(())
    }

    async fn write(&mut self, ids: &[String]) -> Result<(), ClientError> {
        let changes: Vec<_> = ids.iter().filter_map(|id| self.feed.reconciler.borrow().change_of(id)).collect();
        let refusals = self.store.write(&changes).await?;
        let mut reconciler = self.feed.reconciler.borrow_mut();
        for (change, refusal) in changes.into_iter().zip(refusals) {
            let id = change.instance().id();
            match refusal {
                Some(reason) => {
                    let reason = format!("the agent refused {id}: {}", one_line(&reason));
                    if reconciler.refuse(change, reason.clone(), Instant::now()) {
                        self.feed.report_problem(&format!("{reason}; retrying"));
                    }
                }
                None => {
                    (self.feed.report)(RegistrarReport::Change(match &change {
                        InstanceChange::Register(instance) => format!("registered {} as {id}", instance.name()),
                        InstanceChange::Remove(_) => format!("removed {id}"),
                    }));
                    reconciler.confirm(change);
                }
            }
        }
        Ok(())
    }

    /// Time and content of the next heartbeat. A new state is sent early.
    fn next_heartbeat(&self) -> Option<(Instant, RegistrarState)> {
        let state = self.feed.reconciler.borrow().state()?;
        let at = match &self.last_heartbeat {
            Some((sent_at, Some(sent))) if *sent == state => *sent_at + S::HEARTBEAT_INTERVAL,
            Some((sent_at, _)) => *sent_at + MIN_PAUSE,
            None => Instant::now(),
        };
        Some((at, state))
    }

    async fn send_heartbeat_if_due(&mut self) -> Result<(), ClientError> {
        let Some((_, state)) = self.next_heartbeat().filter(|(at, _)| *at <= Instant::now()) else { return Ok(()) };
        let source = self.feed.reconciler.borrow().source_id().to_owned();
        let sent = match self.store.heartbeat(&state, &source).await {
            Ok(HeartbeatResult::Renewed) => {
                self.feed.store_problems.take();
                Some(state)
            }
            Ok(HeartbeatResult::Forgotten) => {
                self.feed.read_requested.notify_one();
                None
            }
            // A token without the permission for heartbeats can still register instances.
            Err(error @ ClientError::Status { .. }) => {
                self.feed.report_store_error(&error);
                Some(state)
            }
            Err(error) => return Err(error),
        };
        self.last_heartbeat = Some((Instant::now(), sent));
        Ok(())
    }
}
