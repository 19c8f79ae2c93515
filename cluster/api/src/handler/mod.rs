//! The tools of every handler: the request, the state that all requests share, and the reply.
//!
//! [`context`] has permissions and datacenters, [`query`] consistency and blocking queries, [`params`] and [`body`] the
//! input, [`reply`] results and errors. [`forward`] passes a request on to another agent. [`list_read`] reads lists
//! that may be large.

pub mod access;
pub(crate) mod body;
pub(crate) mod body_encoding;
pub(crate) mod body_limit;
mod cache_coverage;
pub mod context;
pub(crate) mod forward;
pub(crate) mod limits;
pub(crate) mod list_read;
pub(crate) mod options;
pub(crate) mod params;
pub(crate) mod pinned_subscription;
pub(crate) mod query;
pub(crate) mod render_queue;
pub mod reply;
pub(crate) mod request_limiter;
pub(crate) mod response;
pub mod response_memory;
pub mod response_sizes;
pub mod route;
pub mod router;
pub(crate) mod shared_body;
pub(crate) mod shared_replies;
pub(crate) mod state;
pub(crate) mod upload;
pub(crate) mod wan_addresses;
pub(crate) mod warnings;
pub(crate) mod web_pages;
