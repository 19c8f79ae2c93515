//! Watches and their handlers, validated from the parameters of a file or of flags.
//!
//! Pure. Names and texts are those of Consul where it has them.

use std::{collections::BTreeMap, fmt, time::Duration};

use url::Url;

use crate::{kv_pair::strip_leading_slash, request_target::RequestTarget, subprocess::ChildCommand};

/// Maximum time for which a server waits for a change.
pub const WAIT: Duration = Duration::from_secs(300);
/// Default timeout of an HTTP handler.
const HTTP_TIMEOUT: Duration = Duration::from_secs(10);
/// Default number of bytes that are kept of a handler's output.
pub const OUTPUT_SIZE: usize = 4096;
/// Maximum number of bytes that can be configured to be kept.
const MAX_OUTPUT_SIZE: i64 = 1 << 20;

/// Parameters of a watch before validation. Empty means not set.
#[derive(Clone, Debug, Default, PartialEq, Eq, serde::Deserialize)]
#[serde(default)]
pub struct WatchParameters {
    pub r#type: String,
    pub datacenter: String,
    pub token: String,
    /// Whether any server may respond.
    pub stale: bool,
    /// Key, for `key`.
    pub key: String,
    /// Prefix of keys, for `keyprefix`.
    pub prefix: String,
    /// Name of a service, for `service` and `checks`.
    pub service: String,
    /// ID of a service, for `agent_service`.
    pub service_id: String,
    /// Tags of the instances, for `service`.
    pub tag: Vec<String>,
    /// Whether only instances whose checks all pass count, for `service`.
    pub passingonly: bool,
    /// State of the checks, for `checks`.
    pub state: String,
    /// Name of the events, for `event`.
    pub name: String,
    /// Filter expression, for types that return a list from the catalog.
    pub filter: String,
}

/// A valid watch.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct WatchSpec {
    pub target: WatchTarget,
    /// Datacenter to query. Empty for the agent's own.
    pub datacenter: String,
    /// ACL token. Empty for the client's.
    pub token: String,
    /// Whether any server may respond.
    pub stale: bool,
    /// Filter expression for the data. Empty for all.
    pub filter: String,
}

/// Data to watch.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum WatchTarget {
    Key(String),
    KeyPrefix(String),
    /// The names of all services with their tags.
    Services,
    Nodes,
    Service {
        name: String,
        /// Tags that an instance must have, all of them.
        tags: Vec<String>,
        /// Whether all its checks must pass.
        passing_only: bool,
    },
    /// All checks, those of a service, or those in a state.
    Checks(Checks),
    /// A registration of the queried agent, by ID.
    AgentService(String),
    /// User events with this name, or all if it is empty.
    Event(String),
}

/// Selection of checks.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Checks {
    Service(String),
    /// Checks in a state. `any` stands for all.
    State(String),
}

