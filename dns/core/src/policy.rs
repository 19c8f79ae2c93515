//! DNS settings of the agent, validated, in the form that answers need.

use std::{
    net::{IpAddr, SocketAddr},
    time::Duration,
};

use usher_catalog::{acl::Secret, authz::DnsClientMatcher};

pub use crate::compat::CompatMode;
use crate::zone_file::ZoneFile;

/// The minimum UDP payload size (RFC 1035 2.3.4).
pub const UDP_PAYLOAD_MIN: u16 = 512;
/// A UDP payload size that no path on the Internet fragments (RFC 9715 section 3.1).
pub const UDP_PAYLOAD_SIZE: u16 = 1232;
/// The maximum UDP payload size: the largest datagram, less room for the headers below.
pub const MAX_UDP_PAYLOAD: u16 = 65_467;
/// The number of records of one type at a name that every resolver and secondary takes. BIND refuses more
/// (`max-records-per-type`), PowerDNS Recursor more than 256.
const MAX_RRSET: usize = 100;
/// Maximum number of bytes read of a UDP query; no query needs more. Not a power of two, so that the headers of a batch
/// do not all fall into the same cache lines.
pub const MAX_UDP_REQUEST: u16 = 1472;

/// When a truncated response has the TC flag.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum TcPolicy {
    Never,
    /// If it is too large for the client, but not if a setting limits the number of its records.
    #[default]
    BySize,
    /// Whenever a record is left out.
    Always,
}

impl TcPolicy {
    /// Whether weights may omit addresses over UDP. With `Always` a client relies on a response without TC to have all.
    pub(crate) fn allows_samples(self) -> bool {
        self != Self::Always
    }
}

/// Settings of the DNS interface (`dns_config` and related ones), validated. Replaced as a whole on reload.
#[derive(Clone, Debug)]
pub struct DnsPolicy {
    pub compat: CompatMode,
    pub node_name: String,
    /// This agent's datacenter, lower case.
    pub datacenter: String,
    /// The domain of the zone, lower case, without a trailing dot (`consul`).
    pub domain: String,
    /// A second domain, or empty.
    pub alt_domain: String,
    /// TTL of node, `.addr.` and NS records.
    pub node_ttl: Duration,
    /// TTL of service records, by exact names, `prefix*` patterns and `*`. Without a match it is 0 s.
    pub service_ttl: Vec<(String, Duration)>,
    /// Datacenters that answer for a service without instances left here, by patterns as in `service_ttl`.
    pub failover: Vec<(String, Vec<String>)>,
    /// The region and the availability zone of this agent; empty if they are not known.
    pub region: String,
    pub zone: String,
    /// Services whose answers prefer this agent's zone, by patterns as in `service_ttl`.
    pub prefer_zone: Vec<String>,
    /// Maximum age of another datacenter's data.
    pub max_stale: Duration,
    /// Leave out instances in the status warning.
    pub only_passing: bool,
    /// When a truncated UDP response has the TC flag.
    pub truncation: TcPolicy,
    /// Maximum size of a UDP response in bytes, whatever the client advertises; at least 512. Unset:
    /// [`UDP_PAYLOAD_SIZE`], and for clients on this host what they advertise, since no network path is between.
    pub udp_payload_size: Option<u16>,
    /// Answer queries of type ANY with one small record (RFC 8482).
    pub minimal_any: bool,
    /// Maximum number of equal responses a second to one network over UDP; 0 for no limit.
    pub responses_per_second: u32,
    /// Log every query with its response code and answers.
    pub log_queries: bool,
    /// Keep statistics of queries and clients for an hour.
    pub history: bool,
    pub zones: Vec<ZoneFile>,
    /// TSIG keys of clients (RFC 8945): the name, and algorithm and secret.
    pub keys: Vec<(String, Secret)>,
    /// Whether responses are signed (DNSSEC).
    pub dnssec: bool,
    /// Whether zone transfers are signed, too.
    pub sign_transfers: bool,
    /// Clients that may send dynamic updates.
    pub updates: Vec<DnsClientMatcher>,
    /// Zones that may be transferred, lower case, without trailing dots, each with the clients that may.
    pub transfers: Vec<(String, Vec<DnsClientMatcher>)>,
    /// Secondaries that get a NOTIFY when one of these zones has changed.
    pub notify: Vec<SocketAddr>,
    /// The secret of DNS cookies, equal on all servers behind one address.
    pub cookie_secret: Option<[u8; 16]>,
    /// The secret if `cookie_secret` is unset. The server draws it when it starts.
    pub random_cookie_secret: [u8; 16],
    /// Zones below the domains, and reverse zones, that are delegated to this server separately: each has its own SOA
    /// and NS records. Lower case, without a trailing dot.
    pub zone_cuts: Vec<String>,
    /// Host names for the zones' NS records, instead of the cluster's servers.
    pub name_servers: Vec<String>,
    /// Maximum number of answers over UDP without EDNS.
    pub udp_answer_limit: usize,
    /// Maximum number of A, AAAA or ANY answers; 0 for no limit.
    pub a_record_limit: usize,
    pub disable_compression: bool,
    /// Add the node's metadata as TXT records.
    pub node_meta_txt: bool,
    /// Return the metadata of instances as TXT records. `None`: only the keys that an instance publishes.
    pub service_meta_txt: Option<bool>,
    /// Return the WAN addresses of instances in other datacenters.
    pub translate_wan_addrs: bool,
    pub soa: SoaTimers,
    pub recursors: Vec<SocketAddr>,
    /// Recursors for the names at and below a domain, instead of `recursors`; none if such names are not forwarded. The
    /// longest domain applies.
    pub domain_recursors: Vec<(String, Vec<SocketAddr>)>,
    /// Whether the next recursor is queried if one answers that the name does not exist.
    pub recursor_retry_nxdomain: bool,
    /// The resolvers of this host. They resolve host names in the catalog that no recursor is configured for.
    /// `None` stands for those that the system has at the time of a lookup.
    pub host_resolvers: Option<Vec<SocketAddr>>,
    pub recursor_timeout: Duration,
    pub recursor_random: bool,
    /// Maximum number of cached answers of recursors; 0 for none.
    pub recursor_cache_size: usize,
    /// How long after its TTL a cached answer may be served if no recursor responds; 0 s for not at all.
    pub recursor_stale_max: Duration,
}

