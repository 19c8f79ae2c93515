//! Limits the number of connections, in total and of one client, and decides which one is closed for a new one.
//!
//! Each connection stores its last use in a value of its own. It is read only when a connection has to be closed.

use std::{
    collections::HashMap,
    io,
    net::{IpAddr, Ipv6Addr},
    sync::{
        Arc,
        atomic::{AtomicU64, AtomicUsize, Ordering},
    },
    time::Duration,
};

use parking_lot::Mutex;
use tokio::{
    sync::oneshot,
    time::{Instant, timeout},
};

/// Timeout for an idle connection, an incomplete request, and responses not read by the client (RFC 7766 6.2.3 suggests
/// seconds).
pub(super) const IDLE: Duration = Duration::from_secs(10);
/// How long a server that shuts down waits for responses in progress.
pub(super) const DRAIN: Duration = Duration::from_secs(1);

/// Limits on connections and their buffers.
#[derive(Clone, Copy)]
pub(super) struct ConnectionLimits {
    total: usize,
    per_client: usize,
    /// Maximum number of bytes buffered for slow clients, over all connections.
    buffered_bytes: usize,
}

/// The limits in use. A host with many applications has many connections from 127.0.0.1, hence a thousand for one
/// client.
pub(super) const LIMITS: ConnectionLimits =
    ConnectionLimits { total: 8192, per_client: 1024, buffered_bytes: 64 << 20 };

/// Prefix length that identifies an IPv6 client, which may use all addresses of its network.
const IPV6_BITS: u32 = 64;
/// The bit of a connection's value that marks it as busy.
const BUSY: u64 = 1;

/// Keeps track of all connections.
pub(super) struct ConnectionLimiter {
    limits: ConnectionLimits,
    began: Instant,
    bytes: AtomicUsize,
    table: Mutex<ConnectionTable>,
}

#[derive(Default)]
struct ConnectionTable {
    connections: HashMap<u64, ConnectionEntry>,
    count_by_client: HashMap<IpAddr, usize>,
    last: u64,
    closed: bool,
}

struct ConnectionEntry {
    address: IpAddr,
    /// Time of the last use in milliseconds, shifted left by one; the lowest bit is [`BUSY`].
    last_use: Arc<AtomicU64>,
    eviction: oneshot::Sender<Eviction>,
}

/// Why a connection has to close.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Eviction {
    /// To make room for another one.
    MakeRoom,
    /// The server shuts down: answer the received requests first.
    Shutdown,
}

/// Counts as one connection until it is dropped.
pub(super) struct ConnectionPermit {
    limiter: Arc<ConnectionLimiter>,
    number: u64,
    last_use: Arc<AtomicU64>,
    pub(super) buffered: BufferedBytes,
    pub(super) eviction: oneshot::Receiver<Eviction>,
}

/// Counts bytes buffered for a slow client until it is dropped.
pub(super) struct BufferedBytes {
    limiter: Arc<ConnectionLimiter>,
    bytes: usize,
}

impl ConnectionLimiter {
    pub(super) fn new(limits: ConnectionLimits) -> Self {
        Self { limits, began: Instant::now(), bytes: AtomicUsize::new(0), table: Mutex::default() }
    }

    /// Admits a connection from `address`, closing an idle one if necessary. `None` if all are busy.
    pub(super) fn admit(self: &Arc<Self>, address: IpAddr) -> Option<ConnectionPermit> {
        let address = client_key(address);
        let mut table = self.table.lock();
        if table.closed {
            return None;
        }
        if table.count_by_client.get(&address).is_some_and(|count| *count >= self.limits.per_client) {
            table.evict_idlest(|entry| entry.address == address)?;
        } else if table.connections.len() >= self.limits.total {
            table.evict_idlest(|_| true)?;
        }
        let (eviction_sender, eviction) = oneshot::channel();
        let last_use = Arc::new(AtomicU64::new(self.idle_word(Instant::now())));
        table.last += 1;
        let number = table.last;
        table
            .connections
            .insert(number, ConnectionEntry { address, last_use: last_use.clone(), eviction: eviction_sender });
        *table.count_by_client.entry(address).or_default() += 1;
        drop(table);
        Some(ConnectionPermit {
            limiter: self.clone(),
            number,
            last_use,
            buffered: BufferedBytes { limiter: self.clone(), bytes: 0 },
            eviction,
        })
    }

