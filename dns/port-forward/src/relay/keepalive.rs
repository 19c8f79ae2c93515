//! TCP keepalive, which finds hosts that no longer respond.
//!
//! It takes three system calls for a connection to an instance. Short connections are spared them: the forward's
//! maintenance triggers them for the connections that it finds open.

use std::{
    io,
    sync::atomic::{AtomicBool, Ordering},
    task::Waker,
    time::Duration,
};

use parking_lot::Mutex;
use socket2::{SockRef, TcpKeepalive};

/// Time without traffic after which the system checks whether the other host is still there, and the time between its
/// attempts.
const KEEPALIVE_TIME: Duration = Duration::from_secs(60);
const KEEPALIVE_INTERVAL: Duration = Duration::from_secs(15);

/// A listener passes the option on to the connections that it accepts.
pub(super) fn enable_keepalive(socket: SockRef<'_>) -> io::Result<()> {
    socket.set_tcp_keepalive(&TcpKeepalive::new().with_time(KEEPALIVE_TIME).with_interval(KEEPALIVE_INTERVAL))
}

/// Tells a relay once to enable keepalive. It is a fifth of the size of a timer.
#[derive(Debug, Default)]
pub(crate) struct KeepaliveTrigger {
    relay: Mutex<Option<Waker>>,
    is_due: AtomicBool,
}

impl KeepaliveTrigger {
    /// Sets the task of the relay.
    pub(super) fn arm(&self, relay: &Waker) {
        *self.relay.lock() = Some(relay.clone());
    }

    /// Does nothing unless it is armed.
    pub(crate) fn fire(&self) {
        if let Some(relay) = self.relay.lock().take() {
            self.is_due.store(true, Ordering::Release);
            relay.wake();
        }
    }

    /// Whether it has fired since the last call.
    pub(super) fn take_due(&self) -> bool {
        self.is_due.load(Ordering::Relaxed) && self.is_due.swap(false, Ordering::Acquire)
    }
}
