//! Real agents among thousands of emulated ones, which use the product's own messages. Needs root, for a network namespace.
//!
//! - `datacenter`: the harness. It starts three servers, a gossip pool of emulated members, and two client agents.
//! - [`fleet`]: the emulated hosts subscribe and write.
//! - [`autoscaling`]: they come and go.

#![cfg(target_os = "linux")]

mod api_clients;
pub mod autoscaling;
mod datacenter;
pub mod fleet;
mod layout;
mod meter;
mod packet_filter;

pub use self::{
    datacenter::EmulatedDatacenter,
    meter::{AgentUsage, PhaseUsage},
};
