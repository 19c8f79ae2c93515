//! Client side of Raft's RPCs.
//!
//! Each peer has two connections: one for AppendEntries with entries, one for heartbeats and votes, which must not wait
//! behind entries. A snapshot uses a connection of its own (`snapshot_transfer`). AppendEntries requests are pipelined;
//! their responses are awaited in the order of the requests. openraft learns of an unreachable peer by an error and
//! retries with growing pauses.

use std::{
    collections::{BTreeSet, VecDeque},
    future::Future,
    net::SocketAddr,
    sync::Arc,
    time::Duration,
};

use bytes::Bytes;
use futures_util::{Stream, StreamExt, future::BoxFuture, stream, stream::BoxStream};
use openraft::{
    RaftNetworkFactory, RaftNetworkV2,
    alias::{SnapshotOf, VoteOf},
    errors::{NetworkError, RPCError, ReplicationClosed, StreamingError, Unreachable},
    network::{Backoff, RPCOption},
    raft::{
        AppendEntriesRequest, AppendResult, SnapshotResponse, TransferLeaderRequest, TransferLeaderResponse,
        VoteRequest, VoteResponse,
    },
};
use parking_lot::Mutex;
use usher_net::transport::{
    AgentTransport,
    frame::RpcFrame,
    handshake::{Handshake, RpcType},
    link::{LinkConfig, LinkError, PendingReply, RpcLink},
    pool::LinkPool,
};
use usher_platform::backoff;

use super::{
    codec::CodecError,
    election_pace::ElectionPace,
    server_lookup::ServerLookup,
    snapshot::SnapshotData,
    snapshot_transfer,
    types::{RaftNode, Recipient, TypeConfig},
    wire::{self, AppendSpan},
};

/// Timeouts of the connections. A silent peer is dialled again soon, so that a healed network is used at once and not
/// at TCP's next retransmission.
const LINK_CONFIG: LinkConfig = LinkConfig {
    dial: Duration::from_secs(1),
    ping_after: Duration::from_millis(500),
    silence_max: Duration::from_secs(2),
    idle: Duration::from_secs(60),
    answer_limit: wire::ANSWER_LIMIT,
};
/// AppendEntries requests in flight to one peer.
const MAX_INFLIGHT: usize = 16;
/// Pauses before an unreachable peer is tried again.
const PAUSES: backoff::Backoff = backoff::Backoff::new(Duration::from_millis(25), Duration::from_millis(500));

/// Peers that did not respond to the last request. Keeps the log to one message for each change. Clones share it.
#[derive(Clone, Default)]
struct UnreachableServers(Arc<Mutex<BTreeSet<u64>>>);

impl UnreachableServers {
    fn mark_reachable(&self, server: u64) {
        if self.0.lock().remove(&server) {
            tracing::info!(target: "agent.server.raft", "server is reachable again: server={server}");
        }
    }

    fn mark_unreachable(&self, server: u64, reason: &str) {
        if self.0.lock().insert(server) {
            tracing::warn!(target: "agent.server.raft", error = %reason, "failed to contact server: server={server}");
        }
    }
}

/// Creates the clients of other servers, which share the connections.
pub(super) struct RaftNetwork {
    own: u64,
    transport: AgentTransport,
    bulk: LinkPool,
    urgent: LinkPool,
    addresses: ServerLookup,
    out_of_reach: UnreachableServers,
    election_pace: ElectionPace,
}

impl RaftNetwork {
    /// Creates the network of the server with Raft id `own`.
    pub(super) fn new(
        own: u64,
        transport: AgentTransport,
        addresses: ServerLookup,
        election_pace: ElectionPace,
    ) -> Self {
        let bulk = LinkPool::default();
        let urgent = LinkPool::default();
        Self { own, transport, bulk, urgent, addresses, out_of_reach: UnreachableServers::default(), election_pace }
    }

    fn peer(&self, target: u64, server: &RaftNode, bulk: &LinkPool) -> PeerClient {
        PeerClient {
            own: self.own,
            transport: self.transport.clone(),
            target,
            first_address: server.address.clone(),
            addresses: self.addresses.clone(),
            bulk: bulk.clone(),
            urgent: self.urgent.clone(),
            out_of_reach: self.out_of_reach.clone(),
            election_pace: self.election_pace.clone(),
        }
    }
}

impl RaftNetworkFactory<TypeConfig> for RaftNetwork {
    type Network = PeerClient;

    async fn new_client(&mut self, target: u64, server: &RaftNode) -> PeerClient {
        self.peer(target, server, &self.bulk)
    }

    async fn new_heartbeat_client(&mut self, target: u64, server: &RaftNode) -> PeerClient {
        self.peer(target, server, &self.urgent)
    }
}

