//! Forwards connections from ports of this host to the instances of services, for applications that know no SRV
//! records.
//!
//! ```text
//!   listener ─► connector ─► relay         one task for each connection, or session of UDP
//!                  ▲  │ refused: the next instance
//!               balancer ◄── InstanceFeed ◄── the caller, who finds the instances as DNS does
//! ```
//!
//! The crate knows neither DNS nor the catalog. [`balancer`], [`standing`] and [`loops`] are pure. All connections run in a
//! runtime of their own, so that no load on these ports delays the rest of the agent.

#![forbid(unsafe_code)]

mod balancer;
mod connections;
mod connector;
mod datagrams;
mod forward;
mod forwarder;
mod instances;
mod loops;
mod proxy_protocol;
mod relay;
mod standing;
mod status;
#[cfg(test)]
mod tests;

pub use self::{
    forwarder::{ForwardListener, Forwarder, InstanceFeed, PreparedForwards},
    instances::{Instance, InstanceOrigin, InstanceSet, UnlistedState},
    status::{ClientStatus, ForwardStatus, InstanceStatus, Traffic},
};
