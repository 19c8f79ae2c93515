//! Compares desired with registered instances, and decides what to write and when to retry. Pure.
//!
//! Nothing is written before the first complete list of the source, or while the source is lost. A difference that shows up
//! only in the store may be the work of another replica that knows more, so it is repaired only after a new list.
//! An instance of another source is neither replaced nor removed.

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
    /// The ID of the source, and then those of the sources whose instances it takes over.
    source_ids: Vec<String>,
    /// The ID prefixes of the groups whose instances are unknown.
    skipped: BTreeSet<String>,
    /// The problems of groups, by their ID prefix.
    problems: BTreeMap<String, String>,
    /// A conflict with another source, as of the last list or read.
    conflict: Option<String>,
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
            source_ids: Vec::new(),
            skipped: BTreeSet::new(),
            problems: BTreeMap::new(),
            conflict: None,
            registered: None,
            written: BTreeSet::new(),
            pending: BTreeSet::new(),
            refused: BTreeMap::new(),
        }
    }

    /// Takes the ID of the source, and then those of the sources whose instances it takes over.
    pub(super) fn set_source_ids(&mut self, ids: Vec<String>) {
        self.source_ids = ids;
    }

    /// Empty until the source has been reached.
    pub(super) fn source_id(&self) -> &str {
        self.source_ids.first().map_or("", String::as_str)
    }

    /// The source of an instance, if that is another one.
    fn other_source<'i>(&self, instance: &'i I) -> Option<&'i str> {
        instance.source().filter(|source| self.source_ids.iter().all(|own| own != source))
    }

    /// The registered instances of this source whose IDs have the prefix.
    pub(super) fn own_instances(&self, prefix: &str) -> Vec<Rc<I>> {
        let Some(registered) = &self.registered else { return Vec::new() };
        with_prefix(registered, prefix).filter(|it| self.other_source(it).is_none()).cloned().collect()
    }

    /// Looks for a conflict with another source. Returns it if it is new.
    pub(super) fn review_conflict(&mut self) -> Option<String> {
        if self.source != SourceState::Current {
            return None;
        }
        let found = self.registered.iter().flatten().find_map(|(id, instance)| {
            instance.describe_conflict(self.other_source(instance)?, self.desired.contains_key(id))
        });
        if std::mem::replace(&mut self.conflict, found.clone()) == found { None } else { found }
    }

    /// Takes a complete list of the source. Returns the new problems.
    pub(super) fn replace_all(&mut self, groups: impl IntoIterator<Item = InstanceGroup<I>>) -> Vec<String> {
        let known = std::mem::take(&mut self.problems);
        self.skipped.clear();
        self.source = SourceState::Current;
        self.desired.clear();
        groups.into_iter().for_each(|group| self.insert_group(group));
        if let Some(registered) = &self.registered {
            self.pending = registered.keys().chain(self.desired.keys()).cloned().collect();
        }
        let new = self.problems.iter().filter(|(prefix, reason)| known.get(*prefix) != Some(reason));
        let mut new: Vec<String> = new.map(|(_, reason)| reason.clone()).collect();
        new.extend(self.review_conflict());
        new
    }

    /// Takes a change of one group, whose IDs all have its prefix. Returns its problem, if that is new.
    pub(super) fn replace_group(&mut self, group: InstanceGroup<I>) -> Option<String> {
        let prefix = group.id_prefix.clone();
        let known = self.problems.remove(&prefix);
        self.skipped.remove(&prefix);
        for id in ids_with_prefix(&self.desired, &prefix) {
            self.desired.remove(&id);
        }
        self.insert_group(group);
        if let Some(registered) = &self.registered {
            self.pending.extend([registered, &self.desired].into_iter().flat_map(|it| ids_with_prefix(it, &prefix)));
        }
        self.problems.get(&prefix).filter(|reason| known.as_ref() != Some(reason)).cloned()
    }

    fn insert_group(&mut self, group: InstanceGroup<I>) {
        self.problems.extend(group.problem.map(|problem| (group.id_prefix.clone(), problem)));
        match group.instances {
            Some(instances) => self.desired.extend(index_sharing(instances, self.registered.as_ref())),
            None => _ = self.skipped.insert(group.id_prefix),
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
            (_, Some(registered)) if self.other_source(registered).is_some() => None,
            (Some(desired), _) => Some(InstanceChange::Register(desired.clone())),
            (None, _) if self.is_skipped(id) => None,
            (None, registered) => registered.cloned().map(InstanceChange::Remove),
        }
    }

    fn is_skipped(&self, id: &str) -> bool {
        let nearest = self.skipped.range::<str, _>((Bound::Unbounded, Bound::Included(id))).next_back();
        nearest.is_some_and(|prefix| id.starts_with(prefix))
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
        Some(match (&self.source, &self.conflict, self.refused.values().next(), self.problems.values().next()) {
            (SourceState::NotListed, ..) => return None,
            (SourceState::Lost(reason), ..) => RegistrarState::SourceUnreachable(reason.clone()),
            (_, Some(conflict), ..) => RegistrarState::Conflict(conflict.clone()),
            (.., Some(refused), _) => RegistrarState::Refused(refused.reason.clone()),
            (.., Some(reason)) => RegistrarState::Skipping(reason.clone()),
            (.., None) => RegistrarState::Current,
        })
    }
}

