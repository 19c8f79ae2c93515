//! State machine: applies committed entries to the catalog, in log order, each once.
//!
//! A batch of entries makes one new version of the catalog, published before any proposer gets its response: a client
//! that had its write acknowledged can read it. The state is in memory; after a restart it is rebuilt from the newest
//! snapshot and the log. The effect of a command is the catalog's matter.
//!
//! Raft's runtime has one worker, which is handed to another thread while a large batch is applied. Each write would wake
//! a second one, which costs a tenth more CPU time.

use std::{
    io, iter,
    panic::{AssertUnwindSafe, catch_unwind},
    sync::Arc,
    time::Instant,
};

use futures_util::{FutureExt, Stream, StreamExt};
use openraft::{
    EntryPayload, RaftSnapshotBuilder, Snapshot,
    alias::{EntryOf, SnapshotOf},
    storage::{EntryResponder, RaftStateMachine},
};
use tokio::{
    runtime::{Handle, RuntimeFlavor},
    sync::watch,
};
use usher_catalog::{
    Catalog, CatalogState, ChangeSet,
    command::{Command, CommandOutcome},
    kv::KvVerb,
    registration::Registration,
};

use super::{
    snapshot::{SnapshotData, SnapshotStore},
    telemetry::ThreadSaturation,
    types::{LogId, Proposal, ProposalResponse, SnapshotMeta, StoredMembership, TypeConfig},
};

/// Maximum number of entries in one version of the catalog.
const MAX_BATCH: usize = 4096;
/// Maximum number of entries, and of checks in each, in a batch that is applied on Raft's own thread.
const MAX_QUICK_ITEMS: usize = 64;
/// Maximum number of instances on a node that such a batch writes to.
const MAX_QUICK_INSTANCES: usize = 1024;

/// The state machine with its own copy of the catalog's state.
pub(super) struct StateMachine {
    catalog: Arc<Catalog>,
    state: CatalogState,
    last_applied: Option<LogId>,
    membership: StoredMembership,
    snapshots: SnapshotStore,
    busy: ThreadSaturation,
    /// Whether the state has access control, also while readers are kept from it.
    access_control: watch::Sender<bool>,
}

impl StateMachine {
    /// Creates a state machine that publishes to `catalog`, starting from `restored` or from an empty state.
    pub(super) fn new(
        catalog: Arc<Catalog>,
        snapshots: SnapshotStore,
        restored: Option<(SnapshotMeta, CatalogState)>,
        access_control: watch::Sender<bool>,
    ) -> Self {
        let (meta, state) = restored.unwrap_or_default();
        let last_applied = meta.last_log_id;
        let membership = meta.last_membership;
        let busy = ThreadSaturation::of_the_state();
        let mut machine = Self { catalog, state, last_applied, membership, snapshots, busy, access_control };
        machine.publish(ChangeSet::default());
        machine
    }

    /// Whether applying an entry normally takes a small fraction of the heartbeat interval.
    fn is_quick(&self, entry: &EntryOf<TypeConfig>) -> bool {
        let EntryPayload::Normal(proposal) = &entry.payload else { return true };
        match proposal.command() {
            // A change of a node or of its checks is copied to each of its instances.
            Command::Register(Registration { node, checks, .. }) => {
                let instances = self.state.node(node).value.map_or(0, |node| node.services.len());
                checks.len() <= MAX_QUICK_ITEMS && instances <= MAX_QUICK_INSTANCES
            }
            Command::Key(operation) => operation.verb == KvVerb::Set,
            _ => false,
        }
    }

    /// Applies entries, publishes the new state, and then responds to their proposers.
    fn apply_batch(&mut self, batch: Vec<EntryResponder<TypeConfig>>) -> io::Result<()> {
        let mut changes = ChangeSet::default();
        let mut answers = Vec::new();
        for (entry, responder) in batch {
            #[cfg(feature = "simulation")]
            super::simulated::applied(&self.snapshots, &entry);
            let outcome = match entry.payload {
                EntryPayload::Blank => None,
                EntryPayload::Normal(proposal) => {
                    Some(self.apply_command(entry.log_id.index, proposal, &mut changes)?)
                }
                EntryPayload::Membership(membership) => {
                    self.membership = StoredMembership::new(Some(entry.log_id), membership);
                    None
                }
            };
            self.last_applied = Some(entry.log_id);
            if let Some(responder) = responder {
                answers.push((responder, ProposalResponse(outcome)));
            }
        }
        // Freed after the responses, which need not wait for that.
        let _replaced = self.catalog.state();
        self.publish(changes);
        for (responder, answer) in answers {
            responder.send(answer);
        }
        Ok(())
    }

    /// Applies one command. A panic in the catalog stops the server, and the partial state is not published.
    fn apply_command(&mut self, index: u64, proposal: Proposal, changes: &mut ChangeSet) -> io::Result<CommandOutcome> {
        let begun = Instant::now();
        let command = proposal.into_command();
        let is_revision_mark = command.is_revision_mark();
        let outcome = catch_unwind(AssertUnwindSafe(|| self.state.apply(index, command, changes)))
            .map_err(|_| io::Error::other(format!("the catalog panicked at the command of entry {index}")))?;
        if is_revision_mark {
            self.state.set_applied_index(index);
            self.catalog.publish_revision(&self.state);
        }
        self.busy.record_work(begun);
        Ok(outcome)
    }

