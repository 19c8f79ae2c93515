//! Request routing on a client agent: requests go to any server, which forwards them to the leader if necessary.

use std::{net::SocketAddr, sync::Arc, time::Duration};

use futures_util::{StreamExt as _, future::BoxFuture};
use parking_lot::Mutex;
use tokio::time::Instant;
use usher_catalog::{
    CoordinateEntry,
    acl::Secret,
    command::Command,
    proposal::{AppliedCommand, ClusterError},
};
use usher_gossip::{
    ServerKey,
    event::{NewEvent, ServerSignature, UserEvent},
};
use usher_rpc::{
    SnapshotStream,
    message::{RpcRequest, RpcResponse},
    subscription::{SubscriptionCache, server_selector::ServerSelector as _},
};

use super::{
    CommandCaller,
    attempt::{
        NO_SERVER, RepetitionSafety, RequestAttempts, RequestRoute, call_until_answered, propose_at, unexpected,
    },
};
use crate::{context::NodeContext, liveness::times::ELECTION_TIME, server_member::check_servers_know};

/// The client role, which forwards writes and consistent reads to servers.
pub struct ClientRole {
    pub(crate) node: Arc<NodeContext>,
    pub(crate) cache: Arc<SubscriptionCache>,
    pub(crate) pending_writes: PendingWrites,
}

impl RequestRoute for ClientRole {
    fn pick_server(&self) -> Option<SocketAddr> {
        self.node.servers.pick()
    }

    fn wait_until_replaced(&self, server: SocketAddr) -> BoxFuture<'_, ()> {
        let has_only_others =
            move |alive: Vec<SocketAddr>| std::future::ready(!alive.is_empty() && !alive.contains(&server));
        Box::pin(async move {
            tokio::select! {
                true = self.node.servers.watch_alive().any(has_only_others) => {}
                () = self.cache.wait_until_abandoned(server) => {}
            }
        })
    }

    fn cluster_id(&self) -> Option<String> {
        self.node.cluster_id.borrow().clone()
    }

    fn avoid(&self, server: SocketAddr) {
        self.node.servers.notify_failed(server);
    }

    fn node(&self) -> &NodeContext {
        &self.node
    }

    fn timeout_error(&self) -> ClusterError {
        // Without a live server the cluster has no leader, as far as this agent can tell.
        if self.node.servers.has_alive() { self.node.connections.timeout_error() } else { ClusterError::NoLeader }
    }
}

impl ClientRole {
    /// Has a server commit a command. Waits up to `hold` for one, or for a leader.
    pub(super) async fn propose(
        &self,
        caller: &CommandCaller,
        client: Option<&str>,
        command: Command,
        hold: Duration,
    ) -> Result<AppliedCommand, ClusterError> {
        let command = Box::new(command);
        let _pending = self.pending_writes.begin();
        let mut attempts = RequestAttempts::within(hold, RepetitionSafety::of(&command));
        loop {
            let Some(server) = self.pick_server() else {
                attempts.after(NO_SERVER, self).await?;
                continue;
            };
            // An older server would drop the fields that it does not know, and so publish private metadata.
            if matches!(*command, Command::Register(_) | Command::Transaction(_))
                && let Err(refusal) = check_servers_know(&command, || self.node.servers.all())
            {
                return Ok(AppliedCommand { index: 0, outcome: Err(refusal) });
            }
            let begun = self.cache.writes();
            let left = attempts.time_left();
            let request = RpcRequest::Propose {
                command: command.clone(),
                hold_ms: u64::try_from(left.as_millis()).unwrap_or(u64::MAX),
                forwarded: false,
                token: caller.secret(&self.node.catalog),
                client: client.map(str::to_owned),
                cluster_id: self.cluster_id(),
            };
            match propose_at(self, server, &request, left).await {
                Ok(applied) => {
                    self.cache.record_write(begun, applied.index);
                    return Ok(applied);
                }
                Err(error) => attempts.after(error, self).await?,
            }
        }
    }

    /// The reason why no server is reached, in words.
    pub(crate) fn describe_outage(&self) -> String {
        match self.node.connections.outage().or_else(|| self.node.connections.silence()) {
            Some(outage) if self.node.servers.has_alive() => outage.error,
            _ => "gossip knows no live server".to_owned(),
        }
    }

    /// Waits until the local catalog shows this agent's own node as of log entry `at_least`.
    pub(super) async fn refresh_own_node(&self, at_least: u64) -> Result<(), ClusterError> {
        // A write waits for this before it is sent.
        let _pending = self.pending_writes.begin();
        self.cache.refresh_own_node(at_least).await.map_err(|_| self.timeout_error())
    }

