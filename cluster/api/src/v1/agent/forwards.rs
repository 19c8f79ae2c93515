//! The forwarded ports of this agent at `GET /v1/agent/forwards`, and the instances that its DNS finds for a name at
//! `GET /v1/agent/dns/instances?name=NAME`. Consul has neither.

use http::StatusCode;
use serde::Serialize;
use usher_dns_core::instance_query::{InstanceList, ListedInstance};
use usher_forward::{ClientStatus, ForwardStatus, InstanceStatus};

use super::dns::{may_read_service_of, own_dns};
use crate::handler::{
    context::AgentContext,
    reply::{ApiError, Reply},
};

/// `GET /v1/agent/forwards`.
pub(crate) async fn list(cx: AgentContext) -> Result<Reply, ApiError> {
    Reply::json(&cx.api.forwarder.status().into_iter().map(ForwardView::from).collect::<Vec<_>>())
}

/// `GET /v1/agent/dns/instances`.
pub(crate) async fn instances(cx: AgentContext) -> Result<Reply, ApiError> {
    let (dns, name) = (own_dns(&cx)?, cx.params.value("name"));
    let query = dns.instance_query(name).map_err(|error| ApiError::new(StatusCode::BAD_REQUEST, error.to_string()))?;
    let found = dns.find_instances(&query).await.map_err(|failure| ApiError::internal(failure.to_string()))?;
    // Every DNS client gets the others.
    let may_see_critical = may_read_service_of(&cx, dns, query.name());
    Reply::json(&InstancesView::new(found, may_see_critical))
}

#[derive(Serialize)]
#[serde(rename_all = "PascalCase")]
struct ForwardView {
    listen: String,
    target: String,
    refused: u64,
    last_refusal: String,
    reason: String,
    instances: Vec<InstanceView>,
    clients: Vec<ClientView>,
}

#[derive(Serialize)]
#[serde(rename_all = "PascalCase")]
struct ClientView {
    address: String,
    open: u64,
    connections: u64,
}

#[derive(Serialize)]
#[serde(rename_all = "PascalCase")]
struct InstanceView {
    address: String,
    state: &'static str,
    open: u32,
    connections: u64,
    errors: u64,
    bytes_to_instance: u64,
    bytes_to_clients: u64,
}

impl From<ForwardStatus> for ForwardView {
    fn from(status: ForwardStatus) -> Self {
        let client = |it: ClientStatus| ClientView { address: it.name(), open: it.open, connections: it.connections };
        Self {
            listen: status.listen,
            target: status.target,
            refused: status.refused,
            last_refusal: status.last_refusal,
            reason: status.reason,
            instances: status.instances.into_iter().map(InstanceView::from).collect(),
            clients: status.clients.into_iter().map(client).collect(),
        }
    }
}

impl From<InstanceStatus> for InstanceView {
    fn from(status: InstanceStatus) -> Self {
        Self {
            state: status.state(),
            address: status.name,
            open: status.open,
            connections: status.connections,
            errors: status.errors,
            bytes_to_instance: status.traffic.to_instance,
            bytes_to_clients: status.traffic.to_client,
        }
    }
}

#[derive(Serialize)]
#[serde(rename_all = "PascalCase")]
struct InstancesView {
    instances: Vec<ListedInstanceView>,
    nearest_first: bool,
    critical: Vec<String>,
    reason: String,
}

#[derive(Serialize)]
#[serde(rename_all = "PascalCase")]
struct ListedInstanceView {
    addresses: Vec<String>,
    host: String,
    port: u16,
    priority: u16,
    weight: u16,
}

impl InstancesView {
    fn new(found: InstanceList, may_see_critical: bool) -> Self {
        let instance = |listed: ListedInstance| ListedInstanceView {
            addresses: listed.addresses.iter().map(ToString::to_string).collect(),
            host: listed.host,
            port: listed.port,
            priority: listed.priority,
            weight: listed.weight,
        };
        let critical = if may_see_critical { found.critical } else { Vec::new() };
        Self {
            instances: found.instances.into_iter().map(instance).collect(),
            nearest_first: found.is_nearest_first,
            critical: critical.iter().map(ToString::to_string).collect(),
            reason: found.reason,
        }
    }
}
