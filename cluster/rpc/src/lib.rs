//! RPC between agents, over one TCP port of the servers.
//!
//! ```text
//!   first byte: 0x16 TLS, with one of the following inside
//!               1 Raft (two connections for each peer: one for entries, one for heartbeats and votes)
//!               2 calls (multiplexed by request id: unary calls, and subscriptions with a window of credit)
//!               3 Raft snapshot (one transfer, then closed)
//!               4 snapshot for a user (one transfer, then closed)
//!               5 a client agent's certificate, or a host's ticket (one request, then closed)
//!
//!   client ─► pool ─► link ═══ handshake, frames ═══ server ─► call_connection ─► RpcHandler
//!   usher_raft ─────────┘                               └────► usher_raft
//! ```
//!
//! - `usher_net::transport` has the handshake, the frames and the client side of connections.
//! - `wire`: encoding of calls. `client`: calls and subscriptions over those connections.
//! - `released`: errors for agents that know them only by their text.
//! - `server`, `call_connection`, `frame_outbox`: the server side. `subscription_publisher`, `subscribers`, `shared_updates`,
//!   `streamed_update`, `large_transfers`: the open subscriptions there.
//! - `admission`: how hosts join and prove which agent they are.
//! - `snapshot_rpc`, `certificate_rpc`, `chunked_response`: both sides of a snapshot for a user, of a client agent's
//!   certificate, and of large HTTP API responses.
//! - [`subscription`]: the parts of the catalog that a client agent keeps. [`query_reports`]: the DNS queries of all nodes.
//!
//! Defines requests ([`message`]) and their transport; [`RpcHandler`] responds to them.

#![forbid(unsafe_code)]

pub mod admission;
mod call_connection;
pub mod certificate_rpc;
mod chunked_response;
mod client;
mod frame_outbox;
#[cfg(feature = "fuzzing")]
pub mod fuzzing;
mod large_transfers;
pub mod message;
pub mod query_reports;
pub mod released;
mod server;
mod shared_updates;
pub mod snapshot_rpc;
mod streamed_update;
mod subscribers;
pub mod subscription;
mod subscription_publisher;
#[cfg(test)]
mod tests;
pub mod wire;

use futures_util::{future::BoxFuture, stream::BoxStream};
use usher_catalog::{SubscriptionKey, acl::Secret, proposal::ClusterError};
pub use usher_net::transport::handshake::caller_id;

pub(crate) use self::client::UpdateStream;
use self::{
    admission::HostAdmission,
    message::{RpcRequest, RpcResponse, SubscriptionUpdate},
};
pub use self::{
    client::ServerConnections,
    server::serve,
    snapshot_rpc::{SnapshotFreshness, SnapshotStream},
    subscribers::SubscriberRegistry,
};

/// Handles calls on a server.
pub trait RpcHandler: Send + Sync + 'static {
    /// Handles one call. The future is dropped when the caller gives up.
    fn call(&self, request: RpcRequest) -> BoxFuture<'_, Result<RpcResponse, ClusterError>>;

    /// Takes a snapshot for a user. With `stale` any server may take it, also without a leader.
    fn save_snapshot(&self, token: String, stale: bool) -> BoxFuture<'_, Result<SnapshotStream, ClusterError>>;

    /// Streams the data of a subscription: now and after every change, filtered by the permissions of the tokens.
    fn subscribe(
        &self,
        subscription_key: SubscriptionKey,
        tokens: Vec<Secret>,
    ) -> BoxStream<'static, SubscriptionUpdate>;

    /// Fails if the caller names a cluster, and this server does not belong to it.
    fn check_cluster(&self, cluster_id: Option<&str>) -> Result<(), ClusterError>;

    /// Whether callers without a certificate need the gossip key.
    fn requires_key(&self) -> bool {
        false
    }

    /// Admits client agents; `None` if this server admits none.
    fn admission(&self) -> Option<&dyn HostAdmission> {
        None
    }

    /// Streams the data of a subscription to another datacenter, as far as this server knows it.
    fn subscribe_remote(
        &self,
        datacenter: &str,
        subscription_key: SubscriptionKey,
        tokens: Vec<Secret>,
    ) -> BoxStream<'static, SubscriptionUpdate>;
}
