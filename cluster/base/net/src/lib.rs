//! Connections: everything that crosses a network and is neither DNS nor gossip.
//!
//! - [`tls`]: certificates and TLS configurations.
//! - [`transport`]: connections to the server port, for Raft and RPCs.

pub mod tls;
pub mod transport;
