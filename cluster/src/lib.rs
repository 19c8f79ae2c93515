//! A node of the cluster: everything that keeps the catalog (`usher_catalog`) correct, on top of Raft and gossip.
//!
//! ```text
//!   agent ──► usher_local ──► role ──► usher_raft ──► usher_catalog ──► usher_rpc (pushed to clients)
//!     │                        │  ▲        ▲
//!     │                        └ usher_rpc ┤ entries, votes, snapshots between servers
//!     └──► usher_gossip ──► leader ────────┘
//! ```
//!
//! - [`agent`]: the handle of a running agent. `context` and `options`: what all its parts share.
//! - `role`: the way of a server and of a client agent to the leader. `peer_probes`: tests it between servers.
//! - [`history`]: changes of service instances in the last hour.
//! - `leader`: duties of the leader, such as members in the catalog and servers in the Raft configuration.
//! - [`liveness`]: whether a host counts as alive. `deposed_leader`: tells client agents of an election.
//! - [`datacenter`]: routes to datacenters.
//! - [`secure`]: the secrets of an agent that was started with `-secure`. `exposure`: what is open without them.
//!
//! This crate serves neither DNS nor HTTP and has no command line.

#![forbid(unsafe_code)]

pub mod agent;
mod api_handler;
mod auto_join;
mod context;
pub mod datacenter;
mod deposed_leader;
mod exposure;
pub mod history;
mod join;
mod leader;
pub mod liveness;
mod options;
mod peer_probes;
mod role;
pub mod secure;
mod server_member;
