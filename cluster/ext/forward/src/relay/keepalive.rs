//! Finds hosts that no longer respond.
//!
//! TCP keepalive finds them on an idle connection. While bytes are not acknowledged it rests, and the system repeats them
//! for a quarter of an hour, so relays look for that themselves. `TCP_USER_TIMEOUT` would also end connections whose
//! receiver responds but does not read.
//!
//! Short connections are spared the system calls: the forward's maintenance triggers them for those that it finds open.

use std::{
    io,
    sync::atomic::{AtomicBool, Ordering},
    task::Waker,
    time::{Duration, Instant},
};

use parking_lot::Mutex;
use socket2::{Socket, TcpKeepalive};
use usher_platform::{net::unanswered_time, optional_call::SO_KEEPALIVE};

/// Time without traffic after which the system checks whether the other host is still there, the time between its
/// attempts, and their number.
const KEEPALIVE_TIME: Duration = Duration::from_secs(60);
const KEEPALIVE_INTERVAL: Duration = Duration::from_secs(15);
const KEEPALIVE_PROBES: u32 = 6;
/// Time after which a host that does not respond counts as gone.
const MAX_SILENCE: Duration = KEEPALIVE_TIME.saturating_add(KEEPALIVE_INTERVAL.saturating_mul(KEEPALIVE_PROBES));

/// A listener passes the option on to the connections that it accepts. A failure must not end a connection: macOS refuses TCP
/// options once the peer has closed, while its bytes may still wait to be read.
pub(super) fn enable_keepalive(socket: &Socket) {
    let keepalive = TcpKeepalive::new().with_time(KEEPALIVE_TIME).with_interval(KEEPALIVE_INTERVAL);
    // Older versions of Windows have a fixed number of attempts.
    let with_retries = socket.set_tcp_keepalive(&keepalive.clone().with_retries(KEEPALIVE_PROBES));
    SO_KEEPALIVE.best_effort(with_retries.or_else(|_| socket.set_tcp_keepalive(&keepalive)));
}

/// Fails if the host at the other end is gone.
pub(super) fn check_host(socket: &Socket) -> io::Result<()> {
    match unanswered_time(socket) {
        Some(time) if time >= MAX_SILENCE => Err(io::ErrorKind::TimedOut.into()),
        _ => Ok(()),
    }
}

/// Whether the connection is over in both directions, such as after a reset in response to a keepalive probe.
pub(super) fn is_closed(socket: &Socket) -> bool {
    socket.peer_addr().is_err()
}

/// Fails if the other end has broken off before the end of its bytes. After that end, a reset is `BrokenPipe`.
pub(super) fn check_not_reset(socket: &Socket) -> io::Result<()> {
    socket.take_error()?.filter(|error| error.kind() != io::ErrorKind::BrokenPipe).map_or(Ok(()), Err)
}

/// Tells a relay from time to time to look after its hosts. It is a fraction of the size of a timer.
#[derive(Debug, Default)]
pub(crate) struct KeepaliveTrigger {
    /// The task of the relay, and the time of its next turn.
    relay: Mutex<Option<(Waker, Instant)>>,
    is_due: AtomicBool,
}

impl KeepaliveTrigger {
    /// Sets the task of the relay.
    pub(super) fn arm(&self, relay: &Waker) {
        *self.relay.lock() = Some((relay.clone(), Instant::now()));
    }

    /// Does nothing unless it is armed, and at most once in [`KEEPALIVE_INTERVAL`].
    pub(crate) fn fire(&self, now: Instant) {
        if let Some((relay, next)) = self.relay.lock().as_mut().filter(|(_, next)| *next <= now) {
            *next = now + KEEPALIVE_INTERVAL;
            self.is_due.store(true, Ordering::Release);
            relay.wake_by_ref();
        }
    }

    /// Whether it has fired since the last call.
    pub(super) fn take_due(&self) -> bool {
        self.is_due.load(Ordering::Relaxed) && self.is_due.swap(false, Ordering::Acquire)
    }
}
