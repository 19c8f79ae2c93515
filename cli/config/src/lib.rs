//! The agent's configuration: flags and files in, one validated value out.
//!
//! ```text
//!   flags ─┐                          keys: all settings with types and defaults
//!   files ─┴─► sources: parse, merge ─► build: validate ─► Config { agent, dns, http, log, … }
//!                                         ▲                   │
//!                                         └─ reload ◄─────────┘
//! ```
//!
//! A [`Config`] is complete: every default is set and every address is resolved, so its readers check nothing again. It
//! consists of the options of an agent's parts, which do not depend on this module.

#![forbid(unsafe_code)]

mod acl;
mod address;
mod audit;
mod build;
mod cluster;
mod debug;
mod definitions;
mod dns;
mod exposures;
mod files;
pub mod flags;
mod forward;
#[cfg(feature = "fuzzing")]
pub mod fuzzing;
mod health;
mod http;
mod identity;
mod keys;
mod listen;
mod own_addresses;
pub mod reload;
mod repeated_keys;
mod secure;
mod sources;
mod system;
mod telemetry;
#[cfg(test)]
mod tests;
mod tls;
mod variables;
mod watches;

use std::{
    fmt, io,
    net::{IpAddr, SocketAddr},
    path::PathBuf,
    time::Duration,
};

use serde_json::{Map, Value};
pub use usher_client::address::HttpListenAddr;
use usher_client::watch::agent::ConfiguredWatch;
use usher_dns_core::policy::DnsPolicy;
use usher_net::JoinParser;
use usher_syntax::{
    TextDecodeError,
    schema::{self, key},
};
use usher_telemetry::logging;

#[cfg(test)]
pub(crate) use self::keys::AGENT_TABLE;
pub use self::{
    address::{AddressError, OwnAddresses},
    dns::EncryptedDns,
    files::{ConfigFiles, config_files, read_text_file},
    flags::AgentFlags,
    forward::ForwardSettings,
    own_addresses::{AddressRole, AddressSettings, AddressTemplate, TemplateMatch},
    secure::{SecureSettings, secure_settings},
    sources::{MergedConfig, ServiceFiles, SourceContent, load_services, merge},
    variables::AgentVariables,
};

/// Version of Usher, as shown to users and sent to other agents.
pub const VERSION: &str = env!("CARGO_PKG_VERSION");

/// Problem in a valid configuration that the user should know about.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Warning(pub String);

impl fmt::Display for Warning {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.write_str(&self.0)
    }
}

/// Reason why there is no valid configuration.
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum ConfigError {
    #[error("cannot read {path}: {source}")]
    Io { path: PathBuf, source: io::Error },
    /// A named file has no known extension, and `-config-format` is not set.
    #[error("cannot read {}: its name must end in .hcl or .json, unless -config-format is set", .0.display())]
    NoFormat(PathBuf),
    #[error("{path} is larger than {limit} bytes")]
    TooLarge {
        path: PathBuf,
        /// Maximum size in bytes.
        limit: u64,
    },
    #[error("{path} holds more than {limit} files")]
    TooManyFiles { path: PathBuf, limit: usize },
    #[error("failed to parse {source_name}: {problem}")]
    NotText { source_name: String, problem: TextDecodeError },
    /// A source has a syntax error, an unknown key or a value of the wrong type.
    #[error("failed to parse {place}: {problem}")]
    Parse {
        /// The source, with line and column if they are known.
        place: String,
        problem: String,
    },
    /// `-config-format` is neither `hcl` nor `json`.
    #[error("-config-format must be either 'hcl' or 'json'")]
    Format,
    #[error("{key}: {source}")]
    Address { key: &'static str, source: AddressError },
    /// The node name in the data directory cannot be read.
    #[error(transparent)]
    DataDir(#[from] usher_platform::datadir::DataDirError),
    /// Services or checks cannot be registered. Each entry has the source and the reason.
    #[error("{}", .0.join("; "))]
    Refused(Vec<String>),
    /// Settings ask for protection that is not built. Each entry has the setting and what stays open without it.
    #[error(
        "this configuration has unsupported security settings: {}. Without them the agent would accept more than \
         intended, so it does not start. Remove these settings, or accept the risk with run_unprotected = true",
        .0.join(", ")
    )]
    Unprotected(Vec<String>),
    /// Values conflict with each other or exceed their limits. The text names the key.
    #[error("{0}")]
    Invalid(String),
}

/// An error for a value that conflicts with others or exceeds its limits. The text names its key.
fn invalid(text: impl Into<String>) -> ConfigError {
    ConfigError::Invalid(text.into())
}

/// Owner and mode of unix sockets. `None` keeps the system's default.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct SocketPermissions {
    /// Permission bits.
    pub mode: Option<u32>,
    pub user: Option<u32>,
    pub group: Option<u32>,
}

