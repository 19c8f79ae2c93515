//! The memory of the large responses that are being sent. Every body that is not streamed passes here, whatever its route:
//! equal ones share their memory and their encodings, and each is charged to its client until the last byte has left. So are
//! the buffers of a stream from another agent.
//!
//! A client may hold a multiple of the memory that is free, so some always remains for the others.

use std::{
    collections::HashMap,
    io,
    net::{IpAddr, SocketAddr},
    sync::{Arc, Weak},
};

use bytes::Bytes;
use parking_lot::Mutex;
use tokio::sync::{
    Notify,
    mpsc::{self, Receiver},
};
use usher_platform::tasks;

use super::shared_body::SharedBody;

/// Memory of all large responses. Above it, readers of further ones get status 429.
pub const MAX_BYTES: usize = 256 << 20;
/// A smaller body is not charged, and never refused.
pub const MIN_LARGE_BYTES: usize = 64 << 10;

/// A party to which responses are charged.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub enum MemoryHolder {
    Everybody,
    /// `None` for Unix sockets.
    Address(Option<IpAddr>),
    Connection(SocketAddr),
    /// The node that forwards the request.
    Agent(String),
}

impl MemoryHolder {
    /// Alone, a connection gets half of the memory, and a host three quarters.
    fn limit(&self, free_bytes: usize) -> usize {
        match self {
            Self::Everybody => MAX_BYTES,
            Self::Address(_) | Self::Agent(_) => 3 * free_bytes,
            Self::Connection(_) => free_bytes,
        }
    }
}

/// Clones share it.
#[derive(Clone, Default)]
pub(crate) struct ResponseMemory(Arc<Mutex<MemoryLedger>>);

#[derive(Default)]
struct MemoryLedger {
    accounts: HashMap<MemoryHolder, MemoryAccount>,
    /// The last body of each length that is being sent.
    by_length: HashMap<usize, Weak<SharedBody>>,
    /// The number of streams so far.
    streams: u64,
    released: Arc<Notify>,
}

#[derive(Default)]
struct MemoryAccount {
    bytes: usize,
    /// The number of responses with each buffer.
    responses: HashMap<BufferId, usize>,
}

#[derive(Clone, Copy, PartialEq, Eq, Hash)]
enum BufferId {
    Body { address: usize, bytes: usize },
    Stream { number: u64, bytes: usize },
}

impl BufferId {
    fn of(body: &Bytes) -> Self {
        Self::Body { address: body.as_ptr().addr(), bytes: body.len() }
    }

    fn bytes(self) -> usize {
        let (Self::Body { bytes, .. } | Self::Stream { bytes, .. }) = self;
        bytes
    }
}

/// Counts a body for its holders until it is dropped.
pub struct MemoryCharge {
    memory: ResponseMemory,
    holders: Vec<MemoryHolder>,
    body: Arc<SharedBody>,
    /// The form in which the body is sent.
    encoded: Option<Bytes>,
}

impl ResponseMemory {
    /// An equal body that is being sent, or else this one.
    pub(crate) fn share(&self, body: SharedBody) -> Arc<SharedBody> {
        let known = self.0.lock().by_length.get(&body.plain.len()).and_then(Weak::upgrade);
        known.filter(|known| known.has_content_of(&body)).unwrap_or_else(|| Arc::new(body))
    }

    /// Bytes of the responses that are being sent.
    pub(crate) fn used_bytes(&self) -> usize {
        self.0.lock().used_bytes()
    }

    /// Charges a body to the `holders` of a client. `None` if one of them is at its limit, and does not hold it yet.
    pub(crate) fn charge(&self, body: &Arc<SharedBody>, holders: Vec<MemoryHolder>) -> Option<MemoryCharge> {
        let mut ledger = self.0.lock();
        let holders = ledger.admit(holders, BufferId::of(&body.plain))?;
        ledger.by_length.insert(body.plain.len(), Arc::downgrade(body));
        Some(MemoryCharge { memory: self.clone(), holders, body: body.clone(), encoded: None })
    }

