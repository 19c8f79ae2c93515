//! The lines of the audit log. Pure.

use jiff::Timestamp;
use serde::Serialize;
use usher_invariant::DebugUnwrap as _;
use uuid::Uuid;

use super::{AuditEvent, AuditInterface, gaps::AuditGap};

pub(super) fn render(view: &impl Serialize) -> String {
    serde_json::to_string(view).debug_unwrap()
}

#[derive(Serialize)]
pub(super) struct EventView<'a> {
    created_at: String,
    event_type: &'static str,
    payload: PayloadView<'a>,
}

#[derive(Serialize)]
struct PayloadView<'a> {
    id: Uuid,
    version: &'static str,
    r#type: &'static str,
    timestamp: String,
    #[serde(skip_serializing_if = "Option::is_none")]
    auth: Option<AuthView<'a>>,
    request: RequestView<'a>,
    response: ResponseView<'a>,
    stage: &'static str,
}

#[derive(Serialize)]
struct AuthView<'a> {
    accessor_id: Uuid,
    description: &'a str,
    #[serde(skip_serializing_if = "Option::is_none")]
    create_time: Option<String>,
}

#[derive(Serialize)]
struct RequestView<'a> {
    operation: &'a str,
    endpoint: &'a str,
    remote_addr: &'a str,
    user_agent: &'a str,
    host: &'a str,
    #[serde(skip_serializing_if = "Option::is_none")]
    certificate: Option<&'a str>,
    #[serde(skip_serializing_if = "<[String]>::is_empty")]
    permissions: &'a [String],
    #[serde(skip_serializing_if = "<[String]>::is_empty")]
    objects: &'a [String],
}

#[derive(Serialize)]
struct ResponseView<'a> {
    status: &'a str,
    #[serde(skip_serializing_if = "Option::is_none")]
    error: Option<&'a str>,
}

impl<'a> EventView<'a> {
    pub(super) fn new(time: Timestamp, event: &'a AuditEvent) -> Self {
        let auth = event.caller.as_ref().map(|caller| {
            let created = i64::try_from(caller.created).ok().filter(|millis| *millis > 0);
            let create_time =
                created.and_then(|millis| Timestamp::from_millisecond(millis).ok()).map(|it| it.to_string());
            AuthView { accessor_id: caller.accessor, description: &caller.description, create_time }
        });
        let r#type = match event.interface {
            AuditInterface::Http => "HTTPEvent",
            AuditInterface::DnsUpdate => "DNSUpdateEvent",
            AuditInterface::Join => "JoinEvent",
        };
        let request = RequestView {
            operation: &event.operation,
            endpoint: &event.endpoint,
            remote_addr: &event.remote_addr,
            user_agent: &event.user_agent,
            host: &event.host,
            certificate: event.certificate.as_deref(),
            permissions: &event.permissions,
            objects: &event.objects,
        };
        let response = ResponseView { status: &event.status, error: event.error.as_deref() };
        // The operating system's randomness, which `new_v4` takes, costs a call for each event.
        let id = uuid::Builder::from_random_bytes(rand::random()).into_uuid();
        let version = "1";
        let stage = "OperationComplete";
        let payload = PayloadView { id, version, r#type, timestamp: time.to_string(), auth, request, response, stage };
        Self { created_at: time.to_string(), event_type: "audit", payload }
    }
}

/// Stands where events are missing.
#[derive(Serialize)]
pub(super) struct GapView {
    created_at: String,
    event_type: &'static str,
    payload: MissingEventsView,
}

#[derive(Serialize)]
struct MissingEventsView {
    r#type: &'static str,
    count: u64,
    /// Whether an unknown number may be missing besides.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    at_least: bool,
}

impl GapView {
    pub(super) fn new(time: Timestamp, AuditGap { count, at_least }: AuditGap) -> Self {
        let payload = MissingEventsView { r#type: "MissingEvents", count, at_least };
        Self { created_at: time.to_string(), event_type: "audit", payload }
    }
}
