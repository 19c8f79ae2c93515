//! All settings of the agent. Times are in nanoseconds.
//!
//! A test compares them with the tables of the manual.
//!
//! Settings are declared here, not by the parts that use them. Files have Consul's names and order, which cut across
//! the parts: `limits` and `ports` concern four of them.

mod acl;
mod audit;
mod forward;
mod unsupported;
mod watch;

use std::{collections::BTreeMap, time::Duration};

use serde_json::{Map, Value};
use usher_cluster::agent::Options as AgentOptions;
use usher_dns_core::policy::{DnsPolicy, MAX_UDP_PAYLOAD, UDP_PAYLOAD_MIN};
use usher_http::{MAX_VALUE_LIMIT, Options as ApiOptions};
use usher_model::{
    check::MAX_OUTPUT_BYTES,
    definition::{RawCheck, RawService},
};
use usher_syntax::{default_of, schema::key::FileText as _};

pub(crate) use self::{
    acl::{Acl, AclTokens},
    audit::{Audit, AuditSink},
    forward::ForwardConfig,
    watch::WatchConfig,
};
use super::{
    ConfigError, invalid,
    key::{
        DurationNs, KeyTable,
        Reload::{NotForChecks, Now, Replaced},
        SettingGroup, settings,
    },
};

/// Rotation age of log files, also if the configured one is not positive.
pub(crate) const LOG_ROTATE_AGE: Duration = Duration::from_hours(24);

/// Table of the top-level keys.
pub(crate) const AGENT_TABLE: &KeyTable = Settings::TABLE;