    /// Charges a stream that may hold that many bytes, as soon as no holder is at its limit.
    pub(crate) async fn charge_stream(&self, bytes: usize, holders: Vec<MemoryHolder>) -> StreamCharge {
        loop {
            let released = {
                let mut ledger = self.0.lock();
                ledger.streams += 1;
                let buffer = BufferId::Stream { number: ledger.streams, bytes };
                if let Some(holders) = ledger.admit(holders.clone(), buffer) {
                    return StreamCharge { memory: self.clone(), holders, buffer };
                }
                ledger.released.clone().notified_owned()
            };
            released.await;
        }
    }
}

impl MemoryLedger {
    fn used_bytes(&self) -> usize {
        self.accounts.get(&MemoryHolder::Everybody).map_or(0, |account| account.bytes)
    }

    /// Adds a buffer for the holders and for everybody, and returns them, unless one is at its limit.
    fn admit(&mut self, mut holders: Vec<MemoryHolder>, buffer: BufferId) -> Option<Vec<MemoryHolder>> {
        holders.push(MemoryHolder::Everybody);
        let free_bytes = MAX_BYTES.saturating_sub(self.used_bytes());
        // Streams wait, and would take every byte that is freed. Bodies cannot wait.
        let divisor = if matches!(buffer, BufferId::Stream { .. }) { 2 } else { 1 };
        let is_at_limit = |holder: &MemoryHolder| {
            let account = self.accounts.get(holder);
            account
                .is_some_and(|it| it.bytes >= holder.limit(free_bytes) / divisor && !it.responses.contains_key(&buffer))
        };
        if holders.iter().any(is_at_limit) {
            return None;
        }
        holders.iter().for_each(|holder| self.add(holder, buffer));
        Some(holders)
    }

    fn add(&mut self, holder: &MemoryHolder, buffer: BufferId) {
        let account = self.accounts.entry(holder.clone()).or_default();
        let responses = account.responses.entry(buffer).or_default();
        if *responses == 0 {
            account.bytes += buffer.bytes();
        }
        *responses += 1;
    }

    fn release(&mut self, holder: &MemoryHolder, buffer: BufferId) {
        let Some(account) = self.accounts.get_mut(holder) else { return };
        if let Some(responses @ 2..) = account.responses.get_mut(&buffer) {
            *responses -= 1;
            return;
        }
        account.responses.remove(&buffer);
        account.bytes -= buffer.bytes();
        self.released.notify_waiters();
        if account.responses.is_empty() {
            self.accounts.remove(holder);
        }
        if let (MemoryHolder::Everybody, BufferId::Body { bytes, .. }) = (holder, buffer) {
            self.by_length.remove(&bytes);
        }
    }
}

/// Counts a stream for its holders until it is dropped.
pub(crate) struct StreamCharge {
    memory: ResponseMemory,
    holders: Vec<MemoryHolder>,
    buffer: BufferId,
}

struct ChargedPiece {
    bytes: Bytes,
    _charge: Arc<StreamCharge>,
}

impl AsRef<[u8]> for ChargedPiece {
    fn as_ref(&self) -> &[u8] {
        &self.bytes
    }
}

impl StreamCharge {
    /// The same stream. The charge lasts as long as it does, or any of its pieces.
    pub(crate) fn attach_to(self, mut pieces: Receiver<io::Result<Bytes>>) -> Receiver<io::Result<Bytes>> {
        let (sender, charged) = mpsc::channel(1);
        let charge = Arc::new(self);
        tasks::spawn(async move {
            while let Ok(room) = sender.reserve().await {
                tokio::select! {
                    () = sender.closed() => return,
                    piece = pieces.recv() => {
                        let Some(piece) = piece else { return };
                        room.send(piece.map(|bytes| Bytes::from_owner(ChargedPiece { bytes, _charge: charge.clone() })));
                    }
                }
            }
        });
        charged
    }
}

impl Drop for StreamCharge {
    fn drop(&mut self) {
        let mut ledger = self.memory.0.lock();
        self.holders.iter().for_each(|holder| ledger.release(holder, self.buffer));
    }
}