    /// Asks all connections to finish, and admits no more.
    pub(super) fn close(&self) {
        let mut table = self.table.lock();
        table.closed = true;
        table.count_by_client.clear();
        for (_, entry) in table.connections.drain() {
            let _ = entry.eviction.send(Eviction::Shutdown);
        }
    }

    fn idle_word(&self, last: Instant) -> u64 {
        let since = last.saturating_duration_since(self.began).as_millis();
        u64::try_from(since).unwrap_or(u64::MAX >> 1) << 1
    }
}

impl ConnectionTable {
    /// Closes the connection that has been idle for longest, among those selected by `may`. `None` if there is none.
    fn evict_idlest(&mut self, may_evict: impl Fn(&ConnectionEntry) -> bool) -> Option<()> {
        let idle = self.connections.iter().filter(|(_, entry)| may_evict(entry)).filter_map(|(number, entry)| {
            let word = entry.last_use.load(Ordering::Relaxed);
            (word & BUSY == 0).then_some((word, *number))
        });
        let (_, number) = idle.min()?;
        let entry = self.remove(number)?;
        let _ = entry.eviction.send(Eviction::MakeRoom);
        Some(())
    }

    fn remove(&mut self, number: u64) -> Option<ConnectionEntry> {
        let entry = self.connections.remove(&number)?;
        if let Some(count) = self.count_by_client.get_mut(&entry.address) {
            *count -= 1;
            if *count == 0 {
                self.count_by_client.remove(&entry.address);
            }
        }
        Some(entry)
    }
}

impl ConnectionPermit {
    /// Stores the time of the last use, and whether the connection is busy.
    pub(super) fn set_last_use(&self, last: Instant, busy: bool) {
        let word = self.limiter.idle_word(last) | if busy { BUSY } else { 0 };
        self.last_use.store(word, Ordering::Relaxed);
    }

    /// Awaits `opening`. Fails after [`IDLE`], or if the connection has to close.
    pub(super) async fn await_handshake<T>(&mut self, opening: impl Future<Output = io::Result<T>>) -> io::Result<T> {
        tokio::select! {
            _ = &mut self.eviction => Err(io::ErrorKind::ConnectionAborted.into()),
            opened = timeout(IDLE, opening) => opened?,
        }
    }
}

impl BufferedBytes {
    /// Sets the number of buffered bytes. Returns false if the limit over all connections is exceeded.
    pub(super) fn set(&mut self, bytes: usize) -> bool {
        let previous = std::mem::replace(&mut self.bytes, bytes);
        // Most connections buffer nothing. They must not touch the shared counter.
        if bytes == previous {
            return true;
        }
        let all = &self.limiter.bytes;
        if bytes < previous {
            all.fetch_sub(previous - bytes, Ordering::Relaxed);
            return true;
        }
        let more = bytes - previous;
        all.fetch_add(more, Ordering::Relaxed) + more <= self.limiter.limits.buffered_bytes
    }

    /// A new counter, with no bytes yet, for the same limit.
    pub(super) fn another(&self) -> Self {
        Self { limiter: self.limiter.clone(), bytes: 0 }
    }
}

impl Drop for BufferedBytes {
    fn drop(&mut self) {
        self.set(0);
    }
}

impl Drop for ConnectionPermit {
    fn drop(&mut self) {
        self.limiter.table.lock().remove(self.number);
    }
}

