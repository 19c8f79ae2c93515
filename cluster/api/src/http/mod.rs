//! The HTTP API, version 1, with Consul's paths, JSON, headers, status codes and texts.
//!
//! ```text
//!   serve ─► dispatch ─► routes ─► handler (agent, catalog, health, …)           ─► reply ─► response
//!    sockets   steps,      table     reads one version of the catalog,              value     bytes
//!    limits    permission            or writes through the agent
//! ```
//!
//! Each area of the API has a file with its handlers. Shared parts are [`query`] (consistency and blocking queries),
//! [`context`] (permissions and datacenters), [`params`], [`body`], [`views`] (JSON) and [`reply`] (errors). The API
//! knows the agent's handle and the log, and nothing of Raft, gossip, DNS or the command line.

mod access;
mod acl;
mod agent;
mod body;
mod body_encoding;
mod body_limit;
mod catalog;
mod catalog_write;
mod check_definition;
mod cluster_secrets;
mod context;
mod coordinate;
mod dispatch;
mod eureka;
mod eureka_deltas;
mod event;
mod event_buffer;
mod fail_open;
mod forward;
mod health;
mod history;
mod internal;
mod keyring;
mod kv;
mod limits;
mod live_pages;
mod logins;
mod maintenance;
mod metrics;
mod operator;
mod options;
mod origin_check;
mod params;
mod pinned_subscription;
mod prepared;
mod query;
mod remote_action;
mod reply;
mod request_limiter;
mod request_line_repair;
mod response;
mod route;
mod routes;
mod secrets;
mod security;
mod selectors;
mod serve;
mod session;
mod snapshot;
mod state;
mod status;
mod suggest;
#[cfg(test)]
mod tests;
mod txn;
mod ui;
mod upload;
mod usage;
mod views;
mod wan_addresses;
mod warnings;
mod write_timeout;

pub use self::{
    cluster_secrets::{ClusterSecrets, SecretsStep},
    eureka_deltas::EurekaDeltas,
    event_buffer::EventBuffer,
    fail_open::FailOpenView,
    limits::MAX_VALUE_LIMIT,
    live_pages::LivePages,
    metrics::{AgentMetrics, MetricsFilter, MetricsSinks},
    options::{Options, UiOptions},
    request_limiter::{RateLimits, RequestLimiter},
    serve::{HttpListener, ListenSocket, TLS_PROTOCOLS, serve},
    state::{ApiState, Control},
    ui::is_ui_path,
    warnings::{WARNING_HEADER, WARNING_SEPARATOR},
};
