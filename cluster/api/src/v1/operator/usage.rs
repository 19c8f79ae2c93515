//! `GET /v1/operator/usage`: the number of objects in a datacenter, or in each one.

use std::collections::BTreeMap;

use http::StatusCode;
use usher_catalog::{CatalogState, Indexed, Topic};
use usher_http::{
    context::RequestContext,
    forward, query,
    reply::{ApiError, Reply, ReplyBody},
};
use usher_model::api::{DatacenterUsage, UsageResponse};

const PATH: &str = "/v1/operator/usage";

/// Kinds of services in the service mesh, whose counts are always 0.
const MESH: [&str; 5] = ["connect-native", "connect-proxy", "ingress-gateway", "mesh-gateway", "terminating-gateway"];

/// `GET /v1/operator/usage`. With `?global` it fails unless every datacenter responds: a sum without one would be
/// mistaken for the total.
pub(crate) async fn usage(cx: RequestContext) -> Result<Reply, ApiError> {
    let read = |state: &CatalogState| Indexed { index: state.node_dump_index(), value: state.clone() };
    let (state, meta) = query::read(&cx, Topic::Catalog, read).await?;
    let counted = cx.run_report(move || count_usage(&state)).await?;
    let datacenter = cx.datacenter()?;
    let mut usage = BTreeMap::from([(datacenter.name().to_owned(), counted)]);
    if cx.params.has("global") {
        for remote in datacenter.other_datacenters() {
            let reply = forward::ask_datacenter(&cx, datacenter, &remote, "GET", PATH).await?;
            usage.append(&mut parse_usage(&remote, reply)?);
        }
    }
    Ok(Reply::json(&UsageResponse { usage })?.with_meta(meta.without_cache()))
}

/// Counts objects. Consul's billable instances are all except those of the servers.
fn count_usage(state: &CatalogState) -> DatacenterUsage {
    let nodes = state.node_dump().value;
    let instances = nodes.iter().map(|entry| entry.services.len()).sum::<usize>();
    let servers = state.stored_service("consul").map_or(0, |entry| entry.instances.len());
    DatacenterUsage {
        nodes: nodes.len(),
        services: state.services(&[]).value.len(),
        service_instances: instances,
        connect_service_instances: MESH.map(|kind| (kind.to_owned(), 0)).into(),
        billable_service_instances: instances - servers,
    }
}

/// Parses the reply of another datacenter.
fn parse_usage(remote: &str, reply: Reply) -> Result<BTreeMap<String, DatacenterUsage>, ApiError> {
    let failed = |text: &str| ApiError::internal(format!("datacenter {remote:?}: {text}")).with_read_headers();
    let body = match &reply.body {
        ReplyBody::Json(body) if reply.status == StatusCode::OK => body,
        ReplyBody::Json(text) | ReplyBody::Text(_, text) => return Err(failed(&String::from_utf8_lossy(text))),
        _ => return Err(failed("its response cannot be parsed")),
    };
    let answer: UsageResponse = serde_json::from_slice(body).map_err(|error| failed(&error.to_string()))?;
    Some(answer.usage).filter(|usage| !usage.is_empty()).ok_or_else(|| failed("its response has no usage"))
}
