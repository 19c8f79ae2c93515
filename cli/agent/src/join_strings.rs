//! The strings with which further agents join a secured cluster, and the files that hold them.
//!
//! A string has what agents share: addresses to join, the gossip key, the authority. That for servers also has the
//! secrets with which a server can do everything.

use std::{
    fs, io,
    net::SocketAddr,
    path::{Path, PathBuf},
    time::Duration,
};

use base64::{Engine as _, prelude::BASE64_URL_SAFE_NO_PAD};
use serde::{Deserialize, Serialize};
use serde_json::Value;
use tokio_util::sync::CancellationToken;
use tracing::{error, info};
use usher_cluster::agent::ticket::JoinTicket;
use usher_config::Config;

use super::{file_stamps::FileStamps, private_file};

/// Environment variable with the join string. A command line would be visible to every user of the host.
pub(crate) const JOIN: &str = "USHER_JOIN";
/// Interval at which the key ring's file is checked.
const POLL_INTERVAL: Duration = Duration::from_secs(5);

/// Reason why a join string cannot be read or written.
#[derive(Debug, thiserror::Error)]
pub(crate) enum JoinStringError {
    #[error(
        "invalid join string ({JOIN}, secure_join_file): copy the whole output of `usher secure ticket`, or for a \
         server the whole content of secure/join-servers"
    )]
    Invalid,
    /// A file cannot be read or written.
    #[error("{path}: {source}")]
    File { path: PathBuf, source: io::Error },
}

/// Join string of an agent.
#[derive(Clone, Deserialize)]
#[serde(untagged)]
pub(crate) enum JoinString {
    /// The string of `join-servers` or `join-clients`.
    Bundle(Box<JoinBundle>),
    Ticket(Box<JoinTicket>),
}

/// Settings and secrets that the agents of a cluster share.
#[derive(Clone, Serialize, Deserialize)]
pub(crate) struct JoinBundle {
    /// Agents to join.
    pub(crate) join: Vec<String>,
    /// The gossip key.
    pub(crate) encrypt: String,
    pub(crate) ca: String,
    /// Secret of the token for agents.
    pub(crate) agents: String,
    /// Datacenter and domain; `None` for those of the agent's own configuration.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) place: Option<(String, String)>,
    /// Secrets for servers only.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) servers: Option<ServerSecrets>,
}

#[derive(Clone, Serialize, Deserialize)]
pub(crate) struct ServerSecrets {
    pub(crate) ca_key: String,
    /// Secret of the token that may do everything.
    pub(crate) management: String,
}

/// Parses a join string. Line breaks in it do not count.
pub(crate) fn parse(given: &str) -> Result<JoinString, JoinStringError> {
    let text: String = given.split_whitespace().collect();
    let bytes = BASE64_URL_SAFE_NO_PAD.decode(text).map_err(|_| JoinStringError::Invalid)?;
    serde_json::from_slice(&bytes).map_err(|_| JoinStringError::Invalid)
}

