//! Renders a response once for all readers with the same request and permissions: a service of any size, and any large list.
//!
//! ```text
//!   reader ─► the slot of its key, one at a time ─► is the last rendering new enough? ─ yes ─► shared
//!                                                    └ no ─► the render queue, if large ─► rendered from the current data
//! ```
//!
//! A rendering is new enough if it has the version that the reader has seen, or began after the reader arrived. So however
//! many readers wait, two renderings serve them all.

use std::{
    collections::HashMap,
    sync::{
        Arc, Weak,
        atomic::{AtomicUsize, Ordering},
    },
    time::Duration,
};

use http::StatusCode;
use parking_lot::Mutex;
use tokio::{
    sync::{Semaphore, SemaphorePermit},
    time::{Instant, timeout, timeout_at},
};
use usher_catalog::{ServiceEntry, authz::ReadClass};

use super::{
    render_queue::{MAX_WAIT, RenderQueue, TurnKey, too_busy},
    reply::{ApiError, Reply, ReplyBody},
    response_memory::{MAX_BYTES, MIN_LARGE_BYTES, MemoryHolder, ResponseMemory},
    shared_body::SharedBody,
};

/// Slots that are kept without a reader.
const MAX_IDLE_SLOTS: usize = 16 * 1024;
/// Bytes of the small renderings, of the responses of other agents, and of all keys. Without compressed and indented forms.
const MAX_SMALL_BYTES: usize = MAX_BYTES / 16;
/// Bytes of the responses of other agents that are being received whole.
const MAX_RECEIVING_BYTES: usize = MAX_BYTES / 4;
/// The largest such response.
const MAX_RECEIVED_BYTES: u32 = 1 << 20;
/// Time that a rendering is kept without a reader.
const KEEP: Duration = Duration::from_secs(30);
/// A rendering that [may age](RenderedData::may_age) is reused for this multiple of the time that it took.
const REUSE_FACTOR: u32 = 50;
const MAX_REUSE: Duration = Duration::from_secs(20);

const JSON: &str = "application/json";

/// Everything that decides a response, apart from the data.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct ReplyKey {
    pub route: &'static str,
    pub(crate) request: Vec<u8>,
    pub read_class: ReadClass,
}

/// Identifies the data that a response is rendered from.
#[derive(Clone, Debug)]
pub enum DataVersion {
    Service(Weak<ServiceEntry>),
    /// The applied index of a complete catalog.
    Catalog(u64),
    /// The index of a key or a prefix, and that of the last restore.
    Keys(u64, u64),
    /// Equal to no other version.
    Unknown,
}

impl DataVersion {
    pub(crate) fn is_same(&self, other: &Self) -> bool {
        match (self, other) {
            (Self::Service(one), Self::Service(other)) => one.ptr_eq(other),
            (Self::Catalog(one), Self::Catalog(other)) => one == other,
            (Self::Keys(index, restore), Self::Keys(other, its_restore)) => (index, restore) == (other, its_restore),
            _ => false,
        }
    }
}

/// Facts about the data in a rendering.
#[derive(Clone, Debug)]
pub struct RenderedData {
    pub version: DataVersion,
    /// The index for blocking queries.
    pub index: u64,
    /// Whether items were left out because the readers may not read them.
    pub is_filtered: bool,
    /// Whether readers may get it for a while after the data has changed.
    pub may_age: bool,
}

struct SharedRendering {
    data: RenderedData,
    status: StatusCode,
    body: Arc<SharedBody>,
    /// It serves all readers that arrive before this time.
    serves_until: Instant,
}

/// The last rendering of a key.
#[derive(Default)]
struct RenderSlot {
    last: Option<SharedRendering>,
    /// Its part of [`MAX_SMALL_BYTES`].
    _counted: Option<CountedBytes>,
}

/// Is part of a total until it is dropped.
struct CountedBytes(usize, Arc<AtomicUsize>);

impl Drop for CountedBytes {
    fn drop(&mut self) {
        self.1.fetch_sub(self.0, Ordering::Relaxed);
    }
}