/// Identifies the client: its IPv4 address, or its IPv6 network.
fn client_key(address: IpAddr) -> IpAddr {
    match address.to_canonical() {
        IpAddr::V4(address) => address.into(),
        IpAddr::V6(address) => Ipv6Addr::from_bits(address.to_bits() & (u128::MAX << (128 - IPV6_BITS))).into(),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn limiter_with(total: usize, per_client: usize) -> Arc<ConnectionLimiter> {
        Arc::new(ConnectionLimiter::new(ConnectionLimits { total, per_client, buffered_bytes: 100 }))
    }

    fn admit_from(limiter: &Arc<ConnectionLimiter>, address: &str) -> Option<ConnectionPermit> {
        limiter.admit(address.parse().unwrap())
    }

    fn eviction_of(permit: &mut ConnectionPermit) -> Option<Eviction> {
        permit.eviction.try_recv().ok()
    }

    #[test]
    fn the_longest_idle_connection_is_closed() {
        let limiter = limiter_with(3, 3);
        let began = limiter.began;
        let mut three = ["10.0.0.1", "10.0.0.2", "10.0.0.3"].map(|address| admit_from(&limiter, address).unwrap());
        for (permit, (seconds, busy)) in three.iter().zip([(1, true), (3, false), (2, false)]) {
            permit.set_last_use(began + Duration::from_secs(seconds), busy);
        }
        let four = admit_from(&limiter, "10.0.0.4").unwrap();
        four.set_last_use(began + Duration::from_secs(4), true);
        assert_eq!(three.each_mut().map(eviction_of), [None, None, Some(Eviction::MakeRoom)]);
        three[1].set_last_use(began + Duration::from_secs(3), true);
        assert!(admit_from(&limiter, "10.0.0.5").is_none(), "all are being answered");
        drop(four);
        assert!(admit_from(&limiter, "10.0.0.5").is_some(), "one left");
        drop(three);
        assert_eq!(limiter.table.lock().connections.len(), 0);
        assert!(limiter.table.lock().count_by_client.is_empty());
    }

    #[test]
    fn one_client_evicts_only_its_own_connections() {
        let limiter = limiter_with(10, 2);
        let mut other = admit_from(&limiter, "2001:db8:0:1::1").unwrap();
        let mut first = admit_from(&limiter, "2001:db8::1").unwrap();
        let mut second = admit_from(&limiter, "2001:db8::2").unwrap();
        first.set_last_use(limiter.began + Duration::from_secs(1), false);
        second.set_last_use(limiter.began + Duration::from_secs(2), false);
        let third = admit_from(&limiter, "2001:db8::3").unwrap();
        assert_eq!(
            (eviction_of(&mut other), eviction_of(&mut first), eviction_of(&mut second)),
            (None, Some(Eviction::MakeRoom), None)
        );
        second.set_last_use(limiter.began, true);
        third.set_last_use(limiter.began, true);
        assert!(admit_from(&limiter, "2001:db8::4").is_none());
        assert!(admit_from(&limiter, "2001:db8:0:1::1").is_some());
    }

    #[test]
    fn buffered_bytes_are_limited() {
        let limiter = limiter_with(2, 2);
        let mut one = admit_from(&limiter, "10.0.0.1").unwrap();
        let mut other = admit_from(&limiter, "10.0.0.1").unwrap();
        assert!(one.buffered.set(60) && other.buffered.set(40) && one.buffered.set(50) && other.buffered.set(50));
        assert!(!other.buffered.set(51));
        drop(other);
        assert!(one.buffered.set(40));
        let mut more = one.buffered.another();
        assert!(more.set(60) && !one.buffered.set(41));
    }

    #[test]
    fn close_evicts_all_and_admits_none() {
        let limiter = limiter_with(2, 2);
        let mut one = admit_from(&limiter, "10.0.0.1").unwrap();
        limiter.close();
        assert_eq!(eviction_of(&mut one), Some(Eviction::Shutdown));
        assert!(admit_from(&limiter, "10.0.0.1").is_none());
    }
}
