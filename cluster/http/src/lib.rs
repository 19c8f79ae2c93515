//! The HTTP server, and the tools of every handler. Its [`Router`] is given to it. The only path that it knows is
//! `/v1/acl/`, whose secrets it hides in logs even if no route matches.
//!
//! ```text
//!   server ─► server::dispatch ─► router ─► a route's handler ─► reply ─► response
//!    sockets   steps, permission                                  value    bytes
//! ```
//!
//! [`context`] has permissions and datacenters, [`query`] consistency and blocking queries, [`params`] and [`body`] the
//! input, [`reply`] results and errors. [`forward`] passes a request on to another agent. [`list_read`] reads lists
//! that may be large.

#![forbid(unsafe_code)]

pub mod access;
pub mod body;
pub mod body_encoding;
pub mod body_limit;
mod cache_coverage;
pub mod context;
pub mod forward;
#[cfg(feature = "fuzzing")]
pub mod fuzzing;
mod gzip;
mod last_service_list;
mod limits;
pub mod list_read;
pub mod options;
pub mod params;
mod pinned_subscription;
pub mod query;
mod render_queue;
pub mod reply;
mod request_headers;
mod request_limiter;
pub mod response;
pub mod response_memory;
pub mod route;
mod routed_api;
pub mod router;
pub mod server;
mod shared_body;
pub mod shared_replies;
pub mod state;
mod upload;
mod wan_addresses;
pub mod warnings;
pub mod web_pages;

#[cfg(feature = "simulation")]
pub use self::server::serve_stream;
pub use self::{
    limits::MAX_VALUE_LIMIT,
    options::{Options, UiOptions, is_ui_path},
    request_limiter::{RateLimits, RequestLimiter},
    routed_api::RoutedApi,
    router::Router,
    server::{HttpListener, ListenSocket, TLS_PROTOCOLS, serve},
    shared_replies::SharedReplies,
    state::{ApiState, Control},
};
