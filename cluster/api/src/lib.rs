//! The core of the HTTP API: agent, catalog, health, status and operator, with Consul's paths, JSON, status codes and texts.
//!
//! [`routes()`] is the table, [`v1`] has the handlers, and [`problems`] finds what is wrong in a datacenter.

#![forbid(unsafe_code)]

pub mod problems;
mod routes;
pub mod v1;

pub use self::{
    routes::routes,
    v1::{
        agent::metrics::export_metrics,
        remote_action::{AgentlessNode, forward_action, perform_remote_actions},
        status::readiness::readiness,
    },
};
