//! Moves bytes between a client and an instance until both have ended. One future serves both directions.
//!
//! ```text
//!   little at a time:  recv ─► buffer of the thread ─► send        what the receiver does not take is kept
//!   much at a time:    splice ─► pipe ─► splice                    the bytes stay in the kernel
//! ```
//!
//! A connection that is idle has neither buffer nor pipe.

mod direction;
mod listener;
mod pipe;
mod socket;

use std::{
    future::poll_fn,
    io,
    sync::atomic::{AtomicU64, Ordering},
    task::Poll,
};

pub(crate) use self::{
    listener::ClientListener,
    pipe::set_max_pipes,
    socket::{RelaySocket, set_tcp_options},
};

use self::direction::Direction;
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
        self.to_instance.fetch_add(traffic.to_instance, Ordering::Relaxed);
        self.to_client.fetch_add(traffic.to_client, Ordering::Relaxed);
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
pub(crate) async fn relay(
    client: &mut RelaySocket,
    instance: &mut RelaySocket,
    header: Vec<u8>,
    counter: &TrafficCounter,
) -> io::Result<()> {
    let (mut to_instance, mut to_client) = (Direction::starting_with(header), Direction::default());
    let mut is_client_first = false;
    poll_fn(|cx| {
        // In turns, because a busy direction can use up the task's share of the thread.
        is_client_first = !is_client_first;
        let polled = if is_client_first {
            [to_instance.poll(cx, client, instance)?, to_client.poll(cx, instance, client)?]
        } else {
            [to_client.poll(cx, instance, client)?, to_instance.poll(cx, client, instance)?]
        };
        counter.to_instance.store(to_instance.bytes(), Ordering::Relaxed);
        counter.to_client.store(to_client.bytes(), Ordering::Relaxed);
        if polled.iter().all(Poll::is_ready) { Poll::Ready(Ok::<_, io::Error>(())) } else { Poll::Pending }
    })
    .await?;
    if !to_instance.is_broken() && !to_client.is_broken() {
        client.close_gracefully();
        instance.close_gracefully();
    }
    Ok(())
}
