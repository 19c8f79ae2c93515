//! Requests and responses between agents. Plain values, sent as named MessagePack after a version byte: fields added
//! later are tolerated in both directions, and an unknown request gets an error that says so.

use std::{io, time::Duration};

use bytes::Bytes;
use serde::{Deserialize, Serialize};
use tokio::sync::mpsc;
use usher_catalog::{
    CoordinateEntry, SubscriptionKey, SubscriptionSnapshot,
    acl::Secret,
    command::{Command, CommandOutcome, CommandRefusal},
};
use usher_gossip::event::NewEvent;
use usher_model::{NodeId, NodeName, ServiceName};
use usher_raft::{ProgressReport, ServerIdentity};
use uuid::Uuid;

use crate::query_reports::QueryReport;

/// Longest time that a server waits for its log to advance.
pub const PROGRESS_HOLD: Duration = Duration::from_secs(30);

/// Time limit for [`RpcRequest::ConfirmService`]. After it the read is forwarded.
pub const CONFIRMATION_DEADLINE: Duration = Duration::from_secs(1);

/// The complete data of a subscription at one applied index.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct SubscriptionUpdate<Content = SubscriptionSnapshot> {
    #[serde(rename = "interest")]
    pub key: SubscriptionKey,
    /// Applied index of the server when it read the catalog.
    #[serde(rename = "as_of")]
    pub applied_index: u64,
    /// Index at which the whole catalog was last restored from a snapshot: a lower bound for every index.
    #[serde(default)]
    pub restored: u64,
    /// Time since the server's last contact with its leader, zero while a leader is known. Set in responses to `Fetch`,
    /// except by the oldest servers. For another datacenter it is the age of the data, set while that is not current.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[serde(rename = "silence")]
    pub since_leader_contact: Option<Duration>,
    /// Whether it is a service with all of its instances: none is hidden from the subscriber. Servers of 0.7.0 do not say so.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub is_whole: bool,
    /// The last field, so that encoded content can be appended to the others.
    pub content: Content,
}

/// Whether a server has a leader.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum LeaderPresence {
    Present,
    /// It has had none for this long.
    AbsentFor(Duration),
}

impl SubscriptionUpdate {
    /// Whether it takes so long that a blocking thread encodes it, and that it waits for its turn to be sent.
    pub(super) fn is_large(&self) -> bool {
        const MAX_SMALL_ITEMS: usize = 64;
        self.content.item_count() > MAX_SMALL_ITEMS
    }

    /// Whether the server has a leader; `None` if it does not say.
    pub(crate) fn leader_presence(&self) -> Option<LeaderPresence> {
        self.since_leader_contact.map(|silence| match silence {
            Duration::ZERO => LeaderPresence::Present,
            silence => LeaderPresence::AbsentFor(silence),
        })
    }
}

/// A subscription. Agents of early releases send the bare key if they have no tokens.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct SubscribeRequest {
    /// Name of the datacenter; empty for the server's own.
    pub datacenter: String,
    #[serde(rename = "interest")]
    pub key: SubscriptionKey,
    /// Secrets of the subscriber's tokens, whose permissions are combined.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub tokens: Vec<Secret>,
    /// Whether the subscriber knows updates that have only changes.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub takes_changes: bool,
    /// The same for [`SubscriptionKey::Access`].
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub takes_acl_changes: bool,
    /// Whether the subscriber knows [`ACCEPTED`](crate::wire::ACCEPTED), after which it waits for the first update without
    /// a time limit. Agents of 0.7.0 give up after four seconds.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub waits_for_turn: bool,
    /// The [checksum](SubscriptionSnapshot::instance_checksum) of the subscriber's data. With it the first update has only
    /// changes, too. If the server has other instances, it first sends [`COMPARE`](crate::wire::COMPARE).
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub held_checksum: Option<u64>,
    /// The [digest](SubscriptionSnapshot::instance_digest) that 0.7.0 knows instead. It helps only if the server has
    /// the same instances.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub held_digest: Option<u64>,
    /// ID of the caller's cluster. A server of another one refuses the request.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub cluster_id: Option<String>,
}

