//! Opens a subscription at a server. One that does not respond in time may only be busy, as all are while the agents of a
//! lost server arrive. So its request stays open while the next server is asked, and the first response counts.

use std::{net::SocketAddr, sync::Arc};

use futures_util::{
    FutureExt, StreamExt,
    future::BoxFuture,
    stream::{BoxStream, FuturesUnordered},
};
use tokio::time::{Instant, sleep, timeout};
use usher_catalog::{acl::Secret, proposal::ClusterError};

use super::{SubscriptionContext, SubscriptionKey, SubscriptionUpdate, write_history::HistoryWrites};

/// A subscription to which a server has responded.
pub(super) struct OpenSubscription {
    pub(super) server: SocketAddr,
    pub(super) first: SubscriptionUpdate,
    pub(super) updates: BoxStream<'static, Result<SubscriptionUpdate, ClusterError>>,
    /// This agent's writes when it made the request.
    pub(super) begun: HistoryWrites,
    /// Completes when the subscriber's tokens differ from those of the request.
    pub(super) token_change: BoxFuture<'static, ()>,
    /// The tokens for which a relay sends the data.
    pub(super) relay_tokens: Vec<Secret>,
    /// Whether the request was overdue.
    pub(super) is_late: bool,
}

/// The requests for one subscription.
pub(super) struct SubscriptionOpener {
    context: Arc<SubscriptionContext>,
    key: SubscriptionKey,
    /// Requests that have passed their time limit. Each stays for as long again.
    overdue: FuturesUnordered<BoxFuture<'static, Option<OpenSubscription>>>,
}

impl SubscriptionOpener {
    pub(super) fn new(context: Arc<SubscriptionContext>, key: SubscriptionKey) -> Self {
        Self { context, key, overdue: FuturesUnordered::new() }
    }

    /// Asks `server`. The response may be the late one of another server, but an error is that of this one.
    pub(super) async fn open(&mut self, server: SocketAddr) -> Result<OpenSubscription, ClusterError> {
        let context = Arc::clone(&self.context);
        let limit = context.servers.timeouts.first_update;
        let begun = context.writes.current();
        let mut request = subscribe_until_gone(Arc::clone(&context), server, self.key.clone(), begun).boxed();
        tokio::select! {
            biased;
            result = &mut request => return result.inspect(|_| self.overdue.clear()),
            open = self.late_response() => return Ok(open),
            () = sleep(limit) => {}
        }
        let log_failure = move |error: &ClusterError| {
            tracing::debug!(target: "agent.client", %server, %error, "an overdue subscription failed");
        };
        self.overdue.push(Box::pin(async move {
            tokio::select! {
                biased;
                () = context.writes.wait_for_next(begun) => None,
                result = timeout(limit, request) => result.ok()?.inspect_err(log_failure).ok(),
            }
        }));
        Err(ClusterError::deadline(server))
    }

    /// Whether a request that was made `at` that time may still get a response.
    pub(super) fn awaits_response(&self, at: Instant) -> bool {
        !self.overdue.is_empty() && at.elapsed() < 2 * self.context.servers.timeouts.first_update
    }

    /// Waits for a response to an overdue request, and cancels the others. Cancel safe.
    pub(super) async fn late_response(&mut self) -> OpenSubscription {
        while let Some(response) = self.overdue.next().await {
            if let Some(open) = response {
                self.overdue.clear();
                return OpenSubscription { is_late: true, ..open };
            }
        }
        std::future::pending().await
    }
}

/// Fails as soon as the server is gone, which leaves a waiting query time for the next one.
async fn subscribe_until_gone(
    context: Arc<SubscriptionContext>,
    server: SocketAddr,
    key: SubscriptionKey,
    begun: HistoryWrites,
) -> Result<OpenSubscription, ClusterError> {
    tokio::select! {
        biased;
        () = context.servers.wait_until_gone(server) => Err(ClusterError::lost(server, "the server is gone")),
        result = subscribe(&context, server, key, begun) => result,
    }
}

async fn subscribe(
    context: &SubscriptionContext,
    server: SocketAddr,
    key: SubscriptionKey,
    begun: HistoryWrites,
) -> Result<OpenSubscription, ClusterError> {
    let upstream = &context.servers.upstream;
    // Before the tokens are read for the request, so that no change is missed.
    let token_change = upstream.next_token_change(&key);
    let relay_tokens = upstream.relay_tokens();
    let held = context.catalog.held_service(&key);
    let mut updates = upstream.subscribe(server, key, held).await?;
    let first = updates.next().await.ok_or_else(|| ClusterError::lost(server, "no update"))??;
    Ok(OpenSubscription { server, first, updates, begun, token_change, relay_tokens, is_late: false })
}