settings! {
    /// The top-level settings.
    pub(crate) struct Settings { ineffective: unsupported::AGENT }
    node_name: String { default_text: "the host's name", flags: &["node"], help: "Name of this node." }
    node_id: String { default_text: "generated at the first start", flags: &["node-id"], help: "UUID of this node." }
    node_meta: BTreeMap<String, String> { reload: Now, flags: &["node-meta"], debug: "NodeMeta",
        help: "Metadata of this node: up to 64 pairs, with keys of up to 128 and values of up to 512 bytes." }
    datacenter: String { default_of: default_of!(AgentOptions, datacenter), flags: &["datacenter"],
        help: "Datacenter of the agent." }
    data_dir: String { flags: &["data-dir"], help: "Directory in which the agent stores its state. Required without `-dev`." }
    server: bool { dev: "true", flags: &["server"], debug: "ServerMode",
        help: "Run as a server, which stores the catalog and takes part in Raft." }
    secure: Option<bool> { default_text: "unset", dev: "false", flags: &["secure"],
        help: "`true` secures the agent: the first start creates certificates, keys and tokens in `data_dir`. `false` permits a server to create an [open cluster](security.md#open-clusters)." }
    secure_join_file: String { flags: &["secure-join-file"],
        help: "File with the string that secures a new agent and joins it to its cluster, like `USHER_JOIN`. Only the first start reads it." }
    pid_file: String { flags: &["pid-file"], debug: "PidFile", help: "File that holds the process ID." }
    auto_reload_config: bool { flags: &["auto-reload-config"], help: "Reload the configuration when its files change." }
    enable_debug: bool => ApiOptions.enable_debug {
        dev: "true", reload: Now, debug: "EnableDebug", help: "Serve profiles at `/debug/pprof/`." }
    leave_on_terminate: Option<bool> { default_text: "`true` on clients, `false` on servers",
        help: "Leave the cluster on SIGTERM." }
    restart_grace: DurationNs => AgentOptions.restart_grace {
        help: "[Time](outages.md#an-agent-restarts) for which this agent's instances and sessions remain after it stops without leaving the cluster. At most 30m." }
    rollout_revision: String => AgentOptions.rollout_revision {
        help: "Revision of this agent's deployment, such as that of a pod template, for [rolling updates](kubernetes.md#rolling-updates)." }
    skip_leave_on_interrupt: Option<bool> { default_text: "`false` on clients, `true` on servers",
        help: "Do not leave the cluster on SIGINT." }
    run_unprotected: bool {
        help: "Start even if the configuration has an [unsupported security setting](#unsupported-security-settings)." }
    bind_addr: String { default: "0.0.0.0", dev: "127.0.0.1", flags: &["bind"],
        help: "Listen address for gossip and RPC between agents." }
    serf_lan: Option<String> { default_text: "`bind_addr`", flags: &["serf-lan-bind"],
        help: "Listen address for gossip within the datacenter." }
    serf_wan: Option<String> { default_text: "`bind_addr`", flags: &["serf-wan-bind"],
        help: "Listen address for gossip between datacenters." }
    client_addr: String { default: "127.0.0.1", flags: &["client"],
        help: "Listen addresses for DNS and HTTP, separated by spaces. `::` listens on both IPv6 and IPv4." }
    addresses: Addresses {}
    advertise_addr: Option<String> { default_text: "`bind_addr`, or the private address of the host", flags: &["advertise"],
        help: "Address at which other agents reach this one." }
    advertise_addr_wan: Option<String> { default_text: "`advertise_addr`", flags: &["advertise-wan"],
        help: "Address at which agents of other datacenters reach this one." }
    advertise_addr_ipv4: Option<String> { help: "Additional IPv4 address of the node, with the tag `lan_ipv4`." }
    advertise_addr_ipv6: Option<String> { help: "Additional IPv6 address of the node, with the tag `lan_ipv6`." }
    advertise_addr_wan_ipv4: Option<String> {
        help: "Additional public IPv4 address of the node, with the tag `wan_ipv4`." }
    advertise_addr_wan_ipv6: Option<String> {
        help: "Additional public IPv6 address of the node, with the tag `wan_ipv6`." }
    tagged_addresses: BTreeMap<String, String> { help: "Additional addresses of the node, by custom tag." }
    translate_wan_addrs: bool { reload: Now, debug: "TranslateWANAddrs",
        help: "Return the public addresses of nodes and services in other datacenters." }
    ports: Ports {}
    unix_sockets: UnixSockets {}
    bootstrap_expect: u32 { default: "0", flags: &["bootstrap-expect"],
        help: "Number of servers that bootstrap the cluster once all of them are present. With 0 the server waits until a cluster adds it." }
    bootstrap: bool { flags: &["bootstrap"],
        help: "Bootstrap a cluster of this single server, like `bootstrap_expect = 1`." }
    await_restore: Option<bool> { default_text: "unset", dev: "false", flags: &["await-restore"],
        help: "On servers: `true` makes an empty one wait for a snapshot, and never join a running cluster. `false` lets a new cluster [take over the agents of a lost one](recovery.md#a-server-starts-without-its-data) at once." }
    backup_interval: DurationNs => AgentOptions.backup_interval {
        help: "Time between a server's [automatic backups](recovery.md#automatic-backups). With 0 it takes one only before a restore." }
    retry_join: Vec<String> { secret: true, flags: &["retry-join"],
        help: "Agents to join. Attempts continue until one is reached, and resume while a server or the leader is missing." }
    retry_interval: DurationNs => AgentOptions.lan.retry_join.interval { flags: &["retry-interval"],
        debug: "RetryJoinIntervalLAN",
        help: "Interval between join attempts. The first retries are faster." }
    retry_max: i64 => AgentOptions.lan.retry_join.max_attempts {
        flags: &["retry-max"], debug: "RetryJoinMaxAttemptsLAN",
        help: "Maximum number of attempts to join before the agent exits. 0 for no limit." }
    start_join: Vec<String> { flags: &["join"], debug: "StartJoinAddrsLAN",
        help: "Deprecated name of `retry_join`, with the same effect." }
    rejoin_after_leave: bool => AgentOptions.lan.gossip.rejoin_after_leave {
        flags: &["rejoin"], debug: "RejoinAfterLeave",
        help: "Join the previously known agents at the start, even if this agent has left the cluster." }
    reconnect_timeout: DurationNs => AgentOptions.lan.gossip.reconnect_timeout { debug: "ReconnectTimeoutLAN",
        help: "Time after which a failed member is removed. Until then the agent tries to reach it." }
    advertise_reconnect_timeout: DurationNs => AgentOptions.advertise_reconnect_timeout {
        help: "Time after which other agents remove this client agent once it has failed. Overrides their `reconnect_timeout`." }
    retry_join_wan: Vec<String> { secret: true, flags: &["retry-join-wan"],
        help: "Servers of other datacenters to join. The agent retries each server that is not a member." }
    start_join_wan: Vec<String> { flags: &["join-wan"], debug: "StartJoinAddrsWAN",
        help: "Deprecated name of `retry_join_wan`, with the same effect." }
    retry_interval_wan: DurationNs => AgentOptions.wan.retry_join.interval {
        flags: &["retry-interval-wan"], debug: "RetryJoinIntervalWAN",
        help: "Interval between attempts to join other datacenters." }
    retry_max_wan: i64 => AgentOptions.wan.retry_join.max_attempts {
        flags: &["retry-max-wan"], debug: "RetryJoinMaxAttemptsWAN",
        help: "Maximum number of attempts to join other datacenters before the agent exits. 0 for no limit." }
    reconnect_timeout_wan: DurationNs => AgentOptions.wan.gossip.reconnect_timeout { debug: "ReconnectTimeoutWAN",
        help: "Time after which a failed server of another datacenter is removed. Until then the agent tries to reach it." }
    serf_lan_allowed_cidrs: Vec<String> { flags: &["serf-lan-allowed-cidrs"], debug: "SerfAllowedCIDRsLAN",
        help: "Networks whose agents may take part in the datacenter's gossip. Must be equal on all agents. Empty for all networks." }
    serf_wan_allowed_cidrs: Vec<String> { flags: &["serf-wan-allowed-cidrs"], debug: "SerfAllowedCIDRsWAN",
        help: "Networks whose servers may take part in gossip between datacenters. Must be equal on all servers. Empty for all networks." }
    encrypt: String { secret: true, flags: &["encrypt"],
        help: "Gossip key, as generated by `usher keygen`. Only applies until the agent has a key ring." }
    encrypt_wan: String { secret: true, default_text: "`encrypt`",
        help: "Gossip key between datacenters. Needed if each datacenter has its own `encrypt`." }
    encrypt_verify_incoming: bool => AgentOptions.lan.gossip.encryption_policy.verify_incoming {
        debug: "EncryptVerifyIncoming",
        help: "With a gossip key, refuse unencrypted gossip. Use `false` [while keys are rolled out](tls.md#encrypt-gossip)." }
    encrypt_verify_outgoing: bool => AgentOptions.lan.gossip.encryption_policy.verify_outgoing {
        debug: "EncryptVerifyOutgoing",
        help: "With a gossip key, send no unencrypted gossip. Use `false` [while keys are rolled out](tls.md#encrypt-gossip)." }
    disable_keyring_file: bool => AgentOptions.disable_keyring_file {
        flags: &["disable-keyring-file"], debug: "DisableKeyringFile",
        help: "Keep the key ring in memory only." }
    gossip_lan: GossipPace {}
    gossip_wan: GossipPace {}
    disable_coordinates: bool => AgentOptions.disable_coordinates { debug: "DisableCoordinates",
        help: "Do not publish network coordinates, from which round-trip times are estimated." }
    acl: Acl {}
    primary_datacenter: String { help: "Datacenter where ACL policies, roles and tokens are written." }
    performance: Performance {}
    locality: AgentLocality {}
    raft_snapshot_threshold: u64 => AgentOptions.raft.snapshot_threshold { min: Some(1),
        debug: "RaftSnapshotThreshold",
        help: "Number of log entries between Raft snapshots." }
    raft_trailing_logs: u64 => AgentOptions.raft.trailing_logs { min: Some(1),
        debug: "RaftTrailingLogs",
        help: "Number of log entries that are kept after a Raft snapshot." }
    hold_back: HoldBack {}
    autopilot: Autopilot {}
    domain: String { default: "consul.", reload: Now, flags: &["domain"], help: "Domain that DNS answers for." }
    alt_domain: String { reload: Now, flags: &["alt-domain"], debug: "DNSAltDomain",
        help: "Second domain that DNS answers for." }
    recursors: Vec<String> { reload: Now, flags: &["recursor"],
        help: "Upstream DNS servers for names outside the agent's domains." }
    zones: BTreeMap<String, String> { reload: Now,
        help: "Additional [zone files](dns-servers.md#zone-files) to serve: `\"corp.example\" = \"/etc/usher.d/corp.zone\"`." }
    dns_config: DnsConfig {}
    forward: BTreeMap<String, String> { reload: Now,
        help: "Local listen addresses, each forwarded to a service: `\"127.0.0.1:5432\" = \"db\"`." }
    forward_config: ForwardConfig {}
    http_config: HttpConfig {}
    default_query_time: DurationNs => ApiOptions.default_query_time { reload: Now,
        flags: &["default-query-time"], debug: "DefaultQueryTime",
        help: "Wait time of blocking queries that do not set one." }
    max_query_time: DurationNs => ApiOptions.max_query_time { reload: Now,
        flags: &["max-query-time"], debug: "MaxQueryTime",
        help: "Maximum wait time of a blocking query." }
    discovery_max_stale: DurationNs => ApiOptions.discovery_max_stale { reload: Now, debug: "DiscoveryMaxStale",
        help: "Maximum staleness of responses to reads without a consistency mode. With 0 the leader answers them while there is one." }
    session_ttl_min: DurationNs => ApiOptions.session_ttl_min { reload: Now,
        debug: "SessionTTLMin",
        help: "Minimum TTL of a session." }
    limits: Limits {}
    ui: bool { dev: "true", reload: Now, flags: &["ui"], help: "Serve the UI." }
    ui_content_path: String { default: "/ui/", reload: Now, flags: &["ui-content-path"], help: "URL path of the UI." }
    ui_config: UiConfig {}
    log_level: String { default: "INFO", reload: Now, flags: &["log-level"],
        help: "Minimum level of log lines: `TRACE`, `DEBUG`, `INFO`, `WARN` or `ERR`." }
    log_json: bool { flags: &["log-json"], help: "Write the log as JSON." }
    log_file: String { flags: &["log-file"],
        help: "Also write the log to this file. A path that ends in `/` is a directory, where the file is `usher.log`." }
    log_rotate_bytes: i64 { default: "0", flags: &["log-rotate-bytes"],
        help: "Size in bytes at which the log file is rotated. 0 for no limit. Rotated files have a timestamp in their names." }
    log_rotate_duration: DurationNs { default_of: Some(|| LOG_ROTATE_AGE.file_text()), flags: &["log-rotate-duration"],
        help: "Age at which the log file is rotated." }
    log_rotate_max_files: i64 { default: "0", flags: &["log-rotate-max-files"],
        help: "Number of rotated log files to keep. 0 for all, -1 for none." }
    enable_syslog: bool { flags: &["syslog"], help: "Also write the log to syslog, as `usher`." }
    syslog_facility: String { default: "LOCAL0", help: "Syslog facility: `LOCAL0` to `LOCAL7`, `DAEMON`, `USER`, …" }
    audit: Audit {}
    telemetry: Telemetry {}
    cert_file: String { reload: NotForChecks, help: "Certificate of the agent, with its chain." }
    key_file: String { reload: NotForChecks, help: "Private key of the agent's certificate." }
    ca_file: String { reload: NotForChecks, default_text: "for checks: those of the system",
        help: "File with the certificates of trusted CAs." }
    ca_path: String { reload: NotForChecks, help: "Directory with the certificates of trusted CAs. Ignored if `ca_file` is set." }
    verify_incoming: Option<bool> { reload: Now, default_text: "`false`",
        help: "Require a certificate from a trusted CA from clients of the HTTP API, and from agents that connect to a server." }
    verify_incoming_https: Option<bool> { reload: Now, default_text: "`false`",
        help: "Require a certificate from a trusted CA from clients of the HTTP API." }
    verify_incoming_rpc: Option<bool> { reload: Now, default_text: "`false`",
        help: "Require a certificate from a trusted CA from agents that connect to a server." }
    verify_outgoing: Option<bool> { reload: Now, default_text: "`false`", help: "Connect to servers over TLS only." }
    verify_server_hostname: Option<bool> { reload: Now, default_text: "`false`",
        help: "Connect to servers over TLS only, and require a certificate for `server.DATACENTER.DOMAIN` from every server." }
    tls_min_version: String { reload: Now, default_text: "`TLSv1_2`", debug: "TLSMinVersion",
        help: "Minimum version of TLS: `TLSv1_2` or `TLSv1_3`." }
    tls: Tls {}
    auto_encrypt: AutoEncrypt {}
    server_name: String { default_text: "the host of the check", debug: "ServerName",
        help: "Name that checks expect in a certificate." }
    enable_agent_tls_for_checks: bool { debug: "EnableAgentTLSForChecks",
        help: "Use the agent's certificate and trusted CAs for checks over TLS." }
    services: Vec<RawService> { reload: Now, help: "List of service definitions." }
    checks: Vec<RawCheck> { reload: Now, help: "List of check definitions." }
    enable_script_checks: bool { flags: &["enable-script-checks"],
        help: "Allow checks to run scripts, including checks that are registered over HTTP." }
    enable_local_script_checks: bool { flags: &["enable-local-script-checks"],
        help: "Allow checks in configuration files to run scripts." }
    check_output_max_size: usize => AgentOptions.health.probe.output_max_size { min: Some(1),
        max: Some(MAX_OUTPUT_BYTES as i64),
        flags: &["check_output_max_size"], debug: "CheckOutputMaxSize",
        help: "Maximum number of bytes that are kept of a check's output, up to 1 MiB." }
    check_update_interval: DurationNs => AgentOptions.health.update_interval { debug: "CheckUpdateInterval",
        help: "Maximum delay of a catalog update if only the output of a check has changed." }
    check_deregister_interval_min: DurationNs => AgentOptions.health.deregister_min {
        debug: "CheckDeregisterIntervalMin",
        help: "Minimum of `deregister_critical_service_after`." }
    discard_check_output: bool => AgentOptions.health.discard_output {
        reload: Now, debug: "DiscardCheckOutput", help: "Do not keep the output of checks." }
    watches: Vec<WatchConfig> { reload: Now, help: "List of watches with their handlers." }
    protocol: i64 { flags: &["protocol"] }
    raft_protocol: i64 { flags: &["raft-protocol"] }
}

