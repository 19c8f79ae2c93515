//! Limits of the HTTP API, with their effect.

use std::time::Duration;

/// Default limit of a request body in bytes; a larger one gets 413.
pub(crate) const DEFAULT_BODY_LIMIT: usize = 1024 * 1024;

/// Default limit of a KV value, and of a transaction, in bytes; a larger one gets 413.
pub(crate) const DEFAULT_VALUE_LIMIT: usize = 512 * 1024;

/// Upper bound of the configurable size limits in bytes. A value or transaction becomes a single Raft log entry, which
/// is sent in one piece.
pub const MAX_VALUE_LIMIT: usize = 4 * 1024 * 1024;

/// Limit of a snapshot to restore in bytes; a larger one gets 413. Most disks fill up before.
pub(crate) const MAX_FILE: usize = 64 * 1024 * 1024 * 1024;

/// Default time for a request body to arrive; then 408.
pub(crate) const READ_TIMEOUT: Duration = Duration::from_secs(30);

/// Time without data while a body is written to a file; then 408.
pub(crate) const FILE_STALL: Duration = Duration::from_secs(30);

/// Default time from the opening of a connection, or from its last response, until the next request head is complete;
/// then the connection is closed. It exceeds the 90 seconds after which common clients drop idle connections
/// themselves, so that none sends a request into a closing connection.
pub(crate) const IDLE_TIMEOUT: Duration = Duration::from_secs(120);

/// Default time a client may leave a response unread; then the connection is closed and the response's memory freed.
pub(crate) const WRITE_TIMEOUT: Duration = Duration::from_secs(60);

/// Time for connections to finish when the agent stops.
pub(crate) const GRACE: Duration = Duration::from_secs(3);

/// Idle time before the first TCP keepalive probe, and between probes. Ends blocking queries of hosts that vanished.
pub(crate) const TCP_KEEPALIVE: Duration = Duration::from_secs(15);

/// Default limit of a request head in bytes; a larger one gets 431.
pub(crate) const DEFAULT_HEAD_LIMIT: usize = 64 * 1024;

/// Limit of header fields in a request; more get 431.
pub(crate) const MAX_FIELDS: usize = 100;

/// Default limit of connections per client address; the next one gets 429 and is closed.
pub(crate) const MAX_CONNECTIONS_PER_CLIENT: usize = 200;

/// The same for applications on this host, together. Many keep a blocking query open for each service that they watch.
pub(crate) const MAX_LOCAL_CONNECTIONS: usize = 8192;

/// Limit of a list serialised at once, in bytes; a larger one is streamed to each reader.
pub(crate) const MAX_BUFFERED_LIST: usize = 16 * 1024 * 1024;

/// Responses above this size in bytes are compressed on a blocking thread.
pub(crate) const COMPRESS_INLINE: usize = 64 * 1024;
