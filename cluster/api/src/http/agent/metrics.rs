//! `GET /v1/agent/metrics`, and the same as a stream.

use std::sync::Arc;

use bytes::Bytes;
use futures_util::{StreamExt as _, stream};

use crate::http::{
    context::AgentContext,
    metrics::wait_for_interval_end,
    reply::{ApiError, Reply, ReplyBody},
};

/// `GET /v1/agent/metrics`: JSON, or Prometheus' text format with `?format=prometheus` or if the client accepts only
/// text.
pub(in crate::http) async fn metrics(cx: AgentContext) -> Result<Reply, ApiError> {
    let agent = &cx.api.agent;
    if cx.params.value("format") == "prometheus" || (cx.wants_text && !cx.params.has("format")) {
        return Ok(Reply::text("text/plain; version=0.0.4; charset=utf-8", cx.api.metrics.render_prometheus(agent)));
    }
    Reply::json(&cx.api.metrics.summary(agent))
}

/// `GET /v1/agent/metrics/stream`: a line of JSON at the end of each interval of ten seconds, until the client
/// disconnects.
pub(in crate::http) async fn stream(cx: AgentContext) -> Result<Reply, ApiError> {
    let lines = stream::unfold(Arc::clone(&cx.api), async |api| {
        wait_for_interval_end().await;
        let mut line = serde_json::to_vec(&api.metrics.summary(&api.agent)).ok()?;
        line.push(b'\n');
        Some((Bytes::from(line), api))
    });
    Ok(Reply { body: ReplyBody::Endless(lines.boxed()), ..Reply::empty() })
}
