//! Tasks of a pool member: one owns the UDP socket and the core, one accepts connections, and short-lived ones send and
//! answer requests over TCP. Nothing slow runs in the first.

use std::{
    net::{IpAddr, SocketAddr},
    sync::Arc,
    time::Duration,
};

use bytes::Bytes;
use tokio::{
    io::AsyncReadExt as _,
    sync::{Semaphore, broadcast, mpsc, oneshot, watch},
    time::{Instant, sleep, sleep_until, timeout},
};
use tokio_util::sync::CancellationToken;
use usher_invariant::DebugUnwrap as _;
use usher_platform::{
    net::{TcpListener, TcpStream, UdpSocket},
    tasks::TaskSet,
};

use super::{
    GossipPool, JoinReason, consul_detection,
    core::{CoreOutput, GossipCore, PoolCoordinates, ReplyContent, RequestOutcome},
    envelope::{HEAD_BYTES, RejectReason, RejectionLog},
    exchange::{ExchangeReply, ExchangeRequest},
    join_queue::{JoinQueue, JoinTurn},
    keyring::Keyring,
    security_reporter::SecurityReporter,
    server_signature::{KeyringGuard, ServerSigner},
    stream::{ExchangeError, FrameError, StreamTransport},
};
use crate::{
    event::{EventError, NewEvent, ServerSignature, SignedEvent, UserEvent},
    mailbox,
    membership::{MemberList, MemberTags},
};

/// Queued commands; further senders wait.
pub(super) const MAX_COMMANDS: usize = 64;
/// Datagrams read at a time, before timers run.
const DATAGRAMS_AT_ONCE: usize = 64;
/// Outgoing requests at a time. Further ones are dropped, and repeated at their next interval.
const MAX_OUTGOING_REQUESTS: usize = 32;
/// Incoming connections; further ones wait in the listener's backlog.
const MAX_CONNECTIONS: usize = 128;
/// Incoming connections per address, so that one peer cannot lock out others.
const MAX_CONNECTIONS_PER_PEER: usize = 32;
/// Timeout of an incoming exchange, from the first byte to the last.
const CONNECTION_TIMEOUT: Duration = Duration::from_secs(10);
/// Timeout for the holder of a name to confirm its identity.
const IDENTIFY_TIMEOUT: Duration = Duration::from_millis(1500);

/// Command to the task that owns the core.
pub(super) enum DriverCommand {
    /// Build the request that joins the pool of the member at this address.
    BuildJoinRequest(JoinReason, SocketAddr, oneshot::Sender<ExchangeRequest>),
    /// Ping the member at this address, and reply at its next ack. Other datagrams do not show that it hears this one.
    Ping(SocketAddr, oneshot::Sender<()>),
    /// See [`GossipCore::spread_own_record`].
    SpreadOwnRecord(oneshot::Sender<ExchangeRequest>),
    HandleReply {
        from: SocketAddr,
        reply: ExchangeReply,
        done: Option<oneshot::Sender<()>>,
    },
    HandleConnectionRefused(SocketAddr),
    HandleRequest(Box<ExchangeRequest>, ReplyContent, oneshot::Sender<RequestOutcome>),
    /// Mark a member as down that did not confirm its identity.
    DeclareDown(SocketAddr, oneshot::Sender<()>),
    GetCoordinates(oneshot::Sender<PoolCoordinates>),
    /// Return the start time of this member's process.
    GetStarted(oneshot::Sender<u64>),
    /// Return those of the addresses whose members were removed from the pool.
    FindPruned(Vec<SocketAddr>, oneshot::Sender<Vec<SocketAddr>>),
    Leave(Option<ServerSignature>, oneshot::Sender<()>),
    Fire(NewEvent, Option<ServerSigner>, oneshot::Sender<Result<UserEvent, EventError>>),
    ForceLeave {
        name: String,
        prune: bool,
        signer: Option<ServerSigner>,
        done: oneshot::Sender<Result<(), crate::core::ForceLeaveError>>,
    },
}

