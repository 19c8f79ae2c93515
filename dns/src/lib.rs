//! DNS server: the sockets and tasks around `usher_dns_core`, which makes the answers.
//!
//! ```text
//!   datagram, frame ─► serve ─► usher_dns_core::responder ─► datagram, frame
//!                        └─► serve::async_lookup ─► recurse, subscriptions, other datacenters ─► the responder again
//! ```
//!
//! The crate knows the catalog's read side, and nothing of Raft, gossip or HTTP.

#[cfg(feature = "fuzzing")]
pub mod fuzzing;
mod recurse;
pub mod serve;

pub use recurse::name_resolver::NameResolver;
