//! Faults of a simulated path that let some TCP traffic pass.

use std::{
    cell::RefCell,
    collections::BTreeMap,
    io,
    net::{IpAddr, SocketAddr},
    task::{Context, Poll},
    time::Duration,
};

use tokio::time::{Instant, sleep_until};

/// The largest write that passes a path with a wrong MTU.
const SMALL_PACKET_BYTES: usize = 1400;
/// The most that one read gets from a narrow path, and that one write gives to a shared uplink.
pub(super) const BURST_BYTES: usize = 4096;

/// A fault in one direction.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum PathFault {
    /// A connection stands still from its first large write.
    WrongMtu,
    /// Each connection carries this many bytes a second.
    Narrow(u32),
    /// All such paths of a sender share this many bytes a second. A write waits for its turn, as at a full socket.
    SharedUplink(u32),
    /// Packets to this port are dropped. Those from it pass.
    ClosedPort(u16),
    /// The connections that exist stand still. New ones work.
    LostState,
}

/// One direction of a connection.
#[derive(Default)]
struct StreamState {
    is_stuck: bool,
    next_read: Option<Instant>,
    next_write: Option<Instant>,
}

thread_local! {
    /// The time until which the shared uplink of each sender is busy.
    static UPLINKS: RefCell<BTreeMap<IpAddr, Instant>> = const { RefCell::new(BTreeMap::new()) };
    static FAULTS: RefCell<BTreeMap<(IpAddr, IpAddr), PathFault>> = const { RefCell::new(BTreeMap::new()) };
    static STREAMS: RefCell<BTreeMap<(SocketAddr, SocketAddr), StreamState>> = const { RefCell::new(BTreeMap::new()) };
}

/// Sets the faults of all paths, by sender and receiver.
pub fn set_faults(faults: BTreeMap<(IpAddr, IpAddr), PathFault>) {
    FAULTS.set(faults);
    STREAMS.with_borrow_mut(|streams| {
        for ((from, to), stream) in streams {
            stream.is_stuck |= fault_of(*from, *to) == Some(PathFault::LostState);
        }
    });
}

pub(super) fn is_port_closed(from: SocketAddr, to: SocketAddr) -> bool {
    fault_of(from, to) == Some(PathFault::ClosedPort(to.port()))
}

/// Whether a write is dropped. A stream that has lost one is reset once the fault has ended.
pub(super) fn is_write_dropped(from: SocketAddr, to: SocketAddr, length: usize) -> io::Result<bool> {
    let fault = fault_of(from, to);
    let is_stuck = with_stream(from, to, |stream| {
        stream.is_stuck |=
            is_port_closed(from, to) || fault == Some(PathFault::WrongMtu) && length > SMALL_PACKET_BYTES;
        stream.is_stuck
    });
    if is_stuck && fault.is_none() { Err(io::ErrorKind::ConnectionReset.into()) } else { Ok(is_stuck) }
}

/// Waits until a stream may be read. Returns the rate of its path, if that is narrow.
pub(super) fn poll_readable(from: SocketAddr, to: SocketAddr, context: &Context<'_>) -> Poll<Option<u32>> {
    let Some(PathFault::Narrow(rate)) = fault_of(from, to) else { return Poll::Ready(None) };
    poll_time(with_stream(from, to, |stream| stream.next_read), context).map(|()| Some(rate))
}

/// Waits until a stream may be written. Returns the rate of its uplink, if that is shared.
pub(super) fn poll_writable(from: SocketAddr, to: SocketAddr, context: &Context<'_>) -> Poll<Option<u32>> {
    let Some(PathFault::SharedUplink(rate)) = fault_of(from, to) else { return Poll::Ready(None) };
    poll_time(with_stream(from, to, |stream| stream.next_write), context).map(|()| Some(rate))
}

fn poll_time(time: Option<Instant>, context: &Context<'_>) -> Poll<()> {
    let Some(time) = time.filter(|time| *time > Instant::now()) else { return Poll::Ready(()) };
    let waiting = context.waker().clone();
    tokio::spawn(async move {
        sleep_until(time).await;
        waiting.wake();
    });
    Poll::Pending
}

/// Delays the next write until the uplink has carried `length` bytes, after all that it has already.
pub(super) fn charge_write(from: SocketAddr, to: SocketAddr, length: usize, rate: u32) {
    let now = Instant::now();
    let carried = UPLINKS.with_borrow_mut(|uplinks| {
        let busy_until = uplinks.entry(from.ip()).or_insert(now);
        *busy_until = now.max(*busy_until) + Duration::from_secs(length as u64) / rate;
        *busy_until
    });
    with_stream(from, to, |stream| stream.next_write = Some(carried));
}

/// Delays the next read by the time that `length` bytes take at that rate.
pub(super) fn charge_read(from: SocketAddr, to: SocketAddr, length: usize, rate: u32) {
    with_stream(from, to, |stream| stream.next_read = Some(Instant::now() + Duration::from_secs(length as u64) / rate));
}

fn fault_of(from: SocketAddr, to: SocketAddr) -> Option<PathFault> {
    FAULTS.with_borrow(|faults| faults.get(&(from.ip(), to.ip())).copied())
}

fn with_stream<T>(from: SocketAddr, to: SocketAddr, change: impl FnOnce(&mut StreamState) -> T) -> T {
    STREAMS.with_borrow_mut(|streams| change(streams.entry((from, to)).or_default()))
}