impl DnsPolicy {
    pub(crate) fn secret_of_cookies(&self) -> &[u8; 16] {
        self.cookie_secret.as_ref().unwrap_or(&self.random_cookie_secret)
    }

    /// Whether a client that has no server cookie gets one.
    ///
    /// Behind a forwarder, a client takes this agent and the other name servers for one server, and after its first cookie
    /// discards all responses without one (RFC 7873 5.3). So the agent does not begin with cookies unless it needs them, and
    /// goes along if another server has begun.
    pub(crate) fn offers_cookies(&self) -> bool {
        self.cookie_secret.is_some() || self.responses_per_second > 0
    }

    /// The default settings of Consul.
    pub fn consul_defaults() -> Self {
        Self {
            compat: CompatMode::Consul,
            truncation: TcPolicy::Never,
            recursor_cache_size: 0,
            udp_payload_size: Some(MAX_UDP_PAYLOAD),
            ..Self::default()
        }
    }

    /// The UDP payload size this server advertises (RFC 6891 6.2.3): the largest it sends, but no more than it reads.
    pub fn advertised_udp_size(&self) -> u16 {
        self.udp_payload_size.unwrap_or(UDP_PAYLOAD_SIZE).min(MAX_UDP_REQUEST)
    }

    /// Maximum size of a UDP response to a client at `address`, in bytes.
    pub fn udp_payload_to(&self, address: Option<IpAddr>) -> u16 {
        let on_this_host = address.is_some_and(|address| address.is_loopback());
        self.udp_payload_size.unwrap_or(if on_this_host { MAX_UDP_PAYLOAD } else { UDP_PAYLOAD_SIZE })
    }

    /// Maximum number of records of one type at a name, for resolvers and secondaries: [`MAX_RRSET`], or
    /// `a_record_limit` if that is higher.
    pub(crate) fn rrset_max(&self) -> usize {
        self.a_record_limit.max(MAX_RRSET)
    }

    /// Whether this is RFC mode, not Consul mode.
    pub fn is_rfc_mode(&self) -> bool {
        self.compat == CompatMode::Rfc
    }
}

/// Timers of the SOA record in seconds.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct SoaTimers {
    /// How often secondaries check the serial.
    pub refresh: u32,
    /// How often they retry after a failure.
    pub retry: u32,
    /// When they stop answering without a successful refresh.
    pub expire: u32,
    /// TTL of negative answers.
    pub min_ttl: u32,
}

impl Default for SoaTimers {
    fn default() -> Self {
        Self { refresh: 3600, retry: 600, expire: 86_400, min_ttl: 0 }
    }
}

impl Default for DnsPolicy {
    fn default() -> Self {
        Self {
            compat: CompatMode::default(),
            node_name: String::new(),
            datacenter: "dc1".into(),
            domain: "consul".into(),
            alt_domain: String::new(),
            node_ttl: Duration::ZERO,
            service_ttl: Vec::new(),
            failover: Vec::new(),
            region: String::new(),
            zone: String::new(),
            prefer_zone: Vec::new(),
            max_stale: Duration::from_hours(87_600),
            only_passing: false,
            truncation: TcPolicy::default(),
            udp_payload_size: None,
            minimal_any: false,
            responses_per_second: 0,
            log_queries: false,
            history: false,
            zones: Vec::new(),
            keys: Vec::new(),
            dnssec: false,
            sign_transfers: false,
            updates: Vec::new(),
            transfers: Vec::new(),
            notify: Vec::new(),
            cookie_secret: None,
            random_cookie_secret: [0; 16],
            zone_cuts: Vec::new(),
            name_servers: Vec::new(),
            udp_answer_limit: 3,
            a_record_limit: 0,
            disable_compression: false,
            node_meta_txt: true,
            service_meta_txt: None,
            translate_wan_addrs: false,
            soa: SoaTimers::default(),
            recursors: Vec::new(),
            domain_recursors: Vec::new(),
            recursor_retry_nxdomain: false,
            host_resolvers: Some(Vec::new()),
            recursor_timeout: Duration::from_secs(2),
            recursor_random: false,
            recursor_cache_size: 10_000,
            // As in other resolvers, operators decide whether to serve answers that the zone's owner may have
            // withdrawn.
            recursor_stale_max: Duration::ZERO,
        }
    }
}