    /// Asks a server to authorize and fire a user event. `None` if the servers' version does not do that.
    pub(crate) async fn fire_event(&self, event: NewEvent, token: Secret) -> Result<UserEvent, ClusterError> {
        let request = RpcRequest::FireEvent { event: event.clone(), token };
        match call_until_answered(self, request, RepetitionSafety::Unsafe).await? {
            (_, RpcResponse::Event { id, time }) => Ok(UserEvent { id, time, event }),
            (server, _) => Err(unexpected(server)),
        }
    }

    /// The key that verifies the servers' signatures; `None` if they sign nothing.
    pub(crate) async fn server_key(&self) -> Result<Option<ServerKey>, ClusterError> {
        match call_until_answered(self, RpcRequest::ServerKey, RepetitionSafety::Harmless).await {
            Ok((_, RpcResponse::ServerKey(key))) => {
                Ok(Some(key).filter(|key| !key.is_empty()).map(ServerKey::from_bytes))
            }
            Ok((server, _)) => Err(unexpected(server)),
            Err(ClusterError::UnknownRequest) => Ok(None),
            Err(error) => Err(error),
        }
    }

    /// Has a server confirm that this agent leaves; `None` if it confirms nothing.
    pub(crate) async fn confirm_leave(&self, request: RpcRequest) -> Result<Option<ServerSignature>, ClusterError> {
        match call_until_answered(self, request, RepetitionSafety::Harmless).await {
            Ok((_, RpcResponse::Signature(signature))) => Ok(signature.try_into().ok()),
            Ok((server, _)) => Err(unexpected(server)),
            Err(ClusterError::UnknownRequest) => Ok(None),
            Err(error) => Err(error),
        }
    }

    /// Has a server respond to a signed DNS update. `None` if the servers' version does not do that.
    pub(crate) async fn forward_dns_update(&self, message: Vec<u8>) -> Result<Option<Vec<u8>>, ClusterError> {
        self.request_dns_response(RpcRequest::DnsUpdate(message), RepetitionSafety::Unsafe).await
    }

    /// The same for a signed query.
    pub(crate) async fn forward_dns_query(
        &self,
        message: Vec<u8>,
        is_stream: bool,
    ) -> Result<Option<Vec<u8>>, ClusterError> {
        self.request_dns_response(RpcRequest::DnsQuery { message, is_stream }, RepetitionSafety::Harmless).await
    }

    async fn request_dns_response(
        &self,
        request: RpcRequest,
        safety: RepetitionSafety,
    ) -> Result<Option<Vec<u8>>, ClusterError> {
        match call_until_answered(self, request, safety).await {
            Ok((_, RpcResponse::DnsUpdated(response))) => Ok(Some(response)),
            Ok((server, _)) => Err(unexpected(server)),
            Err(ClusterError::UnknownRequest) => Ok(None),
            Err(error) => Err(error),
        }
    }

    /// Reports a node's coordinate to a server.
    pub(crate) async fn update_coordinate(
        &self,
        entry: CoordinateEntry,
        min_change: f64,
        token: String,
    ) -> Result<(), ClusterError> {
        call_until_answered(self, RpcRequest::UpdateCoordinate { entry, min_change, token }, RepetitionSafety::Harmless)
            .await
            .map(drop)
    }

    /// Has a server take a snapshot.
    pub(crate) async fn fetch_snapshot(&self, token: &str, stale: bool) -> Result<SnapshotStream, ClusterError> {
        let mut attempts = RequestAttempts::within(self.node.options.rpc_hold, RepetitionSafety::Harmless);
        loop {
            let Some(server) = self.pick_server() else {
                attempts.after(NO_SERVER, self).await?;
                continue;
            };
            let error = match usher_rpc::snapshot_rpc::fetch(&self.node.transport, server, token, stale).await {
                Ok(snapshot) => return Ok(snapshot),
                Err(error) => error,
            };
            if error.is_unanswered() {
                self.avoid(server);
            }
            attempts.after(error, self).await?;
        }
    }
}

/// The number of waiting writes, and the time at which the first began or the last ended.
#[derive(Debug, Default)]
pub(crate) struct PendingWrites(Mutex<Option<(usize, Instant)>>);

/// A write that waits, until it is dropped.
struct PendingWrite<'p>(&'p PendingWrites);

impl PendingWrites {
    fn begin(&self) -> PendingWrite<'_> {
        self.0.lock().get_or_insert_with(|| (0, Instant::now())).0 += 1;
        PendingWrite(self)
    }

    /// Whether writes wait, and none has ended for a while.
    pub(crate) fn are_stalled(&self) -> bool {
        self.0.lock().is_some_and(|(_, progress)| progress.elapsed() >= ELECTION_TIME)
    }
}

impl Drop for PendingWrite<'_> {
    fn drop(&mut self) {
        let mut pending = self.0.0.lock();
        *pending = pending.filter(|(count, _)| *count > 1).map(|(count, _)| (count - 1, Instant::now()));
    }
}
