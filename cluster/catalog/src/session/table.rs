//! The table of sessions, with its lookup keys.

use std::{ops::Bound, sync::Arc, time::Duration};

use imbl::{OrdMap, OrdSet};
use serde::{Deserialize, Serialize};
use usher_model::FoldedName;
use uuid::Uuid;

use super::Session;

/// All sessions, the checks they depend on, the keys they hold, and lock delays. A clone shares everything.
#[derive(Clone, Debug, Default, PartialEq)]
pub(crate) struct SessionTable {
    all: OrdMap<Uuid, Arc<Session>>,
    by_node: OrdSet<(FoldedName, Uuid)>,
    /// Node, check id, session.
    by_check: OrdSet<(FoldedName, FoldedName, Uuid)>,
    held_keys: OrdSet<(Uuid, Arc<str>)>,
    lock_delays: OrdMap<Arc<str>, LockDelay>,
    /// Index at which the last session ended.
    pub(crate) last_end_index: u64,
}

/// A period in which a key cannot be locked, because the session that held it ended.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct LockDelay {
    /// Raft index at which the session ended.
    pub since: u64,
    /// Length of the period.
    pub time: Duration,
}

impl SessionTable {
    /// All sessions by id.
    pub(crate) fn all(&self) -> &OrdMap<Uuid, Arc<Session>> {
        &self.all
    }

    /// All lock delays by key.
    pub(crate) fn lock_delays(&self) -> &OrdMap<Arc<str>, LockDelay> {
        &self.lock_delays
    }

    pub(crate) fn get(&self, id: &Uuid) -> Option<&Arc<Session>> {
        self.all.get(id)
    }

    pub(crate) fn keys_held_by(&self, id: &Uuid) -> Vec<Arc<str>> {
        let from = (Bound::Included((*id, Arc::from(""))), Bound::Unbounded);
        self.held_keys.range(from).take_while(|(holder, _)| holder == id).map(|(_, key)| key.clone()).collect()
    }

    /// The sessions of a node, ordered by id.
    pub(crate) fn of_node(&self, node: &str) -> impl Iterator<Item = &Arc<Session>> {
        let from = (Bound::Included((FoldedName::from(node), Uuid::nil())), Bound::Unbounded);
        let ids = self.by_node.range(from).take_while(move |(name, _)| name == node);
        ids.filter_map(|(_, id)| self.all.get(id))
    }

    /// Ids of the sessions that depend on a check.
    pub(crate) fn of_check(&self, node: &str, check: &str) -> Vec<Uuid> {
        let from = (Bound::Included((FoldedName::from(node), FoldedName::from(check), Uuid::nil())), Bound::Unbounded);
        let same = |(name, id, _): &&(FoldedName, FoldedName, Uuid)| name == node && id == check;
        self.by_check.range(from).take_while(same).map(|(_, _, id)| *id).collect()
    }

    /// Adds a session.
    pub(crate) fn put(&mut self, session: Arc<Session>) {
        let node = session.node.folded();
        for check in session.check_ids() {
            self.by_check.insert((node.clone(), FoldedName::new(check), session.id));
        }
        self.by_node.insert((node, session.id));
        self.all.insert(session.id, session);
    }

    /// Removes a session at `index`. Returns it with the keys it held.
    pub(crate) fn remove(&mut self, id: &Uuid, index: u64) -> Option<(Arc<Session>, Vec<Arc<str>>)> {
        let session = self.all.remove(id)?;
        let node = session.node.folded();
        for check in session.check_ids() {
            self.by_check.remove(&(node.clone(), FoldedName::new(check), *id));
        }
        self.by_node.remove(&(node, *id));
        self.last_end_index = index;
        let held = self.keys_held_by(id);
        for key in &held {
            self.held_keys.remove(&(*id, key.clone()));
        }
        Some((session, held))
    }

    /// Records that the lock on a key went from one session to another.
    pub(crate) fn change_lock_holder(&mut self, key: &str, before: Option<Uuid>, now: Option<Uuid>) {
        if let Some(before) = before {
            self.held_keys.remove(&(before, Arc::from(key)));
        }
        if let Some(now) = now {
            self.held_keys.insert((now, Arc::from(key)));
        }
    }

    /// Whether a lock delay applies to a key.
    pub(crate) fn is_lock_delayed(&self, key: &str) -> bool {
        self.lock_delays.contains_key(key)
    }

    /// Starts a lock delay.
    pub(crate) fn delay_lock(&mut self, key: Arc<str>, delay: LockDelay) {
        self.lock_delays.insert(key, delay);
    }

    /// Ends the lock delay of a key if it began at `since`. Returns whether it did.
    pub(crate) fn end_lock_delay(&mut self, key: &str, since: u64) -> bool {
        let matches = self.lock_delays.get(key).is_some_and(|delay| delay.since == since);
        matches && self.lock_delays.remove(key).is_some()
    }
}
