//! Client side of calls and subscriptions.

use std::{
    net::SocketAddr,
    pin::{Pin, pin},
    sync::{Arc, LazyLock},
    time::Duration,
};

use bytes::Bytes;
use metrics::{Counter, counter};
use parking_lot::Mutex;
use serde::Serialize;
use tokio::{
    sync::{OwnedSemaphorePermit, Semaphore},
    time::{Instant, error::Elapsed, timeout_at},
};
use usher_catalog::{RemovedItems, SubscriptionSnapshot, proposal::ClusterError};
use usher_model::STALL_TIME;
use usher_net::transport::{
    AgentTransport,
    frame::RpcFrame,
    handshake::Handshake,
    link::{LinkConfig, LinkError, LinkFailover, PendingReply, ReplyStream, RpcLink},
    pool::LinkPool,
};

use super::{
    chunked_response,
    message::{ApiResponse, RpcRequest, RpcResponse, SubscriptionUpdate},
    wire::{self, ACCEPTED, ANSWER_LIMIT, CALL, CHANGES, COMPARE, CREDIT, HELD, REQUEST_LIMIT, SUBSCRIBE, UPDATE},
};

/// Timeouts of connections for calls.
const LINK_CONFIG: LinkConfig = LinkConfig {
    dial: Duration::from_secs(3),
    ping_after: Duration::from_secs(5),
    silence_max: Duration::from_secs(15),
    idle: Duration::from_secs(120),
    answer_limit: ANSWER_LIMIT,
};
/// Timeouts of connections between datacenters, and for probes: a cut link must be noticed before callers give up,
/// while a distant server needs time to respond.
const SHORT_LINK_CONFIG: LinkConfig = LinkConfig {
    dial: Duration::from_secs(2),
    ping_after: Duration::from_secs(1),
    silence_max: Duration::from_secs(3),
    ..LINK_CONFIG
};
/// A link that ends this soon after it was taken from the pool had been closing already.
const STALE_LINK_TIME: Duration = Duration::from_millis(100);
/// Open calls of this agent, without blocking queries; further ones wait within their deadline.
const CALLS: usize = 4096;
/// Open blocking queries of this agent; further ones are refused.
const MAX_WATCHES: usize = 4000;
/// Updates of a subscription that the server may send before it gets new credit.
pub(super) const WINDOW: u32 = 4;

/// The reason why a call ends early.
const REPLACED: &str = "no response, and another server has taken its place";

