//! Results of handlers: a [`Reply`] or an [`ApiError`]. Both are values; [`super::response`] converts them to HTTP.

use std::{borrow::Cow, fmt, io, net::SocketAddr, sync::Arc, time::Duration};

use bytes::Bytes;
use futures_util::stream::BoxStream;
use http::{HeaderName, Request, StatusCode};
use serde::Serialize;
use tokio::sync::mpsc;
use usher_catalog::{command::CommandRefusal, proposal::ClusterError};
use usher_cluster::{
    agent::{SnapshotError, SnapshotRestoreError},
    secure::{RotationError, SecureError},
};
use usher_gossip::event::EventError;
use usher_local::{LocalError, health::ReportError};
use usher_model::{api::InspectionError, permission::PermissionDenied};

use super::{body_encoding, limits::MAX_BUFFERED_LIST, response_memory::MemoryCharge, shared_body::SharedBody};

/// Content type of a snapshot.
pub const SNAPSHOT: &str = "application/x-gzip";

/// Response header: the caller may not read all of the results.
pub(crate) const FILTERED_BY_ACLS: &str = "x-consul-results-filtered-by-acls";
pub(crate) const INDEX: HeaderName = HeaderName::from_static("x-consul-index");
pub(crate) const KNOWN_LEADER: HeaderName = HeaderName::from_static("x-consul-knownleader");
pub(crate) const LAST_CONTACT: HeaderName = HeaderName::from_static("x-consul-lastcontact");

/// Metadata of a read, for the headers that a client continues from.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct QueryMeta {
    /// The index to block on; at least 1.
    pub index: u64,
    pub known_leader: bool,
    /// Time since the data was last known to equal the leader's.
    pub last_contact: Duration,
    pub consistency: Consistency,
    /// Cache status, if the request permits a cached result.
    pub cache: Option<CacheStatus>,
}

/// Status of the agent's cache for a request.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct CacheStatus {
    /// Whether the result was cached.
    pub(crate) hit: bool,
    pub age: Duration,
}

impl QueryMeta {
    /// Removes the cache status, for reads that a Consul agent never caches.
    pub fn without_cache(self) -> Self {
        Self { cache: None, ..self }
    }
}

/// Consistency of a read.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Consistency {
    /// The data of this agent, however old.
    Stale,
    /// The same by `?cached`, for which Consul reports the mode in which its cache was filled.
    Cached,
    /// The leader's data, or data confirmed by it.
    Leader,
    /// Confirmed by a quorum.
    Consistent,
}

impl Consistency {
    pub(crate) fn allows_stale(self) -> bool {
        matches!(self, Self::Stale | Self::Cached)
    }

    /// The value of `X-Consul-Effective-Consistency`.
    pub fn as_str(self) -> &'static str {
        match self {
            Self::Stale => "stale",
            Self::Leader | Self::Cached => "leader",
            Self::Consistent => "consistent",
        }
    }
}

