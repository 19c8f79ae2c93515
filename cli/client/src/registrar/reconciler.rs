//! Compares desired with registered instances, and decides what to write and when to retry. Pure.
//!
//! Nothing is written before the first complete list of the source, or while the source is lost. A difference that shows up
//! only in the store may be the work of another replica that knows more, so it is repaired only after a new list.

use std::{
    collections::{BTreeMap, BTreeSet},
    ops::Bound,
    rc::Rc,
    time::Duration,
};

use tokio::time::Instant;
use usher_model::registrar::RegistrarState;
use usher_platform::backoff::Backoff;

use super::instance::{InstanceChange, InstanceGroup, RegistrarInstance};

/// Pauses before a refused change is sent again.
const RETRY_PAUSES: Backoff = Backoff::new(Duration::from_secs(1), Duration::from_secs(30));
/// Maximum number of retries in a round, so that they cannot delay new changes.
const MAX_RETRIES: usize = 64;

/// Instances by their ID.
type InstanceMap<I> = BTreeMap<String, Rc<I>>;

#[derive(PartialEq)]
enum SourceState {
    NotListed,
    Current,
    Lost(String),
}

struct RefusedChange<I> {
    change: InstanceChange<I>,
    reason: String,
    pauses: Backoff,
    retry_at: Instant,
}

pub(super) struct Reconciler<I> {
    source: SourceState,
    desired: InstanceMap<I>,
    /// The groups whose instances are unknown, with the reason, by their ID prefix.
    skipped: BTreeMap<String, String>,
    /// `None` until the store has been read.
    registered: Option<InstanceMap<I>>,
    /// IDs that were written since the store was last asked for its content, which may lack these writes.
    written: BTreeSet<String>,
    /// IDs that may need a write.
    pending: BTreeSet<String>,
    refused: BTreeMap<String, RefusedChange<I>>,
}

impl<I: RegistrarInstance> Reconciler<I> {
    pub(super) fn new() -> Self {
        Self {
            source: SourceState::NotListed,
            desired: BTreeMap::new(),
            skipped: BTreeMap::new(),
            registered: None,
            written: BTreeSet::new(),
            pending: BTreeSet::new(),
            refused: BTreeMap::new(),
        }
    }

    /// Takes a complete list of the source. Returns the new reasons for skipping a group.
    pub(super) fn replace_all(&mut self, groups: impl IntoIterator<Item = InstanceGroup<I>>) -> Vec<String> {
        let known = std::mem::take(&mut self.skipped);
        self.source = SourceState::Current;
        self.desired.clear();
        groups.into_iter().for_each(|group| self.insert_group(group));
        if let Some(registered) = &self.registered {
            self.pending = registered.keys().chain(self.desired.keys()).cloned().collect();
        }
        let new = self.skipped.iter().filter(|(prefix, reason)| known.get(*prefix) != Some(reason));
        new.map(|(_, reason)| reason.clone()).collect()
    }

    /// Takes a change of one group, whose IDs all have its prefix. Returns the reason for skipping it, if that is new.
    pub(super) fn replace_group(&mut self, group: InstanceGroup<I>) -> Option<String> {
        let prefix = group.id_prefix.clone();
        let known = self.skipped.remove(&prefix);
        for id in ids_with_prefix(&self.desired, &prefix) {
            self.desired.remove(&id);
        }
        self.insert_group(group);
        if let Some(registered) = &self.registered {
            self.pending.extend([registered, &self.desired].into_iter().flat_map(|it| ids_with_prefix(it, &prefix)));
        }
        self.skipped.get(&prefix).filter(|reason| known.as_ref() != Some(reason)).cloned()
    }

    fn insert_group(&mut self, group: InstanceGroup<I>) {
        match group.instances {
            Ok(instances) => self.desired.extend(index_sharing(instances, self.registered.as_ref())),
            Err(reason) => _ = self.skipped.insert(group.id_prefix, reason),
        }
    }

    /// Suspends all writes until the next complete list. Returns whether the reason is new.
    pub(super) fn lose_source(&mut self, reason: String) -> bool {
        std::mem::replace(&mut self.source, SourceState::Lost(reason)) != self.source
    }

    /// To be called before the store is read. Writes may go on during the read.
    pub(super) fn begin_read(&mut self) {
        self.written.clear();
    }

    /// Takes the content of the store. Returns whether it has unexpected differences, which the next list repairs.
    pub(super) fn set_registered(&mut self, instances: Vec<I>) -> bool {
        let mut read: InstanceMap<I> = index_sharing(instances, Some(&self.desired)).collect();
        for id in std::mem::take(&mut self.written) {
            match self.registered.as_mut().and_then(|known| known.remove(&id)) {
                Some(instance) => read.insert(id, instance),
                None => read.remove(&id),
            };
        }
        self.registered = Some(read);
        let mut ids = self.registered.iter().flat_map(BTreeMap::keys).chain(self.desired.keys());
        ids.any(|id| !self.pending.contains(id) && self.change_of(id).is_some())
    }