/// Resolves when another server has taken the place of the one that is called.
type Replacement<'a> = Pin<&'a mut (dyn Future<Output = ()> + Send + 'a)>;

/// Counters of calls, and of calls without a response.
static CALL_COUNTERS: LazyLock<[Counter; 2]> =
    LazyLock::new(|| [counter!("client.rpc"), counter!("client.rpc.failed")]);

/// Connections to servers, one for each: opened when first needed, closed when idle. Clones share them.
#[derive(Clone)]
pub struct ServerConnections {
    pool: LinkPool,
    calls: Arc<Semaphore>,
    watches: Arc<Semaphore>,
    outage: Arc<Mutex<Option<ServerOutage>>>,
    link_config: LinkConfig,
    handshake: Handshake,
    transport: AgentTransport,
}

/// Calls that have failed without a response from any server in between.
#[derive(Clone, Debug)]
pub struct ServerOutage {
    /// Time of the first failure.
    pub since: Instant,
    /// The last error, with the address of its server.
    pub error: String,
}

impl Default for ServerConnections {
    fn default() -> Self {
        Self {
            pool: LinkPool::default(),
            calls: Arc::new(Semaphore::new(CALLS)),
            watches: Arc::new(Semaphore::new(MAX_WATCHES)),
            outage: Arc::default(),
            link_config: LINK_CONFIG,
            handshake: Handshake::CALLS,
            transport: AgentTransport::default(),
        }
    }
}

impl ServerConnections {
    /// Connections of the agent on that node.
    pub fn for_node(node_id: &str, transport: AgentTransport) -> Self {
        Self { handshake: Handshake::for_node(node_id), transport, ..Self::default() }
    }

    /// Ends a silent connection as soon as a new one works, to its server or to the `alternative` for that.
    pub fn with_failover(self, alternative: impl Fn(SocketAddr) -> Option<SocketAddr> + Send + Sync + 'static) -> Self {
        // Under packet loss TCP sends a request for the fifth time after 3 s. Ending the link earlier fails its writes.
        let failover = LinkFailover { after: STALL_TIME * 3 / 2, alternative: Box::new(alternative) };
        Self { pool: LinkPool::with_failover(failover), ..self }
    }

    /// Connections that end after a short silence, for other datacenters and for probes.
    pub fn with_short_timeouts(transport: AgentTransport) -> Self {
        Self { link_config: SHORT_LINK_CONFIG, transport, ..Self::default() }
    }

    /// The same connections, for calls to servers of that datacenter.
    pub fn to_datacenter(&self, datacenter: &str) -> Self {
        Self { transport: self.transport.to_datacenter(datacenter), ..self.clone() }
    }

    /// Transport of the connections.
    pub fn transport(&self) -> &AgentTransport {
        &self.transport
    }

    /// Calls `server` and waits for the response for at most `deadline`, or for as long as parts of it keep arriving. Dropping
    /// the future cancels the call on the server.
    pub async fn call(
        &self,
        server: SocketAddr,
        request: &RpcRequest,
        deadline: Duration,
    ) -> Result<RpcResponse, ClusterError> {
        self.call_until(server, request, deadline, pin!(std::future::pending())).await
    }

    /// Like [`Self::call`], but gives up when the server is `replaced`.
    pub async fn call_until(
        &self,
        server: SocketAddr,
        request: &RpcRequest,
        deadline: Duration,
        replaced: Replacement<'_>,
    ) -> Result<RpcResponse, ClusterError> {
        let watch = match request.is_watch().then(|| self.watches.clone().try_acquire_owned()).transpose() {
            Ok(permit) => permit,
            Err(_) => return Ok(RpcResponse::Api(ApiResponse::too_many_watches(MAX_WATCHES))),
        };
        let [calls, failed] = &*CALL_COUNTERS;
        calls.increment(1);
        let answer = self.call_uncounted(server, request, deadline, watch, replaced).await;
        let mut outage = self.outage.lock();
        *outage = match &answer {
            Err(error) if error.is_unanswered() => {
                failed.increment(1);
                let since = outage.as_ref().map_or_else(Instant::now, |outage| outage.since);
                Some(ServerOutage { since, error: error.to_string() })
            }
            _ => None,
        };
        answer
    }

    /// Like [`Self::call`], for a call that nothing depends on: its result is not counted, and neither begins nor ends an
    /// outage.
    pub async fn call_aside(
        &self,
        server: SocketAddr,
        request: &RpcRequest,
        deadline: Duration,
    ) -> Result<RpcResponse, ClusterError> {
        self.call_uncounted(server, request, deadline, None, pin!(std::future::pending())).await
    }

    /// Makes the next call to `server` fail if the path drops large packets.
    pub fn test_path(&self, server: SocketAddr) {
        self.pool.link(&self.transport, server, self.handshake, self.link_config).send_large_ping();
    }

    /// The failures since a server has last responded to a call, if there are any.
    pub fn outage(&self) -> Option<ServerOutage> {
        self.outage.lock().clone()
    }

    /// The outage of a network that drops packets. Calls fail only when their connections end, which is much later.
    pub fn silence(&self) -> Option<ServerOutage> {
        let (since, server) = self.pool.silent_since()?;
        Some(ServerOutage { since, error: ClusterError::unreachable(server, "no response".to_owned()).to_string() })
    }

    /// The error for a request that no server has done in time.
    pub fn timeout_error(&self) -> ClusterError {
        self.outage().map_or(ClusterError::NoLeader, |outage| ClusterError::Unreachable(outage.error))
    }

    async fn call_uncounted(
        &self,
        server: SocketAddr,
        request: &RpcRequest,
        deadline: Duration,
        watch: Option<OwnedSemaphorePermit>,
        mut replaced: Replacement<'_>,
    ) -> Result<RpcResponse, ClusterError> {
        let until = Instant::now() + deadline;
        let unreachable = |reason: String| ClusterError::unreachable(server, reason);
        let body = wire::encode(request, REQUEST_LIMIT)?;
        let permit = match watch {
            Some(permit) => permit,
            None => match timeout_at(until, self.calls.clone().acquire_owned()).await {
                Ok(Ok(permit)) => permit,
                _ => return Err(unreachable("too many calls are in progress".to_owned())),
            },
        };
        // An idle link may close at the moment it is taken from the pool. The request was not sent then, and is tried
        // once on a new link.
        let mut is_retry = false;
        loop {
            let begun = Instant::now();
            let link = self.pool.link(&self.transport, server, self.handshake, self.link_config);
            let mut pending = PendingCall::new(&link, request, body.clone());
            let answer = tokio::select! {
                biased;
                answer = pending.answer_by(until, deadline) => answer.map(Some),
                () = &mut replaced => Ok(None),
            };
            let answer = match answer {
                Ok(Some(answer)) => answer,
                Ok(None) if pending.is_sent() => return Err(ClusterError::lost(server, REPLACED.to_owned())),
                Ok(None) => return Err(unreachable(REPLACED.to_owned())),
                Err(_) if pending.is_sent() => return Err(ClusterError::deadline(server)),
                Err(_) => return Err(unreachable("connection timed out".to_owned())),
            };
            match answer {
                Ok(frame) => {
                    return match pending {
                        PendingCall::Once(_) => wire::decode_reply(server, frame).await,
                        PendingCall::Chunked(replies) => {
                            chunked_response::receive(server, frame, replies, permit).await
                        }
                    };
                }
                Err(LinkError { sent: false, .. }) if !is_retry && begun.elapsed() < STALE_LINK_TIME => is_retry = true,
                Err(LinkError { sent: false, reason }) => return Err(unreachable(reason)),
                Err(LinkError { sent: true, reason }) => return Err(ClusterError::lost(server, reason)),
            }
        }
    }

    /// Subscribes at `server` with a [`SubscribeRequest`](super::message::SubscribeRequest), or with a bare key. An
    /// unreachable server shows at the first update.
    pub fn subscribe<T: Serialize>(&self, server: SocketAddr, subscription: &T) -> Result<UpdateStream, ClusterError> {
        let body = wire::encode_subscription(WINDOW, subscription)?;
        let link = self.pool.link(&self.transport, server, self.handshake, self.link_config);
        // One more for the notice before the first update.
        let replies = link.subscribe(SUBSCRIBE, body, WINDOW as usize + 1);
        Ok(UpdateStream { server, replies, arrived: None, last: None })
    }
}

/// An open call.
enum PendingCall {
    /// For one response frame.
    Once(PendingReply),
    /// For a response that may come in chunks.
    Chunked(ReplyStream),
}

impl PendingCall {
    fn new(link: &RpcLink, request: &RpcRequest, body: Bytes) -> Self {
        match request {
            RpcRequest::Api { .. } => Self::Chunked(link.subscribe(CALL, body, chunked_response::CHUNK_WINDOW)),
            _ => Self::Once(link.request(CALL, body)),
        }
    }

    async fn answer(&mut self) -> Result<RpcFrame, LinkError> {
        match self {
            Self::Once(reply) => reply.answer().await,
            Self::Chunked(replies) => replies.next().await,
        }
    }

    /// Waits until `until`, and `extension` longer each time that more of the response has arrived.
    async fn answer_by(
        &mut self,
        mut until: Instant,
        extension: Duration,
    ) -> Result<Result<RpcFrame, LinkError>, Elapsed> {
        let mut received = 0;
        loop {
            match timeout_at(until, self.answer()).await {
                Err(_) if self.received_bytes() > received => {
                    received = self.received_bytes();
                    until = Instant::now() + extension;
                }
                answer => return answer,
            }
        }
    }

    fn received_bytes(&self) -> usize {
        match self {
            Self::Once(reply) => reply.received_bytes(),
            Self::Chunked(replies) => replies.received_bytes(),
        }
    }

    fn is_sent(&self) -> bool {
        match self {
            Self::Once(reply) => reply.is_sent(),
            Self::Chunked(replies) => replies.is_sent(),
        }
    }
}

/// An open subscription. Dropping it ends it on the server.
pub struct UpdateStream {
    server: SocketAddr,
    replies: ReplyStream,
    /// The first update, if it was the server's first response.
    arrived: Option<RpcFrame>,
    /// The content of the last update, if the next one may have only its changes.
    last: Option<SubscriptionSnapshot>,
}

impl UpdateStream {
    /// Sets the data whose checksum was in the request.
    pub(crate) fn resuming(self, held: Option<SubscriptionSnapshot>) -> Self {
        Self { last: held, ..self }
    }

    /// Waits until the server has accepted the subscription. Its first update may take longer.
    pub(crate) async fn accepted(mut self) -> Result<Self, ClusterError> {
        match self.replies.next().await {
            Ok(frame) if frame.kind == ACCEPTED => {}
            Ok(frame) if frame.kind == COMPARE => {
                let hashes = self.last.iter().flat_map(SubscriptionSnapshot::instance_hashes);
                self.replies.send(HELD, wire::encode_hashes(hashes.take(REQUEST_LIMIT / size_of::<u64>())));
            }
            Ok(frame) if matches!(frame.kind, UPDATE | CHANGES) => self.arrived = Some(frame),
            end => return Err(self.reason_for_end(end).await),
        }
        Ok(self)
    }

    /// Waits for the next update; an error ends the subscription. Of several updates at hand only the newest is
    /// returned. Not cancel safe: an update that is being decoded would be lost.
    pub async fn next(&mut self) -> Result<SubscriptionUpdate, ClusterError> {
        let mut needed = Vec::new();
        let mut taken = 0_u32;
        loop {
            let reply = match self.arrived.take().map(Ok).or_else(|| self.replies.try_next()) {
                Some(reply) => reply,
                None if taken == 0 => self.replies.next().await,
                None => break,
            };
            match reply {
                // After a comparison.
                Ok(frame) if frame.kind == ACCEPTED => continue,
                Ok(frame) if frame.kind == UPDATE => needed = vec![frame],
                Ok(frame) if frame.kind == CHANGES => needed.push(frame),
                end => return Err(self.reason_for_end(end).await),
            }
            taken += 1;
        }
        self.replies.send(CREDIT, taken.to_be_bytes().to_vec());
        let mut newest = None;
        for frame in needed {
            newest = Some(self.decode(frame).await?);
        }
        newest.ok_or_else(|| self.lost("no update"))
    }

    /// The whole update that a frame stands for.
    async fn decode(&mut self, frame: RpcFrame) -> Result<SubscriptionUpdate, ClusterError> {
        let update: SubscriptionUpdate = if frame.kind == UPDATE {
            wire::decode_offloaded(frame.body).await.map_err(|reason| self.lost(reason))?
        } else {
            let decoded = wire::decode_offloaded::<(SubscriptionUpdate, RemovedItems)>(frame.body).await;
            let (update, removed) = decoded.map_err(|reason| self.lost(reason))?;
            let content = self.last.take().and_then(|last| update.content.completed_by(last, &removed));
            SubscriptionUpdate {
                content: content.ok_or_else(|| self.lost("changes of data that was not sent"))?,
                ..update
            }
        };
        self.last = update.content.is_base_for_changes().then(|| update.content.clone());
        Ok(update)
    }

    async fn reason_for_end(&mut self, reply: Result<RpcFrame, LinkError>) -> ClusterError {
        match reply {
            Ok(frame) => match wire::decode_reply(self.server, frame).await {
                Err(error) => error,
                Ok(_) => self.lost("a response instead of an update"),
            },
            Err(LinkError { sent: true, reason }) => self.lost(reason),
            Err(LinkError { sent: false, reason }) => ClusterError::unreachable(self.server, reason),
        }
    }

    fn lost(&self, reason: impl std::fmt::Display) -> ClusterError {
        ClusterError::lost(self.server, reason)
    }
}