/// The body of a reply.
pub enum ReplyBody {
    /// No body, and no content type.
    Empty,
    /// Compact JSON, indented later if the request asks for that.
    Json(Vec<u8>),
    /// Any other body, with its content type.
    Text(Cow<'static, str>, Vec<u8>),
    /// A body that other responses may send, too. A large one has a charge once it is admitted.
    Shared(Arc<SharedBody>, Option<Box<MemoryCharge>>),
    /// JSON or text that is too large to buffer, with its content type, as a stream.
    Pieces(Cow<'static, str>, mpsc::Receiver<io::Result<Bytes>>),
    /// A file with its content type, as a stream. An error closes the connection, so that the client notices the
    /// truncation.
    Stream(Cow<'static, str>, mpsc::Receiver<io::Result<Bytes>>),
    /// A stream that ends only when the client disconnects: the log, metrics.
    Endless(BoxStream<'static, Bytes>),
}

impl ReplyBody {
    /// Reads the body to its end. `None` if it has none, or if the sender fails.
    pub async fn collect(self) -> Option<Vec<u8>> {
        match self {
            Self::Empty | Self::Endless(_) => None,
            Self::Json(bytes) | Self::Text(_, bytes) => Some(bytes),
            Self::Shared(body, _) => Some(body.plain.to_vec()),
            Self::Pieces(_, mut pieces) | Self::Stream(_, mut pieces) => {
                let mut bytes = Vec::new();
                while let Some(piece) = pieces.recv().await {
                    bytes.extend_from_slice(&piece.ok()?);
                }
                Some(bytes)
            }
        }
    }
}

/// A response that is not an [`ApiError`].
pub struct Reply {
    pub status: StatusCode,
    pub body: ReplyBody,
    /// Metadata of a catalog read.
    pub meta: Option<QueryMeta>,
    pub headers: Vec<(Cow<'static, str>, String)>,
    /// Whether the request has changed nothing, whatever its method, so that the reply may be refused.
    pub is_of_read: bool,
    /// The bytes of a stream from another agent that wait here if the client does not read.
    pub waiting_bytes: usize,
}

impl Reply {
    /// Status 200 without a body.
    pub fn empty() -> Self {
        Self {
            status: StatusCode::OK,
            body: ReplyBody::Empty,
            meta: None,
            headers: Vec::new(),
            is_of_read: false,
            waiting_bytes: 0,
        }
    }

    /// Status 200 with JSON.
    pub fn json(value: &impl Serialize) -> Result<Self, ApiError> {
        let mut json = Vec::with_capacity(1024);
        serde_json::to_writer(&mut json, value).map_err(json_write_error)?;
        Ok(Self { body: ReplyBody::Json(json), ..Self::empty() })
    }

    /// Status 200 with a JSON list. `size` estimates the bytes of an item; above [`MAX_BUFFERED_LIST`] in total the
    /// list is streamed.
    pub fn list<T: Send + 'static>(
        items: Vec<T>,
        size: impl Fn(&T) -> usize,
        write: fn(&T, &mut Vec<u8>) -> serde_json::Result<()>,
    ) -> Result<Self, ApiError> {
        let json = "application/json";
        if items.iter().map(size).sum::<usize>() > MAX_BUFFERED_LIST {
            return Ok(Self {
                body: ReplyBody::Pieces(
                    Cow::Borrowed(json),
                    body_encoding::stream_json_list(items, write, Default::default()),
                ),
                ..Self::empty()
            });
        }
        let json = body_encoding::json_list(&items, write);
        Ok(Self { body: ReplyBody::Json(json.map_err(json_write_error)?), ..Self::empty() })
    }

    /// Status 200 with text.
    pub fn text(content_type: &'static str, text: String) -> Self {
        Self::bytes(content_type, text.into_bytes())
    }

    /// Status 200 with any bytes.
    pub fn bytes(content_type: &'static str, bytes: Vec<u8>) -> Self {
        Self { body: ReplyBody::Text(Cow::Borrowed(content_type), bytes), ..Self::empty() }
    }

    /// Replaces the status.
    pub fn with_status(self, status: StatusCode) -> Self {
        Self { status, ..self }
    }

    /// Adds the headers of a catalog read.
    pub fn with_meta(self, meta: QueryMeta) -> Self {
        Self { meta: Some(meta), ..self }
    }

    /// See [`QueryMeta::without_cache`].
    pub fn without_cache(self) -> Self {
        Self { meta: self.meta.map(QueryMeta::without_cache), ..self }
    }

    /// Says that no leader has confirmed the result of a read, be it this agent's or another one's.
    pub(crate) fn without_leader(mut self) -> Self {
        for (_, value) in self.headers.iter_mut().filter(|(name, _)| name == KNOWN_LEADER.as_str()) {
            "false".clone_into(value);
        }
        Self { meta: self.meta.map(|meta| QueryMeta { known_leader: false, ..meta }), ..self }
    }

    /// The value of a header that was added, or that another agent has sent.
    pub(crate) fn header(&self, name: &str) -> Option<&str> {
        self.headers.iter().find(|(other, _)| other == name).map(|(_, value)| value.as_str())
    }

    /// Adds a header.
    pub fn with_header(mut self, name: &'static str, value: impl Into<String>) -> Self {
        self.headers.push((Cow::Borrowed(name), value.into()));
        self
    }

    /// Whether it says that access control has left something out.
    pub fn is_filtered(&self) -> bool {
        self.headers.iter().any(|(name, _)| name == FILTERED_BY_ACLS)
    }
}

fn json_write_error(error: serde_json::Error) -> ApiError {
    ApiError::internal(format!("cannot write JSON: {error}"))
}

/// An error response: a status and a line of text.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ApiError {
    pub status: StatusCode,
    pub message: String,
    /// Whether to add the headers of a catalog read that no leader answered.
    pub has_read_headers: bool,
    /// The allowed methods, for status 405.
    pub allowed_methods: Option<String>,
    /// Whether the token is the reason.
    pub is_denial: bool,
    /// Whether the reason is that this server lags, so that the leader has to handle the request.
    pub needs_leader: bool,
}

impl ApiError {
    /// An error with the given status.
    pub fn new(status: StatusCode, text: impl Into<String>) -> Self {
        Self {
            status,
            message: text.into(),
            has_read_headers: false,
            allowed_methods: None,
            is_denial: false,
            needs_leader: false,
        }
    }

    /// Status 400 with exactly this text.
    pub fn plain_bad_request(text: impl Into<String>) -> Self {
        Self::new(StatusCode::BAD_REQUEST, text)
    }

    /// Status 400 with `Bad request: ` before the text, as in Consul.
    pub fn bad_request(text: impl fmt::Display) -> Self {
        Self::plain_bad_request(format!("Bad request: {text}"))
    }

    /// Status 400 for an invalid body.
    pub fn decode_failed(error: impl fmt::Display) -> Self {
        Self::plain_bad_request(format!("Request decode failed: {error}"))
    }

    /// Status 500.
    pub fn internal(text: impl Into<String>) -> Self {
        Self::new(StatusCode::INTERNAL_SERVER_ERROR, text)
    }

    /// Status 500 with the text of an error.
    pub fn failed(error: impl fmt::Display) -> Self {
        Self::internal(error.to_string())
    }

    /// Status 404 without a body, as for an unknown path.
    pub fn not_found() -> Self {
        Self::new(StatusCode::NOT_FOUND, "")
    }

    /// Adds the headers of a failed catalog read.
    pub fn with_read_headers(self) -> Self {
        Self { has_read_headers: true, ..self }
    }
}

impl From<PermissionDenied> for ApiError {
    fn from(error: PermissionDenied) -> Self {
        Self { is_denial: true, ..Self::new(StatusCode::FORBIDDEN, error.to_string()) }
    }
}

impl From<ClusterError> for ApiError {
    fn from(error: ClusterError) -> Self {
        match error {
            ClusterError::Denied(denied) => denied.into(),
            ClusterError::RateLimited => Self::new(StatusCode::TOO_MANY_REQUESTS, error.to_string()),
            error => Self::internal(error.to_string()),
        }
    }
}

impl From<CommandRefusal> for ApiError {
    fn from(refusal: CommandRefusal) -> Self {
        Self::internal(refusal.to_string())
    }
}

impl From<LocalError> for ApiError {
    fn from(error: LocalError) -> Self {
        match error {
            LocalError::Invalid(text) => Self::plain_bad_request(text),
            error @ LocalError::IdTaken(_) => Self::new(StatusCode::CONFLICT, error.to_string()),
            error => Self::internal(error.to_string()),
        }
    }
}

impl From<ReportError> for ApiError {
    fn from(error: ReportError) -> Self {
        Self::internal(error.to_string())
    }
}

/// The sender of a request.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum RequestSource {
    Tcp(SocketAddr),
    Unix,
    /// Another agent that forwards a request.
    Agent,
}

/// The certificate that a client presented over TLS: its names and its SHA-256 fingerprint. An extension of requests.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct ClientCertificate(pub(crate) Arc<str>);

impl ClientCertificate {
    /// Adds the certificate of its connection to a request.
    pub(crate) fn attach<B>(certificate: Option<&Self>, mut request: Request<B>) -> Request<B> {
        if let Some(certificate) = certificate {
            request.extensions_mut().insert(certificate.clone());
        }
        request
    }
}

impl fmt::Display for RequestSource {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Tcp(address) => address.fmt(formatter),
            Self::Unix => formatter.write_str("@"),
            Self::Agent => formatter.write_str("another agent"),
        }
    }
}

