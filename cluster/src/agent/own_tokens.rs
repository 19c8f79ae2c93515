//! The tokens that the agent itself uses. One that is set by the API takes the place of the configured one, also after a
//! restart, until the configured one changes.

use std::{
    collections::BTreeMap,
    fmt, io,
    path::{Path, PathBuf},
    sync::Arc,
};

use futures_util::future::BoxFuture;
use serde::{Deserialize, Serialize};
use usher_catalog::{acl::Secret, authz::AgentTokens};
use usher_platform::{
    blocking,
    datadir::{DataDirError, create_directory, data_dir_error, write_atomically},
};

use super::Agent;
use crate::context::NodeContext;

/// File that keeps the tokens set by the API. Consul's name.
const FILE: &str = "acl-tokens.json";

/// A token that the agent itself uses.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum AgentTokenKind {
    /// For requests without a token.
    Default,
    /// For the agent's own node.
    Agent,
    /// For operators who must reach the agent while no server is reachable.
    Recovery,
    /// For ACL replication from the primary datacenter.
    Replication,
    /// For DNS queries.
    Dns,
    ConfigFileRegistration,
}

impl AgentTokenKind {
    const ALL: [Self; 6] =
        [Self::Default, Self::Agent, Self::Recovery, Self::Replication, Self::Dns, Self::ConfigFileRegistration];

    fn of(self, tokens: &mut AgentTokens) -> &mut Secret {
        match self {
            Self::Default => &mut tokens.default,
            Self::Agent => &mut tokens.agent,
            Self::Recovery => &mut tokens.recovery,
            Self::Replication => &mut tokens.replication,
            Self::Dns => &mut tokens.dns,
            Self::ConfigFileRegistration => &mut tokens.config_file_registration,
        }
    }
}

/// Its key in `acl.tokens`, and in [`FILE`].
impl fmt::Display for AgentTokenKind {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.write_str(match self {
            Self::Default => "default",
            Self::Agent => "agent",
            Self::Recovery => "agent_recovery",
            Self::Replication => "replication",
            Self::Dns => "dns",
            Self::ConfigFileRegistration => "config_file_service_registration",
        })
    }
}

/// Content of [`FILE`]. Pure.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
struct StoredTokens {
    /// For each token, the fingerprint of the configured one whose place it takes. Consul and 0.7.0 write none.
    #[serde(default)]
    instead_of: BTreeMap<String, String>,
    #[serde(flatten)]
    secrets: BTreeMap<String, Secret>,
}

impl StoredTokens {
    fn set(&mut self, kind: AgentTokenKind, secret: Secret, configured: &Secret) {
        self.instead_of.insert(kind.to_string(), configured.fingerprint());
        self.secrets.insert(kind.to_string(), secret);
    }

    /// The tokens that count with this configuration. A rotation of a secured agent's own token is no change. Those without a
    /// fingerprint were in use only with an explicit `enable_token_persistence`.
    fn valid_with(&self, mut configured: AgentTokens, is_explicit: bool) -> Self {
        let mut valid = Self::default();
        for kind in AgentTokenKind::ALL {
            let key = kind.to_string();
            let of_consul = || self.secrets.get("agent_master").filter(|_| kind == AgentTokenKind::Recovery);
            let Some(secret) = self.secrets.get(&key).or_else(of_consul) else { continue };
            let now = kind.of(&mut configured).clone();
            let is_valid = match self.instead_of.get(&key) {
                Some(then) => *then == now.fingerprint() || configured.replaced.contains(then),
                None => is_explicit && !secret.is_empty(),
            };
            if is_valid {
                valid.set(kind, secret.clone(), &now);
            }
        }
        valid
    }
}

/// Changes the file, and returns its content.
fn update(path: &Path, change: impl FnOnce(&mut StoredTokens)) -> io::Result<StoredTokens> {
    let before = match std::fs::read(path) {
        Ok(bytes) => serde_json::from_slice(&bytes)?,
        Err(error) if error.kind() == io::ErrorKind::NotFound => StoredTokens::default(),
        Err(error) => return Err(error),
    };
    let mut stored = before.clone();
    change(&mut stored);
    if stored != before {
        path.parent().map_or(Ok(()), create_directory)?;
        write_atomically(path, &serde_json::to_vec_pretty(&stored)?)?;
    }
    Ok(stored)
}

/// `None` if tokens are not stored.
fn path_of(node: &NodeContext) -> Option<PathBuf> {
    let acl = &node.options.acl;
    let is_stored = acl.settings.enabled && acl.token_persistence != Some(false);
    acl.tokens_dir.as_ref().filter(|_| is_stored).map(|directory| directory.join(FILE))
}

