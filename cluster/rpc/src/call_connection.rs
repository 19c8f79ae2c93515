//! Server side of a connection for calls: many calls and subscriptions at once, each in a task.
//!
//! ```text
//!   reader ─► task per call ─► outbox (bounded) ─► writer ─► socket
//! ```
//!
//! Calls beyond the limits get
//! [`ClusterError::Busy`] at once, blocking queries the status 429.
//! Responses wait for space in the outbox, and reading pauses meanwhile. So a caller that
//! does not read its responses is not read from either, and is disconnected at the write deadline.

use std::{collections::HashMap, io, sync::Arc, time::Duration};

use futures_util::{FutureExt, future::BoxFuture};
use parking_lot::Mutex;
use tokio::{
    io::{AsyncRead, AsyncWrite, BufReader},
    sync::{Semaphore, mpsc},
    task::{AbortHandle, JoinSet},
};
use tokio_util::task::TaskTracker;
use usher_catalog::{SubscriptionKey, proposal::ClusterError};
use usher_net::transport::{
    CallerPrivilege,
    frame::{FrameReader, MemoryBudget, ReceivedFrame, RpcFrame},
    link::{CANCEL, PING, PING_PADDING, PONG, acknowledge_progress},
};

use super::{
    RpcHandler, chunked_response,
    frame_outbox::{FrameOutbox, MessageLane, write_outgoing},
    large_transfers::LargeTransfers,
    message::{ApiResponse, RpcRequest, RpcResponse, SubscribeRequest},
    shared_updates::SharedUpdates,
    subscribers::SubscriberRegistry,
    subscription_publisher::{PublishingContext, SubscriptionPublisher},
    wire::{self, CALL, CREDIT, HELD, REQUEST_LIMIT, SUBSCRIBE, failure_frame},
};

/// Open calls and subscriptions on one connection.
pub(super) const MAX_EXCHANGES: usize = 16 * 1024;
/// Open calls on one connection. Blocking queries have as much room of their own, here and in all.
const CALLS: usize = 4096;
/// Open calls on all connections. Every client agent always has one, which waits for the applied index.
const CALLS_IN_ALL: usize = 32 * 1024;
/// Subscriptions on all connections. An agent that is refused one polls for the data.
const SUBSCRIPTIONS_IN_ALL: usize = 256 * 1024;
/// Memory for large requests on all connections, in KiB.
const REQUESTS_KIB: usize = 64 * 1024;
/// Responses that wait to be written.
const OUTBOX: usize = 64;
/// Time without a frame after which the connection is closed. Callers ping far more often.
const SILENCE: Duration = Duration::from_secs(60);
/// The largest window of updates granted to a subscriber.
const MAX_WINDOW: u32 = 64;

/// Limits and subscribers shared by all connections.
#[derive(Clone)]
pub(super) struct SharedLimits {
    pub(crate) calls: Arc<Semaphore>,
    pub(crate) watches: Arc<Semaphore>,
    pub(crate) subscriptions: Arc<Semaphore>,
    pub(crate) requests: MemoryBudget,
    pub(super) subscribers: SubscriberRegistry,
    pub(super) updates: SharedUpdates,
    pub(super) transfers: LargeTransfers,
    /// The responses that callers have received in part. They cannot repeat these elsewhere, so a stop waits for them.
    pub(super) partly_sent: TaskTracker,
}

impl Default for SharedLimits {
    fn default() -> Self {
        Self {
            calls: Arc::new(Semaphore::new(CALLS_IN_ALL)),
            watches: Arc::new(Semaphore::new(CALLS_IN_ALL)),
            subscriptions: Arc::new(Semaphore::new(SUBSCRIPTIONS_IN_ALL)),
            requests: MemoryBudget::of_kib(REQUESTS_KIB),
            subscribers: SubscriberRegistry::default(),
            updates: SharedUpdates::default(),
            transfers: LargeTransfers::default(),
            partly_sent: TaskTracker::new(),
        }
    }
}

/// The caller on a connection, from its handshake.
pub(super) struct RpcCaller {
    /// Id of its node, as in the handshake ([`caller_id`](usher_net::transport::handshake::caller_id)).
    pub(super) id: u64,
    pub(super) privilege: CallerPrivilege,
}

