//! Start options of an agent.

use std::{
    collections::BTreeMap,
    net::{IpAddr, Ipv4Addr},
    path::PathBuf,
    sync::Arc,
    time::Duration,
};

use usher_catalog::{
    acl::Secret,
    authz::{AclSettings, AgentTokens},
    autopilot::AutopilotConfig,
};
use usher_gossip::PoolSettings;
use usher_model::{ServiceDefinition, check::CheckSpec};
use usher_net::{AddressProvider, tls::TlsConfigurator};
use usher_platform::thread_group::ThreadGroup;
use usher_raft::RaftTuning;

use crate::{exposure::Exposure, liveness::hold_back::HoldBackOptions};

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
    /// When a new cluster waits for a restore: always, never, or with `None` if client agents know another cluster.
    pub await_restore: Option<bool>,
    /// Time between a server's backups; zero for none.
    pub backup_interval: Duration,
    /// The pool of this datacenter.
    pub lan: PoolOptions,
    /// The pool between datacenters; servers only.
    pub wan: PoolOptions,
    /// The gossip key (base64 of 16, 24 or 32 bytes), used while no key ring is stored.
    pub encrypt: Option<String>,
    /// The gossip key between datacenters, if it differs.
    pub encrypt_wan: Option<String>,
    /// Whether the key ring is kept in memory only.
    pub disable_keyring_file: bool,
    /// How long other agents try to reconnect to this client agent; `None` for their own `reconnect_timeout`.
    pub advertise_reconnect_timeout: Option<Duration>,
    /// How long the instances and sessions of this agent stay after it has stopped without leaving.
    pub restart_grace: Duration,
    /// A text that differs after each boot of the host; empty if there is none.
    pub boot_id: String,
    /// Revision of the deployment that has started this agent; empty if it has none.
    pub rollout_revision: String,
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
    /// The region and the availability zone that instances inherit; empty if they are not set.
    pub region: String,
    pub zone: String,
    /// Additional addresses from the configuration; `lan`, `wan` and their `_ipv4`/`_ipv6` forms are added.
    pub tagged_addresses: BTreeMap<String, String>,
    pub raft: RaftTuning,
    /// How long a request waits for a leader.
    pub rpc_hold: Duration,
    pub services: Arc<[ServiceDefinition]>,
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
    /// Whether a server records the changes of services and the queries of all nodes for an hour.
    pub history: bool,
    pub acl: AclOptions,
    /// DNSSEC: signing options. The leader manages the keys.
    pub dnssec: DnssecOptions,
    /// The version in gossip tags, such as `0.1.0`.
    pub version: String,
    /// TLS of the server port, and of connections to other agents.
    pub tls: TlsConfigurator,
    /// `None` unless the agent was secured with `-secure`.
    pub secure: Option<SecureOptions>,
    /// What strangers could use, unless `secure = false` permits it. The start removes `Gossip` if keys are required.
    pub exposures: Vec<Exposure>,
    /// The threads of Raft and its connections.
    pub raft_threads: ThreadGroup,
    /// The threads of both gossip pools.
    pub gossip_threads: ThreadGroup,
}

/// The start of an agent that was secured with `-secure`.
#[derive(Clone, Debug)]
pub struct SecureOptions {
    /// The directory that has `secure/`.
    pub data_dir: PathBuf,
    /// The join string of this start. A ticket is used if the servers refuse the agent's secrets.
    pub join_string: Option<Secret>,
    /// Whether that string is of another cluster or rotation than `secure/`.
    pub has_foreign_join_string: bool,
}

impl AclOptions {
    /// Whether another datacenter than this one has the tokens for all of them.
    pub(crate) fn is_secondary(&self, datacenter: &str) -> bool {
        !["", datacenter].contains(&self.primary_datacenter.as_str())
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
            await_restore: None,
            backup_interval: Duration::from_hours(1),
            lan: PoolOptions::default(),
            wan: PoolOptions::default(),
            encrypt: None,
            encrypt_wan: None,
            disable_keyring_file: false,
            advertise_reconnect_timeout: None,
            restart_grace: Duration::from_secs(20),
            boot_id: String::new(),
            rollout_revision: String::new(),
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
            region: String::new(),
            zone: String::new(),
            tagged_addresses: BTreeMap::new(),
            raft: RaftTuning::default(),
            rpc_hold: Duration::from_secs(7),
            services: Arc::default(),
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
            secure: None,
            exposures: Vec::new(),
            raft_threads: ThreadGroup::default(),
            gossip_threads: ThreadGroup::default(),
        }
    }
}

/// Options of a gossip pool.
#[derive(Clone, Default)]
pub struct PoolOptions {
    pub retry_join: RetryJoinOptions,
    pub gossip: PoolSettings,
}

/// Agents to join, at the start and whenever a server is missing.
#[derive(Clone)]
pub struct RetryJoinOptions {
    pub addresses: Vec<String>,
    /// Sources of more addresses.
    pub providers: Vec<Arc<dyn AddressProvider>>,
    /// The entries of the configuration that the providers were made from.
    pub provider_entries: Vec<String>,
    /// Longest pause between attempts.
    pub interval: Duration,
    /// Failed attempts before the agent ends; 0 for no limit.
    pub max_attempts: usize,
}

impl RetryJoinOptions {
    /// Whether there are no agents to join, and so none that could know an existing cluster.
    pub(crate) fn is_empty(&self) -> bool {
        self.addresses.is_empty() && self.providers.is_empty()
    }

    /// All entries, as the configuration has them.
    pub(crate) fn entries(&self) -> Vec<String> {
        [&self.addresses[..], &self.provider_entries].concat()
    }
}

impl Default for RetryJoinOptions {
    fn default() -> Self {
        Self {
            addresses: Vec::new(),
            providers: Vec::new(),
            provider_entries: Vec::new(),
            interval: Duration::from_secs(30),
            max_attempts: 0,
        }
    }
}

impl PoolOptions {
    /// The defaults, with agents to join.
    pub fn joining(addresses: Vec<String>, interval: Duration) -> Self {
        Self { retry_join: RetryJoinOptions { addresses, interval, ..RetryJoinOptions::default() }, ..Self::default() }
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
    /// Directory of the tokens set by the API: the data directory, if there is one.
    pub tokens_dir: Option<PathBuf>,
    /// Whether tokens set by the API survive a restart. They do if it is not set.
    pub token_persistence: Option<bool>,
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