impl From<SubscriptionKey> for SubscribeRequest {
    fn from(key: SubscriptionKey) -> Self {
        Self {
            datacenter: String::new(),
            key,
            tokens: Vec::new(),
            takes_changes: false,
            takes_acl_changes: false,
            waits_for_turn: false,
            held_checksum: None,
            held_digest: None,
            cluster_id: None,
        }
    }
}

/// The DNS queries of a node, with the proof that they come from its agent.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[serde(default)]
pub struct QueryReportRequest {
    pub node: NodeName,
    pub node_id: NodeId,
    pub report: QueryReport,
    /// Secret of a token that may write the node: its agent's, or that of the servers.
    pub token: Secret,
    /// Whether a server passes it on. Then the receiver does not.
    pub is_relayed: bool,
}

/// A request.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub enum RpcRequest {
    /// Asks for the server's identity and its view of the cluster.
    Identify,
    /// Asks for a vote to bootstrap a cluster with exactly these servers. A server votes for one set of initial servers
    /// only.
    #[serde(rename = "Pledge")]
    VoteForBootstrap {
        /// All initial servers, the receiver included.
        #[serde(rename = "founders")]
        initial_servers: Vec<ServerIdentity>,
    },
    /// Commits a command, forwarding it to the leader if necessary.
    Propose {
        command: Box<Command>,
        /// Maximum wait for a leader, in milliseconds.
        hold_ms: u64,
        /// Whether it was forwarded already. Then only the leader may respond.
        forwarded: bool,
        /// Secret of the caller's token; empty for agents themselves.
        #[serde(default)]
        token: String,
        /// The program that a client agent passes the command on for, as rate limits tell programs apart. `None` for an
        /// agent's own registrations and check results.
        #[serde(default, skip_serializing_if = "Option::is_none")]
        client: Option<String>,
        /// See [`SubscribeRequest::cluster_id`].
        #[serde(default, skip_serializing_if = "Option::is_none")]
        cluster_id: Option<String>,
    },
    /// Asks for the read index of a linearizable read. Only the leader may respond.
    ReadIndex,
    /// The same, for which the leader may rely on its lease. Leaders of 0.7.0 do not know it.
    LeasedReadIndex,
    /// Reads the data of a subscription once.
    Fetch {
        #[serde(rename = "interest")]
        key: SubscriptionKey,
        /// Minimum applied index of the response.
        at_least: u64,
        /// Whether the response must include every write acknowledged before the request.
        consistent: bool,
        /// Secrets of the caller's tokens, whose permissions are combined.
        #[serde(default)]
        tokens: Vec<Secret>,
        /// Applied index that the caller knows. The server responds once it has a later one, has lost its leader, or
        /// after [`PROGRESS_HOLD`].
        #[serde(default, skip_serializing_if = "Option::is_none")]
        newer_than: Option<u64>,
        /// See [`SubscribeRequest::cluster_id`].
        #[serde(default, skip_serializing_if = "Option::is_none")]
        cluster_id: Option<String>,
    },
    /// Handles an HTTP API request as if the receiver had got it from the client.
    Api {
        request: ApiRequest,
        /// Whether only the leader may respond.
        #[serde(rename = "leader")]
        leader_only: bool,
        /// See [`SubscribeRequest::cluster_id`].
        #[serde(default, skip_serializing_if = "Option::is_none")]
        cluster_id: Option<String>,
    },
    /// Updates a node's network coordinate in the catalog within seconds.
    #[serde(rename = "Locate")]
    UpdateCoordinate {
        /// The node and its coordinate.
        #[serde(rename = "located")]
        entry: CoordinateEntry,
        /// Distance from the stored coordinate, in seconds, below which the update may be skipped.
        #[serde(rename = "hair")]
        min_change: f64,
        /// Secret of the caller's token.
        #[serde(default)]
        token: String,
    },
    /// Reads the receiver's copy of another datacenter's catalog once.
    #[serde(rename = "FetchThere")]
    FetchRemote {
        datacenter: String,
        #[serde(rename = "interest")]
        key: SubscriptionKey,
        /// Secrets of the caller's tokens, whose permissions are combined.
        #[serde(default)]
        tokens: Vec<Secret>,
    },
    /// Judges a user event by the caller's permissions, signs it and fires it.
    FireEvent {
        event: NewEvent,
        /// Secret of the caller's token.
        #[serde(default)]
        token: Secret,
    },
    /// Asks for the key that verifies the servers' signatures.
    ServerKey,
    /// Asks for the servers' confirmation that a member leaves, without which they take it for failed.
    ConfirmLeave {
        node: String,
        node_id: String,
        /// Start time of its process, as in gossip.
        started: u64,
        /// Secret of the caller's token.
        #[serde(default)]
        token: Secret,
    },
    /// Responds to a DNS update (RFC 2136), which is signed with a key that the servers have.
    DnsUpdate(Vec<u8>),
    /// Answers a DNS query that is signed with such a key.
    DnsQuery {
        message: Vec<u8>,
        /// Whether the response may be as large as over TCP.
        is_stream: bool,
    },
    /// Removes a leaving server from the configuration. Only the leader may respond.
    RemoveServer {
        raft_id: u64,
        /// Secret that proves that the caller is a server.
        #[serde(default)]
        token: Secret,
    },
    /// Replaces the DNS queries that the servers know of a node.
    ReportQueries(QueryReportRequest),
    /// Has the server save the state that a staged restore is about to replace.
    BackUp {
        restore: Uuid,
        /// Secret of the caller's token.
        token: Secret,
    },
    /// Asks for the version of a service that includes every write acknowledged before the request. The response is a `View`
    /// without instances.
    ConfirmService {
        name: ServiceName,
        /// Secret of the reader's token, which has to read all that the service may have.
        token: Secret,
        /// See [`SubscribeRequest::cluster_id`].
        cluster_id: Option<String>,
    },
}