/// Client of one peer.
pub(super) struct PeerClient {
    own: u64,
    transport: AgentTransport,
    target: u64,
    first_address: String,
    addresses: ServerLookup,
    /// Connections for entries.
    bulk: LinkPool,
    /// Connections for heartbeats and votes.
    urgent: LinkPool,
    out_of_reach: UnreachableServers,
    election_pace: ElectionPace,
}

type RpcResult<T> = Result<T, RPCError<TypeConfig>>;
type AppendOutcome = RpcResult<AppendResult<TypeConfig>>;

impl PeerClient {
    fn address(&self) -> Result<SocketAddr, Unreachable<TypeConfig>> {
        let address = self.addresses.address_of(self.target).unwrap_or_else(|| self.first_address.clone());
        address.parse().map_err(|_| Unreachable::from_string(format!("{address:?} is not an address")))
    }

    fn recipient(&self) -> Result<Option<Recipient>, Unreachable<TypeConfig>> {
        self.addresses.recipient(self.target).map_err(|error| Unreachable::new(&error))
    }

    /// Asks for a vote or a pre-vote, unless this server's own would not count.
    async fn request_vote(&self, kind: u8, request: &VoteRequest<TypeConfig>) -> RpcResult<VoteResponse<TypeConfig>> {
        self.addresses.check_own_holder().map_err(|error| NetworkError::new(&error))?;
        if self.addresses.is_behind_renaming(request.last_log_id) {
            return Err(NetworkError::from_string("another renamed server has a more recent log").into());
        }
        let answer = self.call(kind, wire::encode_vote(request, self.recipient()?)).await?;
        wire::decode_vote_answer(&answer).map_err(|error| damaged(&error))
    }

    fn link(&self, pool: &LinkPool) -> Result<RpcLink, Unreachable<TypeConfig>> {
        let handshake = Handshake { rpc_type: RpcType::Raft, sender: self.own, target: self.target };
        Ok(pool.link(&self.transport, self.address()?, handshake, LINK_CONFIG))
    }

    /// Sends one request, and waits for its response while the connection shows signs of life: the peer may be syncing.
    async fn call(&self, kind: u8, body: Result<Bytes, CodecError>) -> RpcResult<Bytes> {
        let body = body.map_err(|error| NetworkError::new(&error))?;
        let mut pending = self.link(&self.urgent)?.request(kind, body);
        self.read(pending.answer().await).map(|frame| frame.body)
    }

    fn read(&self, answer: Result<RpcFrame, LinkError>) -> RpcResult<RpcFrame> {
        let target = self.target;
        match answer {
            Ok(frame) if frame.kind == wire::ANSWER => {
                self.out_of_reach.mark_reachable(target);
                Ok(frame)
            }
            Ok(frame) => {
                let reason = String::from_utf8_lossy(&frame.body);
                self.out_of_reach.mark_unreachable(target, &reason);
                Err(Unreachable::from_string(format!("server {target}: {reason}")).into())
            }
            Err(LinkError { sent, reason }) => {
                self.out_of_reach.mark_unreachable(target, &reason);
                let reason = format!("server {target}: {reason}");
                match sent {
                    false => Err(Unreachable::from_string(reason).into()),
                    true => Err(NetworkError::from_string(reason).into()),
                }
            }
        }
    }
}

fn damaged(error: &CodecError) -> RPCError<TypeConfig> {
    NetworkError::new(error).into()
}

fn append_result(span: AppendSpan, body: &[u8]) -> AppendOutcome {
    let answer = wire::decode_append_answer(body).map_err(|error| damaged(&error))?;
    span.result(answer).ok_or_else(|| NetworkError::from_string("a conflict without a previous entry").into())
}

impl RaftNetworkV2<TypeConfig> for PeerClient {
    type SnapshotData = SnapshotData;

    async fn append_entries(&mut self, request: AppendEntriesRequest<TypeConfig>, _option: RPCOption) -> AppendOutcome {
        let answer = self.call(wire::APPEND, wire::encode_append(&request, self.recipient()?)).await?;
        append_result(AppendSpan::of(&request), &answer)
    }

