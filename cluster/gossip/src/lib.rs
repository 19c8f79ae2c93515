//! Membership and failure detection by gossip (SWIM), and user events. The only crate that names foca.
//!
//! ```text
//!   driver: sockets and tasks ──► envelope: version, cluster, encryption
//!     │
//!     ▼
//!   core (pure): foca, timers, table, awareness ──► records: names, tags, leave intents
//! ```
//!
//! foca detects failures by datagrams. Names and tags are Usher's own: they travel as foca's custom broadcasts and by
//! pulls over TCP, which also repair the loss of datagrams. Member statuses are serf's.

#![forbid(unsafe_code)]

/// Logs under the target of a pool: `pool_log!(pool, info, "...")`.
macro_rules! pool_log {
    ($pool:expr, $level:ident, $($message:tt)*) => {
        match $pool {
            $crate::GossipPool::Lan => tracing::$level!(target: "agent.serf.lan", $($message)*),
            $crate::GossipPool::Wan => tracing::$level!(target: "agent.serf.wan", $($message)*),
        }
    };
}

mod address_map;
mod admission;
mod awareness;
mod broadcast_handler;
mod claims;
mod codec;
mod consul_detection;
mod core;
mod datagram;
mod departed;
mod driver;
#[cfg(feature = "emulation")]
pub mod emulation;
mod envelope;
pub mod event;
mod event_buffer;
mod exchange;
mod fingerprint;
#[cfg(feature = "fuzzing")]
pub mod fuzzing;
mod identity;
mod join;
mod join_queue;
mod keyring;
mod known_peers;
mod leave_guard;
mod liveness;
mod mailbox;
pub mod membership;
mod name_registry;
mod record;
mod restart;
mod restart_grace;
mod security_reporter;
mod server_signature;
#[cfg(any(test, feature = "simulation"))]
pub mod simulation;
mod sketch;
mod snapshot;
mod stream;
mod table;
#[cfg(test)]
mod tests;
mod timers;
mod timing;

use std::{
    net::{IpAddr, SocketAddr},
    path::PathBuf,
    sync::{Arc, OnceLock},
    time::Duration,
};

use futures_util::{FutureExt as _, StreamExt, future::BoxFuture};
use ipnet::IpNet;
use rand::{SeedableRng, rngs::StdRng};
use tokio::{
    sync::{broadcast, mpsc, oneshot, watch},
    time::{Instant, timeout},
};
use tokio_util::sync::CancellationToken;
use usher_model::TagKey;
use usher_platform::{
    clock,
    net::{TcpListener, UdpSocket},
    supervisor,
    tasks::TaskSet,
};

pub use self::{
    admission::{AWAITS_RESTORE, JoinReason, PoolAdmission},
    core::{ForceLeaveError, PoolCoordinates},
    envelope::EncryptionPolicy,
    join::{IdentifiedAgent, JoinError},
    keyring::{Keyring, KeyringError, KeyringOperation, KeyringReport, generate_key},
    known_peers::{KnownPeers, KnownServer},
    leave_guard::LeaveGuard,
    name_registry::NameRegistry,
    security_reporter::SecurityReporter,
    server_signature::{KeyringGuard, ServerKey, ServerSigner},
    timing::GossipTuning,
};
use self::{
    core::{CoreSettings, GossipCore},
    departed::DepartedLimits,
    driver::{DriverCommand, GossipDriver, GossipShared, MAX_COMMANDS},
    envelope::{Envelope, OVERHEAD, RejectionLog},
    exchange::{ExchangeReply, ExchangeRequest},
    snapshot::{MemberSnapshot, Recollection},
    stream::{ExchangeError, StreamTransport},
    table::ReapTimeouts,
};
use crate::{
    event::{EventError, NewEvent, ServerSignature, SignedEvent, UserEvent},
    membership::{Member, MemberList, MemberPhase, MemberStatus, MemberTags},
};

/// Gossip pool; decides the timing and the log target.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum GossipPool {
    /// The agents of one datacenter.
    Lan,
    /// The servers of all datacenters.
    Wan,
}

