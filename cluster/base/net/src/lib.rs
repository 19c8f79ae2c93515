//! Connections: everything that crosses a network, except for gossip and the DNS server.
//!
//! - [`dial`], [`dns`], [`http`]: connections and requests to other programs' servers. [`error_text`] words their errors.
//! - [`tls`]: certificates and TLS configurations.
//! - [`transport`]: connections to the server port, for Raft and RPCs.

#![forbid(unsafe_code)]

pub mod dial;
pub mod dns;
pub mod error_text;
pub mod http;
pub mod tls;
pub mod transport;

use std::sync::Arc;

use futures_util::future::BoxFuture;

/// The error of an [`AddressProvider`], whose type its crate defines.
pub type ProviderError = Box<dyn std::error::Error + Send + Sync>;

/// A source of agent addresses.
pub trait AddressProvider: Send + Sync {
    /// Its name for logs, without secrets.
    fn name(&self) -> &str;

    /// The current addresses, each with or without a port.
    fn addresses(&self) -> BoxFuture<'_, Result<Vec<String>, ProviderError>>;
}

/// Kind of an entry in `retry_join`.
pub enum JoinEntry {
    Address,
    Provider(Arc<dyn AddressProvider>),
    UnknownProvider(String),
}

/// Parses an entry of `retry_join`. The error is a sentence for the operator.
pub type JoinParser = fn(&str) -> Result<JoinEntry, String>;
