//! Connections to the server port, for Raft and for RPCs alike. The messages on them are not interpreted here.
//!
//! ```text
//!   pool ─► link: requests with ids ─► frame ─► handshake ─► connection: TCP, with or without TLS
//! ```
//!
//! - [`AgentTransport`] opens and accepts connections, and determines what a caller may do.
//! - [`handshake`]: the first bytes, with a [`key_proof`] if the server asks for it. [`frame`]: everything after them.
//! - [`link`]: the client side of one connection. `keepalive`: when that is dead. [`pool`]: the links to several servers.

mod connection;
pub mod frame;
pub mod handshake;
mod keepalive;
pub mod key_proof;
pub mod link;
pub mod pool;

pub use self::connection::{
    AcceptedConnection, AgentStream, AgentTransport, CallerPrivilege, CertificateHolder, unacceptable_certificate,
};
