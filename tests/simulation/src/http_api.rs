//! The HTTP API of a simulated agent. Its clients connect by `usher_http::serve_stream`.

use std::sync::Arc;

use arc_swap::ArcSwap;
use serde_json::Value;
use tokio::sync::mpsc;
use tokio_util::sync::CancellationToken;
use usher_cluster::agent::Agent;
use usher_http::{ApiState, RoutedApi, Router, route::Route};
use usher_telemetry::logging::{self, LogHub};

pub(crate) fn quiet_log() -> LogHub {
    LogHub::open(logging::Options { level: tracing::Level::ERROR, json: false, file: None, syslog: None }).unwrap()
}

pub(crate) fn routed(agent: Agent, log: LogHub, routes: Vec<Route>) -> Arc<RoutedApi> {
    let state = Arc::new(ApiState {
        agent,
        dns: None,
        forwards: Box::new(Vec::new),
        log,
        options: ArcSwap::default(),
        shared_replies: Default::default(),
        request_limiter: Default::default(),
        metrics: Default::default(),
        control: mpsc::channel(1).0,
        debug_config: Value::Null,
        stopping: CancellationToken::new(),
    });
    Arc::new(RoutedApi { state, router: Router::new(routes), web_pages: None })
}
