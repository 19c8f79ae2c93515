//! Queries in flight, each sent once: callers with the same query wait for the reply to the first.
//!
//! This also limits the cost of a loop. A query that a recursor sends back to us is found in flight, and waits for
//! itself until the first one times out. It is not sent again, so there is no query storm.

use std::{collections::HashMap, sync::Arc};

use parking_lot::Mutex;
use tokio::sync::watch;
use usher_dns_core::client::DnsTransport;

use super::upstream_query::UpstreamQuery;

/// A reply shared by all waiting callers; `None` if there is none.
pub(super) type SharedReply = Option<Arc<[u8]>>;

type InflightKey = (Box<[u8]>, DnsTransport);

/// All queries in flight.
#[derive(Default)]
pub(super) struct InflightQueries(Mutex<HashMap<InflightKey, watch::Receiver<Option<SharedReply>>>>);

/// Owned by the task that sends the query. If it is dropped, the waiting callers get no reply.
pub(super) struct InflightGuard {
    inflight: Arc<InflightQueries>,
    key: InflightKey,
    reply: watch::Sender<Option<SharedReply>>,
}

/// Waits for the reply of a query in flight.
pub(super) struct InflightWaiter(watch::Receiver<Option<SharedReply>>);

impl InflightQueries {
    /// Joins the query if it is in flight, else calls `start`, which has to send it.
    pub(super) fn join(
        self: &Arc<Self>,
        query: &UpstreamQuery,
        transport: DnsTransport,
        start: impl FnOnce(InflightGuard),
    ) -> InflightWaiter {
        let key = (query.inflight_key(), transport);
        let mut queries = self.0.lock();
        if let Some(receiver) = queries.get(&key) {
            return InflightWaiter(receiver.clone());
        }
        let (sender, receiver) = watch::channel(None);
        queries.insert(key.clone(), receiver.clone());
        drop(queries);
        start(InflightGuard { inflight: self.clone(), key, reply: sender });
        InflightWaiter(receiver)
    }
}

impl InflightGuard {
    /// Gives the reply to all waiting callers.
    pub(super) fn complete(self, reply: SharedReply) {
        self.reply.send_replace(Some(reply));
    }
}

impl Drop for InflightGuard {
    fn drop(&mut self) {
        self.inflight.0.lock().remove(&self.key);
    }
}

impl InflightWaiter {
    /// Waits for the reply.
    pub(super) async fn reply(mut self) -> SharedReply {
        let reply = self.0.wait_for(Option::is_some).await.ok()?;
        reply.as_ref()?.clone()
    }
}

#[cfg(test)]
mod tests {
    use usher_dns_core::wire::rtype;

    use super::*;

    fn query(name: &[u8]) -> UpstreamQuery {
        UpstreamQuery::for_host(name, rtype::A)
    }

    #[tokio::test]
    async fn equal_queries_are_sent_once() {
        let inflight = Arc::new(InflightQueries::default());
        let mut guard = None;
        let first = inflight.join(&query(b"\x03www"), DnsTransport::Udp, |new_guard| guard = Some(new_guard));
        let must_not_start = |_| panic!("it is under way");
        let second = inflight.join(&query(b"\x03WWW"), DnsTransport::Udp, must_not_start);
        let mut others = Vec::new();
        inflight.join(&query(b"\x03www"), DnsTransport::Tcp, |new_guard| others.push(new_guard));
        inflight.join(&query(b"\x03ftp"), DnsTransport::Udp, |new_guard| others.push(new_guard));
        assert_eq!(others.len(), 2, "another transport, another name");
        guard.take().unwrap().complete(Some(Arc::from(&b"reply"[..])));
        assert_eq!(first.reply().await.as_deref(), Some(&b"reply"[..]));
        assert_eq!(second.reply().await.as_deref(), Some(&b"reply"[..]));
        let third = inflight.join(&query(b"\x03www"), DnsTransport::Udp, |new_guard| guard = Some(new_guard));
        drop(guard);
        assert_eq!(third.reply().await, None, "given up");
    }
}
