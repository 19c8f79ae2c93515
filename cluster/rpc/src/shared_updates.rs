//! Encodes an update once for all subscribers that are sent it at about the same time.
//!
//! Subscribers differ in their permissions and in what they got last, so each one's update is made on its own, from parts of
//! the catalog that it shares with the others. Equal updates then share their bytes.
//! Only the list of all names is kept for later subscribers: it is long, and many agents may need it in turn.

use std::{
    collections::VecDeque,
    sync::{Arc, OnceLock, Weak},
};

use bytes::Bytes;
use parking_lot::Mutex;
use serde::{Serialize, Serializer};
use tokio::sync::{OnceCell, OwnedSemaphorePermit, Semaphore};
use usher_catalog::{RemovedItems, SubscriptionSnapshot, proposal::ClusterError};
use usher_net::transport::frame::RpcFrame;

use super::{
    message::SubscriptionUpdate,
    wire::{self, CHANGES, LONG_LIMIT, UPDATE, WireError},
};

/// Updates with which a new one is compared. One entry of the log changes few subscriptions that many agents have.
const MAX_RECENT: usize = 16;
/// Instances in the large updates that are encoded whole for several subscribers. One takes about 1 KiB.
const MAX_ENCODED_INSTANCES: usize = 128 * 1024;

/// The latest updates that are being sent. Clones share them.
#[derive(Clone)]
pub(super) struct SharedUpdates {
    recent: Arc<Mutex<RecentUpdates>>,
    /// A permit for each of [`MAX_ENCODED_INSTANCES`].
    memory: Arc<Semaphore>,
}

impl Default for SharedUpdates {
    fn default() -> Self {
        Self { recent: Arc::default(), memory: Arc::new(Semaphore::new(MAX_ENCODED_INSTANCES)) }
    }
}

#[derive(Default)]
struct RecentUpdates {
    updates: VecDeque<Weak<SharedUpdate>>,
    names: Option<Arc<EncodedNames>>,
}

/// A version of the list of names, with its bytes.
struct EncodedNames {
    content: SubscriptionSnapshot,
    bytes: OnceCell<Bytes>,
}

/// All that decides the bytes of an update.
#[derive(Clone, PartialEq)]
pub(super) struct OutgoingUpdate {
    pub(super) update: SubscriptionUpdate,
    /// Set if the update has only changes.
    pub(super) removed: Option<RemovedItems>,
    /// The largest message that the subscriber accepts, in bytes.
    pub(super) limit: usize,
}

/// An update that others can share while it is held.
pub(super) struct SharedUpdate {
    pub(super) outgoing: OutgoingUpdate,
    /// Set if the update has a whole list of names.
    names: Option<Arc<EncodedNames>>,
    body: OnceCell<Result<Bytes, ClusterError>>,
    memory: OnceLock<OwnedSemaphorePermit>,
}

impl SharedUpdates {
    pub(super) fn share(&self, outgoing: OutgoingUpdate) -> Arc<SharedUpdate> {
        let mut recent = self.recent.lock();
        if let Some(equal) = recent.updates.iter().filter_map(Weak::upgrade).find(|other| other.outgoing == outgoing) {
            return equal;
        }
        let content = &outgoing.update.content;
        let names = (matches!(content, SubscriptionSnapshot::Services(_)) && outgoing.removed.is_none()).then(|| {
            recent.names.take_if(|names| names.content != *content);
            let new = || Arc::new(EncodedNames { content: content.clone(), bytes: OnceCell::new() });
            recent.names.get_or_insert_with(new).clone()
        });
        let new = Arc::new(SharedUpdate { outgoing, names, body: OnceCell::new(), memory: OnceLock::new() });
        recent.updates.truncate(MAX_RECENT - 1);
        recent.updates.push_front(Arc::downgrade(&new));
        new
    }

    /// Whether a large update of a service is to be encoded whole: several subscribers need it, and there is memory for it.
    pub(super) fn reserve_encoding(&self, update: &Arc<SharedUpdate>) -> bool {
        if update.memory.get().is_none()
            && Arc::strong_count(update) > 1
            && let Ok(instances) = u32::try_from(update.outgoing.update.content.item_count())
            && let Ok(memory) = self.memory.clone().try_acquire_many_owned(instances)
        {
            update.memory.get_or_init(|| memory);
        }
        update.memory.get().is_some()
    }
}