settings! {
    /// Listen addresses for clients.
    pub(crate) struct Addresses { ineffective: unsupported::ADDRESSES }
    dns: Option<String> { default_text: "`client_addr`", help: "Listen addresses for DNS only." }
    http: Option<String> { default_text: "`client_addr`", help: "Listen addresses for HTTP only, or `unix://PATH`." }
    https: Option<String> { default_text: "`client_addr`", help: "Listen addresses for HTTPS only, or `unix://PATH`." }
}

settings! {
    /// Port numbers. Zero or less disables a port.
    pub(crate) struct Ports { ineffective: unsupported::PORTS }
    dns: i64 { default: "8600", max: Some(65_535), flags: &["dns-port"], help: "Port of DNS. -1 disables it." }
    dns_tls: i64 { default: "-1", max: Some(65_535), help: "Port of DNS over TLS. -1 disables it." }
    dns_https: i64 { default: "-1", max: Some(65_535), help: "Port of DNS over HTTPS. -1 disables it." }
    dns_quic: i64 { default: "-1", max: Some(65_535), help: "Port of DNS over QUIC. -1 disables it." }
    http: i64 { default: "8500", max: Some(65_535), flags: &["http-port"],
        help: "Port of the HTTP API. -1 disables it." }
    server: u16 { default_of: default_of!(AgentOptions, server_port), min: Some(1), flags: &["server-port"],
        help: "Port of RPC between agents." }
    serf_lan: u16 { default_of: default_of!(AgentOptions, serf_lan_port), min: Some(1), flags: &["serf-lan-port"],
        help: "Port of gossip within the datacenter." }
    serf_wan: i64 { default_of: default_of!(AgentOptions, serf_wan_port), max: Some(65_535), flags: &["serf-wan-port"],
        help: "Port of gossip between datacenters. -1 disables it." }
    grpc: i64 { default: "-1", max: Some(65_535), flags: &["grpc-port"] }
    grpc_tls: i64 { default: "-1", max: Some(65_535), flags: &["grpc-tls-port"] }
    https: i64 { default: "-1", max: Some(65_535), flags: &["https-port"],
        help: "Port of the HTTP API [over TLS](tls.md), by convention 8501. -1 disables it." }
}