impl RpcRequest {
    /// A request of the HTTP API to which any server may respond.
    pub fn api(request: ApiRequest) -> Self {
        Self::Api { request, leader_only: false, cluster_id: None }
    }

    /// The cluster that the caller names.
    pub fn cluster_id(&self) -> Option<&str> {
        match self {
            Self::Propose { cluster_id, .. }
            | Self::Fetch { cluster_id, .. }
            | Self::Api { cluster_id, .. }
            | Self::ConfirmService { cluster_id, .. } => cluster_id.as_deref(),
            _ => None,
        }
    }

    /// Whether this is a blocking query, which may stay open for minutes.
    pub(crate) fn is_watch(&self) -> bool {
        matches!(self, Self::Api { request, .. } if is_blocking_query(&request.method, &request.uri))
    }

    /// Whether only servers of the same datacenter send this request.
    pub fn is_server_only(&self) -> bool {
        match self {
            Self::Identify | Self::VoteForBootstrap { .. } | Self::RemoveServer { .. } => true,
            Self::ReadIndex | Self::LeasedReadIndex => true,
            Self::Propose { forwarded, .. } => *forwarded,
            Self::ReportQueries(request) => request.is_relayed,
            Self::Fetch { .. } | Self::Api { .. } | Self::UpdateCoordinate { .. } | Self::FetchRemote { .. } => false,
            Self::FireEvent { .. } | Self::ServerKey | Self::ConfirmLeave { .. } => false,
            Self::DnsUpdate(_) | Self::DnsQuery { .. } | Self::BackUp { .. } | Self::ConfirmService { .. } => false,
        }
    }
}

