//! Records the requests of clients in the audit log: changes, logins, refusals, and if configured reads.
//!
//! The agent that a client sent the request to records it. If another agent answered, that one tells in a header whose
//! token it was.

use std::sync::{Arc, OnceLock};

use http::{
    Method, Request, StatusCode,
    header::{HOST, USER_AGENT},
};
use percent_encoding::{NON_ALPHANUMERIC, percent_decode_str, utf8_percent_encode};
use usher_telemetry::{
    audit::{AuditCaller, AuditEvent, AuditLog},
    logging::LogHub,
};

use super::{request_head::header, request_log::redact_token};
use crate::handler::{
    access::GrantedAccess,
    forward::CALLER_HEADER,
    reply::{ApiError, ClientCertificate, Reply, ReplyBody, RequestSource},
    response,
};

/// Characters of an error that are recorded.
const MAX_ERROR: usize = 500;

/// The access of a request's caller, once the token is resolved.
pub(super) type CallerSlot = OnceLock<Arc<GrantedAccess>>;

/// A request that may have to be recorded.
pub(super) struct AuditedRequest {
    log: Arc<AuditLog>,
    is_read: bool,
    event: AuditEvent,
}

impl AuditedRequest {
    /// Notes what the head says. `None` without an audit log.
    pub(super) fn of<B>(hub: &LogHub, request: &Request<B>, peer: RequestSource) -> Option<Self> {
        let log = hub.audit_log()?;
        let text = |name| header(request.headers(), name).to_owned();
        let event = AuditEvent {
            operation: request.method().to_string(),
            endpoint: redact_token(&request.uri().to_string()),
            remote_addr: peer.to_string(),
            user_agent: text(USER_AGENT.as_str()),
            host: text(HOST.as_str()),
            certificate: request.extensions().get::<ClientCertificate>().map(|it| it.0.to_string()),
            ..AuditEvent::default()
        };
        let is_read = matches!(*request.method(), Method::GET | Method::HEAD | Method::OPTIONS);
        Some(Self { log, is_read, event })
    }

    /// Records the request with its outcome.
    pub(super) fn finish(
        self,
        caller: &CallerSlot,
        remote_caller: Option<AuditCaller>,
        outcome: &Result<Reply, ApiError>,
    ) {
        let (status, error) = match outcome {
            Ok(Reply { status, body: ReplyBody::Text(_, text), .. }) if status.as_u16() >= 400 => {
                (*status, String::from_utf8_lossy(text).into_owned())
            }
            Ok(reply) => (reply.status, String::new()),
            Err(failure) => (failure.status, failure.message.clone()),
        };
        let is_refused = matches!(status, StatusCode::FORBIDDEN | StatusCode::UNAUTHORIZED);
        if self.is_read && !is_refused && !self.log.records_reads() {
            return;
        }
        let access = caller.get();
        self.log.record(AuditEvent {
            caller: remote_caller.or_else(|| access?.caller()),
            permissions: access.map(|access| access.permissions()).unwrap_or_default(),
            status: status.as_str().to_owned(),
            error: Some(error.chars().take(MAX_ERROR).collect()).filter(|error: &String| !error.is_empty()),
            ..self.event
        });
    }
}

/// Adds the caller to a reply for the agent that forwarded the request.
pub(super) fn add_caller(caller: &CallerSlot, outcome: Result<Reply, ApiError>) -> Result<Reply, ApiError> {
    let Some(AuditCaller { accessor, description }) = caller.get().and_then(|access| access.caller()) else {
        return outcome;
    };
    let description = utf8_percent_encode(&description, NON_ALPHANUMERIC);
    let reply = outcome.unwrap_or_else(response::error_reply);
    // The agent that answered in place of this one may have added it.
    let is_known = reply.headers.iter().any(|(name, _)| name == CALLER_HEADER);
    Ok(if is_known { reply } else { reply.with_header(CALLER_HEADER, format!("{accessor} {description}")) })
}

/// Takes the caller out of a reply from another agent. Clients do not get that header.
pub(super) fn take_caller(outcome: &mut Result<Reply, ApiError>) -> Option<AuditCaller> {
    let headers = &mut outcome.as_mut().ok()?.headers;
    let position = headers.iter().position(|(name, _)| name == CALLER_HEADER)?;
    let (_, value) = headers.remove(position);
    let (accessor, description) = value.split_once(' ')?;
    let description = percent_decode_str(description).decode_utf8_lossy().into_owned();
    Some(AuditCaller { accessor: accessor.parse().ok()?, description })
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use serde_json::Value;
    use usher_telemetry::{
        audit::{AuditOptions, AuditSink},
        logging::LogRotation,
    };
    use uuid::Uuid;

    use super::*;
    use crate::{Options, tests::start_server};

    #[tokio::test]
    async fn changes_and_refusals_are_recorded_and_reads_if_configured() {
        let folder = tempfile::tempdir().unwrap();
        let options = Options { block_endpoints: vec!["/v1/agent".to_owned()], ..Options::default() };
        let server = start_server(options, None).await;
        let changes = ["PUT /v1/kv/a?token=<hidden> 200", "GET /v1/agent/self 403"];
        let all = ["PUT /v1/kv/a?token=<hidden> 200", "GET /v1/kv/a 200", "GET /v1/agent/self 403"];
        for (reads, expected) in [(false, &changes[..]), (true, &all[..])] {
            let path = folder.path().join(reads.to_string());
            let rotation =
                LogRotation { path: path.display().to_string(), max_bytes: 0, max_age: Duration::MAX, max_files: 0 };
            let sinks = vec![AuditSink { name: "all".to_owned(), rotation, mode: 0o600 }];
            server.api.log.set_audit_log(Some(AuditLog::open(&AuditOptions { sinks, reads }).unwrap()));
            server.ask("PUT", "/v1/kv/a?token=secret", "x").await;
            server.ask("GET", "/v1/kv/a", "").await;
            server.ask("GET", "/v1/agent/self", "").await;
            server.api.log.flush();
            let text = std::fs::read_to_string(&path).unwrap();
            let events = text.lines().map(|line| serde_json::from_str::<Value>(line).unwrap());
            let events: Vec<String> = events
                .map(|event| {
                    let (request, response) = (&event["payload"]["request"], &event["payload"]["response"]);
                    [&request["operation"], &request["endpoint"], &response["status"]]
                        .map(|it| it.as_str().unwrap())
                        .join(" ")
                })
                .collect();
            assert_eq!(events, expected);
        }
    }

    #[test]
    fn the_caller_is_told_to_agents_alone() {
        let value = format!("{} {}", Uuid::from_u128(7), utf8_percent_encode("ops: ü", NON_ALPHANUMERIC));
        let mut outcome = Ok(Reply::empty().with_header("x-consul-index", "1").with_header(CALLER_HEADER, value));
        let expected = AuditCaller { accessor: Uuid::from_u128(7), description: "ops: ü".to_owned() };
        assert_eq!(take_caller(&mut outcome), Some(expected));
        let left = outcome.unwrap_or_else(|_| Reply::empty()).headers;
        assert_eq!(left.len(), 1, "clients get the other header alone");
    }
}
