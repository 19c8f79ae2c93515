//! Recognises the reads that health endpoints of applications make, and whether they were served. An outage excuses a failing
//! check only while they are not.

use http::{Method, Request};

use crate::{
    params::QueryParams,
    reply::{ApiError, Reply, ReplyBody},
};

const PATH_PREFIXES: [&str; 6] =
    ["/v1/catalog/", "/v1/health/", "/v1/query/", "/v1/status/leader", "/v1/status/peers", "/eureka/"];

/// Blocking queries are left out: they are watches, which wait by design.
pub(super) fn is_discovery_read<B>(request: &Request<B>) -> bool {
    let uri = request.uri();
    let is_blocking = |query| QueryParams::parse(query).is_ok_and(|params| !matches!(params.value("index"), "" | "0"));
    request.method() == Method::GET
        && PATH_PREFIXES.iter().any(|prefix| uri.path().starts_with(prefix))
        && !uri.query().filter(|query| query.contains("index=")).is_some_and(is_blocking)
}

pub(super) fn is_served(outcome: &Result<Reply, ApiError>) -> bool {
    match outcome {
        // `/v1/status/leader` says in this way that there is none.
        Ok(Reply { body: ReplyBody::Json(json), .. }) if json.trim_ascii_end() == b"\"\"" => false,
        Ok(reply) => !reply.status.is_server_error(),
        Err(error) => !error.status.is_server_error(),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn watches_and_reads_of_other_data_are_no_discovery_reads() {
        let targets =
            ["/v1/catalog/services", "/v1/health/service/a?index=0", "/v1/health/service/a?index=7", "/v1/kv/a"];
        let found = targets.map(|target| is_discovery_read(&Request::get(target).body(()).unwrap()));
        assert_eq!(found, [true, true, false, false]);
    }

    #[test]
    fn errors_of_the_agent_and_a_missing_leader_are_refusals() {
        let outcomes = [
            Reply::json(&"10.0.0.1:8300"),
            Err(ApiError::bad_request("")),
            Reply::json(&""),
            Err(ApiError::internal("")),
        ];
        assert_eq!(outcomes.each_ref().map(is_served), [true, true, false, false]);
    }
}