settings! {
    /// Owner and permissions of unix sockets.
    pub(crate) struct UnixSockets {}
    user: String { default_text: "the agent's", help: "User that owns unix sockets, by name or ID." }
    group: String { default_text: "the agent's", help: "Group that owns unix sockets, by name or ID." }
    mode: String { help: "Permissions of unix sockets, in octal." }
}

settings! {
    /// Timing of Raft and of requests to the leader.
    pub(crate) struct Performance { ineffective: unsupported::PERFORMANCE }
    raft_multiplier: u32 => AgentOptions.raft.multiplier { dev: "1", min: Some(1), max: Some(10),
        debug: "RaftMultiplier",
        help: "Multiplier for the timing of Raft elections, 1 to 10." }
    rpc_hold_timeout: DurationNs => AgentOptions.rpc_hold { debug: "RPCHoldTimeout",
        help: "Timeout for a request that waits for a leader." }
    leave_drain_time: DurationNs { default: "5s", debug: "LeaveDrainTime",
        help: "How long an agent keeps answering after it has left the cluster." }
}

settings! {
    /// Hosts that fall silent together.
    pub(crate) struct HoldBack {}
    percent: usize => AgentOptions.hold_back.percent { min: Some(1), max: Some(100),
        help: "Percentage of client agents that must become unreachable at once for the leader to [suspend failure detection](outages.md#network-partition-between-servers-and-hosts)." }
    min_hosts: usize => AgentOptions.hold_back.min_hosts { min: Some(1),
        help: "Minimum number of unreachable client agents for the leader to suspend failure detection." }
    max_time: DurationNs => AgentOptions.hold_back.max_time {
        help: "Longest time for which the leader suspends failure detection. With 0 it never does." }
}

