//! Refuses parameters for features of Consul Enterprise that Usher lacks.

use http::HeaderMap;

use super::request_head::header;
use crate::handler::{params::QueryParams, reply::ApiError, route::Route};

/// Paths to data that Consul Enterprise divides by namespace, partition and peer.
const NAMESPACED_PATHS: [&str; 11] = [
    "/v1/agent/check",
    "/v1/agent/health/",
    "/v1/agent/service",
    "/v1/catalog/deregister",
    "/v1/catalog/node-services/",
    "/v1/catalog/node/",
    "/v1/catalog/register",
    "/v1/catalog/service",
    "/v1/health/",
    "/v1/kv/",
    "/v1/session/",
];
/// Path to data that is divided by partition and peer, but not by namespace.
const PARTITIONED_PATH: &str = "/v1/catalog/nodes";

/// Parameters for features that Usher lacks, with the error text.
const ENTERPRISE_PARAMS: [(&[&str], &str); 4] = [
    (&["ns", "namespace"], NO_NAMESPACES),
    (&["ap", "partition"], "Partitions are a Consul Enterprise feature"),
    (&["sg"], "Sameness groups are a Consul Enterprise feature"),
    (&["peer"], "cluster peering is not supported: query other datacenters with \"dc\""),
];
const NO_NAMESPACES: &str = "Namespaces are a Consul Enterprise feature";

/// Refuses requests for another namespace, partition, sameness group or peer, whose data a client would otherwise take
/// local data for. `default` is accepted.
pub(super) fn reject_enterprise_params(
    route: &Route,
    params: &QueryParams,
    headers: &HeaderMap,
) -> Result<(), ApiError> {
    const HEADER: &str = "X-Consul-Namespace";
    let is_divided = NAMESPACED_PATHS.iter().any(|prefix| route.pattern.starts_with(prefix));
    for (names, reason) in ENTERPRISE_PARAMS {
        if !is_divided && (reason == NO_NAMESPACES || route.pattern != PARTITIONED_PATH) {
            continue;
        }
        if let Some(name) = names.iter().find(|name| !matches!(params.value(name), "" | "default")) {
            return Err(ApiError::bad_request(format!("Invalid query parameter: {name:?} - {reason}")));
        }
    }
    if is_divided && !matches!(header(headers, HEADER), "" | "default") && params.value("ns").is_empty() {
        return Err(ApiError::bad_request(format!("Invalid header: {HEADER:?} - {NO_NAMESPACES}")));
    }
    Ok(())
}
