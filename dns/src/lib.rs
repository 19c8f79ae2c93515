//! DNS server: answers queries from a live view of the catalog.
//!
//! ```text
//!   datagram ─► serve ─► responder ─► wire::request ─► query_target ─► answer ─► response_signer ─► truncation
//!                 │                                                      ▲              ─► wire::writer ─► datagram
//!                 └── not in memory ─► async_lookup ─► recurse, fetch ───┘
//! ```
//!
//! Everything but [`serve`] and `recurse` is pure: no I/O, no clock, no randomness of its own. The crate knows the
//! catalog's read side, and nothing of Raft, gossip or HTTP.

#![deny(unsafe_code)]

pub mod answer;
pub mod answer_config;
pub mod client;
mod cookie;
mod counters;
pub mod dnssec;
pub mod explain;
#[cfg(any(test, feature = "fuzzing"))]
pub mod fuzzing;
pub mod instance_query;
pub mod policy;
pub mod query_stats;
pub mod query_target;
mod record_types;
mod recurse;
pub mod responder;
mod response_signer;
mod rrl;
pub mod serve;
mod transferable_zones;
pub mod truncation;
pub mod tsig;
mod update;
pub mod wire;
pub mod zone_file;
mod zone_transfer;