settings! {
    /// Management of unhealthy servers.
    pub(crate) struct Autopilot { ineffective: unsupported::AUTOPILOT }
    cleanup_dead_servers: bool => AgentOptions.autopilot.cleanup_dead_servers { debug: "AutopilotCleanupDeadServers",
        help: "Remove dead servers. The settings of autopilot apply until `usher operator autopilot set-config` changes them." }
    last_contact_threshold: DurationNs => AgentOptions.autopilot.last_contact_threshold {
        debug: "AutopilotLastContactThreshold",
        help: "Maximum time without contact for a healthy server. At least two heartbeats of Raft apply." }
    max_trailing_logs: u64 => AgentOptions.autopilot.max_trailing_logs { debug: "AutopilotMaxTrailingLogs",
        help: "Maximum number of log entries by which a healthy server may lag. A server that lags and stores nothing for 5 s is unhealthy, too." }
    min_quorum: u64 => AgentOptions.autopilot.min_quorum { debug: "AutopilotMinQuorum",
        help: "Minimum number of servers that remain when dead ones are removed." }
    server_stabilization_time: DurationNs => AgentOptions.autopilot.server_stabilization_time {
        debug: "AutopilotServerStabilizationTime",
        help: "How long a new server must be healthy before it becomes a voter." }
}

settings! {
    /// Timing of gossip, for networks that are slow or lose packets.
    pub(crate) struct GossipPace { ineffective: &[] }
    probe_interval: DurationNs { default_text: "`500ms`, WAN: `2.5s`",
        help: "Interval between probes of other agents, at least twice `probe_timeout`." }
    probe_timeout: DurationNs { default_text: "`200ms`, WAN: `1.25s`",
        help: "Timeout of a direct probe, after which other agents are asked to probe indirectly." }
    suspicion_mult: u32 { default_text: "`4`, WAN: `6`", max: Some(255),
        help: "Number of probe intervals without a response after which an agent has failed. In pools of more than ten it is higher for servers, and when many agents fail together." }
    gossip_interval: DurationNs { default_text: "`200ms`, WAN: `500ms`", help: "Interval between gossip rounds." }
    gossip_nodes: u32 { default_text: "`3`, WAN: `4`", max: Some(255),
        help: "Number of agents that get the latest changes in each round of gossip." }
    retransmit_mult: u32 { default_text: "`4`", max: Some(255),
        help: "Multiplier for the number of retransmissions of a change, which grows with the pool size. It does not apply while many members change." }
}

settings! {
    /// The place of the agent.
    pub(crate) struct AgentLocality {}
    region: String { help: "Region of this agent. Instances without their own locality inherit the agent's region and zone." }
    zone: String { help: "Availability zone of this agent." }
}