    /// The write that an ID needs at this moment.
    pub(super) fn change_of(&self, id: &str) -> Option<InstanceChange<I>> {
        let registered = self.registered.as_ref().filter(|_| self.source == SourceState::Current)?;
        match (self.desired.get(id), registered.get(id)) {
            (Some(desired), Some(registered)) if Rc::ptr_eq(desired, registered) || desired == registered => None,
            (Some(desired), _) => Some(InstanceChange::Register(desired.clone())),
            (None, _) if self.skipped.keys().any(|prefix| id.starts_with(prefix)) => None,
            (None, registered) => registered.cloned().map(InstanceChange::Remove),
        }
    }

    /// The IDs to write next. Registrations come before removals, so that a service is never empty in between.
    pub(super) fn next_round(&mut self, now: Instant) -> Vec<String> {
        let mut registrations = Vec::new();
        let mut removals = Vec::new();
        let mut retries = Vec::new();
        let mut refused_before = std::mem::take(&mut self.refused);
        for id in std::mem::take(&mut self.pending) {
            let Some(change) = self.change_of(&id) else { continue };
            match (refused_before.remove(&id).filter(|refused| refused.change == change), change) {
                (Some(refused), _) => {
                    retries.extend((refused.retry_at <= now).then(|| (refused.retry_at, id.clone())));
                    self.refused.insert(id.clone(), refused);
                }
                (None, InstanceChange::Register(_)) => registrations.push(id.clone()),
                (None, InstanceChange::Remove(_)) => removals.push(id.clone()),
            }
            self.pending.insert(id);
        }
        retries.sort_unstable();
        let retries = retries.into_iter().take(MAX_RETRIES).map(|(_, id)| id);
        registrations.into_iter().chain(removals).chain(retries).collect()
    }

    pub(super) fn confirm(&mut self, change: InstanceChange<I>) {
        let Some(registered) = &mut self.registered else { return };
        self.written.insert(change.instance().id().to_owned());
        match change {
            InstanceChange::Register(instance) => registered.insert(instance.id().to_owned(), instance),
            InstanceChange::Remove(instance) => registered.remove(instance.id()),
        };
    }

    /// Schedules a retry. Returns whether the reason is new for this instance.
    pub(super) fn refuse(&mut self, change: InstanceChange<I>, reason: String, now: Instant) -> bool {
        let id = change.instance().id().to_owned();
        let before = self.refused.remove(&id);
        let is_new = before.as_ref().is_none_or(|before| before.reason != reason);
        let mut pauses = before.map_or(RETRY_PAUSES, |before| before.pauses);
        let retry_at = now + pauses.next_pause();
        self.refused.insert(id, RefusedChange { change, reason, pauses, retry_at });
        is_new
    }

    pub(super) fn next_retry(&self) -> Option<Instant> {
        self.refused.values().map(|refused| refused.retry_at).min()
    }

    /// `None` until the source has been listed or lost.
    pub(super) fn state(&self) -> Option<RegistrarState> {
        Some(match (&self.source, self.refused.values().next(), self.skipped.values().next()) {
            (SourceState::NotListed, ..) => return None,
            (SourceState::Lost(reason), ..) => RegistrarState::SourceUnreachable(reason.clone()),
            (_, Some(refused), _) => RegistrarState::Refused(refused.reason.clone()),
            (_, None, Some(reason)) => RegistrarState::Skipping(reason.clone()),
            (_, None, None) => RegistrarState::Current,
        })
    }
}

fn ids_with_prefix<I>(instances: &InstanceMap<I>, prefix: &str) -> Vec<String> {
    let from_prefix = instances.range::<str, _>((Bound::Included(prefix), Bound::Unbounded));
    from_prefix.map(|(id, _)| id).take_while(|id| id.starts_with(prefix)).cloned().collect()
}

