//! Applies changes of sessions, and ends sessions whose node or check fails.

use std::sync::Arc;

use usher_model::{AnyCase, FoldedName, HealthStatus};
use uuid::Uuid;

use super::{kv, prepared_query};
use crate::{
    outcome::CommandRefusal,
    session::{LockDelay, Session, SessionBehavior, SessionChange},
    state::CatalogState,
    watch::{ChangeSet, Topic},
};

/// Applies a change at Raft index `index`.
pub(crate) fn apply(
    state: &mut CatalogState,
    index: u64,
    change: SessionChange,
    changes: &mut ChangeSet,
) -> Result<(), CommandRefusal> {
    match change {
        SessionChange::Create(session) => create(state, index, session, changes)?,
        SessionChange::Destroy(id) => end_session(state, index, &id, changes),
        SessionChange::EndDelays(keys) => {
            let mut ended = false;
            for (key, since) in keys {
                ended |= state.sessions.end_lock_delay(&key, since);
            }
            if ended {
                changes.add(Topic::LockDelays);
            }
        }
    }
    Ok(())
}

fn create(
    state: &mut CatalogState,
    index: u64,
    session: Session,
    changes: &mut ChangeSet,
) -> Result<(), CommandRefusal> {
    let Some(node) = state.nodes.get(&AnyCase(&session.node)) else {
        return Err(CommandRefusal::Invalid("Missing node registration".to_owned()));
    };
    for id in session.check_ids() {
        match node.check(id) {
            None => return Err(Session::missing_check(id)),
            Some(check) if check.status == HealthStatus::Critical => {
                return Err(CommandRefusal::Invalid(format!("Check '{id}' is in critical state")));
            }
            Some(_) => {}
        }
    }
    if state.sessions.get(&session.id).is_some() {
        return Err(CommandRefusal::Invalid(format!("session {} exists already", session.id)));
    }
    touch_session(&session, changes);
    state.sessions.put(Arc::new(Session { create_index: index, modify_index: index, ..session }));
    Ok(())
}

/// Ends the sessions of a removed node.
pub(super) fn end_sessions_of_node(state: &mut CatalogState, index: u64, node: &FoldedName, changes: &mut ChangeSet) {
    let ids: Vec<_> = state.sessions.of_node(node).map(|session| session.id).collect();
    ids.iter().for_each(|id| end_session(state, index, id, changes));
}

/// Ends the sessions that depend on a check which was removed or is critical.
pub(super) fn end_sessions_of_check(
    state: &mut CatalogState,
    index: u64,
    node: &FoldedName,
    check: &str,
    changes: &mut ChangeSet,
) {
    let ids = state.sessions.of_check(node, check);
    ids.iter().for_each(|id| end_session(state, index, id, changes));
}

fn end_session(state: &mut CatalogState, index: u64, id: &Uuid, changes: &mut ChangeSet) {
    let Some((session, keys)) = state.sessions.remove(id, index) else { return };
    touch_session(&session, changes);
    prepared_query::remove_queries_of_session(state, index, *id, changes);
    let time = session.lock_delay.min(Session::MAX_LOCK_DELAY);
    // A holder whose agent restarts learns of nothing, and relies on the grace.
    let grace = state.announced_stop(&session.node).unwrap_or_default();
    for key in keys {
        match session.behavior {
            SessionBehavior::Release => kv::release_lock(state, index, &key, changes),
            SessionBehavior::Delete => kv::remove_key(state, index, &key, changes),
        }
        if !time.is_zero() {
            state.sessions.delay_lock(key, LockDelay { since: index, time: time.saturating_add(grace) });
            changes.add(Topic::LockDelays);
        }
    }
}

fn touch_session(session: &Session, changes: &mut ChangeSet) {
    changes.add(Topic::Sessions);
    changes.add(Topic::Session(session.id));
    changes.add(Topic::SessionsOfNode(session.node.folded()));
}
