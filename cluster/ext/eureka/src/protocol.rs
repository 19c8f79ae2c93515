//! The points in which Eureka's clients differ from those of Consul's API.

use http::{HeaderMap, request::Parts};
use usher_http::{options::Options, response::accepts_json, route::RouteProtocol};

use super::{EurekaPath, FORMAT_PARAM, parse_path, password};

pub(super) struct EurekaProtocol;

impl RouteProtocol for EurekaProtocol {
    fn token(&self, headers: &HeaderMap) -> Option<String> {
        Some(password(headers))
    }

    /// The format becomes a parameter. Eureka's server writes XML unless the client accepts JSON.
    fn forwarded_uri(&self, _: &Options, _: &str, head: &Parts) -> String {
        let format = if accepts_json(&head.headers) { "json" } else { "xml" };
        let query = head.uri.query().map_or_default(|query| format!("{query}&"));
        format!("{}?{query}{FORMAT_PARAM}={format}", head.uri.path())
    }

    fn is_heartbeat(&self, method: &str, path_param: &str) -> bool {
        method == "PUT" && matches!(parse_path(path_param), Ok(EurekaPath::Instance(..)))
    }
}