    /// Sends requests as they come. Responses have no deadline of their own, since a follower may be writing to disk; a
    /// connection that shows no sign of life closes and ends the stream.
    fn stream_append<'s, S>(
        &'s mut self,
        input: S,
        _option: RPCOption,
    ) -> BoxFuture<'s, RpcResult<BoxStream<'s, AppendOutcome>>>
    where
        S: Stream<Item = AppendEntriesRequest<TypeConfig>> + Send + Unpin + 'static,
    {
        Box::pin(async move {
            let link = self.link(&self.bulk)?;
            let pipeline = AppendPipeline { peer: self, link, input, inflight: VecDeque::new(), has_more: true };
            let answers = stream::unfold(Some(pipeline), |pipeline| async { pipeline?.next().await });
            Ok(answers.boxed())
        })
    }

    async fn vote(
        &mut self,
        request: VoteRequest<TypeConfig>,
        _option: RPCOption,
    ) -> RpcResult<VoteResponse<TypeConfig>> {
        self.request_vote(wire::VOTE, &request).await
    }

    /// openraft's default implementation grants every pre-vote without asking the peer.
    async fn pre_vote(
        &mut self,
        request: VoteRequest<TypeConfig>,
        _option: RPCOption,
    ) -> RpcResult<VoteResponse<TypeConfig>> {
        if self.election_pace.is_pausing() {
            return Err(NetworkError::from_string("the last election may still be in progress").into());
        }
        if self.election_pace.tolerates_silence() {
            return Err(NetworkError::from_string("the leader may only be slow").into());
        }
        self.request_vote(wire::PRE_VOTE, &request).await
    }

    async fn full_snapshot(
        &mut self,
        vote: VoteOf<TypeConfig>,
        snapshot: SnapshotOf<TypeConfig, SnapshotData>,
        cancel: impl Future<Output = ReplicationClosed> + Send + 'static,
        option: RPCOption,
    ) -> Result<SnapshotResponse<TypeConfig>, StreamingError<TypeConfig>> {
        let address = self.address()?;
        let handshake = Handshake { rpc_type: RpcType::Snapshot, sender: self.own, target: self.target };
        let recipient = self.recipient()?;
        let to = (&self.transport, address);
        tokio::select! {
            closed = cancel => Err(closed.into()),
            sent = snapshot_transfer::send_snapshot(to, handshake, recipient, &vote, snapshot, option.soft_ttl()) => {
                sent.map_err(|error| {
                    Unreachable::from_string(format!("server {} at {address}: {error}", self.target)).into()
                })
            }
        }
    }

    async fn transfer_leader(
        &mut self,
        request: TransferLeaderRequest<TypeConfig>,
        _option: RPCOption,
    ) -> RpcResult<TransferLeaderResponse<TypeConfig>> {
        let body = wire::encode_transfer(&request);
        let answer = self.call(wire::TRANSFER, body).await?;
        wire::decode_transfer_answer(&answer).map_err(|error| damaged(&error))
    }

    fn backoff(&self) -> Option<Backoff> {
        let mut pauses = PAUSES;
        Some(Backoff::new(std::iter::repeat_with(move || pauses.next_pause())))
    }
}

/// Pipeline of AppendEntries requests to one peer.
struct AppendPipeline<'s, S> {
    peer: &'s PeerClient,
    link: RpcLink,
    input: S,
    inflight: VecDeque<InflightAppend>,
    has_more: bool,
}

/// A request in flight.
struct InflightAppend {
    pending: PendingReply,
    span: AppendSpan,
}

impl<S: Stream<Item = AppendEntriesRequest<TypeConfig>> + Unpin> AppendPipeline<'_, S> {
    /// The next response, with the pipeline unless the response ends the stream.
    async fn next(mut self) -> Option<(AppendOutcome, Option<Self>)> {
        loop {
            let may_send = self.has_more && self.inflight.len() < MAX_INFLIGHT;
            let is_waiting = !self.inflight.is_empty();
            tokio::select! {
                biased;
                request = self.input.next(), if may_send => match request {
                    Some(request) => match self.send(&request) {
                        Ok(()) => {}
                        Err(error) => return Some((Err(error), None)),
                    },
                    None => self.has_more = false,
                },
                answer = first_answer(&mut self.inflight), if is_waiting => {
                    let InflightAppend { span, .. } = self.inflight.pop_front()?;
                    let outcome = self.peer.read(answer).and_then(|frame| append_result(span, &frame.body));
                    let is_whole = matches!(outcome, Ok(Ok(accepted)) if accepted == span.last);
                    return Some((outcome, is_whole.then_some(self)));
                },
                // All requests are sent and have their responses. openraft opens another stream for more.
                else => return None,
            }
        }
    }

    fn send(&mut self, request: &AppendEntriesRequest<TypeConfig>) -> RpcResult<()> {
        let body = wire::encode_append(request, self.peer.recipient()?).map_err(|error| damaged(&error))?;
        let pending = self.link.request(wire::APPEND, body);
        self.inflight.push_back(InflightAppend { pending, span: AppendSpan::of(request) });
        Ok(())
    }
}

/// Response to the oldest request in flight; never resolves if there is none.
async fn first_answer(inflight: &mut VecDeque<InflightAppend>) -> Result<RpcFrame, LinkError> {
    match inflight.front_mut() {
        Some(batch) => batch.pending.answer().await,
        None => std::future::pending().await,
    }
}
