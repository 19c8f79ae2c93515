//! Start options of an agent.

use std::{
    collections::BTreeMap,
    net::{IpAddr, Ipv4Addr},
    path::PathBuf,
    sync::Arc,
    time::Duration,
};

use ipnet::IpNet;
use usher_catalog::{
    acl::Secret,
    authz::{AclSettings, AgentTokens},
    autopilot::AutopilotConfig,
};
use usher_gossip::{EncryptionPolicy, GossipTuning};
use usher_model::{ServiceDefinition, check::CheckSpec};
use usher_net::{AddressProvider, tls::TlsConfigurator};
use usher_raft::RaftTuning;

use crate::outage::hold_back::HoldBackOptions;

/// Start options of an agent. The configuration builds them, already validated.
#[derive(Clone)]
pub struct Options {
    pub node_name: String,
    /// The node's UUID; `None` takes the one stored in the data directory, or creates one.
    pub node_id: Option<String>,
    /// The datacenter, in lower case.
    pub datacenter: String,
    /// The data directory; `None` stores nothing (`-dev`).
    pub data_dir: Option<PathBuf>,
    /// Whether this agent is a server, and so takes part in Raft.
    pub server: bool,
    /// Number of servers that bootstrap the cluster: 1 bootstraps alone, 0 waits to be added to one.
    pub bootstrap_expect: u32,
    /// Agents of this datacenter to join; retried until one is reached.
    pub retry_join: Vec<String>,
    /// Sources of more agents to join.
    pub retry_join_providers: Vec<Arc<dyn AddressProvider>>,
    /// Pause between join attempts.
    pub retry_interval: Duration,
    /// Failed join attempts before the agent ends; 0 for no limit.
    pub retry_max: u32,
    /// Servers of other datacenters to join; servers only.
    pub retry_join_wan: Vec<String>,
    /// Sources of more servers of other datacenters.
    pub retry_join_wan_providers: Vec<Arc<dyn AddressProvider>>,
    /// Pause between attempts to join other datacenters.
    pub retry_interval_wan: Duration,
    /// Failed attempts to join other datacenters before the agent ends; 0 for no limit.
    pub retry_max_wan: u32,
    /// Whether an agent that left joins its former members when it starts again.
    pub rejoin_after_leave: bool,
    /// The gossip key (base64 of 16, 24 or 32 bytes), used while no key ring is stored.
    pub encrypt: Option<String>,
    /// The gossip key between datacenters, if it differs.
    pub encrypt_wan: Option<String>,
    /// Whether a member with a gossip key accepts and sends unencrypted gossip.
    pub encrypt_strictness: EncryptionPolicy,
    pub gossip_lan: GossipTuning,
    /// Timing of gossip between datacenters.
    pub gossip_wan: GossipTuning,
    /// Whether the key ring is kept in memory only.
    pub disable_keyring_file: bool,
    /// How long reconnecting to a failed member is tried before it is removed.
    pub reconnect_timeout: Duration,
    /// The same in the pool between datacenters.
    pub reconnect_timeout_wan: Duration,
    /// How long other agents try to reconnect to this client agent; `None` for their own `reconnect_timeout`.
    pub advertise_reconnect_timeout: Option<Duration>,
    /// Networks whose agents may gossip in the datacenter's pool; empty allows all.
    pub serf_lan_allowed: Vec<IpNet>,
    /// The same in the pool between datacenters.
    pub serf_wan_allowed: Vec<IpNet>,
    /// When a leader leaves silent hosts unmarked.
    pub hold_back: HoldBackOptions,
    /// Autopilot's settings until an operator changes them.
    pub autopilot: AutopilotConfig,
    pub bind: IpAddr,
    /// The address for gossip in the datacenter, if it differs from `bind`.
    pub serf_lan: Option<IpAddr>,
    /// The address for gossip between datacenters, if it differs from `bind`.
    pub serf_wan: Option<IpAddr>,
    /// The address other agents use.
    pub advertise: IpAddr,
    /// The address other datacenters use.
    pub advertise_wan: IpAddr,
    /// Port of Raft and RPC (TCP).
    pub server_port: u16,
    /// Port of gossip in the datacenter (UDP, TCP).
    pub serf_lan_port: u16,
    /// Port of gossip between datacenters (UDP, TCP); `None` if disabled.
    pub serf_wan_port: Option<u16>,
    pub node_meta: BTreeMap<String, String>,
    /// Additional addresses from the configuration; `lan`, `wan` and their `_ipv4`/`_ipv6` forms are added.
    pub tagged_addresses: BTreeMap<String, String>,
    pub raft: RaftTuning,
    /// How long a request waits for a leader.
    pub rpc_hold: Duration,
    pub services: Vec<ServiceDefinition>,
    pub checks: Vec<CheckSpec>,
    pub health: usher_local::health::Options,
    /// Whether checks from configuration files may run commands.
    pub enable_local_script_checks: bool,
    /// Whether checks registered by the HTTP API may run commands.
    pub enable_remote_script_checks: bool,
    /// Whether this agent's network coordinate is not reported to the catalog.
    pub disable_coordinates: bool,
    /// How long a server collects coordinates before it writes them together.
    pub coordinate_period: Duration,
    /// Whether a server records the changes of services for an hour.
    pub history: bool,
    pub acl: AclOptions,
    /// DNSSEC: signing options. The leader manages the keys.
    pub dnssec: DnssecOptions,
    /// The version in gossip tags, such as `0.1.0`.
    pub version: String,
    /// TLS of the server port, and of connections to other agents.
    pub tls: TlsConfigurator,
}