/// The operator's settings of a pool.
#[derive(Clone, Debug)]
pub struct PoolSettings {
    /// Time for which to reconnect to a failed member before it is reaped.
    pub reconnect_timeout: Duration,
    /// Treatment of plaintext gossip when there are keys.
    pub encryption_policy: EncryptionPolicy,
    /// Intervals and timeouts set by the operator.
    pub tuning: GossipTuning,
    /// Whether a member that left gracefully rejoins the known members at its next start.
    pub rejoin_after_leave: bool,
    /// Networks that may gossip; empty allows all.
    pub allowed_networks: Vec<IpNet>,
}

impl Default for PoolSettings {
    fn default() -> Self {
        Self {
            reconnect_timeout: Duration::from_hours(72),
            encryption_policy: EncryptionPolicy::default(),
            tuning: GossipTuning::default(),
            rejoin_after_leave: false,
            allowed_networks: Vec::new(),
        }
    }
}

/// Start options of a pool member.
#[derive(Clone, Debug)]
pub struct Options {
    pub pool: GossipPool,
    /// Name of the cluster (the datacenter): agents of another one are refused. Empty in the WAN pool.
    pub cluster: String,
    /// Member name, unique in the pool.
    pub name: String,
    /// Node UUID, unique in the pool.
    pub node_id: String,
    /// Address at which other members reach this one (UDP and TCP).
    pub advertise: SocketAddr,
    pub tags: MemberTags,
    /// Decides, with the tags, which strangers this member exchanges its state with.
    pub admission: PoolAdmission,
    pub settings: PoolSettings,
    /// Encryption keys; without any, gossip is plaintext.
    pub keyring: Arc<Keyring>,
    /// File that keeps the known members across restarts; `None` keeps nothing.
    pub snapshot: Option<PathBuf>,
    /// Owners of member names.
    pub names: NameRegistry,
    /// Decides whether members that are down have left.
    pub leave_guard: LeaveGuard,
    /// Decides which key operations of other members count.
    pub keyring_guard: KeyringGuard,
    /// Tells other members how this agent is secured.
    pub security: SecurityReporter,
}

/// Result of [`Gossip::probe`].
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ProbeResult {
    /// The member lives.
    Answered,
    /// The member confirms that it stops, or has not come up. Its record alone could be anybody's word.
    Confirmed,
    /// Another member responds at its address, or the same one for another cluster.
    Replaced,
    /// The request is refused: the member is not running, or a firewall rejects the connection.
    Refused,
    /// Nothing responds: the host is down, or the way to it.
    Silent,
}

impl ProbeResult {
    /// Whether any agent has responded. A refusal is no response: a firewall may have sent it.
    pub fn has_responded(self) -> bool {
        !matches!(self, Self::Refused | Self::Silent)
    }
}

/// Time until members that left are reaped, as in Consul.
const TOMBSTONE_TIMEOUT: Duration = Duration::from_hours(24);
/// Timeout of a key operation at one member, and of a question about its settings.
const KEYRING_TIMEOUT: Duration = Duration::from_secs(5);
/// Message for a member that has failed, and so misses key operations.
const MISSED_OPERATION: &str =
    "it has failed and misses changes of the keys: set `encrypt` to the new key there before it starts again";
/// Members contacted at a time for a key operation.
const MAX_KEYRING_REQUESTS: usize = 16;
/// Servers that an agent remembers.
const MAX_SERVERS: usize = 16;
/// Longest time that a graceful leave may take, whatever the network does.
const LEAVE_TIMEOUT: Duration = Duration::from_secs(10);
/// Delivered user events queued for a subscriber. A subscriber that is slower loses the oldest.
const MAX_QUEUED_EVENTS: usize = 256;

