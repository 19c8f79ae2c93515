//! Reads of sessions.

use std::sync::Arc;

use imbl::OrdMap;
use uuid::Uuid;

use super::Indexed;
use crate::{
    session::{LockDelay, Session},
    state::CatalogState,
};

impl CatalogState {
    /// One session (`Topic::Session`).
    pub fn session(&self, id: &Uuid) -> Indexed<Option<Arc<Session>>> {
        match self.sessions.get(id) {
            Some(session) => Indexed::new(session.modify_index, Some(session.clone())),
            None => Indexed::new(self.sessions.last_end_index, None),
        }
    }

    /// All sessions, ordered by id (`Topic::Sessions`).
    pub fn sessions(&self) -> Indexed<Vec<Arc<Session>>> {
        self.indexed_sessions(self.sessions.all().values())
    }

    /// The sessions of a node, ordered by id (`Topic::SessionsOfNode`).
    pub fn sessions_of_node(&self, node: &str) -> Indexed<Vec<Arc<Session>>> {
        self.indexed_sessions(self.sessions.of_node(node))
    }

    /// The keys that a session has locked, in their order.
    pub fn keys_held_by(&self, session: &Uuid) -> Vec<Arc<str>> {
        self.sessions.keys_held_by(session)
    }

    /// The table of sessions, for comparison with a later version.
    pub fn session_table(&self) -> &OrdMap<Uuid, Arc<Session>> {
        self.sessions.all()
    }

    /// Lock delays by key (`Topic::LockDelays`), for comparison with a later version.
    pub fn lock_delays(&self) -> &OrdMap<Arc<str>, LockDelay> {
        self.sessions.lock_delays()
    }

    fn indexed_sessions<'a>(&self, sessions: impl Iterator<Item = &'a Arc<Session>>) -> Indexed<Vec<Arc<Session>>> {
        let sessions: Vec<_> = sessions.cloned().collect();
        let last = sessions.iter().map(|session| session.modify_index).max().unwrap_or_default();
        Indexed::new(last.max(self.sessions.last_end_index), sessions)
    }
}