/// The validated configuration, with the options for each part of an agent.
#[derive(Clone)]
pub struct Config {
    /// Development mode (`-dev`): state is kept in memory.
    pub dev: bool,
    /// Whether this server bootstraps a cluster alone (`bootstrap`, or `bootstrap_expect = 1`).
    pub bootstrap: bool,
    /// Whether no setting names the node. `false` after a reload.
    pub has_default_node_name: bool,
    /// Options of the agent: catalog, Raft, gossip, checks.
    pub agent: usher_cluster::agent::Options,
    pub dns: DnsSettings,
    pub forward: ForwardSettings,
    pub http: HttpSettings,
    /// TLS options of RPC between agents.
    pub tls: usher_net::tls::Options,
    pub log: logging::Options,
    /// Options of the audit log; `None` if it is disabled.
    pub audit: Option<usher_telemetry::audit::AuditOptions>,
    pub process: ProcessSettings,
    pub watches: Vec<ConfiguredWatch>,
    pub warnings: Vec<Warning>,
    /// Services and checks that are left out because they are invalid, with source and reason.
    pub refused_definitions: Vec<String>,
    /// Definitions by source. Empty after a reload.
    pub contents: Vec<SourceContent>,
    /// The merged settings by canonical name, without services and checks.
    values: Map<String, Value>,
    /// The host's interfaces, from which addresses were resolved.
    interfaces: Vec<address::HostInterface>,
    parse_join: JoinParser,
}

/// Settings of the DNS server.
#[derive(Clone, Debug)]
pub struct DnsSettings {
    pub policy: DnsPolicy,
    /// Port of plain DNS, if it is enabled.
    pub port: Option<u16>,
    /// Listen addresses of plain DNS.
    pub addrs: Vec<SocketAddr>,
    pub encrypted: EncryptedDns,
    pub backend: usher_dns::serve::DatagramBackend,
}

impl DnsSettings {
    /// Whether DNS listens anywhere.
    pub fn is_enabled(&self) -> bool {
        !self.addrs.is_empty() || self.encrypted.certificate.is_some()
    }
}

/// Settings of the HTTP API.
#[derive(Clone, Debug)]
pub struct HttpSettings {
    pub options: usher_http::Options,
    /// Port of plain HTTP, if it is enabled.
    pub port: Option<u16>,
    /// IP addresses in `client_addr`.
    pub client_addrs: Vec<IpAddr>,
    pub addrs: Vec<HttpListenAddr>,
    pub encrypted: HttpsSettings,
    /// Owner and mode of unix sockets.
    pub sockets: SocketPermissions,
    pub metrics: usher_telemetry::metrics::MetricsFilter,
}

/// Settings of the HTTP API over TLS.
#[derive(Clone, Debug)]
pub struct HttpsSettings {
    pub port: Option<u16>,
    pub addrs: Vec<HttpListenAddr>,
    pub tls: usher_net::tls::Options,
}

/// Settings of the agent's process.
#[derive(Clone, Debug)]
pub struct ProcessSettings {
    pub pid_file: Option<PathBuf>,
    /// Whether to reload the configuration when its files change.
    pub auto_reload: bool,
    /// Whether SIGTERM makes the agent leave the cluster.
    pub leave_on_terminate: bool,
    /// Whether SIGINT ends the agent without leaving the cluster.
    pub skip_leave_on_interrupt: bool,
    /// Time for which a leaving agent continues to answer.
    pub leave_drain: Duration,
}

/// Omits all fields, because some contain secrets.
impl fmt::Debug for Config {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.debug_struct("Config").finish_non_exhaustive()
    }
}

/// Loads the configuration that `flags` name. An agent can start with it. Invalid services, checks and zone files are
/// left out, so that they do not take the others along.
pub fn load(flags: &AgentFlags, parse_join: JoinParser) -> Result<Config, ConfigError> {
    build(merge(flags, &ConfigFiles::of(flags)?)?, flags, parse_join)
}

/// Validates merged settings as a whole.
pub fn build(merged: MergedConfig, flags: &AgentFlags, parse_join: JoinParser) -> Result<Config, ConfigError> {
    build::build(merged, flags, &usher_platform::net::interfaces(), parse_join)
}

/// Like [`load`], for files that need not be the whole configuration of an agent. If they have only services and checks,
/// as those for `usher services register`, these are validated for an agent with `-dev` that allows scripts, and an
/// invalid one is an error. So is an invalid zone file.
pub fn load_for_validation(flags: &AgentFlags, parse_join: JoinParser) -> Result<Config, ConfigError> {
    let files = ConfigFiles::of(flags)?;
    let merged = merge(flags, &files)?;
    let has_definitions = merged.contents.iter().any(|it| !it.services.is_empty() || !it.checks.is_empty());
    let has_settings = merged.contents.iter().any(|it| !it.settings.is_empty());
    if has_settings || (!has_definitions && merged.refused_definitions.is_empty()) {
        let config = build(merged, flags, parse_join)?;
        return dns::check_zones_loaded(&config.dns.policy.zones).map(|()| config);
    }
    if !merged.refused_definitions.is_empty() {
        return Err(ConfigError::Refused(merged.refused_definitions));
    }
    let mut flags = AgentFlags { dev: true, ..flags.clone() };
    flags.values.insert("enable_local_script_checks".to_owned(), true.into());
    build(merge(&flags, &files)?, &flags, parse_join)
}

/// Like [`load`], but an invalid service or check is an error. A running agent then keeps what it has.
fn load_strict(flags: &AgentFlags, parse_join: JoinParser) -> Result<Config, ConfigError> {
    let config = load(flags, parse_join)?;
    if config.refused_definitions.is_empty() {
        Ok(config)
    } else {
        Err(ConfigError::Refused(config.refused_definitions))
    }
}

/// Loads the configuration for a host with the interfaces `host`.
#[cfg(test)]
fn load_with_interfaces(flags: &AgentFlags, host: &[address::HostInterface]) -> Result<Config, ConfigError> {
    build::build(merge(flags, &ConfigFiles::of(flags)?)?, flags, host, tests::parse_entry)
}
