//! Records the requests of clients in the audit log: changes, logins, refusals, and if configured reads.
//!
//! The agent that a client sent the request to records it. If another agent answered, that one tells in headers whose
//! token it was, and what it has changed.

use std::sync::{Arc, OnceLock};

use http::{
    Method, Request, StatusCode,
    header::{HOST, USER_AGENT},
};
use percent_encoding::{NON_ALPHANUMERIC, percent_decode_str, utf8_percent_encode};
use usher_telemetry::{
    audit::{AuditCaller, AuditEvent, AuditLog, UnrecordedChange},
    logging::LogHub,
};

use super::request_log::redact;
use crate::{
    access::GrantedAccess,
    forward::{AUDIT_HEADER, CALLER_HEADER},
    reply::{ApiError, ClientCertificate, Reply, ReplyBody, RequestSource},
    request_headers, response,
};

/// Characters of an error that are recorded.
const MAX_ERROR: usize = 500;

/// The access of a request's caller, once the token is resolved.
pub(super) type CallerSlot = OnceLock<Arc<GrantedAccess>>;

/// A request that may have to be recorded.
pub(super) struct AuditedRequest {
    log: Arc<AuditLog>,
    /// `None` for a read.
    change: Option<UnrecordedChange>,
    event: AuditEvent,
}

/// A request's caller and objects, from the agent that has answered it.
#[derive(Debug, Default, PartialEq, Eq)]
pub(super) struct RemoteReport {
    caller: Option<AuditCaller>,
    objects: Vec<String>,
}

impl AuditedRequest {
    /// Notes what the head says. `None` without an audit log.
    pub(super) fn of<B>(hub: &LogHub, request: &Request<B>, peer: RequestSource) -> Option<Box<Self>> {
        let log = hub.audit_log()?;
        let text = |name| request_headers::text(request.headers(), &name).to_owned();
        let event = AuditEvent {
            operation: request.method().to_string(),
            endpoint: request.uri().to_string(),
            remote_addr: peer.to_string(),
            user_agent: text(USER_AGENT),
            host: text(HOST),
            certificate: request.extensions().get::<ClientCertificate>().map(|it| it.0.to_string()),
            ..AuditEvent::default()
        };
        let is_read = matches!(*request.method(), Method::GET | Method::HEAD | Method::OPTIONS);
        Some(Box::new(Self { change: (!is_read).then(|| log.begin_change()), log, event }))
    }

    pub(super) fn is_change(&self) -> bool {
        self.change.is_some()
    }

    /// Records the request with its outcome.
    pub(super) fn finish(self, caller: &CallerSlot, remote: RemoteReport, outcome: &Result<Reply, ApiError>) {
        let (status, error) = match outcome {
            Ok(Reply { status, body: ReplyBody::Text(_, text), .. }) if status.as_u16() >= 400 => {
                (*status, String::from_utf8_lossy(text).into_owned())
            }
            Ok(reply) => (reply.status, String::new()),
            Err(failure) => (failure.status, failure.message.clone()),
        };
        let is_refused = matches!(status, StatusCode::FORBIDDEN | StatusCode::UNAUTHORIZED);
        if !self.is_change() && !is_refused && !self.log.records_reads() {
            return;
        }
        let access = caller.get();
        let (endpoint, error) = redact(&self.event.endpoint, (!status.is_success()).then_some(&error));
        self.log.record(AuditEvent {
            caller: remote.caller.or_else(|| access?.caller()),
            endpoint,
            objects: access.map(|access| access.objects()).into_iter().flatten().chain(remote.objects).collect(),
            permissions: access.map_or_default(|access| access.permissions()),
            status: status.as_str().to_owned(),
            error: Some(error.chars().take(MAX_ERROR).collect()).filter(|error: &String| !error.is_empty()),
            ..self.event
        });
    }
}

/// Adds the caller and the objects to a reply for the agent that forwarded the request.
pub(super) fn add_report(caller: &CallerSlot, mut outcome: Result<Reply, ApiError>) -> Result<Reply, ApiError> {
    // Another agent may have answered in place of this one.
    let remote = take_report(&mut outcome);
    let access = caller.get();
    let caller = remote.caller.or_else(|| access?.caller());
    let objects: Vec<_> = access.map(|access| access.objects()).into_iter().flatten().chain(remote.objects).collect();
    if caller.is_none() && objects.is_empty() {
        return outcome;
    }
    let encode = |text: &str| utf8_percent_encode(text, NON_ALPHANUMERIC).to_string();
    let details = serde_json::json!([caller.as_ref().map_or(0, |caller| caller.created), objects]).to_string();
    let reply = outcome.unwrap_or_else(response::error_reply).with_header(AUDIT_HEADER, encode(&details));
    Ok(match caller {
        Some(caller) => {
            reply.with_header(CALLER_HEADER, format!("{} {}", caller.accessor, encode(&caller.description)))
        }
        None => reply,
    })
}

/// Takes those out of a reply from another agent. Clients do not get these headers.
pub(super) fn take_report(outcome: &mut Result<Reply, ApiError>) -> RemoteReport {
    let mut take = |header: &str| {
        let headers = &mut outcome.as_mut().ok()?.headers;
        Some(headers.remove(headers.iter().position(|(name, _)| name == header)?).1)
    };
    let decode = |text: &str| percent_decode_str(text).decode_utf8_lossy().into_owned();
    let details = take(AUDIT_HEADER).and_then(|text| serde_json::from_str(&decode(&text)).ok());
    let (created, objects) = details.unwrap_or_default();
    let caller = take(CALLER_HEADER).and_then(|text| {
        let (accessor, description) = text.split_once(' ')?;
        Some(AuditCaller { accessor: accessor.parse().ok()?, description: decode(description), created })
    });
    RemoteReport { caller, objects }
}

#[cfg(test)]
mod tests {

    use uuid::Uuid;

    use super::*;

    #[test]
    fn the_caller_is_told_to_agents_alone() {
        let value = format!("{} {}", Uuid::from_u128(7), utf8_percent_encode("ops: ü", NON_ALPHANUMERIC));
        let mut outcome = Ok(Reply::empty().with_header("x-consul-index", "1").with_header(CALLER_HEADER, value));
        let expected = AuditCaller { accessor: Uuid::from_u128(7), description: "ops: ü".to_owned(), created: 0 };
        assert_eq!(take_report(&mut outcome).caller, Some(expected));
        let left = outcome.unwrap_or_else(|_| Reply::empty()).headers;
        assert_eq!(left.len(), 1, "clients get the other header alone");
    }
}
