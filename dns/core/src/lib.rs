//! From the bytes of a query to those of its response.
//!
//! ```text
//!   packet ─► responder ─► wire::request ─► query_target ─► answer ─► response_signer ─► truncation ─► wire::writer
//!                 └─► an AsyncLookup, if something is not in memory
//! ```
//!
//! Pure: time and seeds are arguments. The crate has no runtime, and its `clippy.toml` forbids files, sockets, clocks and
//! random numbers. `usher_dns` has the sockets.

#![forbid(unsafe_code)]

pub mod answer;
pub mod answer_config;
pub mod answered_query;
pub mod client;
mod clock_cache;
mod compat;
mod cookie;
pub mod counters;
pub mod dnssec;
pub mod explain;
pub mod instance_query;
mod locality;
pub mod lookup;
pub mod policy;
pub mod query_stats;
pub mod query_target;
pub mod record_types;
pub mod responder;
mod response_signer;
mod rrl;
pub mod transferable_zones;
pub mod truncation;
pub mod tsig;
pub mod update;
pub mod update_effect;
pub mod whole_request;
pub mod wire;
pub mod zone_file;
pub mod zone_transfer;