settings! {
    /// Settings of DNS.
    pub(crate) struct DnsConfig { ineffective: unsupported::DNS_CONFIG }
    compat: String { default: "rfc", reload: Now, debug: "DNSCompat",
        help: "`rfc` or `consul`. With `consul`, responses are Consul's [where the RFCs require something else](consul.md#dns-by-default)." }
    only_passing: bool => DnsPolicy.only_passing {
        reload: Now, debug: "DNSOnlyPassing", help: "Omit instances with a warning." }
    node_ttl: DurationNs => DnsPolicy.node_ttl { reload: Now, debug: "DNSNodeTTL", help: "TTL of records of nodes." }
    service_ttl: BTreeMap<String, DurationNs> => DnsPolicy.service_ttl { reload: Now, debug: "DNSServiceTTL",
        help: "TTL of records of services, by name. A name may end in `*`, and the most specific one applies." }
    failover: BTreeMap<String, Vec<String>> => DnsPolicy.failover { reload: Now, debug: "DNSFailover",
        help: "For each service, the datacenters that answer when it has [no healthy local instance](datacenters.md#failover). A name may end in `*`, and the most specific one applies." }
    prefer_zone: Vec<String> { reload: Now, debug: "DNSPreferZone",
        help: "Services whose answers prefer this agent's zone, by name. `web*` and `*` are patterns." }
    max_stale: DurationNs => DnsPolicy.max_stale { reload: Now, debug: "DNSMaxStale",
        help: "Maximum age of cached data in DNS answers while there is no leader, no reachable server, or no link to the queried datacenter." }
    soa: Soa {}
    zone_cuts: Vec<String> { reload: Now, debug: "DNSZoneCuts",
        help: "Subzones that a parent zone delegates to this agent. Each gets its own SOA and NS records." }
    name_servers: Vec<String> { default_text: "the servers", reload: Now, debug: "DNSNameServers",
        help: "Host names in NS records." }
    a_record_limit: usize => DnsPolicy.a_record_limit { reload: Now, debug: "DNSARecordLimit",
        help: "Maximum number of A, AAAA or ANY records in a response over any transport. 0 for no limit." }
    udp_answer_limit: usize => DnsPolicy.udp_answer_limit { reload: Now,
        debug: "DNSUDPAnswerLimit",
        help: "Maximum number of addresses of a service over UDP to clients without EDNS, up to 8. `a_record_limit` overrides it where it applies." }
    udp_payload_size: Option<u16> { default_text: "`1232`; for clients on this host, the size that they request",
        min: Some(UDP_PAYLOAD_MIN as i64), max: Some(MAX_UDP_PAYLOAD as i64), reload: Now,
        help: "Maximum size of a UDP response in bytes, 512 to 65467." }
    enable_truncate: Option<bool> { default_text: "unset", reload: Now, debug: "DNSEnableTruncate",
        help: "When to set the TC flag. Unset: if the response exceeds the size limit. `true`: also if a record limit drops records. `false`: never." }
    disable_compression: bool => DnsPolicy.disable_compression { reload: Now, debug: "DNSDisableCompression",
        help: "Do not compress names in responses." }
    enable_additional_node_meta_txt: bool => DnsPolicy.node_meta_txt { reload: Now,
        debug: "DNSNodeMetaTXT",
        help: "Add a node's metadata to its answers." }
    enable_service_meta_txt: Option<bool> { default_text: "unset", reload: Now,
        help: "Return all metadata of instances in TXT records and zone transfers, or none. Unset: the [published keys](dns.md#metadata)." }
    minimal_any: bool => DnsPolicy.minimal_any { reload: Now, debug: "DNSMinimalANY",
        help: "Answer ANY queries with a single HINFO record (RFC 8482)." }
    responses_per_second: u32 => DnsPolicy.responses_per_second { reload: Now, debug: "DNSResponsesPerSecond",
        help: "Response rate limit: identical UDP responses per second to one network (/24, /56). 0 for no limit." }
    cookie_secret: String { secret: true, default_text: "random", reload: Now,
        help: "Secret of DNS cookies (RFC 9018): 32 hexadecimal digits, equal on servers behind one address." }
    keys: BTreeMap<String, String> { secret: true, reload: Now,
        help: "TSIG keys with which clients [sign queries](dns-extensions.md#tsig): `laptop = \"hmac-sha256:SECRET\"`." }
    dnssec: Dnssec {}
    updates: Vec<String> { reload: Now,
        help: "Clients that may register by DNS: `key:NAME`, `cert:NAME`, and networks over TCP." }
    transfers: BTreeMap<String, Vec<String>> { reload: Now,
        help: "Clients that may transfer a zone, by zone: networks, `key:NAME`, `cert:NAME`." }
    notify: Vec<String> { reload: Now,
        help: "Name servers that get a NOTIFY message for changes in the zones of `transfers`. The default port is 53." }
    log_queries: bool => DnsPolicy.log_queries {
        reload: Now, debug: "DNSLogQueries", help: "Write a log line for each query." }
    history: bool { default: "true", debug: "DNSHistory",
        help: "Keep an hour of [query history](troubleshooting.md#find-the-affected-clients): the clients that query each name, and the changes of its instances." }
    // Without effect, but `/v1/agent/self` shows it.
    io_uring: bool { default: "true", debug: "DNSIOUring" }
    udp_backend: String { default_text: "`batched` on Linux, else `hickory`",
        help: "UDP implementation: `batched`, or `hickory`, which is slower and binds each address in place of a wildcard." }
    cert_file: String { default_text: "the agent's", reload: Replaced,
        help: "Certificate for encrypted DNS, with its chain." }
    key_file: String { default_text: "the agent's", reload: Replaced,
        help: "Private key of the certificate for encrypted DNS." }
    domain_recursors: BTreeMap<String, Vec<String>> { reload: Now,
        help: "DNS servers for the names at and below a domain, instead of `recursors`: `\"corp.example\" = [\"10.0.0.53\"]`. An empty list disables them." }
    recursor_retry_nxdomain: bool => DnsPolicy.recursor_retry_nxdomain { reload: Now,
        help: "Query the next recursor if one answers that the name does not exist." }
    host_resolvers: Option<Vec<String>> { default_text: "those of the system, and on Linux `127.0.0.53`", reload: Now,
        help: "DNS servers that resolve the host names of [external services](dns.md#services-at-external-host-names) if there are no recursors. An empty list disables these lookups." }
    recursor_strategy: String { default: "sequential", reload: Now, debug: "DNSRecursorStrategy",
        help: "Order in which recursors are queried: `sequential` or `random`." }
    recursor_timeout: DurationNs => DnsPolicy.recursor_timeout { reload: Now,
        debug: "DNSRecursorTimeout",
        help: "Timeout for a query to one recursor." }
    recursor_cache_size: Option<usize> { default_text: "`10000`", reload: Now,
        help: "Maximum number of cached responses from recursors. A response takes 800 bytes on average. 0 disables the cache." }
    recursor_stale_max: DurationNs => DnsPolicy.recursor_stale_max { reload: Now, debug: "DNSRecursorStaleMax",
        help: "How long after its TTL a stale response may be served from the cache if no recursor responds." }
}

settings! {
    /// Signatures of answers.
    pub(crate) struct Dnssec {}
    enabled: bool { help: "Sign answers. Enable it on every server before any other agent." }
    sign_transfers: bool {
        help: "Also sign [zone transfers](dns-servers.md#content-of-the-zone), for secondary servers that answer validating resolvers." }
    algorithm: String { default: "ecdsap256sha256",
        help: "Algorithm of the signing keys: `ecdsap256sha256` or `ed25519`." }
    zsk_lifetime: DurationNs { default: "720h",
        help: "Rotation interval of the zone signing key (ZSK). 0 for never." }
    ksk_lifetime: DurationNs { default: "0s",
        help: "Rotation interval of the key signing key (KSK), which resolvers trust. 0 for never." }
}

settings! {
    /// Timers in the zone's SOA record.
    pub(crate) struct Soa {}
    min_ttl: u32 => DnsPolicy.soa.min_ttl {
        reload: Now, help: "TTL of negative answers, in seconds." }
    refresh: u32 => DnsPolicy.soa.refresh { reload: Now,
        help: "Interval in seconds at which a secondary server checks for changes." }
    retry: u32 => DnsPolicy.soa.retry { reload: Now,
        help: "Time in seconds after which a secondary server repeats a failed check." }
    expire: u32 => DnsPolicy.soa.expire { reload: Now,
        help: "Time in seconds without a successful check after which a secondary server stops answering." }
}