impl From<InspectionError> for ApiError {
    fn from(error: InspectionError) -> Self {
        match error {
            InspectionError::Invalid(text) => Self::new(StatusCode::BAD_REQUEST, text),
            InspectionError::Failed(text) => Self::internal(text),
        }
    }
}

impl From<EventError> for ApiError {
    fn from(error: EventError) -> Self {
        match error {
            EventError::Denied(denied) => denied.into(),
            error => Self::internal(error.to_string()),
        }
    }
}

impl From<RotationError> for ApiError {
    fn from(error: RotationError) -> Self {
        match error {
            RotationError::Cluster(error) => error.into(),
            RotationError::Blocked(_) | RotationError::Files(SecureError::NotSecured) => Self::bad_request(error),
            RotationError::Files(_) => Self::internal(error.to_string()),
        }
    }
}

impl From<SnapshotError> for ApiError {
    fn from(error: SnapshotError) -> Self {
        let status = match error {
            SnapshotError::Busy => StatusCode::TOO_MANY_REQUESTS,
            _ => StatusCode::INTERNAL_SERVER_ERROR,
        };
        Self::new(status, error.to_string())
    }
}

impl From<SnapshotRestoreError> for ApiError {
    fn from(error: SnapshotRestoreError) -> Self {
        Self::internal(error.to_string())
    }
}