/// State that all tasks of a member share.
#[derive(Clone)]
pub(super) struct GossipShared {
    pub(super) pool: GossipPool,
    pub(super) cluster: Arc<str>,
    pub(super) name: Arc<str>,
    pub(super) transport: StreamTransport,
    pub(super) keyring: Arc<Keyring>,
    pub(super) keyring_guard: KeyringGuard,
    pub(super) security: SecurityReporter,
    pub(super) commands: mpsc::Sender<DriverCommand>,
    pub(super) rejections: Arc<RejectionLog>,
    /// The last host that has connected with an unknown key, and when.
    pub(super) other_key: Arc<parking_lot::Mutex<Option<(IpAddr, Instant)>>>,
    pub(super) tasks: TaskSet,
    pub(super) stop: CancellationToken,
}

/// The task that owns the core.
pub(super) struct GossipDriver {
    pub(super) core: GossipCore,
    pub(super) udp: UdpSocket,
    pub(super) shared: GossipShared,
    pub(super) commands: mpsc::Receiver<DriverCommand>,
    pub(super) tags: watch::Receiver<MemberTags>,
    pub(super) members: watch::Sender<Arc<MemberList>>,
    pub(super) events: broadcast::Sender<SignedEvent>,
    pub(super) request_permits: Arc<Semaphore>,
    /// Callers that wait until this member has left.
    pub(super) leave_waiters: Vec<oneshot::Sender<()>>,
    /// Callers that wait for an ack of the member at an address.
    pub(super) ping_waiters: Vec<(SocketAddr, oneshot::Sender<()>)>,
}

impl GossipDriver {
    pub(super) fn new_request_permits() -> Arc<Semaphore> {
        Arc::new(Semaphore::new(MAX_OUTGOING_REQUESTS))
    }

    pub(super) async fn run(mut self) {
        let stop = self.shared.stop.clone();
        let mut buffer = vec![0; 65_536];
        loop {
            // Datagrams that arrived while this task was delayed count before it judges any member.
            for _ in 0..DATAGRAMS_AT_ONCE {
                let Ok((length, sender)) = self.udp.try_recv_from(&mut buffer) else { break };
                self.on_datagram(sender.ip(), buffer.get(..length).debug_unwrap());
            }
            self.core.on_timer(Instant::now());
            self.process_outputs();
            let due = self.core.next_due().unwrap_or_else(|| Instant::now() + Duration::from_secs(1));
            tokio::select! {
                () = stop.cancelled() => return,
                Some(command) = self.commands.recv() => self.on_command(command),
                Ok(()) = self.tags.changed() => self.apply_tags(),
                received = self.udp.recv_from(&mut buffer) => match received {
                    Ok((length, sender)) => self.on_datagram(sender.ip(), buffer.get(..length).debug_unwrap()),
                    Err(error) => {
                        pool_log!(self.shared.pool, debug, "receiving: {error}");
                        // A persistent error must not keep a CPU busy.
                        sleep(Duration::from_millis(10)).await;
                    }
                },
                () = sleep_until(due) => {}
            }
        }
    }

    fn apply_tags(&mut self) {
        let tags = self.tags.borrow_and_update().clone();
        self.core.set_tags(Instant::now(), tags);
    }

    fn on_datagram(&mut self, sender: IpAddr, bytes: &[u8]) {
        if !self.shared.is_allowed(sender) {
            return;
        }
        match self.shared.transport.envelope.open(bytes) {
            Ok(opened) if !opened.refusal => {
                let member = self.core.on_datagram(Instant::now(), &opened.payload);
                for (_, waiter) in self.ping_waiters.extract_if(.., |(pinged, _)| Some(*pinged) == member) {
                    let _ = waiter.send(());
                }
            }
            Ok(_) => {}
            Err(reason) => {
                self.shared.rejections.log(Instant::now(), self.shared.pool, sender, reason);
            }
        }
    }

