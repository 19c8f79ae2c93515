//! Encodes an update once for all subscribers that are sent it at about the same time.
//!
//! Subscribers differ in their permissions and in what they got last, so each one's update is made on its own, from parts of
//! the catalog that it shares with the others. Equal updates then share their bytes.
//! Only the list of all names is kept for later subscribers: it is long, and many agents may need it in turn.

use std::{
    collections::VecDeque,
    sync::{Arc, Weak},
};

use bytes::Bytes;
use parking_lot::Mutex;
use serde::{Serialize, Serializer};
use tokio::sync::OnceCell;
use usher_catalog::{RemovedItems, SubscriptionSnapshot, proposal::ClusterError};
use usher_net::transport::frame::RpcFrame;

use super::{
    message::SubscriptionUpdate,
    wire::{self, CHANGES, LONG_LIMIT, UPDATE, WireError},
};

/// Updates with which a new one is compared. One entry of the log changes few subscriptions that many agents have.
const MAX_RECENT: usize = 16;

/// The latest updates that are being sent. Clones share them.
#[derive(Clone, Default)]
pub(super) struct SharedUpdates(Arc<Mutex<RecentUpdates>>);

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
#[derive(PartialEq)]
pub(super) struct OutgoingUpdate {
    pub(super) update: SubscriptionUpdate,
    /// Set if the update has only changes.
    pub(super) removed: Option<RemovedItems>,
    /// The largest message that the subscriber accepts, in bytes.
    pub(super) limit: usize,
}

/// An update that others can share while it is held.
pub(super) struct SharedUpdate {
    outgoing: OutgoingUpdate,
    /// Set if the update has a whole list of names.
    names: Option<Arc<EncodedNames>>,
    body: OnceCell<Result<Bytes, ClusterError>>,
}

impl SharedUpdates {
    pub(super) fn share(&self, outgoing: OutgoingUpdate) -> Arc<SharedUpdate> {
        let mut recent = self.0.lock();
        if let Some(equal) = recent.updates.iter().filter_map(Weak::upgrade).find(|other| other.outgoing == outgoing) {
            return equal;
        }
        let content = &outgoing.update.content;
        let names = (matches!(content, SubscriptionSnapshot::Services(_)) && outgoing.removed.is_none()).then(|| {
            recent.names.take_if(|names| names.content != *content);
            let new = || Arc::new(EncodedNames { content: content.clone(), bytes: OnceCell::new() });
            recent.names.get_or_insert_with(new).clone()
        });
        let new = Arc::new(SharedUpdate { outgoing, names, body: OnceCell::new() });
        recent.updates.truncate(MAX_RECENT - 1);
        recent.updates.push_front(Arc::downgrade(&new));
        new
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
        assert!(shared.0.lock().updates.iter().all(|update| update.strong_count() == 0));
    }
}