/// Serves a connection until it ends. Open calls are then dropped.
pub(super) async fn serve_connection<S>(
    stream: S,
    caller: RpcCaller,
    handler: Arc<dyn RpcHandler>,
    capacity: &SharedLimits,
) -> io::Result<()>
where
    S: AsyncRead + AsyncWrite + Send + 'static,
{
    let (input, output) = tokio::io::split(stream);
    let (frames_out, frames) = mpsc::channel(OUTBOX);
    let input = BufReader::with_capacity(4 * 1024, input);
    let frames_in = FrameReader::new(input, REQUEST_LIMIT, capacity.requests.clone(), SILENCE)
        .with_progress(acknowledge_progress(frames_out.clone()));
    let outbox = FrameOutbox::new(frames_out, capacity.partly_sent.clone());
    let mut connection = CallConnection {
        caller: caller.id,
        privilege: caller.privilege,
        handler,
        capacity: capacity.clone(),
        calls: Arc::new(Semaphore::new(CALLS)),
        watches: Arc::new(Semaphore::new(CALLS)),
        exchanges: Arc::default(),
        publishing: Arc::new(PublishingContext::new(
            outbox.clone(),
            capacity.updates.clone(),
            capacity.transfers.clone(),
        )),
        outbox,
        tasks: JoinSet::new(),
    };
    tokio::select! {
        ended = connection.read(frames_in) => ended,
        ended = write_outgoing(output, frames) => ended,
    }
}

struct CallConnection {
    /// Id of the caller's node, from the handshake.
    caller: u64,
    privilege: CallerPrivilege,
    handler: Arc<dyn RpcHandler>,
    capacity: SharedLimits,
    calls: Arc<Semaphore>,
    watches: Arc<Semaphore>,
    /// Open calls and subscriptions by id.
    exchanges: Arc<Mutex<HashMap<u64, OpenExchange>>>,
    outbox: FrameOutbox,
    publishing: Arc<PublishingContext>,
    /// Tasks of the calls and subscriptions, aborted with the connection.
    tasks: JoinSet<()>,
}

/// An open call or subscription.
struct OpenExchange {
    task: AbortHandle,
    /// Number of updates or chunks that may still be sent.
    credit: Arc<Semaphore>,
}

impl CallConnection {
    async fn read<R: AsyncRead + Unpin>(&mut self, mut frames: FrameReader<R>) -> io::Result<()> {
        while let Some(incoming) = frames.next().await? {
            while self.tasks.try_join_next().is_some() {}
            self.handle_frame(incoming).await?;
            // Reading pauses while the outbox is full.
            self.outbox.wait_for_room().await.ok_or(io::ErrorKind::BrokenPipe)?;
        }
        Ok(())
    }

    async fn handle_frame(&mut self, incoming: ReceivedFrame) -> io::Result<()> {
        let id = incoming.frame.id;
        match incoming.frame.kind {
            PING if incoming.frame.body.is_empty() => self.send(RpcFrame::empty(PONG, 0)).await,
            PING => self.send(RpcFrame::new(PONG, 0, PING_PADDING)).await,
            CANCEL => {
                if let Some(exchange) = self.exchanges.lock().remove(&id) {
                    exchange.task.abort();
                }
                Ok(())
            }
            HELD => {
                self.publishing.receive_held(incoming);
                Ok(())
            }
            CREDIT => self.add_credit(&incoming.frame),
            CALL | SUBSCRIBE if self.exchanges.lock().contains_key(&id) => Err(invalid("an id is repeated")),
            CALL | SUBSCRIBE if self.exchanges.lock().len() >= MAX_EXCHANGES => {
                self.fail(id, &ClusterError::Busy).await
            }
            CALL => self.call(incoming).await,
            SUBSCRIBE => self.subscribe(&incoming.frame).await,
            kind => Err(invalid(format!("a message of kind {kind} is not known"))),
        }
    }

    async fn call(&mut self, incoming: ReceivedFrame) -> io::Result<()> {
        let id = incoming.frame.id;
        let request: RpcRequest = match wire::decode(&incoming.frame.body) {
            Ok(request) => request,
            Err(reason) => {
                tracing::debug!(target: "agent.rpc", "a request cannot be parsed: {reason}");
                return self.fail(id, &ClusterError::UnknownRequest).await;
            }
        };
        if request.is_server_only() && self.privilege != CallerPrivilege::Server {
            let reason = "only a server may ask this, and the certificate is not that of one (verify_server_hostname)";
            return self.fail(id, &ClusterError::Refused(reason.to_owned())).await;
        }
        if let Err(error) = self.handler.check_cluster(request.cluster_id()) {
            return self.fail(id, &error).await;
        }
        let (own, shared) = if request.is_watch() {
            (&self.watches, &self.capacity.watches)
        } else {
            (&self.calls, &self.capacity.calls)
        };
        let (permit, shared_permit) = match (own.clone().try_acquire_owned(), shared.clone().try_acquire_owned()) {
            (Ok(permit), Ok(shared_permit)) => (permit, shared_permit),
            (own, _) if request.is_watch() => {
                let refusal = ApiResponse::too_many_watches(if own.is_err() { CALLS } else { CALLS_IN_ALL });
                let frame = self.outbox.send_response(id, Ok(RpcResponse::Api(refusal)), &Semaphore::new(0)).await;
                return self.send(frame.ok_or(io::ErrorKind::BrokenPipe)?).await;
            }
            _ => return self.fail(id, &ClusterError::Busy).await,
        };
        let asks_for_chunks = matches!(&request, RpcRequest::Api { request, .. } if request.asks_for_chunks);
        let credit = Arc::new(Semaphore::new(if asks_for_chunks { 1 } else { chunked_response::CHUNK_WINDOW }));
        let handler = self.handler.clone();
        let outbox = self.outbox.in_lane(if matches!(request, RpcRequest::Api { .. }) {
            MessageLane::Api
        } else {
            MessageLane::Catalog
        });
        let open = self.exchanges.clone();
        let window = credit.clone();
        let call = async move {
            let _held = (permit, shared_permit, incoming._taken);
            let last = outbox.send_response(id, handler.call(request).await, &window).await;
            if let Some(last) = last {
                let _ = outbox.send(last).await;
            }
            open.lock().remove(&id);
        };
        self.spawn_exchange(id, credit, call.boxed());
        Ok(())
    }