/// Reason why a watch is invalid.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum WatchError {
    #[error("Watch type must be specified")]
    NoType,
    #[error("Unsupported watch type: {0}")]
    Unsupported(String),
    #[error("Must specify a single {0} to watch")]
    Missing(&'static str),
    /// `service` and `state` exclude each other.
    #[error("Cannot specify service and state")]
    ServiceAndState,
    /// The type does not support these parameters.
    #[error("Invalid parameters: [{}]", .0.join(" "))]
    Parameters(Vec<&'static str>),
    #[error("{0}")]
    InvalidHandler(String),
}

impl WatchSpec {
    /// Validates the parameters of a watch.
    pub fn new(given: &WatchParameters) -> Result<Self, WatchError> {
        let target = match given.r#type.as_str() {
            "" => return Err(WatchError::NoType),
            "key" if given.key.is_empty() => return Err(WatchError::Missing("key")),
            "key" => WatchTarget::Key(given.key.clone()),
            "keyprefix" if given.prefix.is_empty() => return Err(WatchError::Missing("prefix")),
            "keyprefix" => WatchTarget::KeyPrefix(given.prefix.clone()),
            "services" => WatchTarget::Services,
            "nodes" => WatchTarget::Nodes,
            "service" if given.service.is_empty() => return Err(WatchError::Missing("service")),
            "service" => WatchTarget::Service {
                name: given.service.clone(),
                tags: given.tag.clone(),
                passing_only: given.passingonly,
            },
            "checks" if !given.service.is_empty() && !given.state.is_empty() => {
                return Err(WatchError::ServiceAndState);
            }
            "checks" if !given.service.is_empty() => WatchTarget::Checks(Checks::Service(given.service.clone())),
            "checks" if !given.state.is_empty() => WatchTarget::Checks(Checks::State(given.state.clone())),
            "checks" => WatchTarget::Checks(Checks::State("any".into())),
            "agent_service" if given.service_id.is_empty() => return Err(WatchError::Missing("service_id")),
            "agent_service" => WatchTarget::AgentService(given.service_id.clone()),
            "event" => WatchTarget::Event(given.name.clone()),
            other => return Err(WatchError::Unsupported(other.to_owned())),
        };
        let unsupported = unsupported_parameters(given);
        if !unsupported.is_empty() {
            return Err(WatchError::Parameters(unsupported));
        }
        let datacenter = given.datacenter.clone();
        let token = given.token.clone();
        let filter = given.filter.clone();
        Ok(Self { target, datacenter, token, stale: given.stale, filter })
    }

    /// Query for the current data.
    pub fn request(&self) -> RequestTarget {
        let request = match &self.target {
            WatchTarget::Key(key) => RequestTarget::new("/v1/kv").key(strip_leading_slash(key)).allow_missing(),
            WatchTarget::KeyPrefix(prefix) => {
                RequestTarget::new("/v1/kv").key(strip_leading_slash(prefix)).with_flag("recurse").allow_missing()
            }
            WatchTarget::Services => RequestTarget::new("/v1/catalog/services"),
            WatchTarget::Nodes => RequestTarget::new("/v1/catalog/nodes"),
            WatchTarget::Service { name, tags, passing_only } => {
                let request = RequestTarget::new("/v1/health/service").segment(name);
                let request = tags.iter().fold(request, |request, tag| request.with("tag", tag));
                if *passing_only { request.with("passing", "1") } else { request }
            }
            WatchTarget::Checks(Checks::Service(service)) => RequestTarget::new("/v1/health/checks").segment(service),
            WatchTarget::Checks(Checks::State(state)) => RequestTarget::new("/v1/health/state").segment(state),
            WatchTarget::AgentService(id) => RequestTarget::new("/v1/agent/service").segment(id),
            WatchTarget::Event(name) => RequestTarget::new("/v1/event/list").with_nonempty("name", name),
        };
        let request = request.with_nonempty("dc", &self.datacenter).with_nonempty("filter", &self.filter);
        if self.stale { request.with_flag("stale") } else { request }
    }
}

impl fmt::Display for WatchSpec {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        match &self.target {
            WatchTarget::Key(key) => write!(formatter, "key {key}"),
            WatchTarget::KeyPrefix(prefix) => write!(formatter, "keys that begin with {prefix}"),
            WatchTarget::Services => formatter.write_str("services"),
            WatchTarget::Nodes => formatter.write_str("nodes"),
            WatchTarget::Service { name, .. } => write!(formatter, "service {name}"),
            WatchTarget::Checks(Checks::Service(service)) => write!(formatter, "checks of service {service}"),
            WatchTarget::Checks(Checks::State(state)) => write!(formatter, "checks in state {state}"),
            WatchTarget::AgentService(id) => write!(formatter, "service {id} of the agent"),
            WatchTarget::Event(name) if name.is_empty() => formatter.write_str("events"),
            WatchTarget::Event(name) => write!(formatter, "event {name}"),
        }
    }
}

/// Names of the given parameters that the type does not support.
fn unsupported_parameters(given: &WatchParameters) -> Vec<&'static str> {
    let kind = given.r#type.as_str();
    let parameters = [
        ("filter", !given.filter.is_empty(), matches!(kind, "services" | "nodes" | "service" | "checks")),
        ("key", !given.key.is_empty(), kind == "key"),
        ("name", !given.name.is_empty(), kind == "event"),
        ("passingonly", given.passingonly, kind == "service"),
        ("prefix", !given.prefix.is_empty(), kind == "keyprefix"),
        ("service", !given.service.is_empty(), matches!(kind, "service" | "checks")),
        ("service_id", !given.service_id.is_empty(), kind == "agent_service"),
        ("stale", given.stale, kind != "event"),
        ("state", !given.state.is_empty(), kind == "checks"),
        ("tag", !given.tag.is_empty(), kind == "service"),
    ];
    parameters.into_iter().filter(|(_, given, fits)| *given && !fits).map(|(name, _, _)| name).collect()
}

/// Handler for a change.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum WatchHandler {
    /// A command, with the JSON on its standard input.
    Command(ChildCommand),
    /// An HTTP server, with the JSON as the request's body.
    Http(HttpHandler),
}

/// An HTTP request to send.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct HttpHandler {
    pub url: Url,
    pub method: String,
    pub headers: BTreeMap<String, Vec<String>>,
    pub timeout: Duration,
    /// Whether to accept any certificate of the server.
    pub skip_verify: bool,
    /// Number of bytes of the response that are kept for the log.
    pub output_size: usize,
}