/// Writes the join strings for further agents and returns lines that explain them. Client agents have no join string.
pub(crate) fn write(config: &Config) -> Result<Vec<String>, JoinStringError> {
    let Some(data_dir) = config.agent.data_dir.as_ref().filter(|_| config.agent.server) else {
        return Ok(Vec::new());
    };
    let folder = data_dir.join("secure");
    let read = |name: &str| {
        let path = folder.join(name);
        fs::read_to_string(&path).map_err(|source| JoinStringError::File { path, source })
    };
    let saved: Value = serde_json::from_str(&read("agent.json")?).map_err(|_| JoinStringError::Invalid)?;
    let text = |pointer: &str| saved.pointer(pointer).and_then(Value::as_str).unwrap_or_default().to_owned();
    let own_address = SocketAddr::new(config.agent.advertise, config.agent.serf_lan_port).to_string();
    let known = saved.get("retry_join").and_then(Value::as_array).into_iter().flatten().filter_map(Value::as_str);
    let servers = JoinBundle {
        join: [own_address.as_str()]
            .into_iter()
            .chain(known.filter(|known| *known != own_address))
            .map(str::to_owned)
            .collect(),
        encrypt: gossip_key(config).unwrap_or_else(|| text("/encrypt")),
        ca: read("ca.pem")?,
        agents: text("/acl/tokens/agent"),
        place: None,
        servers: Some(ServerSecrets { ca_key: read("ca-key.pem")?, management: read("token")? }),
    };
    let clients = JoinBundle { servers: None, ..servers.clone() };
    for (name, bundle) in [("join-servers", &servers), ("join-clients", &clients)] {
        let json = serde_json::to_vec(bundle).map_err(|_| JoinStringError::Invalid)?;
        let path = folder.join(name);
        private_file::write(&path, &BASE64_URL_SAFE_NO_PAD.encode(json))
            .map_err(|source| JoinStringError::File { path, source })?;
    }
    let folder = folder.display();
    Ok(vec![
        "==> This agent is secured. To add a server, or a client agent with a ticket:".to_owned(),
        format!("    {JOIN}=$(cat {folder}/join-servers) usher agent -secure -server -data-dir=…"),
        format!("    {JOIN}=$(usher secure ticket) usher agent -secure -data-dir=…"),
        format!("    To use the first token: export USHER_HTTP_TOKEN=$(cat {folder}/token)"),
    ])
}

/// Writes the join strings again whenever the gossip key has changed, until `stop`.
pub(crate) async fn keep_current(config: Config, stop: CancellationToken) {
    let Some(keyring) = keyring_file(&config) else { return };
    let mut written = None;
    let mut ticks = tokio::time::interval(POLL_INTERVAL);
    while stop.run_until_cancelled(ticks.tick()).await.is_some() {
        let (config, keyring, before) = (config.clone(), keyring.clone(), written.clone());
        let update = tokio::task::spawn_blocking(move || {
            let now = Some(FileStamps::read([keyring]));
            if now != before {
                write(&config)?;
            }
            Ok::<_, JoinStringError>(now)
        });
        match update.await {
            Ok(Ok(now)) => {
                if written.is_some() && now != written {
                    info!(target: "agent", "Updated the gossip key in the join strings");
                }
                written = now;
            }
            Ok(Err(error)) => error!(target: "agent", %error, "Cannot write the join strings"),
            Err(error) => error!(target: "agent", %error, "Cannot write the join strings"),
        }
    }
}

fn keyring_file(config: &Config) -> Option<PathBuf> {
    let data_dir = config.agent.data_dir.as_ref().filter(|_| !config.agent.disable_keyring_file)?;
    Some(data_dir.join("serf/local.keyring"))
}

/// The primary key of the key ring, which replaces the configured one. `None` before the ring exists.
fn gossip_key(config: &Config) -> Option<String> {
    first_key(&keyring_file(config)?)
}

fn first_key(keyring: &Path) -> Option<String> {
    let keys: Vec<String> = serde_json::from_slice(&fs::read(keyring).ok()?).ok()?;
    keys.into_iter().next()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn what_is_no_join_string_is_refused() {
        for broken in ["", "x", "e30"] {
            assert!(matches!(parse(broken), Err(JoinStringError::Invalid)), "{broken}");
        }
    }

    #[test]
    fn line_breaks_do_not_count() {
        let bundle = JoinBundle {
            join: vec!["10.0.0.1:8301".into()],
            encrypt: "key".into(),
            ca: "ca".into(),
            agents: "token".into(),
            place: None,
            servers: None,
        };
        let mut text = BASE64_URL_SAFE_NO_PAD.encode(serde_json::to_vec(&bundle).unwrap());
        text.insert_str(20, "\r\n");
        let JoinString::Bundle(parsed) = parse(&format!(" {text}\n")).unwrap() else { panic!("it is no ticket") };
        assert_eq!(parsed.join, bundle.join);
    }
}