/// A running pool member. Clones share it.
#[derive(Clone)]
pub struct Gossip {
    members: watch::Receiver<Arc<MemberList>>,
    events: broadcast::Sender<SignedEvent>,
    tags: Arc<watch::Sender<MemberTags>>,
    is_server: bool,
    name: Arc<str>,
    timing: timing::PoolTiming,
    shared: GossipShared,
    /// Addresses of the servers' RPC ports before the restart.
    former_servers: Arc<[SocketAddr]>,
    known_peers: Arc<parking_lot::Mutex<KnownPeers>>,
    had_left: bool,
    has_new_join_entries: bool,
    was_moved: bool,
    /// Held during a join.
    join_turn: Arc<tokio::sync::Mutex<()>>,
    return_plan: Arc<OnceLock<restart::ReturnPlan>>,
}

impl Gossip {
    /// Starts a pool member on these sockets, which runs until `stop`.
    pub fn start(options: Options, udp: UdpSocket, tcp: TcpListener, tasks: &TaskSet, stop: CancellationToken) -> Self {
        let known = options.snapshot.as_deref().map_or_default(MemberSnapshot::read);
        let is_server = options.tags.is_server();
        // A server belongs to the cluster whose log it has, whatever it is configured to join.
        let has_cluster = is_server && options.tags.contains_key(TagKey::Cluster);
        let recollection = Recollection::new(known, &options, has_cluster);
        // Later than all previous start times, even if the clock was set back.
        let started = now_in_microseconds().max(recollection.stored.started.saturating_add(1));
        let (sender, commands) = mpsc::channel(MAX_COMMANDS);
        let shared = GossipShared {
            pool: options.pool,
            cluster: options.cluster.as_str().into(),
            name: options.name.as_str().into(),
            transport: StreamTransport::new(
                Envelope::new(&options.cluster, options.keyring.clone(), options.settings.encryption_policy),
                udp.local_addr().map_or(options.advertise.ip(), |bound| bound.ip()),
                &options.settings.allowed_networks,
            ),
            keyring: options.keyring.clone(),
            keyring_guard: options.keyring_guard.clone(),
            security: options.security.clone(),
            commands: sender,
            rejections: Arc::new(RejectionLog::default()),
            other_key: Arc::default(),
            tasks: tasks.clone(),
            stop,
        };
        let core =
            GossipCore::new(settings(&options, started, recollection.has_new_join_entries), rng(), Instant::now());
        let (sender, members) = watch::channel(core.members().clone());
        let (new_tags, tags) = watch::channel(options.tags.clone());
        let events = broadcast::Sender::new(MAX_QUEUED_EVENTS);
        let gossip = Self {
            members,
            events: events.clone(),
            tags: Arc::new(new_tags),
            is_server,
            name: shared.name.clone(),
            timing: timing::PoolTiming::of(options.pool),
            shared: shared.clone(),
            former_servers: recollection.server_addresses().into(),
            known_peers: Arc::new(recollection.peers(options.advertise).into()),
            had_left: recollection.stored.left,
            has_new_join_entries: recollection.has_new_join_entries,
            was_moved: recollection.was_moved(),
            join_turn: Arc::default(),
            return_plan: Arc::default(),
        };
        let request_permits = GossipDriver::new_request_permits();
        let leave_waiters = Vec::new();
        let driver = GossipDriver {
            core,
            udp,
            shared: shared.clone(),
            commands,
            tags,
            members: sender,
            events,
            request_permits,
            leave_waiters,
            ping_waiters: Vec::new(),
        };
        tasks.spawn(supervisor::essential("gossip", driver.run()));
        tasks.spawn(supervisor::essential("gossip-accept", driver::accept(tcp, shared)));
        let remembering = gossip.clone().remember_members(options.snapshot, recollection, started);
        tasks.spawn(supervisor::essential("gossip-snapshots", remembering));
        gossip
    }

    /// All known members, this one included, ordered by name. Left and failed ones stay until they are reaped.
    pub fn members(&self) -> Arc<MemberList> {
        self.members.borrow().clone()
    }

    /// Subscribes to changes of [`Gossip::members`].
    pub fn watch_members(&self) -> watch::Receiver<Arc<MemberList>> {
        self.members.clone()
    }

