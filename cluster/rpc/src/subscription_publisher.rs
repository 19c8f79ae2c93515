//! Pushes the updates of a subscription while the subscriber has credit. Without credit it does not read the catalog, so the
//! next update has the newest state and no updates pile up.
//!
//! ```text
//!   SUBSCRIBE (checksum) ─► same instances ───────────────────────────────► CHANGES
//!                           other ones ─► COMPARE ─► HELD (hashes) ─► turn ─► CHANGES
//!   SUBSCRIBE ────────────► large ─► ACCEPTED ───────────────────────► turn ─► UPDATE
//! ```
//!
//! The changes that a subscriber gets are the difference of two snapshots, so merged updates, permissions and relays need
//! no log of changes. Equal updates are encoded once.

use std::{collections::HashMap, sync::Arc, time::Duration};

use futures_util::{StreamExt, stream::BoxStream};
use parking_lot::Mutex;
use tokio::sync::{OwnedSemaphorePermit, Semaphore, oneshot};
use usher_catalog::{RemovedItems, SubscriptionKey, SubscriptionSnapshot, proposal::ClusterError};
use usher_net::transport::frame::{ReceivedFrame, RpcFrame};

use super::{
    frame_outbox::FrameOutbox,
    large_transfers::{ConnectionTransfers, LargeTransfers, Patience},
    message::{SubscribeRequest, SubscriptionUpdate},
    shared_updates::{OutgoingUpdate, SharedUpdate, SharedUpdates},
    streamed_update,
    subscribers::SubscriberGuard,
    wire::{self, ACCEPTED, COMPARE, failure_frame},
};

/// Pause of a subscription after an update, for each item in it: large updates that follow each other must not take up the
/// connection and both agents.
const PAUSE_FOR_ITEM: Duration = Duration::from_micros(20);
/// Longest pause for items.
const MAX_PAUSE_FOR_ITEMS: Duration = Duration::from_millis(500);
/// Shorter pauses are skipped, since the feed has one of this length after every update.
const MIN_PAUSE: Duration = Duration::from_millis(1);
/// The pause for each MiB, if that is longer.
const PAUSE_FOR_MIB: Duration = Duration::from_millis(30);

/// Up to this many instances are sent again, which is cheaper than the round trip of a comparison.
const MAX_UNCOMPARED_INSTANCES: usize = 8;

/// The state that the publishers of one connection share.
pub(super) struct PublishingContext {
    outbox: FrameOutbox,
    shared_updates: SharedUpdates,
    transfers: ConnectionTransfers,
    /// The subscriptions that wait for [`wire::HELD`], by id.
    comparisons: Mutex<HashMap<u64, oneshot::Sender<ReceivedFrame>>>,
}

impl PublishingContext {
    pub(super) fn new(outbox: FrameOutbox, shared_updates: SharedUpdates, transfers: LargeTransfers) -> Self {
        let transfers = ConnectionTransfers::new(transfers);
        Self { outbox, shared_updates, transfers, comparisons: Mutex::default() }
    }

    /// Passes a frame to the subscription that has asked for it, unless that has ended.
    pub(super) fn receive_held(&self, held: ReceivedFrame) {
        if let Some(waiting) = self.comparisons.lock().remove(&held.frame.id) {
            let _has_ended = waiting.send(held).is_err();
        }
    }
}

/// The summary of its data that a subscriber has sent with the request.
#[derive(Clone, Copy)]
enum HeldData {
    Nothing,
    Checksum(u64),
    Digest(u64),
}

/// A snapshot with only what has changed, and the items that are gone.
type Changes = (SubscriptionSnapshot, RemovedItems);

pub(super) struct SubscriptionPublisher {
    id: u64,
    takes_changes: bool,
    waits_for_turn: bool,
    context: Arc<PublishingContext>,
    subscriber: Option<SubscriberGuard>,
    credit: Arc<Semaphore>,
    /// `None` after the first update.
    held: Option<HeldData>,
    /// The subscriber's data, if the next update may have only its changes.
    last_sent: Option<SubscriptionSnapshot>,
    /// The last update, if it had only a few changes. It is held so that the other subscribers can share its bytes.
    last_changes: Option<Arc<SharedUpdate>>,
    _permit: OwnedSemaphorePermit,
}

impl SubscriptionPublisher {
    pub(super) fn new(
        id: u64,
        request: &SubscribeRequest,
        context: Arc<PublishingContext>,
        credit: Arc<Semaphore>,
        subscriber: Option<SubscriberGuard>,
        permit: OwnedSemaphorePermit,
    ) -> Self {
        let held = request.held_checksum.map(HeldData::Checksum).or(request.held_digest.map(HeldData::Digest));
        let is_acl = request.key == SubscriptionKey::Access;
        Self {
            id,
            takes_changes: if is_acl { request.takes_acl_changes } else { request.takes_changes },
            waits_for_turn: request.waits_for_turn,
            context,
            subscriber,
            credit,
            held: held.or(Some(HeldData::Nothing)),
            last_sent: None,
            last_changes: None,
            _permit: permit,
        }
    }

    pub(super) async fn run(&mut self, mut updates: BoxStream<'static, SubscriptionUpdate>) {
        loop {
            let Ok(credit) = self.credit.acquire().await else { return };
            credit.forget();
            if let Some(subscriber) = &self.subscriber {
                subscriber.mark_idle();
            }
            let update = updates.next().await;
            // Boxed: a server has the future of a waiting subscription hundreds of thousands of times.
            if Box::pin(self.send(update)).await.is_none() {
                return;
            }
        }
    }