type SlotLock = Arc<tokio::sync::Mutex<RenderSlot>>;

/// The last rendering of each key.
pub struct SharedReplies {
    /// Each slot with the arrival of its last reader.
    slots: Mutex<HashMap<ReplyKey, (SlotLock, Instant)>>,
    small_bytes: Arc<AtomicUsize>,
    /// A permit for each of [`MAX_RECEIVING_BYTES`].
    receiving: Semaphore,
    pub queue: Arc<RenderQueue>,
    /// For what an operator needs in an overload, when `queue` is full.
    pub report_queue: Arc<RenderQueue>,
    sending: ResponseMemory,
}

impl Default for SharedReplies {
    fn default() -> Self {
        Self {
            slots: Mutex::default(),
            small_bytes: Arc::default(),
            receiving: Semaphore::new(MAX_RECEIVING_BYTES),
            queue: Arc::default(),
            report_queue: Arc::default(),
            sending: ResponseMemory::default(),
        }
    }
}

impl SharedReplies {
    /// The reply for `key` with the data of version `seen`, if it is rendered already.
    pub(crate) fn rendered(&self, key: &ReplyKey, seen: &DataVersion) -> Option<(Reply, RenderedData)> {
        let mut slots = self.slots.lock();
        let (slot, used) = slots.get_mut(key)?;
        *used = Instant::now();
        slot.try_lock().ok()?.last.as_ref().filter(|last| last.data.version.is_same(seen)).map(SharedRendering::share)
    }

    /// A reply for `key` with the data of version `seen` or newer. `render` renders the data that is current when it runs.
    /// Only its status and its body count. It waits for its `turn` in the queue, or runs at once without one.
    pub(crate) async fn get(
        self: &Arc<Self>,
        turn: impl FnOnce() -> Option<TurnKey>,
        key: ReplyKey,
        seen: &DataVersion,
        render: Box<dyn FnOnce() -> Result<(Reply, RenderedData), ApiError> + Send>,
    ) -> Result<(Reply, RenderedData), ApiError> {
        let arrived = Instant::now();
        let deadline = arrived + MAX_WAIT;
        let key_bytes = key.request.len();
        let mut slot = timeout_at(deadline, self.slot_of(key, arrived).lock_owned()).await.map_err(|_| too_busy())?;
        let is_new_enough = |last: &&SharedRendering| last.data.version.is_same(seen) || arrived < last.serves_until;
        if let Some(last) = slot.last.as_ref().filter(is_new_enough) {
            return Ok(last.share());
        }
        *slot = RenderSlot::default();
        let replies = Arc::clone(self);
        // The slot goes along, so that the result is kept even if this reader disconnects.
        let render_and_keep = move || {
            let began = Instant::now();
            let (reply, data) = render()?;
            // A stream has one reader.
            if matches!(reply.body, ReplyBody::Empty | ReplyBody::Pieces(..)) {
                return Ok((reply, data));
            }
            let reuse = if data.may_age { (began.elapsed() * REUSE_FACTOR).min(MAX_REUSE) } else { Duration::ZERO };
            let body = Arc::new(shared_body(reply.body)?);
            let rendering = SharedRendering { data, status: reply.status, body, serves_until: began + reuse };
            let shared = rendering.share();
            replies.keep_own(rendering, key_bytes, &mut slot);
            Ok(shared)
        };
        match turn() {
            Some(turn) => self.queue.run(turn, deadline, render_and_keep).await,
            None => render_and_keep(),
        }
    }

