//! Opens a subscription at a server. One that stays silent may only be busy, as all are while the agents of a lost server
//! arrive. So its request stays open while the next server is asked, and the first server that accepts gets all the time
//! that its update takes.

use std::{net::SocketAddr, sync::Arc};

use futures_util::{
    FutureExt,
    future::{BoxFuture, select_all},
    stream::BoxStream,
};
use tokio::time::{Instant, timeout};
use usher_catalog::{acl::Secret, proposal::ClusterError};

use super::{SubscriptionContext, SubscriptionKey, SubscriptionUpdate, write_history::HistoryWrites};

/// A subscription that a server has accepted.
pub(super) struct OpenSubscription {
    pub(super) server: SocketAddr,
    pub(super) updates: BoxStream<'static, Result<SubscriptionUpdate, ClusterError>>,
    /// This agent's writes when it made the request.
    pub(super) begun: HistoryWrites,
    /// Completes when the subscriber's tokens differ from those of the request.
    pub(super) token_change: BoxFuture<'static, ()>,
    /// The tokens for which a relay sends the data.
    pub(super) relay_tokens: Vec<Secret>,
}

/// The requests for one subscription.
pub(super) struct SubscriptionOpener {
    context: Arc<SubscriptionContext>,
    key: SubscriptionKey,
    /// Those without a response, one for each server at most.
    requests: Vec<(SocketAddr, BoxFuture<'static, Result<OpenSubscription, ClusterError>>)>,
}

impl SubscriptionOpener {
    pub(super) fn new(context: Arc<SubscriptionContext>, key: SubscriptionKey) -> Self {
        Self { context, key, requests: Vec::new() }
    }

    /// Asks `server`, unless it has the request already. Another server may accept first, but an error is that of this one.
    pub(super) async fn open(&mut self, server: SocketAddr) -> Result<OpenSubscription, ClusterError> {
        if !self.requests.iter().any(|(asked, _)| *asked == server) {
            let begun = self.context.writes.current();
            let request = subscribe_until_gone(Arc::clone(&self.context), server, self.key.clone(), begun);
            self.requests.push((server, request.boxed()));
        }
        let limit = self.context.servers.timeouts.response;
        let response = async {
            loop {
                let (responder, result) = self.next_response().await;
                if result.is_ok() || responder == server {
                    return result;
                }
            }
        };
        timeout(limit, response).await.unwrap_or_else(|_| Err(ClusterError::deadline(server)))
    }

    /// Whether a request is open, and the servers' silence `since` then is too short to prove an outage.
    pub(super) fn may_still_succeed(&self, since: Instant) -> bool {
        !self.requests.is_empty() && since.elapsed() < 2 * self.context.servers.timeouts.response
    }

    /// Waits until a server accepts an earlier request. Cancel safe.
    pub(super) async fn late_response(&mut self) -> OpenSubscription {
        loop {
            if let (_, Ok(open)) = self.next_response().await {
                return open;
            }
        }
    }

    /// Waits for the next response. If a server accepts, the other requests are cancelled. Cancel safe.
    async fn next_response(&mut self) -> (SocketAddr, Result<OpenSubscription, ClusterError>) {
        if self.requests.is_empty() {
            return std::future::pending().await;
        }
        let (result, position, _) = select_all(self.requests.iter_mut().map(|(_, request)| request)).await;
        let (server, _) = self.requests.swap_remove(position);
        match &result {
            Ok(_) => self.requests = Vec::new(),
            Err(error) => tracing::debug!(target: "agent.client", %server, %error, "a request to subscribe failed"),
        }
        (server, result)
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
    let updates = upstream.subscribe(server, key, held).await?;
    Ok(OpenSubscription { server, updates, begun, token_change, relay_tokens })
}
