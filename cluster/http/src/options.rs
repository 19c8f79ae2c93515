//! Options of the HTTP API and of the UI.

use std::time::Duration;

use ipnet::IpNet;
use usher_catalog::service_verdict::DnsCriteria;
use usher_model::discoverability::DottedNames;
use usher_telemetry::metrics::MetricsSinks;

use super::{limits, request_limiter::RateLimits};

/// Options of the API; a reload may replace them.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Options {
    pub response_headers: Vec<(String, String)>,
    /// Path prefixes that get 403.
    pub block_endpoints: Vec<String>,
    /// Host names by which browsers may reach the agent, besides private ones.
    pub host_names: Vec<String>,
    /// Networks that may write; empty for all.
    pub allow_write_http_from: Vec<IpNet>,
    /// Limit of a request head in bytes; at least 8192.
    pub max_header_bytes: usize,
    /// Time for a connection to be idle, or for a request head to arrive.
    pub idle_timeout: Option<Duration>,
    /// Time for a request body to arrive.
    pub read_timeout: Option<Duration>,
    /// Time a client may leave a response unread.
    pub write_timeout: Option<Duration>,
    /// Limit in bytes of a request body other than a value, transaction or snapshot.
    pub http_max_request_body_size: usize,
    /// Enables `/debug/pprof/…` where ACLs are disabled.
    pub enable_debug: bool,
    /// If not zero, reads that do not choose a consistency may return data of at most this age.
    pub discovery_max_stale: Duration,
    /// Limit of connections per client address; 0 for none.
    pub http_max_conns_per_client: usize,
    pub https_handshake_timeout: Duration,
    pub default_query_time: Duration,
    pub max_query_time: Duration,
    /// Limit of a KV value in bytes.
    pub kv_max_value_size: usize,
    /// Limit of a transaction in bytes.
    pub txn_max_req_len: usize,
    pub metrics_sinks: MetricsSinks,
    /// Limits of requests per second on a server.
    pub rate_limits: RateLimits,
    pub session_ttl_min: Duration,
    /// Whether nodes of other datacenters are listed with their WAN addresses.
    pub translate_wan_addrs: bool,
    /// Whether this agent's DNS finds services with dots in their names, for the warnings of registrations.
    pub dotted_names: DottedNames,
    /// Age of the catalog beyond which this agent's DNS does not use it, for its readiness.
    pub dns_max_stale: Duration,
    /// The way in which this agent's DNS selects instances, for reports and the UI.
    pub dns_criteria: DnsCriteria,
    /// Whether JSON is always indented, as with `-dev`.
    pub pretty: bool,
    pub ui: UiOptions,
}

impl Default for Options {
    fn default() -> Self {
        Self {
            response_headers: Vec::new(),
            block_endpoints: Vec::new(),
            host_names: Vec::new(),
            allow_write_http_from: Vec::new(),
            max_header_bytes: limits::DEFAULT_HEAD_LIMIT,
            idle_timeout: Some(limits::IDLE_TIMEOUT),
            read_timeout: Some(limits::READ_TIMEOUT),
            write_timeout: Some(limits::WRITE_TIMEOUT),
            http_max_request_body_size: limits::DEFAULT_BODY_LIMIT,
            enable_debug: false,
            discovery_max_stale: Duration::ZERO,
            http_max_conns_per_client: limits::MAX_CONNECTIONS_PER_CLIENT,
            https_handshake_timeout: Duration::from_secs(5),
            default_query_time: Duration::from_secs(300),
            max_query_time: Duration::from_secs(600),
            kv_max_value_size: limits::DEFAULT_VALUE_LIMIT,
            txn_max_req_len: limits::DEFAULT_VALUE_LIMIT,
            metrics_sinks: MetricsSinks::default(),
            rate_limits: RateLimits::default(),
            session_ttl_min: Duration::from_secs(10),
            translate_wan_addrs: false,
            dotted_names: DottedNames::default(),
            dns_max_stale: Duration::MAX,
            dns_criteria: DnsCriteria::default(),
            pretty: false,
            ui: UiOptions::default(),
        }
    }
}

impl Options {
    /// The domain of the stable names of instances; `None` if this agent's DNS has only Consul's names.
    pub fn stable_domain(&self, datacenter: Option<&str>) -> Option<String> {
        let labels = ["instance"].into_iter().chain(datacenter).chain([self.ui.domain.as_str()]);
        (self.dotted_names == DottedNames::Found).then(|| labels.collect::<Vec<_>>().join("."))
    }
}

/// Options of the UI.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct UiOptions {
    /// Its path, such as `/ui/`; `None` if it is disabled.
    pub path: Option<String>,
    /// The port of this agent's DNS, for the commands that pages show.
    pub dns_port: Option<u16>,
    pub domain: String,
    /// That of this agent.
    pub datacenter: String,
    /// URL template of a service's dashboard.
    pub dashboard: Option<String>,
}

impl Default for UiOptions {
    fn default() -> Self {
        Self { path: None, dns_port: None, domain: "consul".to_owned(), datacenter: "dc1".to_owned(), dashboard: None }
    }
}

/// Whether a path is a valid location of the UI. Anybody can set the query parameter, so it must not be able to lead
/// to another site.
pub fn is_ui_path(path: &str) -> bool {
    path.len() > 1
        && path.starts_with('/')
        && path.ends_with('/')
        && !path.contains("//")
        && path.bytes().all(|byte| byte.is_ascii_alphanumeric() || b"-_/".contains(&byte))
}