    /// Reserves memory to receive a response of another agent whole; `None` if it is too large, or too many others arrive.
    pub(crate) fn room_to_receive(&self, bytes: u32) -> Option<SemaphorePermit<'_>> {
        if bytes > MAX_RECEIVED_BYTES { None } else { self.receiving.try_acquire_many(bytes).ok() }
    }

    /// Replaces JSON that another agent has rendered by an equal body that was sent for `key` before, whose compressed form
    /// is known. Only the content decides, so a caller gets the very bytes that were rendered for it.
    pub(crate) async fn share_equal(&self, key: ReplyKey, reply: Reply) -> Reply {
        let ReplyBody::Json(json) = reply.body else { return reply };
        let arrived = Instant::now();
        let key_bytes = key.request.len();
        let mut slot = self.slot_of(key, arrived).lock_owned().await;
        if let Some(last) = slot.last.as_ref().filter(|last| last.body.plain == json) {
            return Reply { body: ReplyBody::Shared(last.body.clone(), None), ..reply };
        }
        let body = Arc::new(SharedBody::new(JSON.into(), true, json));
        let data = RenderedData { version: DataVersion::Unknown, index: 0, is_filtered: false, may_age: false };
        let rendering = SharedRendering { data, status: reply.status, body: body.clone(), serves_until: arrived };
        self.keep(rendering, key_bytes + body.size(), &mut slot);
        Reply { body: ReplyBody::Shared(body, None), ..reply }
    }

    /// Charges a large reply of any handler to the `holders` of its client. Only that of a read may be refused, since a
    /// change has taken effect. Above the limit any other is sent uncharged, so that it cannot displace other clients.
    pub fn admit(
        &self,
        reply: Reply,
        holders: impl FnOnce() -> Vec<MemoryHolder>,
        is_read: bool,
    ) -> Result<Reply, ApiError> {
        let body = match reply.body {
            ReplyBody::Json(ref bytes) | ReplyBody::Text(_, ref bytes) if bytes.len() >= MIN_LARGE_BYTES => {
                self.sending.share(shared_body(reply.body)?)
            }
            ReplyBody::Shared(body, None) if body.plain.len() >= MIN_LARGE_BYTES => body,
            _ => return Ok(reply),
        };
        let charge = self.sending.charge(&body, holders());
        if charge.is_none() && (is_read || reply.is_of_read) {
            return Err(too_busy());
        }
        Ok(Reply { body: ReplyBody::Shared(body, charge.map(Box::new)), ..reply })
    }

    /// Charges a stream from another agent in the same way. It waits for memory, since it takes none before it is read.
    pub(crate) async fn admit_stream(
        &self,
        reply: Reply,
        holders: Vec<MemoryHolder>,
        is_read: bool,
    ) -> Result<Reply, ApiError> {
        let ReplyBody::Pieces(content_type, pieces) = reply.body else { return Ok(reply) };
        let pieces = match timeout(MAX_WAIT, self.sending.charge_stream(reply.waiting_bytes, holders)).await {
            Ok(charge) => charge.attach_to(pieces),
            Err(_) if is_read || reply.is_of_read => return Err(too_busy()),
            Err(_) => pieces,
        };
        Ok(Reply { body: ReplyBody::Pieces(content_type, pieces), ..reply })
    }

    /// Drops the renderings that have had no reader for a while.
    pub(crate) fn sweep(&self) {
        self.drop_idle(KEEP);
        self.queue.sweep();
        self.report_queue.sweep();
    }

    fn drop_idle(&self, idle: Duration) {
        self.slots.lock().retain(|_, (slot, used)| Arc::strong_count(slot) > 1 || used.elapsed() < idle);
    }

    fn slot_of(&self, key: ReplyKey, now: Instant) -> SlotLock {
        if self.slots.lock().len() >= MAX_IDLE_SLOTS {
            self.drop_idle(Duration::ZERO);
        }
        let mut slots = self.slots.lock();
        let (slot, used) = slots.entry(key).or_insert_with(|| (SlotLock::default(), now));
        *used = now;
        slot.clone()
    }

    /// Keeps a rendering of this agent. A large one counts towards [`MAX_BYTES`].
    fn keep_own(&self, rendering: SharedRendering, key_bytes: usize, slot: &mut RenderSlot) {
        let body_bytes = rendering.body.size();
        if body_bytes < MIN_LARGE_BYTES {
            return self.keep(rendering, key_bytes + body_bytes, slot);
        }
        if self.used_bytes() + body_bytes > MAX_BYTES {
            self.drop_idle(Duration::ZERO);
        }
        self.keep(rendering, key_bytes, slot);
    }

    /// Puts a rendering into its slot, as `counted` bytes of [`MAX_SMALL_BYTES`]. At the limit, those without a reader go first.
    fn keep(&self, rendering: SharedRendering, counted: usize, slot: &mut RenderSlot) {
        if self.small_bytes.fetch_add(counted, Ordering::Relaxed) + counted > MAX_SMALL_BYTES {
            self.drop_idle(Duration::ZERO);
        }
        *slot = RenderSlot { last: Some(rendering), _counted: Some(CountedBytes(counted, self.small_bytes.clone())) };
    }

    /// Bytes of the renderings without a reader, and of the responses that are being sent.
    fn used_bytes(&self) -> usize {
        let idle_size = |(slot, _): &(SlotLock, Instant)| {
            let slot = slot.try_lock().ok()?;
            slot.last.as_ref().filter(|last| Arc::strong_count(&last.body) == 1).map(|last| last.body.size())
        };
        self.slots.lock().values().filter_map(idle_size).sum::<usize>() + self.sending.used_bytes()
    }
}

