//! The client's RPCs for subscriptions: to servers of the datacenter itself, or to servers that relay another one's
//! catalog.

use std::{
    net::{IpAddr, Ipv4Addr, SocketAddr},
    sync::Arc,
    time::Duration,
};

use futures_util::{
    FutureExt, StreamExt,
    future::BoxFuture,
    stream::{self, BoxStream},
};
use tokio::sync::watch;
use usher_catalog::{acl::Secret, proposal::ClusterError};
use usher_model::ServiceName;

use super::{SubscriberTokens, SubscriptionKey, SubscriptionSnapshot, SubscriptionUpdate};
use crate::{
    ServerConnections, UpdateStream,
    message::{
        ApiRequest, ApiResponse, CONFIRMATION_DEADLINE, LeaderPresence, PROGRESS_HOLD, RpcRequest, RpcResponse,
        SubscribeRequest,
    },
};

/// Time limit for a response about the server's progress, beside the time that it waits for a change.
const PROGRESS_DEADLINE: Duration = Duration::from_secs(1);
/// A key with next to no data, for requests of which only the applied index and the leader matter.
pub(super) const PROBE_KEY: SubscriptionKey = SubscriptionKey::Address(IpAddr::V4(Ipv4Addr::UNSPECIFIED));

/// Requests subscription data from servers.
pub(crate) trait SubscriptionUpstream: Send + Sync + 'static {
    /// Subscribes to `key`, and returns once the server has accepted that. The stream has the current state, and an update
    /// for each change. An error is the last item. Instances that are `held` and unchanged are not transferred again.
    fn subscribe(
        &self,
        server: SocketAddr,
        key: SubscriptionKey,
        held: Option<SubscriptionSnapshot>,
    ) -> BoxFuture<'_, Result<BoxStream<'static, Result<SubscriptionUpdate, ClusterError>>, ClusterError>>;

    /// The state of `key` once log entry `at_least` is applied there.
    fn fetch(
        &self,
        server: SocketAddr,
        key: SubscriptionKey,
        at_least: u64,
        deadline: Duration,
    ) -> BoxFuture<'_, Result<SubscriptionUpdate, ClusterError>>;

    /// The result of [`RpcRequest::ConfirmService`].
    fn confirm_service(
        &self,
        server: SocketAddr,
        name: ServiceName,
        token: Secret,
    ) -> BoxFuture<'_, Result<SubscriptionUpdate, ClusterError>>;

    /// Whether the server has a leader.
    fn leader_presence(
        &self,
        server: SocketAddr,
        deadline: Duration,
    ) -> BoxFuture<'_, Result<LeaderPresence, ClusterError>>;

    /// The server's applied index, with next to no data. With `newer_than` the server responds once it has a later one or
    /// has lost its leader, if its version can wait for that.
    fn progress(
        &self,
        server: SocketAddr,
        newer_than: Option<u64>,
    ) -> BoxFuture<'_, Result<SubscriptionUpdate, ClusterError>>;

    /// Makes the next request to `server` fail if the path drops large packets.
    fn test_path(&self, _server: SocketAddr) {}

    /// Completes at the first change of the subscriber's tokens after this call.
    fn next_token_change(&self, _key: &SubscriptionKey) -> BoxFuture<'static, ()> {
        std::future::pending().boxed()
    }

    /// The tokens by which a relay chooses its copy; none without a relay.
    fn relay_tokens(&self) -> Vec<Secret> {
        Vec::new()
    }
}

/// A read that any server answers from its own state, with its leader contact in the header.
const LEADER_CONTACT_URI: &str = "/v1/catalog/service/-?stale";

/// Requests data by RPC.
pub(super) struct RpcUpstream {
    pub(super) connections: ServerConnections,
    /// The datacenter whose data the servers relay; `None` for their own.
    pub(super) relayed: Option<Arc<str>>,
    pub(super) tokens: SubscriberTokens,
    /// The cluster whose data is wanted; `None` for the catalog of another datacenter.
    pub(super) cluster_id: Option<watch::Receiver<Option<String>>>,
}

impl SubscriptionUpstream for RpcUpstream {
    fn subscribe(
        &self,
        server: SocketAddr,
        key: SubscriptionKey,
        held: Option<SubscriptionSnapshot>,
    ) -> BoxFuture<'_, Result<BoxStream<'static, Result<SubscriptionUpdate, ClusterError>>, ClusterError>> {
        let datacenter = self.relayed.as_deref().unwrap_or_default().to_owned();
        let request = SubscribeRequest {
            datacenter,
            tokens: self.tokens.for_key(&key),
            takes_changes: true,
            takes_acl_changes: key == SubscriptionKey::Access,
            waits_for_turn: true,
            held_checksum: held.as_ref().and_then(SubscriptionSnapshot::instance_checksum),
            held_digest: held.as_ref().and_then(SubscriptionSnapshot::instance_digest),
            cluster_id: self.cluster_id(),
            key,
        };
        let subscription = self.connections.subscribe(server, &request);
        async move { Ok(updates(subscription?.resuming(held).accepted().await?)) }.boxed()
    }

