//! Where dynamic updates go: to the catalog, or on a client agent to a server.

use std::sync::Arc;

use async_trait::async_trait;
use usher_catalog::{acl::Secret, command::Command};
use usher_dns_core::{client::DnsClient, update::UpdateRefusal};

/// Makes the command that carries out an update from the newest catalog; `None` if there is nothing to change. It is
/// refused if something that it rests on has changed before it is applied.
pub type DeriveUpdate<'a> = &'a (dyn Fn() -> Result<Option<Command>, UpdateRefusal> + Send + Sync);

/// Writes dynamic updates to the catalog.
#[async_trait]
pub trait UpdateWriter: Send + Sync + 'static {
    /// Applies the command of a client with the permissions of `token`. While others change what it rests on, it is
    /// derived again.
    async fn write(&self, client: &DnsClient, token: &Secret, derive: DeriveUpdate<'_>) -> Result<(), UpdateRefusal>;

    /// Records an update that is refused before there is a command. `names` are those that it would change.
    fn record_refusal(&self, client: &DnsClient, names: &str, refusal: &UpdateRefusal);
}

/// Passes dynamic updates and signed queries on to a server.
#[async_trait]
pub trait UpdateForwarder: Send + Sync + 'static {
    /// Returns the server's response to the message. Both are signed with a key that the server has.
    async fn forward(&self, message: &[u8]) -> Result<Vec<u8>, UpdateRefusal>;

    /// The same for a query that came over a stream or over UDP; `None` if no server has answered it.
    async fn forward_query(&self, message: &[u8], is_stream: bool) -> Option<Vec<u8>>;
}

/// The way of dynamic updates to the catalog.
#[derive(Clone)]
pub enum UpdateRoute {
    /// A server checks them and writes the changes.
    Catalog(Arc<dyn UpdateWriter>),
    /// A client agent has a server do that.
    Server(Arc<dyn UpdateForwarder>),
}