    /// Sends an update, or the end of the stream. `None`: the subscription has ended.
    async fn send(&mut self, update: Option<SubscriptionUpdate>) -> Option<()> {
        let Some(update) = update else {
            return self.end(&ClusterError::Refused("the subscription has ended".to_owned())).await;
        };
        if let Some(subscriber) = &self.subscriber {
            subscriber.mark_sending(update.applied_index);
        }
        let held = self.held.take();
        let changes = match held {
            Some(held) => self.changes_from_held(&update.content, held).await,
            None => self.last_sent.as_ref().and_then(|last| update.content.changes_since(last)),
        };
        self.last_sent = (self.takes_changes && update.content.is_base_for_changes()).then(|| update.content.clone());
        let (update, removed) = match changes {
            Some((content, removed)) => (SubscriptionUpdate { content, ..update }, Some(removed)),
            None => (update, None),
        };
        let items = update.content.item_count();
        let has_only_changes = removed.is_some();
        let outgoing = OutgoingUpdate { update, removed, limit: wire::LONG_LIMIT };
        let (shared, bytes) = match outgoing.update.is_large() {
            true => self.transfer_in_turn(outgoing, held.is_some()).await?,
            false => self.transfer(self.context.shared_updates.share(outgoing)).await?,
        };
        let pause = pause_after(items, bytes);
        if pause >= MIN_PAUSE {
            // The other subscribers get their turn meanwhile, and share the bytes.
            tokio::time::sleep(pause).await;
        }
        self.last_changes = (has_only_changes && pause < MIN_PAUSE).then_some(shared);
        Some(())
    }

    /// The changes from the data that the subscriber had before this subscription; `None` if it needs all of `content`.
    async fn changes_from_held(&self, content: &SubscriptionSnapshot, held: HeldData) -> Option<Changes> {
        match held {
            HeldData::Digest(digest) if content.instance_digest()? == digest => content.changes_since(content),
            HeldData::Checksum(sum) if content.instance_checksum()? == sum => content.changes_since(content),
            HeldData::Checksum(_) if content.item_count() > MAX_UNCOMPARED_INSTANCES => {
                let (sender, reply) = oneshot::channel();
                self.context.comparisons.lock().insert(self.id, sender);
                self.context.outbox.send(RpcFrame::empty(COMPARE, self.id)).await?;
                let held = reply.await.ok()?;
                content.changes_from_hashes(wire::decode_hashes(&held.frame.body))
            }
            HeldData::Nothing | HeldData::Digest(_) | HeldData::Checksum(_) => None,
        }
    }

    /// Sends a large update. Returns it with the bytes that were encoded at once.
    async fn transfer_in_turn(&self, outgoing: OutgoingUpdate, is_first: bool) -> Option<(Arc<SharedUpdate>, usize)> {
        let PublishingContext { outbox, transfers, shared_updates, .. } = &*self.context;
        if is_first && self.waits_for_turn {
            outbox.send(RpcFrame::empty(ACCEPTED, self.id)).await?;
        }
        let patience = if is_first && !self.waits_for_turn { Patience::Limited } else { Patience::Unlimited };
        let items = outgoing.update.content.item_count();
        if !matches!(outgoing.update.content, SubscriptionSnapshot::Service { .. }) {
            // It is shared only at its turn, so that a subscriber that waits keeps no bytes beyond the limit.
            let whole = async { self.transfer(shared_updates.share(outgoing)).await };
            return transfers.run(items, patience, transfers.within_memory(items, whole)).await;
        }
        let shared = shared_updates.share(outgoing);
        let transfer = async {
            if shared_updates.reserve_encoding(&shared) {
                return self.transfer(shared).await;
            }
            self.stream(shared.outgoing.clone()).await?;
            Some((shared, 0))
        };
        transfers.run(items, patience, transfer).await
    }

    async fn stream(&self, outgoing: OutgoingUpdate) -> Option<()> {
        match streamed_update::parts(self.id, outgoing) {
            Ok(parts) => self.context.outbox.send_parts(parts).await,
            Err(reason) => self.end(&reason.into()).await,
        }
    }

    /// Encodes and sends an update. Returns it with its size in bytes.
    async fn transfer(&self, shared: Arc<SharedUpdate>) -> Option<(Arc<SharedUpdate>, usize)> {
        let frame = match shared.frame(self.id).await {
            Ok(frame) => frame,
            Err(reason) => return self.end(&reason).await,
        };
        let bytes = frame.body.len();
        self.context.outbox.send(frame).await?;
        Some((shared, bytes))
    }

    async fn end<T>(&self, reason: &ClusterError) -> Option<T> {
        self.context.outbox.send(failure_frame(self.id, reason)).await?;
        None
    }
}

impl Drop for SubscriptionPublisher {
    fn drop(&mut self) {
        self.context.comparisons.lock().remove(&self.id);
    }
}

fn pause_after(items: usize, bytes: usize) -> Duration {
    let times = |pause: Duration, count: usize| pause.saturating_mul(u32::try_from(count).unwrap_or(u32::MAX));
    times(PAUSE_FOR_ITEM, items).min(MAX_PAUSE_FOR_ITEMS).max(times(PAUSE_FOR_MIB, bytes >> 20))
}