    async fn subscribe(&mut self, frame: &RpcFrame) -> io::Result<()> {
        let id = frame.id;
        let (window, body) = wire::split_window(&frame.body).ok_or_else(|| invalid("a subscription is too short"))?;
        let bare_key = || wire::decode::<SubscriptionKey>(body).map(SubscribeRequest::from);
        let request = match wire::decode(body).or_else(|reason| bare_key().or(Err(reason))) {
            Ok(request) => request,
            Err(reason) => {
                tracing::debug!(target: "agent.rpc", "a subscription cannot be parsed: {reason}");
                return self.fail(id, &ClusterError::UnknownRequest).await;
            }
        };
        if let Err(error) = self.handler.check_cluster(request.cluster_id.as_deref()) {
            return self.fail(id, &error).await;
        }
        let credit = Arc::new(Semaphore::new(window.min(MAX_WINDOW) as usize));
        let Ok(permit) = self.capacity.subscriptions.clone().try_acquire_owned() else {
            return self.fail(id, &ClusterError::Busy).await;
        };
        let is_listed = request.datacenter.is_empty() && matches!(request.key, SubscriptionKey::Service(_));
        let subscriber = is_listed.then(|| self.capacity.subscribers.register(&request.key, self.caller, &credit));
        let mut publisher =
            SubscriptionPublisher::new(id, &request, self.publishing.clone(), credit.clone(), subscriber, permit);
        let SubscribeRequest { datacenter, key, tokens, .. } = request;
        let updates = match datacenter.is_empty() {
            true => self.handler.subscribe(key, tokens),
            false => self.handler.subscribe_remote(&datacenter, key, tokens),
        };
        let open = self.exchanges.clone();
        let mut subscription = Box::pin(async move {
            publisher.run(updates).await;
            open.lock().remove(&id);
        });
        // The first update is made here, so that those of all subscriptions of an arriving agent are written together. A
        // task would wake the writer for each one.
        if subscription.as_mut().now_or_never().is_none() {
            self.spawn_exchange(id, credit, subscription);
        }
        Ok(())
    }

    /// Runs a call or subscription, which removes itself from the open ones at its end.
    fn spawn_exchange(&mut self, id: u64, credit: Arc<Semaphore>, exchange: BoxFuture<'static, ()>) {
        // Locked first, since the task may end at once.
        let mut open = self.exchanges.lock();
        open.insert(id, OpenExchange { task: self.tasks.spawn(exchange), credit });
    }

    fn add_credit(&self, frame: &RpcFrame) -> io::Result<()> {
        let more = frame.body.first_chunk::<4>().ok_or_else(|| invalid("a credit is too short"))?;
        let more = u32::from_be_bytes(*more).min(MAX_WINDOW) as usize;
        if let Some(OpenExchange { credit, .. }) = self.exchanges.lock().get(&frame.id) {
            // The credit never exceeds the largest window, whatever the caller grants.
            let room = (MAX_WINDOW as usize).saturating_sub(credit.available_permits());
            credit.add_permits(more.min(room));
        }
        Ok(())
    }

    async fn fail(&self, id: u64, reason: &ClusterError) -> io::Result<()> {
        self.send(failure_frame(id, reason)).await
    }

    async fn send(&self, frame: RpcFrame) -> io::Result<()> {
        self.outbox.send(frame).await.ok_or_else(|| io::Error::from(io::ErrorKind::BrokenPipe))
    }
}

fn invalid(reason: impl Into<String>) -> io::Error {
    io::Error::new(io::ErrorKind::InvalidData, reason.into())
}
