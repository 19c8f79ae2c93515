//! Sends the probes of [`super::loop_detection`] when they are due.

use std::{sync::Arc, time::Duration};

use tokio::{
    task::JoinSet,
    time::{Instant, sleep_until},
};
use usher_dns_core::client::DnsTransport;

use super::{Inner, exchange, loop_detection, upstream_query::UpstreamQuery};

/// Maximum time to wait for a probe's reply, whatever `recursor_timeout`. A query in a loop returns much earlier.
const MAX_WAIT: Duration = Duration::from_secs(5);

/// Sends probes until the recursors are dropped.
pub(super) async fn run(inner: Arc<Inner>) {
    let ending = inner.ending.clone();
    tokio::select! {
        () = probe_when_due(&inner) => {}
        () = ending.cancelled() => {}
    }
}

async fn probe_when_due(inner: &Arc<Inner>) {
    loop {
        let due: Vec<Option<Instant>> =
            inner.upstreams.iter().map(|upstream| upstream.loop_detector.lock().next_probe()).collect();
        let now = Instant::now();
        let mut probes = JoinSet::new();
        for (at, _) in due.iter().enumerate().filter(|(_, due)| due.is_some_and(|due| due <= now)) {
            probes.spawn(send_probe(inner.clone(), at));
        }
        if !probes.is_empty() {
            while probes.join_next().await.is_some() {}
            continue;
        }
        let next = due.into_iter().flatten().min();
        let next_due = async {
            match next {
                Some(next) => sleep_until(next).await,
                None => std::future::pending().await,
            }
        };
        tokio::select! {
            () = next_due => {}
            () = inner.due.notified() => {}
        }
    }
}

async fn send_probe(inner: Arc<Inner>, at: usize) {
    let Some(upstream) = inner.upstreams.get(at) else { return };
    let token = rand::random();
    upstream.loop_detector.lock().on_probe_sent(token, Instant::now());
    let query = UpstreamQuery::for_probe(&loop_detection::probe_name(token, &upstream.domain)).message;
    let wait = inner.settings.timeout.min(MAX_WAIT);
    let recursor = upstream.server.address;
    let result = exchange::exchange_messages(recursor, &query, DnsTransport::Udp, wait).await;
    upstream.server.record_probe(result.is_ok());
    if let Err(error) = result {
        tracing::debug!(%recursor, %error, "no reply to the probe whether this recursor forwards to this agent");
    }
    if upstream.loop_detector.lock().on_probe_ended() {
        tracing::info!(%recursor, "recursor no longer forwards queries back to this agent");
    }
}

#[cfg(test)]
mod tests {
    use std::{net::Ipv4Addr, sync::Arc};

    use parking_lot::Mutex;
    use tokio::{net::UdpSocket, runtime::Handle};
    use tokio_util::sync::CancellationToken;
    use usher_dns_core::{lookup::LookupFailure, policy::DnsPolicy};

    use super::*;
    use crate::recurse::Recursors;

    const SECOND: Duration = Duration::from_secs(1);

    /// A fake recursor forwards to this agent. The virtual clock triggers the probes.
    #[tokio::test(start_paused = true)]
    async fn a_recursor_is_left_out_while_it_loops() {
        let upstream = UdpSocket::bind((Ipv4Addr::LOCALHOST, 0)).await.unwrap();
        let policy = DnsPolicy { recursors: vec![upstream.local_addr().unwrap()], ..DnsPolicy::default() };
        let ending = CancellationToken::new();
        let recursors = Arc::new(Recursors::new(&policy, &ending, Handle::current()));
        let (probes, loops) = (Arc::new(Mutex::new(0)), Arc::new(Mutex::new(true)));
        let (forwarder, probe_counter, is_looping) = (recursors.clone(), probes.clone(), loops.clone());
        tokio::spawn(async move {
            let mut packet = [0; 512];
            while let Ok((length, from)) = upstream.recv_from(&mut packet).await {
                *probe_counter.lock() += 1;
                let packet = packet.get_mut(..length).unwrap();
                if *is_looping.lock() {
                    let reply = forwarder.forward(packet, DnsTransport::Udp).await;
                    assert_eq!(reply, Err(LookupFailure::LOOP_PROBE));
                }
                packet[2] |= 0x80;
                upstream.send_to(packet, from).await.unwrap();
            }
        });
        let wait_seconds = |seconds: u32| async move { tokio::time::sleep(SECOND * seconds).await };
        assert_eq!(recursors.inner.upstreams_in_order(&[]).len(), 1);
        recursors.start_loop_probes();
        wait_seconds(1).await;
        assert_eq!((recursors.inner.upstreams_in_order(&[]).len(), *probes.lock()), (0, 1));
        wait_seconds(28).await;
        assert_eq!((recursors.inner.upstreams_in_order(&[]).len(), *probes.lock()), (0, 1), "not before its time");
        wait_seconds(2).await;
        assert_eq!((recursors.inner.upstreams_in_order(&[]).len(), *probes.lock()), (0, 2), "it still does");
        *loops.lock() = false;
        wait_seconds(31).await;
        assert_eq!((recursors.inner.upstreams_in_order(&[]).len(), *probes.lock()), (1, 3), "taken back");
        wait_seconds(600).await;
        assert_eq!(*probes.lock(), 3, "and left alone");
        ending.cancel();
    }
}
