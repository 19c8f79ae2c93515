//! Watches: blocking queries in a loop, with a handler for each change.
//!
//! ```text
//!   flags or files ─► spec: query, handler ─► engine ─► a handler, or standard output
//!                                               │
//!                        watch_progress (pure): last index, whether data is new, time of the next query
//! ```
//!
//! - [`spec`]: watches and handlers. Every error names its position. Pure.
//! - [`watch_progress`]: version for the next query, whether a response is new, and pauses after errors. Pure.
//! - [`engine`]: the loop, which uses the HTTP API like any client.
//! - [`command_handler`], [`http_handler`]: run a command, or send a request.
//! - [`agent`]: watches in an agent's configuration.
//!
//! Depends on the HTTP client, but not on the agent's internals.

pub mod agent;
pub mod command_handler;
pub mod engine;
mod http_handler;
pub mod spec;
pub mod watch_progress;