    fn on_command(&mut self, command: DriverCommand) {
        let now = Instant::now();
        // Fails only if the caller was cancelled.
        match command {
            DriverCommand::Ping(address, waiter) => {
                self.core.ping(address);
                self.ping_waiters.retain(|(_, earlier)| !earlier.is_closed());
                self.ping_waiters.push((address, waiter));
            }
            DriverCommand::BuildJoinRequest(reason, address, reply_sender) => {
                self.apply_tags();
                let _ = reply_sender.send(self.core.join_request(now, reason, address));
            }
            DriverCommand::SpreadOwnRecord(reply_sender) => {
                self.apply_tags();
                let request = self.core.spread_own_record(now);
                self.process_outputs();
                let _ = reply_sender.send(request);
            }
            DriverCommand::HandleReply { from, reply, done } => {
                self.core.on_reply(now, from, reply);
                self.process_outputs();
                if let Some(done) = done {
                    let _ = done.send(());
                }
            }
            DriverCommand::HandleConnectionRefused(address) => self.core.on_connection_refused(now, address),
            DriverCommand::HandleRequest(request, content, reply_sender) => {
                let _ = reply_sender.send(self.core.handle_request(now, *request, content));
            }
            DriverCommand::DeclareDown(address, done) => {
                self.core.declare_down(now, address);
                let _ = done.send(());
            }
            DriverCommand::GetCoordinates(reply_sender) => {
                let _ = reply_sender.send(self.core.coordinates());
            }
            DriverCommand::FindPruned(mut addresses, reply_sender) => {
                addresses.retain(|address| self.core.is_pruned(*address));
                let _ = reply_sender.send(addresses);
            }
            DriverCommand::GetStarted(reply_sender) => {
                let _ = reply_sender.send(self.core.started());
            }
            DriverCommand::Leave(signature, done) => {
                self.leave_waiters.push(done);
                self.core.leave(now, signature);
            }
            DriverCommand::Fire(event, signer, done) => {
                let fired = self.core.fire(now, event, signer.as_ref());
                self.process_outputs();
                let _ = done.send(fired);
            }
            DriverCommand::ForceLeave { name, prune, signer, done } => {
                let result = self.core.force_leave(now, &name, prune, signer.as_ref());
                self.process_outputs();
                let _ = done.send(result);
            }
        }
    }

    fn process_outputs(&mut self) {
        for output in self.core.take_outputs() {
            match output {
                CoreOutput::Datagram { to, payload } => {
                    let sealed = self.shared.transport.envelope.seal(payload);
                    // Datagrams may be lost. Waiting for a full queue would make this member late for others.
                    if let Err(error) = self.udp.try_send_to(&sealed, to) {
                        pool_log!(self.shared.pool, debug, "sending to {to}: {error}");
                    }
                }
                CoreOutput::Request { to, request, deadline } => self.send_request(to, request, deadline),
                CoreOutput::Members(members) => {
                    self.members.send_replace(members);
                }
                CoreOutput::Event(event) => {
                    // This fails if there are no subscribers, which is no error.
                    let _ = self.events.send(event);
                }
                CoreOutput::Left => {
                    for done in self.leave_waiters.drain(..) {
                        let _ = done.send(());
                    }
                }
            }
        }
    }

    fn send_request(&self, to: SocketAddr, request: ExchangeRequest, deadline: Duration) {
        let Ok(permit) = self.request_permits.clone().try_acquire_owned() else {
            pool_log!(self.shared.pool, debug, "no request to {to}: too many are in progress");
            return;
        };
        let shared = self.shared.clone();
        self.shared.tasks.spawn(async move {
            let _permit = permit;
            let result = shared.stop.run_until_cancelled(shared.transport.exchange(to, &request, deadline)).await;
            match result {
                Some(Ok(reply)) => {
                    let _ = shared.commands.send(DriverCommand::HandleReply { from: to, reply, done: None }).await;
                }
                Some(Err(error)) => {
                    pool_log!(shared.pool, debug, "request to {to}: {error}");
                    if matches!(error, ExchangeError::ConnectionRefused) {
                        let _ = shared.commands.send(DriverCommand::HandleConnectionRefused(to)).await;
                    }
                }
                None => {}
            }
        });
    }
}