/// A response.
#[derive(Debug, Serialize, Deserialize)]
pub enum RpcResponse {
    /// Response to `Identify`.
    Identity(Identity),
    /// Response to `Propose`.
    Applied {
        index: u64,
        /// Result of applying the command to the catalog, with a refusal in its released form.
        outcome: CommandOutcome,
        /// The refusal as it is.
        #[serde(default, skip_serializing_if = "Option::is_none")]
        refusal: Option<CommandRefusal>,
    },
    /// Response to `ReadIndex` and `LeasedReadIndex`.
    Index(u64),
    /// Response to `Fetch`, `FetchRemote` and `ConfirmService`.
    View(SubscriptionUpdate),
    /// Response to `Api`.
    Api(ApiResponse),
    /// Response to `FireEvent`.
    Event {
        id: Uuid,
        /// Its Lamport time.
        time: u64,
    },
    /// Response to `ServerKey`: the key; empty without access control.
    ServerKey(Vec<u8>),
    /// Response to `ConfirmLeave`: the signature; empty without access control.
    Signature(Vec<u8>),
    /// Response to `DnsUpdate` and `DnsQuery`: the DNS message.
    DnsUpdated(Vec<u8>),
    Done,
    /// Response to `BackUp`: the path of the file; `None` on a server that stores nothing.
    Backup(Option<String>),
}

/// Identity of a server, with its state.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct Identity {
    pub server: ServerIdentity,
    pub datacenter: String,
    /// Whether its log has never held anything: it may bootstrap a cluster or join one.
    pub pristine: bool,
    /// Raft ids of the configuration it knows.
    pub peers: Vec<u64>,
    #[serde(rename = "lacks_room")]
    pub is_disk_full: bool,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub progress: Option<ProgressReport>,
}

/// An HTTP API request forwarded to a server.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct ApiRequest {
    /// `GET`, `PUT`, …
    pub method: String,
    pub uri: String,
    /// Node of the agent that received the request.
    pub node: String,
    /// Address of the HTTP client, if known.
    pub client: String,
    /// Secret of the caller's token.
    pub token: String,
    /// The `Cache-Control` header, or empty.
    pub cache_control: String,
    /// Whether the caller asks for the chunks of a large response when it has room for them. Agents of 0.7.0 do not.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub asks_for_chunks: bool,
    #[serde(with = "usher_model::binary")]
    pub body: Vec<u8>,
}

/// Response to a forwarded HTTP API request.
#[derive(Debug, Default, Serialize, Deserialize)]
#[serde(default)]
pub struct ApiResponse {
    pub status: u16,
    pub headers: Vec<(String, String)>,
    /// The body; empty if it comes in chunks.
    #[serde(with = "usher_model::binary")]
    pub body: Vec<u8>,
    /// With status 403: whether the token is the reason. Read it with [`ApiResponse::is_denial`].
    #[serde(skip_serializing_if = "Option::is_none")]
    pub denial: Option<bool>,
    /// Whether chunks follow on the connection.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub follows: bool,
    /// Whether they wait until the caller [asks for them](ApiRequest::asks_for_chunks).
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub awaits_credit: bool,
    /// Chunks of the body, as they arrive.
    #[serde(skip)]
    pub rest: Option<mpsc::Receiver<io::Result<Bytes>>>,
}

impl ApiResponse {
    /// The response to a blocking query beyond a limit of their number.
    pub(crate) fn too_many_watches(limit: usize) -> Self {
        let text = format!("too many blocking queries: at most {limit} may be open at a time, try again later");
        let headers = vec![("content-type".to_owned(), "text/plain; charset=utf-8".to_owned())];
        Self { status: 429, headers, body: text.into_bytes(), ..Self::default() }
    }
}

/// Whether a request of the HTTP API waits for a change. `uri` is its path and query.
pub fn is_blocking_query(method: &str, uri: &str) -> bool {
    let parameters = uri.split_once('?').into_iter().flat_map(|(_, query)| query.split('&'));
    let mut pairs = parameters.filter_map(|parameter| parameter.split_once('='));
    method == "GET" && pairs.any(|(name, value)| matches!(name, "index" | "hash") && !matches!(value, "" | "0"))
}
