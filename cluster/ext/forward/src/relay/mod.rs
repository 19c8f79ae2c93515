//! Moves bytes between a client and an instance until both have ended. One future serves both directions.
//!
//! ```text
//!   little at a time:  recv ─► buffer of the thread ─► send        what the receiver does not take is kept
//!   much at a time:    splice ─► pipe ─► splice                    the bytes stay in the kernel
//! ```
//!
//! A connection that is idle has neither buffer nor pipe.
//!
//! A byte of TCP's urgent data is dropped. The ordinary bytes around it arrive.

mod direction;
mod keepalive;
mod listener;
mod pipe;
mod socket;

use std::{
    future::poll_fn,
    io,
    sync::atomic::{AtomicU64, Ordering},
    task::Poll,
};

use self::{
    direction::Direction,
    keepalive::{check_host, check_not_reset, enable_keepalive, is_closed},
};
pub(crate) use self::{
    keepalive::KeepaliveTrigger, listener::ClientListener, pipe::set_max_pipes, socket::RelaySocket,
};
use crate::Traffic;

/// The traffic of a connection so far. Its task alone changes it.
#[derive(Debug, Default)]
pub(crate) struct TrafficCounter {
    to_instance: AtomicU64,
    to_client: AtomicU64,
}

impl TrafficCounter {
    /// The traffic so far.
    pub(crate) fn get(&self) -> Traffic {
        let [to_instance, to_client] = [&self.to_instance, &self.to_client].map(|bytes| bytes.load(Ordering::Relaxed));
        Traffic { to_instance, to_client }
    }

    /// Counts more traffic.
    pub(crate) fn add(&self, traffic: Traffic) {
        for (counter, bytes) in [(&self.to_instance, traffic.to_instance), (&self.to_client, traffic.to_client)] {
            // With one writer it needs no locked instruction.
            counter.store(counter.load(Ordering::Relaxed) + bytes, Ordering::Relaxed);
        }
    }

    /// The traffic of a connection that has ended. From then on the counter is empty, so that nobody counts it twice.
    pub(crate) fn take(&self) -> Traffic {
        let [to_instance, to_client] =
            [&self.to_instance, &self.to_client].map(|bytes| bytes.swap(0, Ordering::Relaxed));
        Traffic { to_instance, to_client }
    }
}

/// Relays in both directions until both have ended. The end of one direction is passed on at once, so that a client can
/// end its request and still read the response. The instance gets `header` first, which does not count as traffic.
///
/// If a socket fails, both are reset when they are dropped: the other side must not take half a message for a whole one.
pub(crate) fn relay(
    client: &mut RelaySocket,
    instance: &mut RelaySocket,
    header: Vec<u8>,
    counter: &TrafficCounter,
    keepalive: &KeepaliveTrigger,
) -> impl Future<Output = io::Result<()>> {
    let mut to_instance = Direction::starting_with(header);
    let mut to_client = Direction::default();
    let mut is_armed = false;
    let mut has_keepalive = false;
    let mut is_client_first = false;
    poll_fn(move |cx| {
        if !std::mem::replace(&mut is_armed, true) {
            keepalive.arm(cx.waker());
        } else if keepalive.take_due() {
            if !std::mem::replace(&mut has_keepalive, true) {
                enable_keepalive(&instance.as_socket());
            }
            check_host(&client.as_socket())?;
            check_host(&instance.as_socket())?;
            // Nothing reads from a client that has ended its bytes, or whose instance hangs, so only this finds it gone.
            if to_instance.has_ended() && is_closed(&client.as_socket()) {
                // The instance has got all bytes, and may still read them.
                instance.close_gracefully();
                return Poll::Ready(Ok(()));
            }
            check_not_reset(&client.as_socket())?;
        }
        let mut is_over = true;
        // In turns, because a busy direction can use up the task's share of the thread.
        is_client_first = !is_client_first;
        for is_client in [is_client_first, !is_client_first] {
            let polled = if is_client {
                to_instance.poll(cx, client, instance, &to_client)
            } else {
                to_client.poll(cx, instance, client, &to_instance)
            };
            counter.add(Traffic { to_instance: to_instance.take_bytes(), to_client: to_client.take_bytes() });
            is_over &= polled?.is_ready();
        }
        if is_over && to_instance.has_ended() && to_client.has_ended() {
            client.close_gracefully();
            instance.close_gracefully();
        }
        if is_over { Poll::Ready(Ok(())) } else { Poll::Pending }
    })
}