    /// Addresses of the other servers' RPC ports: at most [`MAX_SERVERS`] of the members, or else those before the restart.
    pub fn server_addresses(&self) -> Vec<SocketAddr> {
        let members = self.members.borrow();
        let others = members.servers().iter().filter(|member| *member.name != *self.name);
        let servers: Vec<SocketAddr> = others.filter_map(|it| it.server_address()).take(MAX_SERVERS).collect();
        if servers.is_empty() { self.former_servers.to_vec() } else { servers }
    }

    /// The members through which this one can find its pool again.
    pub fn known_peers(&self) -> KnownPeers {
        self.known_peers.lock().clone()
    }

    /// The last host that has connected with an unknown key, unless that was longer ago.
    pub fn caller_with_other_key(&self, within: Duration) -> Option<IpAddr> {
        self.shared.other_key.lock().filter(|(_, at)| at.elapsed() < within).map(|(address, _)| address)
    }

    /// Whether this member left the pool before its restart.
    pub fn had_left(&self) -> bool {
        self.had_left
    }

    /// Whether an operator has taken this member out of its pool, and started it with other addresses to join.
    pub fn was_moved(&self) -> bool {
        self.was_moved
    }

    /// Network coordinates of this member and of those it has probed. Empty once it has stopped.
    pub async fn coordinates(&self) -> PoolCoordinates {
        self.ask(DriverCommand::GetCoordinates).await.unwrap_or_default()
    }

    /// Start time of this member's process, which a server's signature is for when it leaves. 0 once it has stopped.
    pub async fn started(&self) -> u64 {
        self.ask(DriverCommand::GetStarted).await.unwrap_or_default()
    }

    /// Leaves the pool gracefully (status `leaving`, then `left`), and waits until some members know. In a cluster with
    /// access control `signature` is a server's: without it the servers take this member for failed.
    pub async fn leave(&self, signature: Option<ServerSignature>) {
        if timeout(LEAVE_TIMEOUT, self.ask(|done| DriverCommand::Leave(signature, done))).await.is_err() {
            pool_log!(self.shared.pool, debug, "timeout while leaving");
        }
    }

    /// Fires a user event to all members, this one included. A server signs it in a cluster with access control.
    pub async fn fire(&self, event: NewEvent, signer: Option<ServerSigner>) -> Result<UserEvent, EventError> {
        self.ask(|done| DriverCommand::Fire(event, signer, done)).await.ok_or(EventError::Left)?
    }

    /// Subscribes to user events, in the order of Lamport time as far as possible. A subscriber that is too slow loses
    /// events and gets an error that says so.
    pub fn events(&self) -> broadcast::Receiver<SignedEvent> {
        self.events.subscribe()
    }

    /// Marks a failed member as left; with `prune` it is removed from the whole pool at once. A live member refutes
    /// this. A server signs it in a cluster with access control.
    pub async fn force_leave(
        &self,
        name: &str,
        prune: bool,
        signer: Option<ServerSigner>,
    ) -> Result<(), ForceLeaveError> {
        let command = |done| DriverCommand::ForceLeave { name: name.to_owned(), prune, signer, done };
        match self.ask(command).await.ok_or(ForceLeaveError::Stopped)? {
            // A server that was reaped is still looked for.
            Err(ForceLeaveError::UnknownMember(_)) if self.known_peers.lock().forget_servers(|it| it.name == name) => {
                Ok(())
            }
            result => result,
        }
    }

    /// Sets an advertised tag; `None` removes it.
    pub fn set_tag(&self, key: TagKey, value: Option<String>) {
        self.set_tags([(key, value)]);
    }

    /// The same for several tags, which the others get in one update.
    pub fn set_tags(&self, changes: impl IntoIterator<Item = (TagKey, Option<String>)>) {
        self.tags.send_if_modified(|tags| {
            let mut is_modified = false;
            for (key, value) in changes {
                is_modified |= tags.set(key, value.as_deref());
            }
            is_modified
        });
    }

