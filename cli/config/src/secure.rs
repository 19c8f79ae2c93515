//! The settings that decide whether an agent is secured, and with which files. They are needed before the others are
//! validated, because a secured agent has one more configuration file.

use std::path::PathBuf;

use usher_cluster::agent::{PoolOptions, RetryJoinOptions};
use usher_net::JoinParser;

use super::{ConfigError, MergedConfig, cluster::add_join_entries, identity, sources};

/// Settings from all sources, as far as they matter for securing an agent.
#[derive(Clone)]
pub struct SecureSettings {
    /// `secure`. `None` if it is not set.
    pub secure: Option<bool>,
    /// `data_dir`. `None` if it is not set.
    pub data_dir: Option<PathBuf>,
    /// `secure_join_file`. `None` if it is not set.
    pub join_file: Option<PathBuf>,
    /// `node_name`. `None` if it is not set.
    pub configured_node_name: Option<String>,
    has_configured_id: bool,
    pub server: bool,
    pub datacenter: String,
    /// Domain that DNS answers for, without dots around it.
    pub domain: String,
    /// The agents to join in the datacenter.
    pub retry_join: RetryJoinOptions,
}

impl SecureSettings {
    /// The name with which the agent would start at present.
    pub fn node_name(&self) -> Result<String, ConfigError> {
        let configured = self.configured_node_name.as_deref().unwrap_or_default();
        identity::node_name(configured, self.data_dir.as_deref(), self.has_configured_id, &mut Vec::new())
    }
}

/// Finds these settings among all.
pub fn secure_settings(merged: &MergedConfig, parse_join: JoinParser) -> Result<SecureSettings, ConfigError> {
    let settings = sources::parse_settings(&merged.value)?;
    let path = |text: &String| (!text.is_empty()).then(|| PathBuf::from(text));
    let mut retry_join = PoolOptions::default().retry_join;
    add_join_entries(
        &mut retry_join,
        "retry_join",
        [&settings.start_join, &settings.retry_join],
        parse_join,
        &mut Vec::new(),
    )?;
    Ok(SecureSettings {
        retry_join,
        secure: settings.secure,
        data_dir: path(&settings.data_dir),
        join_file: path(&settings.secure_join_file),
        configured_node_name: Some(settings.node_name.trim().to_owned()).filter(|name| !name.is_empty()),
        has_configured_id: !settings.node_id.is_empty(),
        server: settings.server,
        datacenter: identity::datacenter(&settings.datacenter)?,
        domain: settings.domain.trim_matches('.').to_lowercase(),
    })
}
