//! `GET /v1/agent/monitor`: streams the log until the client disconnects.

use bytes::Bytes;
use futures_util::{StreamExt as _, stream};
use http::StatusCode;
use usher_http::{
    context::AgentContext,
    reply::{ApiError, Reply, ReplyBody},
};
use usher_telemetry::logging;

/// `?loglevel=` selects the level, `info` by default. With `?logjson` each line is a JSON object.
pub(crate) async fn monitor(cx: AgentContext) -> Result<Reply, ApiError> {
    let name = match cx.params.value("loglevel") {
        "" => "info",
        name => name,
    };
    let level =
        logging::level_by_name(name).ok_or_else(|| ApiError::bad_request(format_args!("Unknown log level: {name}")))?;
    let json = cx.params.flag("logjson") != Some(false);
    let too_many = || ApiError::new(StatusCode::TOO_MANY_REQUESTS, "too many clients stream the log");
    let log = cx.api.log.try_subscribe(level, json).ok_or_else(too_many)?;
    let lines = stream::unfold(log, async |mut log| Some((Bytes::from(log.next().await? + "\n"), log)));
    Ok(Reply { body: ReplyBody::Endless(lines.boxed()), ..Reply::empty() })
}