    /// Asks a member over TCP who it is, whatever its status.
    pub fn probe<'a>(&'a self, member: &'a Member, deadline: Duration) -> BoxFuture<'a, ProbeResult> {
        Box::pin(async move {
            let is_confirmed = async {
                let tag = match member.phase() {
                    MemberPhase::Stopped => TagKey::Stopping,
                    MemberPhase::Looping => TagKey::Starting,
                    MemberPhase::Starting | MemberPhase::Up | MemberPhase::Restarting(_) => return false,
                };
                self.read_tag(member, tag, deadline).await.is_some()
            };
            let (identity, cluster, is_confirmed) = tokio::join!(
                self.shared.transport.exchange(member.gossip_address(), &ExchangeRequest::Identify, deadline),
                self.read_tag(member, TagKey::Cluster, deadline),
                is_confirmed,
            );
            let has_moved = cluster.zip(member.tags.get(TagKey::Cluster)).is_some_and(|(now, before)| now != before);
            match identity {
                Ok(ExchangeReply::Identity { name, id }) if name == member.name && id == member.id() && !has_moved => {
                    if is_confirmed {
                        ProbeResult::Confirmed
                    } else {
                        ProbeResult::Answered
                    }
                }
                Ok(_) => ProbeResult::Replaced,
                Err(ExchangeError::ConnectionRefused | ExchangeError::Refused(_) | ExchangeError::Unopened(_)) => {
                    ProbeResult::Refused
                }
                Err(ExchangeError::NoConnection(_) | ExchangeError::NoReply(_)) => ProbeResult::Silent,
            }
        })
    }

    /// Like [`Self::probe`] for a member that is alive, but a reply over UDP counts, too: a firewall may admit only that.
    pub fn probe_by_any_protocol<'a>(&'a self, member: &'a Member, deadline: Duration) -> BoxFuture<'a, ProbeResult> {
        let by_udp = timeout(deadline, self.ask(|waiter| DriverCommand::Ping(member.gossip_address(), waiter)));
        let by_tcp = self.probe(member, deadline).map(|result| result.has_responded().then_some(result));
        Box::pin(async move {
            tokio::select! {
                biased;
                Some(result) = by_tcp => result,
                Ok(Some(())) = by_udp => ProbeResult::Answered,
                else => ProbeResult::Silent,
            }
        })
    }