/// Parameters of a handler, as in a file.
#[derive(Clone, Debug, Default, PartialEq, Eq, serde::Deserialize)]
#[serde(default)]
pub struct HandlerParameters {
    /// `script` (or empty) or `http`.
    pub handler_type: String,
    /// A line for the shell.
    pub handler: String,
    pub args: Vec<String>,
    pub http_handler_config: Option<HttpHandlerParameters>,
}

/// Parameters of an HTTP handler, as in a file.
#[derive(Clone, Debug, Default, PartialEq, Eq, serde::Deserialize)]
#[serde(default)]
pub struct HttpHandlerParameters {
    /// URL of the request.
    pub path: String,
    pub method: String,
    pub header: BTreeMap<String, Vec<String>>,
    /// Timeout in nanoseconds.
    pub timeout: i64,
    /// Whether to accept any certificate of the server.
    pub tls_skip_verify: bool,
    /// Number of bytes of the response that are kept.
    pub output_max_size: i64,
}

impl WatchHandler {
    /// Validates the parameters of a handler.
    pub fn new(given: &HandlerParameters) -> Result<Self, WatchError> {
        let wrong = |text: &str| Err(WatchError::InvalidHandler(text.to_owned()));
        let HandlerParameters { handler_type, handler, args, http_handler_config } = given;
        match handler_type.as_str() {
            "" | "script" => {}
            "http" if !handler.is_empty() || !args.is_empty() => {
                return wrong("handler and args cannot be used with the handler type 'http'");
            }
            "http" => {
                let Some(config) = http_handler_config else {
                    return wrong("Handler type 'http' requires 'http_handler_config' to be set");
                };
                return HttpHandler::new(config).map(Self::Http);
            }
            other => return wrong(&format!("Handler type '{other}' not recognized")),
        }
        if http_handler_config.is_some() {
            return wrong("http_handler_config needs handler_type = \"http\"");
        }
        match (handler.is_empty(), args.is_empty()) {
            (false, false) => wrong("Cannot specify both 'handler' and 'args'"),
            (false, true) => Ok(Self::Command(ChildCommand::Shell(handler.clone()))),
            (true, false) if args.iter().all(String::is_empty) => wrong("args is empty"),
            (true, false) => Ok(Self::Command(ChildCommand::Program(args.clone()))),
            (true, true) => wrong("Must define a watch handler: args, handler or http_handler_config"),
        }
    }
}