fn shared_body(body: ReplyBody) -> Result<SharedBody, ApiError> {
    match body {
        ReplyBody::Json(json) => Ok(SharedBody::new(JSON.into(), true, json)),
        ReplyBody::Text(content_type, text) => Ok(SharedBody::new(content_type, false, text)),
        _ => Err(ApiError::internal("only a buffered body can be shared")),
    }
}

impl SharedRendering {
    fn share(&self) -> (Reply, RenderedData) {
        let body = ReplyBody::Shared(self.body.clone(), None);
        (Reply { status: self.status, body, ..Reply::empty() }, self.data.clone())
    }
}

#[cfg(test)]
mod tests {
    use std::sync::atomic::AtomicU64;

    use futures_util::future::join_all;

    use super::*;

    /// Reads version `seen`. Each rendering gets the next number as its version.
    async fn read(
        replies: &Arc<SharedReplies>,
        renderings: &Arc<AtomicU64>,
        (request, read_class): (&str, ReadClass),
        seen: u64,
        bytes: usize,
    ) -> Result<(ReplyBody, u64), StatusCode> {
        let renderings = renderings.clone();
        let render = Box::new(move || {
            let index = renderings.fetch_add(1, Ordering::SeqCst) + 1;
            let data = RenderedData { version: DataVersion::Catalog(index), index, is_filtered: false, may_age: false };
            Ok((Reply::bytes("text/plain", vec![0; bytes]), data))
        });
        let key = ReplyKey { route: "test", request: request.into(), read_class };
        let found = replies.get(|| Some(TurnKey::default()), key, &DataVersion::Catalog(seen), render).await;
        found.map(|(reply, data)| (reply.body, data.index)).map_err(|error| error.status)
    }

    #[tokio::test]
    async fn readers_share_a_rendering_only_with_equal_requests_permissions_and_data() {
        let replies = Arc::new(SharedReplies::default());
        let renderings = Arc::default();
        let index_of = async |key, seen| read(&replies, &renderings, key, seen, 10).await.unwrap().1;
        let web = ("web", ReadClass::Everything);
        assert_eq!(join_all((0..500).map(|_| index_of(web, 1))).await, [1; 500]);
        assert_eq!(index_of(web, 2).await, 2);
        assert_eq!(index_of(("web", ReadClass::UnknownToken), 2).await, 3);
        assert_eq!(index_of(("db", ReadClass::Everything), 2).await, 4);
        assert_eq!(index_of(web, 2).await, 2);
    }

    #[tokio::test]
    async fn readers_of_different_versions_are_served_by_a_rendering_that_began_after_them() {
        let replies = Arc::new(SharedReplies::default());
        let renderings = Arc::default();
        let free = &replies.queue.permits;
        let permits = free.acquire_many(free.available_permits().try_into().unwrap()).await;
        let readers = (100..600).map(|seen| read(&replies, &renderings, ("web", ReadClass::Everything), seen, 10));
        let mut readers: Vec<_> = readers.map(Box::pin).collect();
        for reader in &mut readers {
            assert!(futures_util::FutureExt::now_or_never(tokio::task::unconstrained(reader)).is_none());
        }
        drop(permits);
        assert!(join_all(readers).await.iter().all(Result::is_ok));
        assert_eq!(renderings.load(Ordering::SeqCst), 1);
    }