impl Options {
    /// Whether there are no agents to join, and so none that could know an existing cluster.
    pub(crate) fn has_no_join_targets(&self) -> bool {
        self.retry_join.is_empty() && self.retry_join_providers.is_empty()
    }
}

/// A client agent on loopback with Consul's timing, without a data directory and join targets.
impl Default for Options {
    fn default() -> Self {
        let loopback = IpAddr::V4(Ipv4Addr::LOCALHOST);
        Self {
            node_name: String::new(),
            node_id: None,
            datacenter: "dc1".to_owned(),
            data_dir: None,
            server: false,
            bootstrap_expect: 0,
            retry_join: Vec::new(),
            retry_join_providers: Vec::new(),
            retry_interval: Duration::from_secs(30),
            retry_max: 0,
            retry_join_wan: Vec::new(),
            retry_join_wan_providers: Vec::new(),
            retry_interval_wan: Duration::from_secs(30),
            retry_max_wan: 0,
            rejoin_after_leave: false,
            encrypt: None,
            encrypt_wan: None,
            encrypt_strictness: EncryptionPolicy::default(),
            gossip_lan: GossipTuning::default(),
            gossip_wan: GossipTuning::default(),
            disable_keyring_file: false,
            reconnect_timeout: Duration::from_secs(72 * 3600),
            reconnect_timeout_wan: Duration::from_secs(72 * 3600),
            advertise_reconnect_timeout: None,
            serf_lan_allowed: Vec::new(),
            serf_wan_allowed: Vec::new(),
            hold_back: HoldBackOptions::default(),
            autopilot: AutopilotConfig::default(),
            bind: loopback,
            serf_lan: None,
            serf_wan: None,
            advertise: loopback,
            advertise_wan: loopback,
            server_port: 8300,
            serf_lan_port: 8301,
            serf_wan_port: Some(8302),
            node_meta: BTreeMap::new(),
            tagged_addresses: BTreeMap::new(),
            raft: RaftTuning::default(),
            rpc_hold: Duration::from_secs(7),
            services: Vec::new(),
            checks: Vec::new(),
            health: usher_local::health::Options::default(),
            enable_local_script_checks: false,
            enable_remote_script_checks: false,
            disable_coordinates: false,
            coordinate_period: Duration::from_secs(5),
            history: false,
            acl: AclOptions::default(),
            dnssec: DnssecOptions::default(),
            version: "0.0.0".to_owned(),
            tls: TlsConfigurator::default(),
        }
    }
}

/// ACL settings of the configuration.
#[derive(Clone, Debug, Default)]
pub struct AclOptions {
    /// Settings of the resolver. Datacenter and node are the agent's.
    pub settings: AclSettings,
    pub agent_tokens: AgentTokens,
    /// Secret of a token with all permissions, created by the first leader.
    pub initial_management: Option<Secret>,
    /// Secret of a token for agents, created by the first leader.
    pub agents: Option<Secret>,
    /// Folder of the tokens set by the API: the data directory, if there is one.
    pub tokens_dir: Option<PathBuf>,
    /// Whether tokens set by the API survive a restart.
    pub token_persistence: bool,
    /// Datacenter in which policies, roles and tokens are written; empty for this one.
    pub primary_datacenter: String,
}

/// DNSSEC settings of the configuration.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct DnssecOptions {
    pub enabled: bool,
    /// Whether zone transfers are signed, too.
    pub signs_transfers: bool,
    pub algorithm: DnssecAlgorithm,
    /// Time that a ZSK is active; zero for ever.
    pub zsk_lifetime: Duration,
    /// Time that a KSK is active; zero for ever.
    pub ksk_lifetime: Duration,
}

/// A signature algorithm, with its DNSSEC number.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum DnssecAlgorithm {
    /// ECDSA with the curve P-256 and SHA-256 (RFC 6605).
    #[default]
    P256 = 13,
    /// Ed25519 (RFC 8080).
    Ed25519 = 15,
}