impl MemoryCharge {
    /// Also counts the form in which the body is sent. The charge lasts as long as the returned bytes.
    pub(crate) fn attach_to(mut self, encoded: Bytes) -> Bytes {
        self.holders.iter().for_each(|holder| self.memory.0.lock().add(holder, BufferId::of(&encoded)));
        self.encoded = Some(encoded);
        Bytes::from_owner(self)
    }
}

impl AsRef<[u8]> for MemoryCharge {
    fn as_ref(&self) -> &[u8] {
        self.encoded.as_ref().unwrap_or(&self.body.plain)
    }
}

impl Drop for MemoryCharge {
    fn drop(&mut self) {
        let mut ledger = self.memory.0.lock();
        for buffer in self.encoded.iter().chain([&self.body.plain]) {
            self.holders.iter().for_each(|holder| ledger.release(holder, BufferId::of(buffer)));
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn body(content: Vec<u8>) -> SharedBody {
        SharedBody::new("text/plain".into(), false, content)
    }

    fn client(host: u8, port: u16) -> Vec<MemoryHolder> {
        let address = SocketAddr::from(([10, 0, 0, host], port));
        vec![MemoryHolder::Address(Some(address.ip())), MemoryHolder::Connection(address)]
    }

    #[test]
    fn a_client_that_does_not_read_leaves_memory_for_others() {
        let memory = ResponseMemory::default();
        let sixteenth = || Arc::new(body(vec![0; MAX_BYTES / 16]));
        let hoard =
            |(host, port)| Vec::from_iter((0..20).map_while(|_| memory.charge(&sixteenth(), client(host, port))));
        let unread = [(1, 1), (1, 2), (1, 3), (2, 1), (3, 1), (4, 1), (5, 1)].map(hoard);
        assert_eq!(unread.each_ref().map(Vec::len), [8, 4, 0, 2, 1, 1, 0]);
        assert!(memory.charge(&unread[0][0].body, client(5, 1)).is_some(), "it needs no more memory");
        drop(unread);
        let ledger = memory.0.lock();
        assert!(ledger.accounts.is_empty() && ledger.by_length.is_empty());
    }

    #[tokio::test]
    async fn a_stream_waits_for_the_memory_that_another_holds_until_its_last_piece_is_gone() {
        let memory = ResponseMemory::default();
        let (sender, pieces) = mpsc::channel(1);
        let mut pieces = memory.charge_stream(MAX_BYTES, client(1, 1)).await.attach_to(pieces);
        sender.send(Ok(Bytes::from("piece"))).await.unwrap();
        drop(sender);
        let piece = pieces.recv().await;
        assert!(pieces.recv().await.is_none());
        let mut next = std::pin::pin!(memory.charge_stream(1, client(2, 1)));
        assert!(futures_util::FutureExt::now_or_never(&mut next).is_none());
        drop(piece);
        let _next = next.await;
        assert_eq!(memory.used_bytes(), 1);
    }

    #[test]
    fn streams_leave_memory_for_bodies() {
        let memory = ResponseMemory::default();
        let stream = |port| futures_util::FutureExt::now_or_never(memory.charge_stream(1 << 20, client(1, port)));
        let streams = Vec::from_iter((0..1000).map_while(stream));
        assert_eq!(streams.len(), 128);
        assert!(memory.charge(&Arc::new(body(vec![0; 1 << 20])), client(1, 1000)).is_some());
    }

    #[test]
    fn equal_bodies_are_shared_and_counted_once() {
        let memory = ResponseMemory::default();
        let send = |text: &str| memory.charge(&memory.share(body(text.into())), client(1, 1)).unwrap();
        let [first, second, other] = ["one", "one", "two"].map(send);
        assert!(Arc::ptr_eq(&first.body, &second.body) && other.body.plain == "two");
        drop(first);
        assert_eq!(memory.used_bytes(), 6);
        let indented = second.attach_to("  one".into());
        assert_eq!((&*indented, memory.used_bytes()), (b"  one".as_slice(), 11));
        drop(indented);
        assert_eq!(memory.used_bytes(), 3);
    }
}