settings! {
    /// Settings of the HTTP API.
    pub(crate) struct HttpConfig { ineffective: unsupported::HTTP_CONFIG }
    allow_write_http_from: Vec<String> { reload: Now, flags: &["allow-write-http-from"], debug: "AllowWriteHTTPFrom",
        help: "Networks from which writes are accepted. Empty for all." }
    block_endpoints: Vec<String> => ApiOptions.block_endpoints { reload: Now, debug: "HTTPBlockEndpoints",
        help: "Prefixes of paths that are refused." }
    host_names: Vec<String> => ApiOptions.host_names { reload: Now, debug: "HTTPHostNames",
        help: "Further names of the agent, for [browsers](production.md#web-ui) and for the [certificate of a secured server](security.md#connect-from-another-host)." }
    idle_timeout: DurationNs => ApiOptions.idle_timeout { reload: Now, debug: "HTTPIdleTimeout",
        help: "Timeout for idle connections and for reading request headers. 0 for no limit." }
    max_header_bytes: usize => ApiOptions.max_header_bytes { reload: Now,
        max: Some(MAX_VALUE_LIMIT as i64), debug: "HTTPMaxHeaderBytes",
        help: "Maximum size of the request headers in bytes, from 8,192 to 4 MiB." }
    read_timeout: DurationNs => ApiOptions.read_timeout { reload: Now, debug: "HTTPReadTimeout",
        help: "Timeout for reading a request body. 0 for no limit." }
    write_timeout: DurationNs => ApiOptions.write_timeout { reload: Now,
        debug: "HTTPWriteTimeout",
        help: "Timeout for writing a response, not counting the wait time of blocking queries. 0 for no limit." }
    response_headers: BTreeMap<String, String> => ApiOptions.response_headers {
        reload: Now, debug: "HTTPResponseHeaders",
        help: "Additional headers of every response." }
}

settings! {
    /// Newer names of the UI's settings. They override the older ones.
    pub(crate) struct UiConfig { ineffective: unsupported::UI_CONFIG }
    enabled: Option<bool> { default_text: "`ui`", reload: Now, help: "Serve the UI." }
    content_path: Option<String> { default_text: "`ui_content_path`", reload: Now, help: "URL path of the UI." }
    dashboard_url_templates: BTreeMap<String, String> { reload: Now,
        help: "`service`: URL of a service's dashboard, with the placeholders `{{Service.Name}}` and `{{Datacenter}}`." }
}

settings! {
    /// Limits of clients and requests.
    pub(crate) struct Limits { ineffective: unsupported::LIMITS }
    http_max_conns_per_client: i64 => ApiOptions.http_max_conns_per_client { reload: Now,
        debug: "HTTPMaxConnsPerClient",
        help: "Maximum number of connections from one address. 0 for no limit." }
    http_max_request_body_size: usize => ApiOptions.http_max_request_body_size { reload: Now,
        max: Some(MAX_VALUE_LIMIT as i64), debug: "HTTPMaxRequestBodySize",
        help: "Maximum size of a request's body in bytes, up to 4 MiB. Values, transactions and snapshots have other limits." }
    https_handshake_timeout: DurationNs => ApiOptions.https_handshake_timeout { reload: Now,
        debug: "HTTPSHandshakeTimeout",
        help: "Timeout for the TLS handshake of an API client." }
    kv_max_value_size: usize => ApiOptions.kv_max_value_size { reload: Now,
        max: Some(MAX_VALUE_LIMIT as i64), debug: "KVMaxValueSize",
        help: "Maximum size of a value in the KV store in bytes, up to 4 MiB." }
    txn_max_req_len: usize => ApiOptions.txn_max_req_len { reload: Now,
        max: Some(MAX_VALUE_LIMIT as i64), debug: "TxnMaxReqLen",
        help: "Maximum size of a transaction in bytes, up to 4 MiB." }
    request_limits: RequestLimits {}
}

settings! {
    /// Maximum rate of requests to a server.
    pub(crate) struct RequestLimits {}
    mode: String { default: "disabled", reload: Now, debug: "RequestLimitsMode",
        help: "Handling of requests that exceed `read_rate` or `write_rate` on a server: `disabled`, `permissive` to log them, or `enforcing` to refuse them." }
    read_rate: Option<f64> { default_text: "no limit", reload: Now, debug: "RequestLimitsReadRate",
        help: "Maximum number of catalog and KV reads per second, averaged over ten seconds." }
    write_rate: Option<f64> { default_text: "no limit", reload: Now, debug: "RequestLimitsWriteRate",
        help: "Maximum number of catalog and KV writes per second, averaged over ten seconds." }
}

settings! {
    /// Destinations and filters of metrics.
    pub(crate) struct Telemetry { ineffective: unsupported::TELEMETRY }
    statsd_address: String { reload: Now, debug: "TelemetryStatsdAddr",
        help: "Address (`host:port`) of a StatsD server that gets the metrics every ten seconds." }
    statsite_address: String { reload: Now, debug: "TelemetryStatsiteAddr",
        help: "Address (`host:port`) of a statsite server that gets the metrics over TCP every ten seconds." }
    dogstatsd_addr: String { reload: Now, debug: "TelemetryDogstatsdAddr",
        help: "Address (`host:port`) of a DogStatsD server, which supports tags, that gets the metrics every ten seconds." }
    dogstatsd_tags: Vec<String> { reload: Now, debug: "TelemetryDogstatsdTags",
        help: "Tags of all metrics that are sent to DogStatsD, such as `region:eu`." }
    disable_hostname: bool { reload: Now, debug: "TelemetryDisableHostname",
        help: "Omit the host's name from metrics that are sent to StatsD, statsite or DogStatsD." }
    metrics_prefix: String { default: "consul", debug: "TelemetryMetricsPrefix", help: "Prefix of all metric names." }
    prefix_filter: Vec<String> { debug: "TelemetryPrefixFilter",
        help: "Metrics to keep (`+consul.raft`) and to omit (`-consul.http`), by prefix. The longest matching prefix applies." }
    filter_default: bool { default: "true", debug: "TelemetryFilterDefault",
        help: "Keep metrics that match no filter." }
}