    #[tokio::test]
    async fn idle_renderings_make_room_at_the_limit() {
        let replies = Arc::new(SharedReplies::default());
        let renderings = Arc::default();
        let index_of = async |request, seen| {
            read(&replies, &renderings, (request, ReadClass::Everything), seen, MAX_BYTES / 2).await.unwrap().1
        };
        assert_eq!([index_of("a", 1).await, index_of("b", 2).await, index_of("a", 1).await], [1, 2, 1]);
        assert_eq!([index_of("c", 3).await, index_of("c", 3).await, index_of("a", 1).await], [3, 3, 4]);
        let _unread = replies.admit(Reply::bytes("", vec![0; MAX_BYTES / 2]), Vec::new, true);
        assert_eq!([index_of("c", 0).await, index_of("a", 4).await], [5, 6], "responses being sent count, too");
    }

    #[tokio::test]
    async fn small_renderings_have_a_limit_of_their_own() {
        let replies = Arc::new(SharedReplies::default());
        let renderings = Arc::default();
        let bytes = MIN_LARGE_BYTES - 1;
        for request in 0..2 * MAX_SMALL_BYTES / bytes {
            read(&replies, &renderings, (&request.to_string(), ReadClass::Everything), 0, bytes).await.unwrap();
            assert!(replies.used_bytes() <= MAX_SMALL_BYTES);
        }
        assert!(replies.used_bytes() > 0);
        replies.drop_idle(Duration::ZERO);
        assert_eq!(replies.small_bytes.load(Ordering::Relaxed), 0);
    }

    #[tokio::test]
    async fn forwarded_bodies_are_shared_only_if_they_are_equal() {
        let replies = Arc::new(SharedReplies::default());
        let share = async |text: &str| {
            let key = ReplyKey { route: "test", request: Vec::new(), read_class: ReadClass::UnknownToken };
            match replies.share_equal(key, Reply::json(&text).unwrap()).await.body {
                ReplyBody::Shared(body, None) => body,
                _ => panic!("it is not shared"),
            }
        };
        let [first, second, other] = [share("one").await, share("one").await, share("two").await];
        assert!(Arc::ptr_eq(&first, &second) && other.plain == r#""two""#);
    }

    #[tokio::test]
    async fn forwarded_bodies_of_any_size_stay_within_the_limit_of_small_ones() {
        let replies = Arc::new(SharedReplies::default());
        for request in 0..40 {
            let key = ReplyKey { route: "test", request: vec![request], read_class: ReadClass::UnknownToken };
            replies.share_equal(key, Reply { body: ReplyBody::Json(vec![0; 1 << 20]), ..Reply::empty() }).await;
            assert!((1..=MAX_SMALL_BYTES).contains(&replies.used_bytes()));
        }
    }

    #[tokio::test]
    async fn large_responses_are_refused_while_slow_readers_hold_too_much_memory() {
        let replies = Arc::new(SharedReplies::default());
        let renderings = Arc::default();
        let admit =
            |body| replies.admit(Reply { body, ..Reply::empty() }, Vec::new, true).map_err(|error| error.status);
        let get = async |request, bytes| {
            admit(read(&replies, &renderings, (request, ReadClass::Everything), 0, bytes).await?.0)
        };
        let unread = get("a", MAX_BYTES).await;
        assert_eq!(get("b", MIN_LARGE_BYTES).await.err(), Some(StatusCode::TOO_MANY_REQUESTS));
        assert!(admit(ReplyBody::Json(vec![0; MIN_LARGE_BYTES])).is_err(), "its handler has rendered it");
        assert!(get("c", 10).await.is_ok());
        drop(unread);
        assert!(get("b", MIN_LARGE_BYTES).await.is_ok());
    }
}