    /// Asks the process at a member's address for the current value of a tag; `None` if it has none, or does not reply.
    pub fn read_tag<'a>(
        &'a self,
        member: &'a Member,
        key: TagKey,
        deadline: Duration,
    ) -> BoxFuture<'a, Option<String>> {
        let request = ExchangeRequest::ReadTag(key.as_str().to_owned());
        Box::pin(async move {
            match self.shared.transport.exchange(member.gossip_address(), &request, deadline).await {
                Ok(ExchangeReply::Tag(value)) if !value.is_empty() => Some(value),
                _ => None,
            }
        })
    }

    /// Number of keys in the keyring; 0 without encryption.
    pub fn key_count(&self) -> usize {
        self.shared.keyring.key_count()
    }

    /// This member's keys.
    pub fn keyring(&self) -> &Arc<Keyring> {
        &self.shared.keyring
    }

    /// Applies a key operation at every live member, this one included, and reports the results. A server signs it in
    /// a cluster with access control.
    pub fn apply_keyring_operation<'a>(
        &'a self,
        operation: KeyringOperation,
        signer: Option<&'a ServerSigner>,
    ) -> BoxFuture<'a, KeyringReport> {
        self.apply_keyring_operation_to(&|_| true, operation, signer)
    }

    /// The same at those live members that `includes` accepts.
    pub fn apply_keyring_operation_to<'a>(
        &'a self,
        includes: &'a (dyn Fn(&Member) -> bool + Sync),
        operation: KeyringOperation,
        signer: Option<&'a ServerSigner>,
    ) -> BoxFuture<'a, KeyringReport> {
        Box::pin(async move {
            let members = self.members();
            let alive = members.iter().filter(|it| it.status == MemberStatus::Alive && includes(it));
            let alive: Vec<Member> = alive.cloned().collect();
            let replies = futures_util::stream::iter(alive).map(|member| {
                let operation = operation.clone();
                async move {
                    let signature = signer.and_then(|signer| signer.sign_key_operation(&member.name, &operation));
                    let reply = self.apply_keyring_operation_at(&member, operation, signature).await;
                    (member.name.clone(), reply)
                }
            });
            let mut replies = replies.buffer_unordered(MAX_KEYRING_REQUESTS);
            let mut report = KeyringReport::default();
            while let Some((name, reply)) = replies.next().await {
                report.with_other_keys += usize::from(matches!(reply, Err(ExchangeError::Unopened(_))));
                report.count(&name, reply.map_err(|error| error.to_string()));
            }
            drop(replies);
            let failed = members.iter().filter(|it| it.status == MemberStatus::Failed);
            report.messages.extend(failed.map(|it| (it.name.clone(), MISSED_OPERATION.to_owned())));
            report
        })
    }

    async fn apply_keyring_operation_at(
        &self,
        member: &Member,
        operation: KeyringOperation,
        signature: Option<ServerSignature>,
    ) -> Result<keyring::KeyringReply, ExchangeError> {
        if *member.name == *self.name {
            let keyring = self.shared.keyring.clone();
            let reply = usher_platform::blocking::run(move || keyring.apply(&operation)).await;
            return reply.map_err(|error| ExchangeError::NoReply(error.to_string()));
        }
        if let KeyringOperation::Install(key) | KeyringOperation::Use(key) | KeyringOperation::Remove(key) = &operation
            && key.len() > exchange::MAX_TEXT_BYTES
        {
            return Err(ExchangeError::Refused("the key is too long".to_owned()));
        }
        let address = SocketAddr::new(member.address, member.port);
        let request = ExchangeRequest::Keyring { operation, signature };
        match self.shared.transport.exchange(address, &request, KEYRING_TIMEOUT).await? {
            ExchangeReply::Keyring(reply) => Ok(reply),
            _ => Err(ExchangeError::Refused("the response does not match the request".to_owned())),
        }
    }

    /// Asks a member how it is secured.
    pub fn describe_security<'a>(&'a self, member: &'a Member) -> BoxFuture<'a, std::io::Result<Vec<u8>>> {
        Box::pin(async move {
            if *member.name == *self.name {
                return Ok(self.shared.security.describe());
            }
            let address = SocketAddr::new(member.address, member.port);
            let request = ExchangeRequest::DescribeSecurity;
            match self.shared.transport.exchange(address, &request, KEYRING_TIMEOUT).await {
                Ok(ExchangeReply::Security(settings)) => Ok(settings),
                Ok(_) => Err(std::io::Error::other("the reply belongs to another request")),
                Err(error) => Err(std::io::Error::other(error)),
            }
        })
    }

    /// Returns the driver's reply to a command, or `None` once this member has stopped.
    async fn ask<T>(&self, command: impl FnOnce(oneshot::Sender<T>) -> DriverCommand) -> Option<T> {
        mailbox::ask(&self.shared.commands, command).await
    }
}

fn settings(options: &Options, started: u64, has_new_join_entries: bool) -> CoreSettings {
    CoreSettings {
        pool: options.pool,
        tuning: options.settings.tuning,
        name: options.name.clone(),
        node_id: options.node_id.clone(),
        advertise: options.advertise,
        tags: options.tags.clone(),
        started,
        reap_timeouts: ReapTimeouts { failed: options.settings.reconnect_timeout, left: TOMBSTONE_TIMEOUT },
        departed_limits: DepartedLimits::DEFAULT,
        overhead: OVERHEAD,
        names: options.names.clone(),
        leave_guard: options.leave_guard.clone(),
        admission: options.admission.clone(),
        has_new_join_entries,
    }
}

/// The only source of randomness for gossip.
fn rng() -> StdRng {
    StdRng::from_rng(&mut rand::rng())
}

fn now_in_microseconds() -> u64 {
    let now = clock::unix_time();
    u64::try_from(now.as_micros()).unwrap_or(u64::MAX)
}
