//! How this agent's DNS answers a query, and why, at `GET /v1/agent/dns/explain?name=NAME&type=TYPE`, and the secondaries
//! that it notifies at `GET /v1/agent/dns/secondaries`. Consul has neither.

use http::StatusCode;
use serde::Serialize;
use serde_json::{Value, json};
use usher_dns::serve::{DnsHandle, SecondaryStatus};
use usher_dns_core::{
    client::DnsTransport,
    explain::{Explanation, InstanceExplanation},
};

use crate::{
    handler::{
        context::{AgentContext, ItemPermission},
        reply::{ApiError, Reply},
    },
    v1::catalog::history::format_time,
};

/// The copy of a zone on a secondary that this agent notifies.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
#[serde(rename_all = "PascalCase")]
pub(crate) struct SecondaryView {
    pub(crate) server: String,
    pub(crate) zone: String,
    /// The serial that the secondary answers with.
    pub(crate) serial: Option<u32>,
    pub(crate) newest_serial: Option<u32>,
    /// When the secondary last accepted a NOTIFY; empty if it did not.
    pub(crate) notified: String,
    /// Time of the last error, or empty.
    pub(crate) failed: String,
    pub(crate) error: String,
}

impl From<SecondaryStatus> for SecondaryView {
    fn from(status: SecondaryStatus) -> Self {
        let (failed, error) = status.last_error.unzip();
        Self {
            server: status.address.to_string(),
            zone: status.zone,
            serial: status.serial,
            newest_serial: status.newest_serial,
            notified: status.notified_at.map(format_time).unwrap_or_default(),
            failed: failed.map(format_time).unwrap_or_default(),
            error: error.unwrap_or_default(),
        }
    }
}

/// `GET /v1/agent/dns/secondaries`.
pub(crate) async fn secondaries(cx: AgentContext) -> Result<Reply, ApiError> {
    let dns = own_dns(&cx)?;
    Reply::json(&dns.secondaries().into_iter().map(SecondaryView::from).collect::<Vec<_>>())
}

/// The handle to this agent's DNS.
pub(crate) fn own_dns(cx: &AgentContext) -> Result<&DnsHandle, ApiError> {
    cx.api
        .dns
        .as_ref()
        .ok_or_else(|| ApiError::new(StatusCode::NOT_FOUND, "This agent does not answer DNS (ports.dns is -1)"))
}

/// `GET /v1/agent/dns/explain`.
pub(crate) async fn explain(cx: AgentContext) -> Result<Reply, ApiError> {
    let name = cx.params.value("name");
    if name.is_empty() {
        return Err(ApiError::new(StatusCode::BAD_REQUEST, "Missing name: ?name=web.service.consul&type=SRV"));
    }
    let kind = Some(cx.params.value("type")).filter(|kind| !kind.is_empty()).unwrap_or("A");
    let transport = if cx.params.has("tcp") { DnsTransport::Tcp } else { DnsTransport::Udp };
    Reply::json(&view(&explain_to_caller(&cx, own_dns(&cx)?, name, kind, transport).await?))
}

/// Explains an answer without the instances that the caller may not read. Without permission to read the service there
/// is only what any DNS client gets.
pub(crate) async fn explain_to_caller(
    cx: &AgentContext,
    dns: &DnsHandle,
    name: &str,
    kind: &str,
    transport: DnsTransport,
) -> Result<Explanation, ApiError> {
    let explained = dns.explain(name, kind, transport).await;
    let mut explanation = explained.map_err(|error| ApiError::new(StatusCode::BAD_REQUEST, error.to_string()))?;
    explanation.instances.retain(|instance| cx.may_read_item(&ItemPermission::node(&instance.node)));
    if !may_read_service_of(cx, dns, name) {
        explanation.instances.clear();
        explanation.steps.clear();
    }
    Ok(explanation)
}

/// Whether the caller may read the service that a DNS name belongs to, if it belongs to one.
pub(crate) fn may_read_service_of(cx: &AgentContext, dns: &DnsHandle, name: &str) -> bool {
    dns.service_of(name).is_none_or(|service| cx.may_read_item(&ItemPermission::service(&service)))
}

fn view(explanation: &Explanation) -> Value {
    json!({
        "Question": explanation.question,
        "ReadAs": explanation.read_as,
        "Steps": explanation.steps,
        "Instances": explanation.instances.iter().map(instance).collect::<Vec<_>>(),
        "Size": explanation.size,
        "Reply": explanation.reply,
        "Reason": explanation.reason,
    })
}

fn instance(considered: &InstanceExplanation) -> Value {
    json!({
        "Node": considered.node,
        "ServiceID": considered.id,
        "Address": considered.address,
        "Port": considered.port,
        "Status": considered.status,
        "Answerable": considered.answerable,
        "Why": considered.why,
    })
}
