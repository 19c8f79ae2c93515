//! The members that wait to join through this one. Each reply has the whole state, megabytes in a large pool: hundreds at
//! once would all miss their deadline. So few are served at a time, and those that wait together get the same reply.

use std::sync::{Arc, OnceLock, Weak};

use bytes::Bytes;
use parking_lot::Mutex;
use tokio::sync::{Semaphore, SemaphorePermit};

/// Joins that are served at a time.
const MAX_JOINS: usize = 8;
/// A smaller reply is cheap, so each member gets its own, which has all that have joined before it.
const MIN_SHARED_BYTES: usize = 512 * 1024;

/// The sealed reply of the first member of a group to be admitted.
type GroupReply = OnceLock<Bytes>;

pub(super) struct JoinQueue {
    turns: Semaphore,
    newest_group: Mutex<Weak<GroupReply>>,
}

impl Default for JoinQueue {
    fn default() -> Self {
        Self { turns: Semaphore::new(MAX_JOINS), newest_group: Mutex::default() }
    }
}

impl JoinQueue {
    /// Waits for a turn. A join `may_share` a reply if it needs the whole state, sealed as usual.
    pub(super) async fn enter(&self, may_share: bool) -> JoinTurn<'_> {
        let group = may_share.then(|| self.open_group());
        // The semaphore is never closed.
        JoinTurn { group, _permit: self.turns.acquire().await.ok() }
    }

    /// A group without a reply, so that nobody gets one that was made before it asked.
    fn open_group(&self) -> Arc<GroupReply> {
        let mut newest = self.newest_group.lock();
        let group = newest.upgrade().filter(|reply| reply.get().is_none()).unwrap_or_default();
        *newest = Arc::downgrade(&group);
        group
    }
}

/// The default is for a request outside the queue.
#[derive(Default)]
pub(super) struct JoinTurn<'q> {
    group: Option<Arc<GroupReply>>,
    _permit: Option<SemaphorePermit<'q>>,
}

impl JoinTurn<'_> {
    pub(super) fn has_reply(&self) -> bool {
        self.group.as_ref().is_some_and(|reply| reply.get().is_some())
    }

    /// The reply for an admitted member: that of its group, or else its `own`.
    pub(super) fn reply(&self, own: impl FnOnce() -> Bytes) -> Bytes {
        let Some(group) = &self.group else { return own() };
        let reply = group.get().cloned().unwrap_or_else(own);
        if reply.len() < MIN_SHARED_BYTES { reply } else { group.get_or_init(|| reply).clone() }
    }
}

#[cfg(test)]
mod tests {
    use futures_util::{FutureExt as _, future::join_all};

    use super::*;

    #[tokio::test]
    async fn only_members_that_wait_together_for_a_large_state_share_it() {
        let queue = JoinQueue::default();
        let first_byte = |turn: &JoinTurn<'_>, byte, size| turn.reply(|| vec![byte; size].into())[0];
        let turns = join_all([true, true, true, false].map(|may_share| queue.enter(may_share))).await;
        assert_eq!(first_byte(&turns[0], 0, 10), 0);
        assert_eq!([1, 2, 3].map(|at| first_byte(&turns[usize::from(at)], at, MIN_SHARED_BYTES)), [1, 1, 3]);
        assert!(turns[2].has_reply() && !queue.enter(true).await.has_reply());
    }

    #[tokio::test]
    async fn a_further_join_waits_until_one_has_ended() {
        let queue = JoinQueue::default();
        let mut turns = join_all((0..MAX_JOINS).map(|_| queue.enter(true))).await;
        assert!(queue.enter(true).now_or_never().is_none());
        turns.pop();
        assert!(queue.enter(true).now_or_never().is_some());
    }
}