/// Removes the stored tokens that this configuration ends, and returns the others.
async fn remove_outdated(node: &NodeContext, configured: &AgentTokens) -> Result<StoredTokens, DataDirError> {
    let Some(path) = path_of(node) else { return Ok(StoredTokens::default()) };
    let configured = AgentTokens { replaced: node.acl_resolver.agent_tokens().replaced.clone(), ..configured.clone() };
    let (file, is_explicit) = (path.clone(), node.options.acl.token_persistence == Some(true));
    let updated = blocking::run(move || update(&file, |stored| *stored = stored.valid_with(configured, is_explicit)));
    updated.await.flatten().map_err(|error| data_dir_error(&path, error.to_string()))
}

/// Uses the tokens that were set before this start.
pub(super) async fn recall(node: &NodeContext) -> Result<(), DataDirError> {
    let stored = remove_outdated(node, &node.options.acl.agent_tokens).await?;
    node.acl_resolver.update_agent_tokens(|tokens| {
        for kind in AgentTokenKind::ALL {
            stored.secrets.get(&kind.to_string()).inspect(|secret| kind.of(tokens).clone_from(secret));
        }
    });
    Ok(())
}

/// The tokens of the configuration that is in force. Its lock is held while the file changes.
pub(super) type ConfiguredTokens = Arc<tokio::sync::Mutex<AgentTokens>>;

/// An agent token took effect, but could not be written to disk.
#[derive(Debug, thiserror::Error)]
#[error("the token is in use, but cannot be stored in {path}: {source}")]
pub struct TokenNotPersisted {
    path: PathBuf,
    source: io::Error,
}

impl Agent {
    /// Replaces one of the agent's own tokens.
    pub fn set_agent_token(
        &self,
        kind: AgentTokenKind,
        secret: Secret,
    ) -> BoxFuture<'_, Result<(), TokenNotPersisted>> {
        Box::pin(async move {
            let node = &self.inner.node;
            let mut configured = self.inner.configured_tokens.clone().lock_owned().await;
            node.acl_resolver.update_agent_tokens(|tokens| kind.of(tokens).clone_from(&secret));
            self.inner.local.request_full_sync();
            let Some(path) = path_of(node) else { return Ok(()) };
            let file = path.clone();
            let stored = blocking::run(move || update(&file, |it| it.set(kind, secret, kind.of(&mut configured))));
            stored.await.flatten().map(drop).map_err(|source| TokenNotPersisted { path, source })
        })
    }

    /// Uses those tokens of a reloaded configuration that have changed.
    pub fn reload_agent_tokens(&self, next: AgentTokens) -> BoxFuture<'_, ()> {
        Box::pin(async move {
            let node = &self.inner.node;
            let mut configured = self.inner.configured_tokens.lock().await;
            if *configured == next {
                return;
            }
            if let Err(error) = remove_outdated(node, &next).await {
                tracing::warn!(target: "agent", %error, "Outdated tokens stay on disk until the next start");
            }
            node.acl_resolver.reload_agent_tokens(&configured, &next);
            *configured = next;
            self.inner.local.request_full_sync();
        })
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;
    use usher_platform::simulation::VolatileDisk;

    use super::*;

    #[test]
    fn a_stored_token_counts_until_the_configured_one_changes() {
        let mut stored = StoredTokens::default();
        stored.set(AgentTokenKind::Dns, "set".into(), &"first".into());
        let configured =
            |token: &str| AgentTokens { dns: token.into(), agent: "other".into(), ..AgentTokens::default() };
        assert_eq!(stored.valid_with(configured("first"), false), stored);
        assert_eq!(stored.valid_with(configured("second"), true), StoredTokens::default());
        let rotated = AgentTokens { replaced: [Secret::new("first").fingerprint()].into(), ..configured("second") };
        assert_eq!(stored.valid_with(rotated, false).valid_with(configured("second"), false).secrets, stored.secrets);
    }

    #[test]
    fn a_file_without_fingerprints_counts_as_it_did() {
        let stored: StoredTokens = serde_json::from_value(json!({"agent_master": "a", "default": ""})).unwrap();
        let secrets = |is_explicit| json!(stored.valid_with(AgentTokens::default(), is_explicit).secrets);
        assert_eq!([secrets(true), secrets(false)], [json!({"agent_recovery": "a"}), json!({})]);
    }

    #[test]
    #[cfg_attr(not(target_os = "linux"), ignore = "needs Linux, which reports the paths of synced files")]
    fn a_persisted_token_survives_a_power_loss() {
        let path = |disk: &VolatileDisk| disk.path().join("new/acl-tokens.json");
        let disk = VolatileDisk::empty();
        let states = ["", "first", "second"].map(Secret::new);
        for secret in &states[1..] {
            update(&path(&disk), |it| it.set(AgentTokenKind::Agent, secret.clone(), &Secret::default())).unwrap();
            disk.acknowledge();
        }
        let read =
            |disk: &VolatileDisk| update(&path(disk), |_| ()).unwrap().secrets.remove("agent").unwrap_or_default();
        disk.power_losses().for_each(|loss| loss.assert_recovered(&read(&loss.disk), &states));
    }
}