settings! {
    /// TLS settings. Those for one use override `defaults`.
    pub(crate) struct Tls { ineffective: unsupported::TLS }
    defaults: TlsDefaults {}
    https: TlsHttps {}
    internal_rpc: TlsInternalRpc {}
}

settings! {
    /// Newer names of the agent's certificates. They override the older ones.
    pub(crate) struct TlsDefaults { ineffective: unsupported::TLS_DEFAULTS }
    cert_file: String { reload: NotForChecks, help: "Certificate of the agent, with its chain." }
    key_file: String { reload: NotForChecks, help: "Private key of the agent's certificate." }
    ca_file: String { reload: NotForChecks, default_text: "for checks: those of the system",
        help: "File with the certificates of trusted CAs." }
    ca_path: String { reload: NotForChecks, help: "Directory with the certificates of trusted CAs. Ignored if `ca_file` is set." }
    verify_incoming: Option<bool> { reload: Now, default_text: "`false`",
        help: "Require a certificate from a trusted CA from clients of the HTTP API, and from agents that connect to a server." }
    verify_outgoing: Option<bool> { reload: Now, default_text: "`false`", help: "Connect to servers over TLS only." }
    verify_server_hostname: Option<bool> { reload: Now, default_text: "`false`",
        help: "Connect to servers over TLS only, and require a certificate for `server.DATACENTER.DOMAIN` from every server." }
    tls_min_version: String { reload: Now, default_text: "`TLSv1_2`",
        help: "Minimum version of TLS: `TLSv1_2` or `TLSv1_3`." }
}

settings! {
    /// Certificates that servers sign for client agents.
    pub(crate) struct AutoEncrypt { ineffective: unsupported::AUTO_ENCRYPT }
    tls: bool { debug: "AutoEncryptTLS",
        help: "On a client agent: get a certificate [signed by a server](tls.md#auto-encrypt-for-client-agents)." }
    allow_tls: bool { reload: Now, debug: "AutoEncryptAllowTLS",
        help: "On a server: sign certificates of client agents." }
    require_token: bool { reload: Now,
        help: "On a server: sign certificates only for agents whose token may write their node." }
    ca_key_file: String { reload: Now,
        help: "Private key of the CA that signs certificates of client agents. Its certificate is in `ca_file`." }
}

settings! {
    /// TLS settings of the HTTP API.
    pub(crate) struct TlsHttps { ineffective: unsupported::TLS_HTTPS }
    cert_file: String { reload: Replaced, default_text: "that of `tls.defaults`",
        help: "Certificate of the HTTP API, with its chain." }
    key_file: String { reload: Replaced, default_text: "that of `tls.defaults`",
        help: "Private key of the HTTP API's certificate." }
    ca_file: String { reload: Replaced, default_text: "that of `tls.defaults`",
        help: "File with the certificates of CAs that are trusted for clients of the HTTP API." }
    ca_path: String { reload: Replaced, default_text: "that of `tls.defaults`",
        help: "Directory with the certificates of CAs that are trusted for clients of the HTTP API." }
    tls_min_version: String { reload: Replaced, default_text: "that of `tls.defaults`",
        help: "Minimum version of TLS for the HTTP API: `TLSv1_2` or `TLSv1_3`." }
    verify_incoming: Option<bool> { reload: Now, default_text: "that of `tls.defaults`",
        help: "Require a certificate from a trusted CA from clients of the HTTP API." }
}

settings! {
    /// TLS settings of connections between agents.
    pub(crate) struct TlsInternalRpc { ineffective: unsupported::TLS_DEFAULTS }
    cert_file: String { reload: Replaced, default_text: "that of `tls.defaults`",
        help: "Certificate for connections between agents, with its chain." }
    key_file: String { reload: Replaced, default_text: "that of `tls.defaults`",
        help: "Private key of the certificate for connections between agents." }
    ca_file: String { reload: Replaced, default_text: "that of `tls.defaults`",
        help: "File with the certificates of CAs that are trusted between agents." }
    ca_path: String { reload: Replaced, default_text: "that of `tls.defaults`",
        help: "Directory with the certificates of CAs that are trusted between agents." }
    tls_min_version: String { reload: Replaced, default_text: "that of `tls.defaults`",
        help: "Minimum version of TLS between agents: `TLSv1_2` or `TLSv1_3`." }
    verify_incoming: Option<bool> { reload: Now, default_text: "that of `tls.defaults`",
        help: "Require a certificate from a trusted CA from agents that connect to a server." }
    verify_outgoing: Option<bool> { reload: Now, default_text: "that of `tls.defaults`",
        help: "Connect to servers over TLS only." }
    verify_server_hostname: Option<bool> { reload: Now, default_text: "that of `tls.defaults`",
        help: "Connect to servers over TLS only, and require a certificate for `server.DATACENTER.DOMAIN` from every server." }
}

/// The options of a part: `defaults`, with the values of the settings that belong to it.
pub(crate) fn part_options<T: 'static>(values: &Map<String, Value>, mut defaults: T) -> Result<T, ConfigError> {
    AGENT_TABLE
        .set_options(values, &mut defaults)
        .map_err(|error| invalid(format!("the merged configuration: {error}")))?;
    Ok(defaults)
}