    fn fetch(
        &self,
        server: SocketAddr,
        key: SubscriptionKey,
        at_least: u64,
        deadline: Duration,
    ) -> BoxFuture<'_, Result<SubscriptionUpdate, ClusterError>> {
        let tokens = self.tokens.for_key(&key);
        let cluster_id = self.cluster_id();
        let request = match &self.relayed {
            None => RpcRequest::Fetch { key, at_least, consistent: false, tokens, newer_than: None, cluster_id },
            Some(datacenter) => RpcRequest::FetchRemote { datacenter: datacenter.to_string(), key, tokens },
        };
        self.request_update(server, request, deadline).boxed()
    }

    fn confirm_service(
        &self,
        server: SocketAddr,
        name: ServiceName,
        token: Secret,
    ) -> BoxFuture<'_, Result<SubscriptionUpdate, ClusterError>> {
        let request = RpcRequest::ConfirmService { name, token, cluster_id: self.cluster_id() };
        async move {
            // The read is forwarded if this fails, and only that shows whether the servers are out.
            match self.connections.call_aside(server, &request, CONFIRMATION_DEADLINE).await? {
                RpcResponse::View(update) => Ok(update),
                _ => Err(ClusterError::UnknownRequest),
            }
        }
        .boxed()
    }

    fn progress(
        &self,
        server: SocketAddr,
        newer_than: Option<u64>,
    ) -> BoxFuture<'_, Result<SubscriptionUpdate, ClusterError>> {
        if self.relayed.is_some() {
            return self.fetch(server, PROBE_KEY, 0, PROGRESS_DEADLINE);
        }
        let tokens = Vec::new();
        let cluster_id = self.cluster_id();
        let request =
            RpcRequest::Fetch { key: PROBE_KEY, at_least: 0, consistent: false, tokens, newer_than, cluster_id };
        let hold = newer_than.map_or(Duration::ZERO, |_| PROGRESS_HOLD);
        self.request_update(server, request, hold + PROGRESS_DEADLINE).boxed()
    }

    fn leader_presence(
        &self,
        server: SocketAddr,
        deadline: Duration,
    ) -> BoxFuture<'_, Result<LeaderPresence, ClusterError>> {
        async move {
            let update = self.fetch(server, PROBE_KEY, 0, deadline).await?;
            // A relay says how old the data is while that is not current. The oldest servers say nothing.
            if let Some(leader) = update.leader_presence().or(self.relayed.as_ref().map(|_| LeaderPresence::Present)) {
                return Ok(leader);
            }
            let request =
                ApiRequest { method: "GET".to_owned(), uri: LEADER_CONTACT_URI.to_owned(), ..ApiRequest::default() };
            match self.connections.call(server, &RpcRequest::api(request), deadline).await? {
                RpcResponse::Api(response) => Ok(leader_of(&response)),
                _ => Err(ClusterError::UnknownRequest),
            }
        }
        .boxed()
    }

    fn test_path(&self, server: SocketAddr) {
        self.connections.test_path(server);
    }

    fn next_token_change(&self, key: &SubscriptionKey) -> BoxFuture<'static, ()> {
        self.tokens.next_change(key)
    }

    fn relay_tokens(&self) -> Vec<Secret> {
        self.relayed.as_ref().map_or_default(|_| self.tokens.current())
    }
}

impl RpcUpstream {
    fn cluster_id(&self) -> Option<String> {
        self.cluster_id.as_ref()?.borrow().clone()
    }

    async fn request_update(
        &self,
        server: SocketAddr,
        request: RpcRequest,
        deadline: Duration,
    ) -> Result<SubscriptionUpdate, ClusterError> {
        match self.connections.call(server, &request, deadline).await? {
            RpcResponse::View(update) => Ok(update),
            // The response is of another kind than the request.
            _ => Err(ClusterError::UnknownRequest),
        }
    }
}

/// Reads updates until an error, which is included.
fn updates(subscription: UpdateStream) -> BoxStream<'static, Result<SubscriptionUpdate, ClusterError>> {
    let updates = stream::unfold(Some(subscription), async |subscription| {
        let mut subscription = subscription?;
        let next = subscription.next().await;
        let rest = next.is_ok().then_some(subscription);
        Some((next, rest))
    });
    updates.boxed()
}

/// Whether a server has a leader, by the headers of a stale read.
fn leader_of(response: &ApiResponse) -> LeaderPresence {
    let header = |name: &str| response.headers.iter().find(|(key, _)| key == name).map(|(_, value)| value.as_str());
    let milliseconds = || header("x-consul-lastcontact").and_then(|text| text.parse::<u64>().ok()).unwrap_or_default();
    match header("x-consul-knownleader") {
        Some("false") => LeaderPresence::AbsentFor(Duration::from_millis(milliseconds())),
        _ => LeaderPresence::Present,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_server_says_how_it_stands_to_its_leader() {
        let response = |known: &str, contact: &str| ApiResponse {
            status: 200,
            headers: [("x-consul-knownleader", known), ("x-consul-lastcontact", contact)]
                .map(|(name, value)| (name.to_owned(), value.to_owned()))
                .to_vec(),
            ..ApiResponse::default()
        };
        assert_eq!(leader_of(&response("true", "20")), LeaderPresence::Present);
        assert_eq!(leader_of(&response("false", "4500")), LeaderPresence::AbsentFor(Duration::from_millis(4500)));
        assert_eq!(leader_of(&response("false", "")), LeaderPresence::AbsentFor(Duration::ZERO));
        assert_eq!(leader_of(&ApiResponse::default()), LeaderPresence::Present);
    }
}