/// Pairs instances with their IDs. Those that `other` has, too, share its memory.
fn index_sharing<I: RegistrarInstance>(
    instances: Vec<I>,
    other: Option<&InstanceMap<I>>,
) -> impl Iterator<Item = (String, Rc<I>)> {
    instances.into_iter().map(move |instance| {
        let equal = other.and_then(|other| other.get(instance.id())).filter(|other| ***other == instance);
        (instance.id().to_owned(), equal.cloned().unwrap_or_else(|| Rc::new(instance)))
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    /// `ID=VERSION`.
    impl RegistrarInstance for &'static str {
        fn id(&self) -> &str {
            self.split('=').next().unwrap()
        }

        fn name(&self) -> &str {
            self
        }
    }

    type TestReconciler = Reconciler<&'static str>;

    fn group(prefix: &str, instances: &[&'static str]) -> InstanceGroup<&'static str> {
        InstanceGroup { id_prefix: prefix.to_owned(), instances: Ok(instances.to_vec()) }
    }

    fn skipped(prefix: &str) -> InstanceGroup<&'static str> {
        InstanceGroup { id_prefix: prefix.to_owned(), instances: Err("bad".to_owned()) }
    }

    fn with_registered(instances: &[&'static str]) -> TestReconciler {
        let mut reconciler = Reconciler::new();
        assert!(!reconciler.set_registered(instances.to_vec()));
        reconciler
    }

    /// Runs a round against a store that refuses the version `no`, and returns its writes.
    fn write(reconciler: &mut TestReconciler, now: Instant) -> Vec<String> {
        let mut writes = Vec::new();
        for id in reconciler.next_round(now) {
            let change = reconciler.change_of(&id).unwrap();
            let sign = if matches!(change, InstanceChange::Register(_)) { '+' } else { '-' };
            writes.push(format!("{sign}{}", change.instance()));
            if change.instance().ends_with("=no") {
                reconciler.refuse(change, "denied".to_owned(), now);
            } else {
                reconciler.confirm(change);
            }
        }
        writes
    }

    #[test]
    fn only_differences_are_written_and_removals_come_last() {
        let now = Instant::now();
        let mut reconciler = with_registered(&["a:1=old", "a:2", "a:0", "ab:1"]);
        assert!(write(&mut reconciler, now).is_empty(), "before the first list");
        reconciler.replace_all([group("a:", &["a:1=new", "a:2", "a:3"]), group("ab:", &["ab:1"])]);
        assert_eq!(write(&mut reconciler, now), ["+a:1=new", "+a:3", "-a:0"]);
        reconciler.replace_group(group("a:", &["a:2", "a:3"]));
        assert_eq!(write(&mut reconciler, now), ["-a:1=new"]);
        assert!(!reconciler.set_registered(vec!["a:0", "a:1=old", "a:2", "ab:1"]), "read before these writes");
        assert!(write(&mut reconciler, now).is_empty());
    }

    #[test]
    fn a_lost_source_suspends_writes_and_foreign_changes_wait_for_a_list() {
        let now = Instant::now();
        let mut reconciler = with_registered(&["a:1"]);
        reconciler.replace_all([]);
        assert!(reconciler.lose_source("away".to_owned()));
        assert!(!reconciler.lose_source("away".to_owned()));
        assert!(write(&mut reconciler, now).is_empty());
        assert_eq!(reconciler.state(), Some(RegistrarState::SourceUnreachable("away".to_owned())));

        reconciler.replace_all([group("a:", &["a:1"])]);
        assert!(write(&mut reconciler, now).is_empty());
        reconciler.begin_read();
        assert!(reconciler.set_registered(vec!["a:2", "b:1"]));
        assert!(write(&mut reconciler, now).is_empty(), "another replica may know more");
        reconciler.replace_all([group("a:", &["a:1", "a:2"])]);
        assert_eq!(write(&mut reconciler, now), ["+a:1", "-b:1"]);
    }

    #[test]
    fn a_skipped_group_keeps_its_instances_and_is_reported_once() {
        let now = Instant::now();
        let mut reconciler = with_registered(&["a:1", "b:1"]);
        assert_eq!(reconciler.replace_all([skipped("a:")]), ["bad"]);
        assert_eq!(write(&mut reconciler, now), ["-b:1"]);
        assert!(reconciler.replace_all([skipped("a:")]).is_empty());
        assert_eq!(reconciler.replace_group(skipped("a:")), None);
        assert_eq!(reconciler.state(), Some(RegistrarState::Skipping("bad".to_owned())));
        reconciler.replace_group(group("a:", &[]));
        assert_eq!(write(&mut reconciler, now), ["-a:1"]);
    }

    #[test]
    fn a_refusal_blocks_nothing_and_is_retried_ever_later() {
        let start = Instant::now();
        let after = |seconds| start + Duration::from_secs(seconds);
        let mut reconciler = with_registered(&[]);
        reconciler.replace_all([group("a:", &["a:1=no"])]);
        assert_eq!(write(&mut reconciler, start), ["+a:1=no"]);
        assert!(write(&mut reconciler, start).is_empty());
        reconciler.replace_group(group("b:", &["b:1"]));
        assert_eq!(write(&mut reconciler, after(1)), ["+b:1", "+a:1=no"]);
        assert_eq!(reconciler.next_retry(), Some(after(3)));
        assert_eq!(reconciler.state(), Some(RegistrarState::Refused("denied".to_owned())));
        reconciler.replace_group(group("a:", &["a:1=fixed"]));
        assert_eq!(write(&mut reconciler, after(1)), ["+a:1=fixed"]);
        assert_eq!((reconciler.next_retry(), reconciler.state()), (None, Some(RegistrarState::Current)));
    }
}