    /// Publishes the state, also after entries without a command: readers see the applied index.
    fn publish(&mut self, changes: ChangeSet) {
        self.state.set_applied_index(self.last_applied.map_or(0, |last| last.index));
        let has_acl = !self.state.server_secret().is_empty();
        self.access_control.send_if_modified(|known| std::mem::replace(known, has_acl) != has_acl);
        self.catalog.publish(self.state.clone(), changes);
    }

    fn meta(&self) -> SnapshotMeta {
        SnapshotMeta { last_log_id: self.last_applied, last_membership: self.membership.clone() }
    }
}

impl RaftStateMachine<TypeConfig> for StateMachine {
    type SnapshotData = SnapshotData;
    type SnapshotBuilder = SnapshotBuilder;

    async fn applied_state(&mut self) -> io::Result<(Option<LogId>, StoredMembership)> {
        Ok((self.last_applied, self.membership.clone()))
    }

    async fn apply<S>(&mut self, entries: S) -> io::Result<()>
    where
        S: Stream<Item = io::Result<EntryResponder<TypeConfig>>> + Unpin + Send,
    {
        let mut entries = entries.fuse();
        while let Some(first) = entries.next().await {
            // `ready_chunks` would allocate for `MAX_BATCH` entries each time, which makes the heap grow and shrink.
            let ready = iter::from_fn(|| entries.next().now_or_never().flatten());
            let batch: Vec<_> = iter::once(first).chain(ready).take(MAX_BATCH).collect::<io::Result<_>>()?;
            if batch.len() <= MAX_QUICK_ITEMS && batch.iter().all(|(entry, _)| self.is_quick(entry)) {
                self.apply_batch(batch)?;
            } else {
                beside_the_runtime(|| self.apply_batch(batch))?;
            }
        }
        Ok(())
    }

    async fn try_create_snapshot_builder(&mut self, force: bool) -> Option<SnapshotBuilder> {
        match force || self.snapshots.may_have_space() {
            true => Some(self.get_snapshot_builder().await),
            false => None,
        }
    }

    async fn get_snapshot_builder(&mut self) -> SnapshotBuilder {
        SnapshotBuilder { meta: self.meta(), state: self.state.clone(), snapshots: self.snapshots.clone() }
    }

    async fn install_snapshot(&mut self, meta: &SnapshotMeta, data: SnapshotData) -> io::Result<()> {
        let expected = meta.clone();
        let snapshots = self.snapshots.clone();
        let state = blocking(move || {
            let received = match &data {
                SnapshotData::Received(path) => Some(path.clone()),
                SnapshotData::File(_) | SnapshotData::State(_) => None,
            };
            let state = data.into_state(&expected)?;
            let is_kept = snapshots.newest()?.is_some_and(|(newest, _)| newest == expected);
            if !is_kept {
                match received {
                    Some(path) => snapshots.save_received(&expected, &path, &state)?,
                    None => drop(snapshots.save(&expected, state.clone())?),
                }
            }
            Ok(state)
        });
        self.state = state.await?;
        self.last_applied = meta.last_log_id;
        self.membership = meta.last_membership.clone();
        // This frees the previous state, which may be large.
        beside_the_runtime(|| self.publish(ChangeSet::everything()));
        Ok(())
    }

    async fn get_current_snapshot(&mut self) -> io::Result<Option<SnapshotOf<TypeConfig, SnapshotData>>> {
        let snapshots = self.snapshots.clone();
        let newest = blocking(move || snapshots.newest()).await?;
        Ok(newest.map(|(meta, snapshot)| Snapshot { meta, snapshot }))
    }
}

/// Writes a snapshot of a state while later writes go on.
pub(super) struct SnapshotBuilder {
    meta: SnapshotMeta,
    state: CatalogState,
    snapshots: SnapshotStore,
}

impl RaftSnapshotBuilder<TypeConfig> for SnapshotBuilder {
    type SnapshotData = SnapshotData;

    async fn build_snapshot(&mut self) -> io::Result<SnapshotOf<TypeConfig, SnapshotData>> {
        let meta = self.meta.clone();
        let state = self.state.clone();
        let snapshots = self.snapshots.clone();
        let newest = blocking(move || snapshots.save_if_space(&meta, state)).await?;
        // On a full disk this is the previous snapshot, or an empty one, and openraft goes on as if it had not asked
        // for one.
        let (meta, snapshot) = newest.unwrap_or_else(|| (SnapshotMeta::default(), SnapshotData::State(Box::default())));
        Ok(Snapshot { meta, snapshot })
    }
}

/// Runs long work while another thread takes over the runtime, so that heartbeats continue. The single-threaded runtimes
/// of tests and simulations cannot be handed over.
fn beside_the_runtime<T>(work: impl FnOnce() -> T) -> T {
    match Handle::current().runtime_flavor() {
        RuntimeFlavor::MultiThread => tokio::task::block_in_place(work),
        _ => work(),
    }
}

/// Runs blocking file operations off the async threads.
async fn blocking<T: Send + 'static>(work: impl FnOnce() -> io::Result<T> + Send + 'static) -> io::Result<T> {
    usher_platform::blocking::run(work).await?
}
