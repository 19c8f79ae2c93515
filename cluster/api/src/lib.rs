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

mod eureka;
#[cfg(feature = "fuzzing")]
pub mod fuzzing;
mod handler;
mod jwt;
mod problems;
mod server;
#[cfg(test)]
mod tests;
mod ui;
mod v1;

#[cfg(feature = "simulation")]
pub use self::server::serve_stream;
pub use self::{
    handler::{
        eureka_deltas::EurekaDeltas,
        event_buffer::EventBuffer,
        limits::MAX_VALUE_LIMIT,
        live_pages::LivePages,
        options::{Options, UiOptions},
        request_limiter::{RateLimits, RequestLimiter},
        shared_replies::SharedReplies,
        state::{ApiState, Control, ReloadedSettings},
    },
    server::{HttpListener, ListenSocket, TLS_PROTOCOLS, serve},
    ui::is_ui_path,
    v1::status::readiness::readiness,
};
