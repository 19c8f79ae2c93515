//! Task that updates alias checks: for targets on this node from its own registrations, for others from the catalog,
//! which subscribes to their nodes. While a target is unknown, the check keeps its status.

use std::{collections::BTreeMap, sync::Arc, time::Duration};

use imbl::ordmap::DiffItem;
use tokio::task::AbortHandle;
use tokio_util::sync::CancellationToken;
use usher_catalog::{SubscriptionKey, Topic};
use usher_model::{
    CheckId,
    check::{CheckKind, CheckSpec},
};
use usher_platform::tasks::TaskSet;

use super::{
    HealthShared,
    alias::{self, AliasResult},
    check_state::CheckEvent,
};
use crate::{CheckSpecs, LocalRegistry};

/// Shortest interval between updates of local alias checks, since many checks change at a time.
const PAUSE: Duration = Duration::from_millis(10);
/// Pause before a failed subscription is repeated.
const ASK_AGAIN: Duration = Duration::from_secs(1);

/// Runs until `stop`.
pub(crate) async fn run(shared: Arc<HealthShared>, tasks: TaskSet, stop: CancellationToken) {
    let runner = AliasRunner {
        shared,
        tasks,
        seen: CheckSpecs::new(),
        local_aliases: BTreeMap::new(),
        remote_tasks: BTreeMap::new(),
    };
    stop.run_until_cancelled_owned(runner.run()).await;
}

struct AliasRunner {
    shared: Arc<HealthShared>,
    tasks: TaskSet,
    /// Check definitions that this task knows.
    seen: CheckSpecs,
    /// Alias checks with a target on this node.
    local_aliases: BTreeMap<CheckId, Arc<CheckSpec>>,
    /// Alias checks with a target on another node, and the task of each.
    remote_tasks: BTreeMap<CheckId, AbortHandle>,
}

impl AliasRunner {
    async fn run(mut self) {
        let mut specs = self.shared.local.watch_specs();
        let mut states = self.shared.local.watch_states();
        loop {
            let current_specs = specs.borrow_and_update().clone();
            self.apply_spec_changes(current_specs);
            states.mark_unchanged();
            self.update_local();
            // The senders live as long as the agent.
            let ended = tokio::select! {
                changed = specs.changed() => changed.is_err(),
                changed = states.changed(), if !self.local_aliases.is_empty() => changed.is_err(),
            };
            if ended {
                return;
            }
            tokio::time::sleep(PAUSE).await;
        }
    }

    fn apply_spec_changes(&mut self, now: CheckSpecs) {
        let before = std::mem::replace(&mut self.seen, now.clone());
        for item in before.diff(&now) {
            match item {
                DiffItem::Add(key, spec) | DiffItem::Update { new: (key, spec), .. } => {
                    self.remove(key);
                    self.add(key, spec);
                }
                DiffItem::Remove(key, _) => self.remove(key),
            }
        }
    }

    fn add(&mut self, key: &CheckId, spec: &Arc<CheckSpec>) {
        if spec.kind() != Some(CheckKind::Alias) {
            return;
        }
        if alias::is_local(spec, &self.shared.local.node_name()) {
            self.local_aliases.insert(key.clone(), spec.clone());
            return;
        }
        let task = self.tasks.spawn(watch_remote_node(self.shared.clone(), spec.clone()));
        self.remote_tasks.insert(key.clone(), task.abort_handle());
    }

    fn remove(&mut self, key: &CheckId) {
        self.local_aliases.remove(key);
        if let Some(task) = self.remote_tasks.remove(key) {
            task.abort();
        }
    }

    fn update_local(&self) {
        if self.local_aliases.is_empty() {
            return;
        }
        let table = self.shared.local.registrations();
        let own = self.shared.local.node_name();
        let node = table.node_checks();
        for (key, spec) in &self.local_aliases {
            let AliasResult { status, output } = alias::evaluate_local(&table, &node, key, spec, &own);
            self.shared.apply(spec, CheckEvent::Derived(status), output);
        }
    }
}

/// Ends the tasks of `remote_tasks` together with this one.
impl Drop for AliasRunner {
    fn drop(&mut self) {
        self.remote_tasks.values().for_each(AbortHandle::abort);
    }
}

/// Updates an alias check with a target on another node.
async fn watch_remote_node(shared: Arc<HealthShared>, spec: Arc<CheckSpec>) {
    let node = spec.alias_node.clone();
    let catalog = shared.local.catalog().clone();
    let _pin = subscribe_node(&shared.local, &node).await;
    let mut watch = catalog.watch(Topic::Node(node.folded()));
    loop {
        if let Ok(entry) = catalog.state().node_entry(&node).loaded() {
            let AliasResult { status, output } = alias::evaluate_remote(entry.map(AsRef::as_ref), &spec);
            shared.apply(&spec, CheckEvent::Derived(status), output);
        }
        watch.changed().await;
    }
}

/// Subscribes a partial catalog to this node. A full catalog needs no subscription, but may not be loaded yet.
async fn subscribe_node(local: &LocalRegistry, node: &str) -> Option<usher_catalog::SubscriptionPin> {
    loop {
        let Some(source) = &local.source else {
            local.catalog().wait_for_index(1).await;
            return None;
        };
        match source.subscribe(SubscriptionKey::node(node)).await {
            Ok(pin) => return Some(pin),
            Err(_) => tokio::time::sleep(ASK_AGAIN).await,
        }
    }
}