/// Accepts connections until shutdown.
pub(super) async fn accept(listener: TcpListener, shared: GossipShared) {
    let connections = Arc::new(Semaphore::new(MAX_CONNECTIONS));
    let peers = Arc::new(PeerConnections::default());
    let joins = Arc::new(JoinQueue::default());
    loop {
        let Some(Ok(permit)) = shared.stop.run_until_cancelled(connections.clone().acquire_owned()).await else {
            return;
        };
        let (stream, peer) = match shared.stop.run_until_cancelled(listener.accept()).await {
            None => return,
            Some(Ok(accepted)) => accepted,
            Some(Err(error)) => {
                pool_log!(shared.pool, debug, "accepting: {error}");
                sleep(Duration::from_millis(100)).await;
                continue;
            }
        };
        if !shared.is_allowed(peer.ip()) {
            continue;
        }
        let Some(peer_guard) = peers.try_acquire(peer.ip()) else { continue };
        let (shared, joins) = (shared.clone(), joins.clone());
        shared.tasks.clone().spawn(async move {
            let _guards = (permit, peer_guard);
            let served = timeout(CONNECTION_TIMEOUT, serve(stream, peer, &shared, &joins));
            match shared.stop.clone().run_until_cancelled(served).await {
                Some(Ok(Err(error))) => pool_log!(shared.pool, debug, "response to {peer}: {error}"),
                Some(Err(_)) => pool_log!(shared.pool, debug, "{peer} took too long"),
                Some(Ok(Ok(()))) | None => {}
            }
        });
    }
}

async fn serve(
    mut stream: TcpStream,
    peer: SocketAddr,
    shared: &GossipShared,
    joins: &JoinQueue,
) -> Result<(), FrameError> {
    let opened = match shared.transport.read(&mut stream).await {
        Ok(opened) if opened.refusal => return Ok(()),
        Ok(opened) => opened,
        Err(FrameError::Rejected(reason)) => {
            shared.rejections.log(Instant::now(), shared.pool, peer.ip(), reason);
            if reason == RejectReason::UnknownKey {
                *shared.other_key.lock() = Some((peer.ip(), Instant::now()));
            }
            // A peer that does not speak gossip gets no reply.
            if reason != RejectReason::NotGossip {
                let refusal = shared.transport.envelope.encode_refusal(&shared.refusal(reason));
                shared.transport.write(&mut stream, refusal).await?;
            }
            return Ok(());
        }
        Err(FrameError::TooLong(length)) if u32::try_from(length).is_ok_and(consul_detection::is_consul_header) => {
            shared.rejections.log(Instant::now(), shared.pool, peer.ip(), RejectReason::Consul);
            return Ok(());
        }
        Err(error) => return Err(error),
    };
    let request = ExchangeRequest::decode(&opened.payload)?;
    let is_sealed_as_usual = !opened.encrypted || shared.transport.envelope.seals_encrypted();
    let mut turn = match &request {
        ExchangeRequest::PushPull { join: Some(_), state } => tokio::select! {
            biased;
            // A member sends nothing further, so this is the end of the stream: it has given up.
            ended = stream.read_u8() => return Ok(ended.map(drop)?),
            turn = joins.enter(state.known.is_empty() && is_sealed_as_usual) => turn,
        },
        _ => JoinTurn::default(),
    };
    let reply = match request {
        ExchangeRequest::Keyring { .. } if !opened.encrypted => {
            ExchangeReply::Refused("keys are not sent unencrypted: gossip is not encrypted".to_owned())
        }
        ExchangeRequest::Keyring { operation, signature }
            if !shared.keyring_guard.allows(&operation, signature).await =>
        {
            let reason = "no server of this cluster has allowed it: the sender has ACLs disabled";
            pool_log!(shared.pool, warn, "a key operation of {peer} is refused: {reason}");
            ExchangeReply::Refused(reason.to_owned())
        }
        ExchangeRequest::Keyring { operation, .. } => {
            let keyring = shared.keyring.clone();
            match usher_platform::blocking::run(move || keyring.apply(&operation)).await {
                Ok(reply) => ExchangeReply::Keyring(reply),
                Err(error) => ExchangeReply::Refused(format!("the operation failed: {error}")),
            }
        }
        ExchangeRequest::DescribeSecurity => ExchangeReply::Security(shared.security.describe()),
        // The advertised address has to be allowed as well as the source address, which may be another one of the same
        // host.
        request if request.sender().is_some_and(|sender| !shared.is_allowed(sender.ip())) => {
            ExchangeReply::Refused(shared.refusal(RejectReason::DisallowedNetwork))
        }
        request => match shared.handle_request(request, &mut turn).await {
            Some(reply) => reply,
            None => return Ok(()),
        },
    };
    // The reply to an encrypted request may contain keys.
    let envelope = &shared.transport.envelope;
    let seal =
        || Bytes::from(if opened.encrypted { envelope.encrypt(reply.encode()) } else { envelope.seal(reply.encode()) });
    let sealed = if matches!(reply, ExchangeReply::PushPull(_)) { turn.reply(seal) } else { seal() };
    debug_assert!(sealed.len() > HEAD_BYTES);
    shared.transport.write(&mut stream, sealed).await?;
    Ok(())
}