impl SharedUpdate {
    /// The frame for the subscription `id`.
    pub(super) async fn frame(self: &Arc<Self>, id: u64) -> Result<RpcFrame, ClusterError> {
        let body = self.body.get_or_init(async || Ok(self.encode().await?)).await.clone()?;
        Ok(RpcFrame::new(self.outgoing.frame_kind(), id, body))
    }

    async fn encode(self: &Arc<Self>) -> Result<Bytes, WireError> {
        let OutgoingUpdate { update, limit, .. } = &self.outgoing;
        let Some(names) = &self.names else {
            return wire::encode_offloaded(self.clone(), update.is_large(), *limit).await;
        };
        let encode = || wire::encode_offloaded(names.content.clone(), update.is_large(), LONG_LIMIT);
        let content = names.bytes.get_or_try_init(encode).await?;
        let SubscriptionUpdate { ref key, applied_index, restored, since_leader_contact, is_whole, .. } = *update;
        let head = SubscriptionUpdate {
            key: key.clone(),
            applied_index,
            restored,
            since_leader_contact,
            is_whole,
            content: (),
        };
        wire::replace_last(&wire::encode(&head, *limit)?, content, *limit)
    }
}

impl Serialize for SharedUpdate {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        self.outgoing.serialize(serializer)
    }
}

impl OutgoingUpdate {
    pub(super) fn frame_kind(&self) -> u8 {
        if self.removed.is_some() { CHANGES } else { UPDATE }
    }
}

impl Serialize for OutgoingUpdate {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        match self {
            Self { update, removed: Some(removed), .. } => (update, removed).serialize(serializer),
            Self { update, removed: None, .. } => update.serialize(serializer),
        }
    }
}

#[cfg(test)]
mod tests {
    use usher_catalog::SubscriptionKey;

    use super::*;

    fn list(names: &[&str], limit: usize) -> OutgoingUpdate {
        let content = SubscriptionSnapshot::Services(names.iter().collect());
        let key = SubscriptionKey::Services;
        let update = SubscriptionUpdate {
            key,
            applied_index: 7,
            restored: 0,
            since_leader_contact: None,
            is_whole: false,
            content,
        };
        OutgoingUpdate { update, removed: None, limit }
    }

    #[test]
    fn only_an_update_for_several_subscribers_is_encoded_whole_and_only_within_the_memory() {
        let shared = SharedUpdates { memory: Arc::new(Semaphore::new(3)), ..SharedUpdates::default() };
        let share = |names| shared.share(list(names, 999));
        let first = share(&["a", "b"]);
        assert!(!shared.reserve_encoding(&first));
        assert!(shared.reserve_encoding(&share(&["a", "b"])) && shared.reserve_encoding(&first));
        let others = [share(&["c", "d"]), share(&["c", "d"])];
        assert!(!shared.reserve_encoding(&others[0]));
        drop(first);
        assert!(shared.reserve_encoding(&others[1]));
    }

    #[tokio::test]
    async fn the_kept_list_of_names_serves_no_other_of_its_length() {
        let shared = SharedUpdates::default();
        for names in [["db", "web"], ["db", "www"]] {
            let frame = shared.share(list(&names, 999)).frame(1).await.unwrap();
            assert_eq!(wire::decode::<SubscriptionUpdate>(&frame.body).unwrap(), list(&names, 0).update);
        }
    }

    #[tokio::test]
    async fn only_equal_updates_share_their_bytes() {
        let shared = SharedUpdates::default();
        let [first, filtered, too_large, second] =
            [list(&["db", "web"], 999), list(&["web"], 999), list(&["db", "web"], 9), list(&["db", "web"], 999)]
                .map(|outgoing| shared.share(outgoing));
        let (one, other) = (first.frame(1).await.unwrap(), second.frame(2).await.unwrap());
        assert_eq!((one.id, other.id, one.body.as_ptr()), (1, 2, other.body.as_ptr()));
        let decoded: SubscriptionUpdate = wire::decode(&filtered.frame(3).await.unwrap().body).unwrap();
        assert_eq!(decoded, list(&["web"], 0).update);
        assert!(too_large.frame(4).await.is_err());
        drop((first, filtered, too_large, second));
        assert!(shared.recent.lock().updates.iter().all(|update| update.strong_count() == 0));
    }
}