fn with_prefix<'m, I>(instances: &'m InstanceMap<I>, prefix: &'m str) -> impl Iterator<Item = &'m Rc<I>> {
    let from_prefix = instances.range::<str, _>((Bound::Included(prefix), Bound::Unbounded));
    from_prefix.take_while(move |(id, _)| id.starts_with(prefix)).map(|(_, instance)| instance)
}

fn ids_with_prefix<I: RegistrarInstance>(instances: &InstanceMap<I>, prefix: &str) -> Vec<String> {
    with_prefix(instances, prefix).map(|instance| instance.id().to_owned()).collect()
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

    /// `ID=VERSION@SOURCE`.
    impl RegistrarInstance for &'static str {
        fn id(&self) -> &str {
            self.split('=').next().unwrap()
        }

        fn name(&self) -> &str {
            self
        }

        fn source(&self) -> Option<&str> {
            self.split('@').nth(1)
        }

        fn describe_conflict(&self, source: &str, is_desired: bool) -> Option<String> {
            is_desired.then(|| source.to_owned())
        }
    }

    type TestReconciler = Reconciler<&'static str>;

    fn group(prefix: &str, instances: &[&'static str]) -> InstanceGroup<&'static str> {
        InstanceGroup { id_prefix: prefix.to_owned(), instances: Some(instances.to_vec()), problem: None }
    }

    fn skipped(prefix: &str) -> InstanceGroup<&'static str> {
        InstanceGroup { id_prefix: prefix.to_owned(), instances: None, problem: Some("bad".to_owned()) }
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
    fn instances_of_another_source_stay_until_they_are_taken_over() {
        let now = Instant::now();
        let mut reconciler = with_registered(&["a:1=@west", "a:2=@west", "a:3", "a:4", "a:5=@east"]);
        let list = || [group("a:", &["a:1=@east", "a:3=@east"])];
        reconciler.set_source_ids(vec!["east".to_owned()]);
        assert_eq!(reconciler.replace_all(list()), ["west"]);
        assert_eq!(write(&mut reconciler, now), ["+a:3=@east", "-a:4", "-a:5=@east"]);
        assert_eq!(reconciler.state(), Some(RegistrarState::Conflict("west".to_owned())));
        reconciler.set_source_ids(vec!["east".to_owned(), "west".to_owned()]);
        reconciler.replace_all(list());
        assert_eq!(write(&mut reconciler, now), ["+a:1=@east", "-a:2=@west"]);
        assert_eq!(reconciler.state(), Some(RegistrarState::Current));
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