impl GossipShared {
    /// Whether this address may gossip. Messages from others are neither read nor answered.
    fn is_allowed(&self, address: IpAddr) -> bool {
        let allowed = self.transport.is_allowed(address);
        if !allowed {
            self.rejections.log(Instant::now(), self.pool, address, RejectReason::DisallowedNetwork);
        }
        allowed
    }

    /// Has the core handle a request, and checks the holder of a name or id if the core wants that. `None` after
    /// shutdown. Such a check takes seconds, so a join gives up its `turn` for it.
    async fn handle_request(&self, request: ExchangeRequest, turn: &mut JoinTurn<'_>) -> Option<ExchangeReply> {
        let mut request = Box::new(request);
        // A joining member can conflict with two others at most, by name and by id. Each is checked once.
        for _ in 0..3 {
            let content = if turn.has_reply() { ReplyContent::Nothing } else { ReplyContent::MissingItems };
            match mailbox::ask(&self.commands, |outcome| DriverCommand::HandleRequest(request, content, outcome))
                .await?
            {
                RequestOutcome::Reply(reply) => return Some(reply),
                RequestOutcome::VerifyHolder { holder, expected, refusal, request: retry } => {
                    *turn = JoinTurn::default();
                    match self.transport.exchange(holder, &ExchangeRequest::Identify, IDENTIFY_TIMEOUT).await {
                        Ok(reply) if reply == expected => return Some(ExchangeReply::Refused(refusal)),
                        other => pool_log!(
                            self.pool,
                            info,
                            "{holder} has not confirmed its name, so another member takes it: {}",
                            other.map_or_else(|error| error.to_string(), |_| "it is another agent".to_owned())
                        ),
                    }
                    mailbox::ask(&self.commands, |done| DriverCommand::DeclareDown(holder, done)).await?;
                    request = retry;
                }
            }
        }
        Some(ExchangeReply::Refused("others claim to be the same member".to_owned()))
    }

    /// Reason of a refusal, as text for the refused peer.
    fn refusal(&self, reason: RejectReason) -> String {
        let name = &self.name;
        match reason {
            RejectReason::OtherCluster if self.cluster.is_empty() => format!("'{name}' is not part of this cluster"),
            RejectReason::OtherCluster => format!("'{name}' is part of another datacenter, '{}'", self.cluster),
            RejectReason::Version(version) => {
                format!("'{name}' does not support version {version} of gossip: one of the two agents is older")
            }
            RejectReason::Unencrypted => {
                format!("'{name}' encrypts gossip, but received an unencrypted message: the key is missing")
            }
            RejectReason::Encrypted => format!("'{name}' does not encrypt gossip, but received an encrypted message"),
            RejectReason::UnknownKey => {
                format!("'{name}' has another gossip key: the keys differ")
            }
            RejectReason::DisallowedNetwork => format!("'{name}' does not accept gossip from this agent's address"),
            RejectReason::NotGossip | RejectReason::Consul => format!("'{name}' cannot parse the message"),
        }
    }
}

/// Number of connections per address.
#[derive(Debug, Default)]
struct PeerConnections {
    counts: parking_lot::Mutex<std::collections::HashMap<IpAddr, usize>>,
}

struct PeerConnectionGuard {
    peers: Arc<PeerConnections>,
    peer: IpAddr,
}

impl PeerConnections {
    fn try_acquire(self: &Arc<Self>, peer: IpAddr) -> Option<PeerConnectionGuard> {
        let mut counts = self.counts.lock();
        let count = counts.entry(peer).or_default();
        if *count >= MAX_CONNECTIONS_PER_PEER {
            return None;
        }
        *count += 1;
        Some(PeerConnectionGuard { peers: self.clone(), peer })
    }
}

impl Drop for PeerConnectionGuard {
    fn drop(&mut self) {
        let mut counts = self.peers.counts.lock();
        if let Some(count) = counts.get_mut(&self.peer) {
            *count -= 1;
            if *count == 0 {
                counts.remove(&self.peer);
            }
        }
    }
}
