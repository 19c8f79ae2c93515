//! The holders of locks and semaphores, as far as the caller may read them.

use usher_catalog::{CatalogState, kv::KvPair};
use usher_http::context::RequestContext;
use usher_model::{
    api::{LOCK_KEY, SEMAPHORE_FLAGS, SemaphoreValue},
    permission::{Permission, Resource},
};
use uuid::Uuid;

/// The part that a key has in a lock or a semaphore.
pub(super) enum LockRole {
    /// A session holds it.
    Lock(Uuid),
    /// The key that lists the holders of a semaphore.
    Semaphore { limit: u64, holders: Vec<Uuid> },
    /// The key of a session that has a slot of a semaphore.
    Holder(Uuid),
    /// The key of one that waits for a slot.
    Waiter(Uuid),
}

impl LockRole {
    pub(super) fn of(cx: &RequestContext, state: &CatalogState, pair: &KvPair) -> Option<Self> {
        let folder = pair.key.trim_end_matches(|c| c != '/');
        let list = (pair.flags == SEMAPHORE_FLAGS).then(|| state.key(&format!("{folder}{LOCK_KEY}")).value).flatten();
        let list = list.filter(|list| cx.may_see(&Permission::read(Resource::Key, &list.key)));
        let Some(SemaphoreValue { limit, holders }) = list.and_then(|it| serde_json::from_slice(&it.value).ok()) else {
            return pair.session.map(Self::Lock);
        };
        let holders: Vec<Uuid> = holders.iter().flatten().filter_map(|(id, _)| id.parse().ok()).collect();
        match pair.session {
            Some(session) if holders.contains(&session) => Some(Self::Holder(session)),
            Some(session) => Some(Self::Waiter(session)),
            None => (pair.key.trim_prefix(folder) == LOCK_KEY).then_some(Self::Semaphore { limit, holders }),
        }
    }

    /// A few words for a list of keys.
    pub(super) fn label(&self) -> String {
        match self {
            Self::Lock(_) => "locked".to_owned(),
            Self::Semaphore { limit, holders } => format!("{} of {limit} slots taken", holders.len()),
            Self::Holder(_) => "holds a slot".to_owned(),
            Self::Waiter(_) => "waits for a slot".to_owned(),
        }
    }

    /// The sessions that lose a lock or a slot with the key.
    pub(super) fn holders(&self) -> &[Uuid] {
        match self {
            Self::Lock(session) | Self::Holder(session) => std::slice::from_ref(session),
            Self::Semaphore { holders, .. } => holders,
            Self::Waiter(_) => &[],
        }
    }

    /// A sentence that names its sessions.
    pub(super) fn describe(&self, cx: &RequestContext, state: &CatalogState) -> String {
        let name = |session| describe_session(cx, state, session);
        match self {
            Self::Lock(session) => format!("Held by {}.", name(session)),
            Self::Semaphore { holders, .. } if holders.is_empty() => format!("A semaphore with {}.", self.label()),
            Self::Semaphore { holders, .. } => {
                format!(
                    "A semaphore with {}, by {}.",
                    self.label(),
                    Vec::from_iter(holders.iter().map(name)).join(", ")
                )
            }
            Self::Holder(session) | Self::Waiter(session) => format!("The {} {}.", name(session), self.label()),
        }
    }
}

/// A session with its name and node; its ID alone if the caller may not read it.
pub(super) fn describe_session(cx: &RequestContext, state: &CatalogState, id: &Uuid) -> String {
    match state.session(id).value.filter(|it| cx.may_see(&Permission::read(Resource::Session, &it.node))) {
        Some(session) if session.name.is_empty() => format!("session {id} on {}", session.node),
        Some(session) => format!("session \"{}\" on {}", session.name, session.node),
        None => format!("session {id}"),
    }
}