impl HttpHandler {
    fn new(given: &HttpHandlerParameters) -> Result<Self, WatchError> {
        let wrong = |text: String| WatchError::InvalidHandler(text);
        if given.path.is_empty() {
            return Err(wrong("Requires 'path' to be set".into()));
        }
        let url = Url::parse(&given.path)
            .map_err(|error| wrong(format!("http_handler_config.path is not a valid URL: {error}")))?;
        if !matches!(url.scheme(), "http" | "https") {
            return Err(wrong("http_handler_config.path is not an http:// or https:// URL".into()));
        }
        let method = if given.method.is_empty() { "POST".to_owned() } else { given.method.to_uppercase() };
        if http::Method::from_bytes(method.as_bytes()).is_err() {
            return Err(wrong(format!("http_handler_config.method: \"{method}\" is not a method")));
        }
        let timeout = match u64::try_from(given.timeout) {
            Ok(0) => HTTP_TIMEOUT,
            Ok(nanoseconds) => Duration::from_nanos(nanoseconds),
            Err(_) => return Err(wrong("http_handler_config.timeout is negative".into())),
        };
        let output_size = match given.output_max_size {
            0 => OUTPUT_SIZE,
            size @ 1..=MAX_OUTPUT_SIZE => usize::try_from(size).unwrap_or(OUTPUT_SIZE),
            size => {
                return Err(wrong(format!(
                    "http_handler_config.output_max_size cannot be {size}. Must be between 1 and {MAX_OUTPUT_SIZE}"
                )));
            }
        };
        let headers = given.header.clone();
        Ok(Self { url, method, headers, timeout, skip_verify: given.tls_skip_verify, output_size })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn parameters(json: serde_json::Value) -> WatchParameters {
        serde_json::from_value(json).unwrap()
    }

    // Requests and texts are those of Consul's command.
    #[test]
    fn requests_of_all_types() {
        for (given, expected) in [
            (serde_json::json!({"type": "key", "key": "/a/b c"}), "/v1/kv/a/b%20c"),
            (serde_json::json!({"type": "keyprefix", "prefix": "a/", "stale": true}), "/v1/kv/a/?recurse&stale"),
            (serde_json::json!({"type": "services"}), "/v1/catalog/services"),
            (serde_json::json!({"type": "nodes", "datacenter": "d", "stale": true}), "/v1/catalog/nodes?dc=d&stale"),
            (
                serde_json::json!({"type": "service", "service": "a b", "tag": ["x", "y"], "passingonly": true}),
                "/v1/health/service/a%20b?tag=x&tag=y&passing=1",
            ),
            (serde_json::json!({"type": "checks"}), "/v1/health/state/any"),
            (
                serde_json::json!({"type": "nodes", "filter": "Meta.a == \"b&c\""}),
                "/v1/catalog/nodes?filter=Meta.a%20%3D%3D%20%22b%26c%22",
            ),
            (serde_json::json!({"type": "event"}), "/v1/event/list"),
            (serde_json::json!({"type": "event", "name": "a b"}), "/v1/event/list?name=a%20b"),
            (serde_json::json!({"type": "agent_service", "service_id": "w1"}), "/v1/agent/service/w1"),
            (serde_json::json!({"type": "checks", "service": "web"}), "/v1/health/checks/web"),
            (serde_json::json!({"type": "checks", "state": "critical"}), "/v1/health/state/critical"),
        ] {
            let watch = WatchSpec::new(&parameters(given)).unwrap();
            assert_eq!(watch.request().target(), expected);
        }
    }

    #[test]
    fn invalid_watches() {
        for (given, expected) in [
            (serde_json::json!({}), "Watch type must be specified"),
            (serde_json::json!({"type": "bogus"}), "Unsupported watch type: bogus"),
            (serde_json::json!({"type": "service"}), "Must specify a single service to watch"),
            (serde_json::json!({"type": "agent_service"}), "Must specify a single service_id to watch"),
            (serde_json::json!({"type": "key"}), "Must specify a single key to watch"),
            (serde_json::json!({"type": "keyprefix"}), "Must specify a single prefix to watch"),
            (serde_json::json!({"type": "key", "key": "a", "prefix": "b"}), "Invalid parameters: [prefix]"),
            (serde_json::json!({"type": "key", "key": "a", "filter": "b"}), "Invalid parameters: [filter]"),
            (serde_json::json!({"type": "event", "stale": true}), "Invalid parameters: [stale]"),
            (serde_json::json!({"type": "checks", "service": "a", "state": "b"}), "Cannot specify service and state"),
            (serde_json::json!({"type": "nodes", "service": "a", "tag": ["b"]}), "Invalid parameters: [service tag]"),
        ] {
            let error = WatchSpec::new(&parameters(given)).unwrap_err().to_string();
            assert!(error.starts_with(expected), "{error}");
        }
    }

    #[test]
    fn handlers() {
        let handler =
            |json| WatchHandler::new(&serde_json::from_value(json).unwrap()).map_err(|error| error.to_string());
        assert_eq!(
            handler(serde_json::json!({"handler": "cat"})),
            Ok(WatchHandler::Command(ChildCommand::Shell("cat".into())))
        );
        assert_eq!(
            handler(serde_json::json!({"args": ["cat", "-n"], "handler_type": "script"})),
            Ok(WatchHandler::Command(ChildCommand::Program(vec!["cat".into(), "-n".into()])))
        );
        let url = "https://h:1/a?b=c";
        let Ok(WatchHandler::Http(http)) =
            handler(serde_json::json!({"handler_type": "http", "http_handler_config": {"path": url, "method": "put"}}))
        else {
            panic!("it is one")
        };
        assert_eq!((http.url.as_str(), http.method.as_str(), http.timeout), (url, "PUT", Duration::from_secs(10)));
        let http = |config| serde_json::json!({"handler_type": "http", "http_handler_config": config});
        for (given, expected) in [
            (serde_json::json!({}), "Must define a watch handler"),
            (serde_json::json!({"handler": "a", "args": ["b"]}), "Cannot specify both 'handler' and 'args'"),
            (serde_json::json!({"handler_type": "x"}), "Handler type 'x' not recognized"),
            (serde_json::json!({"handler_type": "http"}), "Handler type 'http' requires 'http_handler_config'"),
            (serde_json::json!({"handler_type": "http", "args": ["b"]}), "handler and args cannot be used with"),
            (serde_json::json!({"args": ["b"], "http_handler_config": {}}), "http_handler_config needs handler_type"),
            (http(serde_json::json!({})), "Requires 'path' to be set"),
            (http(serde_json::json!({"path": "ftp://x"})), "http_handler_config.path is not an http://"),
            (http(serde_json::json!({"path": "http://a b"})), "http_handler_config.path is not a"),
            (http(serde_json::json!({"path": "http://x", "method": "a b"})), "http_handler_config.method"),
            (http(serde_json::json!({"path": "http://x", "timeout": -1})), "http_handler_config.timeout is negative"),
            (http(serde_json::json!({"path": "http://x", "output_max_size": -1})), "http_handler_config.output_max"),
        ] {
            let error = handler(given).unwrap_err();
            assert!(error.starts_with(expected), "{error}");
        }
    }
}
