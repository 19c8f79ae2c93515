//! The HTTP API, version 1, with Consul's paths, JSON, headers, status codes and texts.
//!
//! ```text
//!   server ─► server::dispatch ─► server::routes ─► v1, eureka, ui            ─► handler::reply ─► handler::response
//!    sockets   steps, permission   table             read one version of the      value             bytes
//!                                                    catalog, or write
//! ```
//!
//! [`handler`] has what all handlers share, [`jwt`] verifies the tokens of logins, [`problems`] finds what is wrong in a
//! datacenter. The crate knows the agent's handle, and nothing of the command line or of configuration files.

#![forbid(unsafe_code)]

pub mod consul;
pub mod eureka;
#[cfg(feature = "fuzzing")]
pub mod fuzzing;
pub mod handler;
mod jwt;
mod problems;
mod routes;
pub mod server;
pub mod ui;
mod v1;

#[cfg(feature = "simulation")]
pub use self::server::serve_stream;
pub use self::{
    handler::{
        limits::MAX_VALUE_LIMIT,
        options::{Options, UiOptions, is_ui_path},
        request_limiter::{RateLimits, RequestLimiter},
        router::Router,
        shared_replies::SharedReplies,
        state::{ApiState, Control, ReloadedSettings},
    },
    routes::routes,
    server::{HttpListener, ListenSocket, TLS_PROTOCOLS, serve},
    v1::{
        agent::metrics::export_metrics,
        remote_action::{AgentlessNode, perform_remote_actions},
        status::readiness::readiness,
    },
};
