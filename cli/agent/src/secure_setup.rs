//! `usher agent -secure`: a secured agent without a configuration file. The first start creates what the agent needs
//! and keeps it in the data directory. Further agents of the cluster get the shared part from a join string.
//!
//! ```text
//!   first start ─► authority, certificate, keys, tokens ─┐
//!   USHER_JOIN, secure_join_file: string of a server ────┤
//!                                 ticket ─► a server ────┴─► DATA/secure/ ─► agent.json, a configuration file
//!                                                                └─► join-servers, join-clients: for further agents
//! ```
//!
//! The folder makes the agent a secured one: later starts need neither the flag nor the string.

use std::{
    fs, io,
    path::{Path, PathBuf},
};

use serde_json::{Value, json};
use usher_catalog::acl::Secret;
use usher_cluster::agent::ticket::{JoinReply, JoinTicket};
use usher_config::{self as config, MergedConfig, SecureSettings};
use usher_net::tls::issuing::{self, IssuedCertificate};
use uuid::Uuid;

use super::{
    join_strings::{self, JOIN, JoinBundle, JoinString, ServerSecrets},
    private_file, secret_renewal,
    secure_error::SecureError,
};

/// File with the secret of the host's token, in the folder of the other files.
const TOKEN_FILE: &str = "agent-token";
/// Port of the API over TLS.
const HTTPS: u16 = 8501;

/// Returns the additional configuration file of a secured agent, and creates it at the first start. An agent is secured if
/// `secure` says so, or if its data directory is that of a secured agent.
pub(crate) fn prepare(merged: &MergedConfig, dev: bool) -> Result<Option<PathBuf>, SecureError> {
    let settings = config::secure_settings(merged)?;
    // For development nothing of the data directory is used.
    if settings.secure != Some(true) && (dev || settings.data_dir.is_none()) {
        return Ok(None);
    }
    let file = settings.data_dir.as_ref().ok_or(SecureError::NoDataDir)?.join("secure/agent.json");
    let exists = file.try_exists().map_err(|source| SecureError::File { path: file.clone(), source })?;
    match settings.secure {
        Some(false) if exists => return Err(SecureError::IsSecured(file)),
        None | Some(false) if !exists => return Ok(None),
        _ => {}
    }
    match file.parent() {
        Some(folder) if exists => secret_renewal::resume(folder, (&settings.datacenter, &settings.domain))?,
        _ => create(&settings, &file)?,
    }
    Ok(Some(file))
}

/// Creates the files of a secured agent: those of a new cluster, or of one that the join string names.
fn create(settings: &SecureSettings, file: &Path) -> Result<(), SecureError> {
    let bundle = match join_string(settings)?.map(|given| join_strings::parse(&given)).transpose()? {
        Some(JoinString::Bundle(bundle)) => *bundle,
        Some(JoinString::Ticket(_)) if settings.server => return Err(SecureError::ClientJoinString),
        Some(JoinString::Ticket(ticket)) => redeem_ticket(&ticket, &settings.node_name, file)?,
        None if settings.server => create_cluster()?,
        None => return Err(SecureError::NoJoinString),
    };
    if settings.server && bundle.servers.is_none() {
        return Err(SecureError::ClientJoinString);
    }
    let names = settings.server.then_some((settings.datacenter.as_str(), settings.domain.as_str()));
    write_files(file, &bundle, names)
}

/// The join string, from the environment or from a file.
fn join_string(settings: &SecureSettings) -> Result<Option<String>, SecureError> {
    if let Some(given) = std::env::var(JOIN).ok().filter(|given| !given.trim().is_empty()) {
        return Ok(Some(given));
    }
    let Some(path) = &settings.join_file else { return Ok(None) };
    let read = |source| SecureError::File { path: path.clone(), source };
    fs::read_to_string(path).map(Some).map_err(read)
}

/// Exchanges a ticket at a server for what this host needs. The secret of its token is on disk before: should the answer
/// get lost, the next start asks with the same one.
fn redeem_ticket(ticket: &JoinTicket, node: &str, file: &Path) -> Result<JoinBundle, SecureError> {
    let folder = create_folder(file)?;
    let (ca_file, token_file) = (folder.join("ca.pem"), folder.join(TOKEN_FILE));
    write_private(&ca_file, &ticket.ca)?;
    let token = match fs::read_to_string(&token_file) {
        Ok(token) => token,
        Err(error) if error.kind() == io::ErrorKind::NotFound => {
            let token = Uuid::new_v4().to_string();
            write_private(&token_file, &token)?;
            token
        }
        Err(source) => return Err(SecureError::File { path: token_file, source }),
    };
    // A runtime without threads of its own: the environment is changed afterwards.
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build();
    let runtime = runtime.map_err(|source| SecureError::File { path: folder.clone(), source })?;
    let JoinReply { gossip_key, join, authority } =
        runtime.block_on(ticket.redeem(node, &Secret::new(token.trim()), &ca_file))?;
    // The keys of a former membership would take precedence over this one.
    let keyring = folder.with_file_name("serf").join("local.keyring");
    match fs::remove_file(&keyring) {
        Err(error) if error.kind() != io::ErrorKind::NotFound => {
            return Err(SecureError::File { path: keyring, source: error });
        }
        _ => {}
    }
    let agents = token.trim().to_owned();
    let ca = if authority.is_empty() { ticket.ca.clone() } else { authority };
    let place = Some((ticket.datacenter.clone(), ticket.domain.clone()));
    Ok(JoinBundle { join, encrypt: gossip_key, ca, agents, place, servers: None })
}

/// Removes the join string from the environment. Else every check and every handler of a watch would inherit it.
pub(crate) fn forget_join_string() {
    usher_platform::process::forget_variable(JOIN);
}

/// Creates the authority, keys and tokens of a new cluster.
fn create_cluster() -> Result<JoinBundle, SecureError> {
    let IssuedCertificate { certificate: ca, key: ca_key } = issuing::create_authority(issuing::DEFAULT_DAYS, &[])
        .map_err(|error| SecureError::Certificate(error.to_string()))?;
    let encrypt = usher_gossip::generate_key();
    let [management, agents] = [(); 2].map(|()| Uuid::new_v4().to_string());
    let servers = Some(ServerSecrets { ca_key, management });
    Ok(JoinBundle { join: Vec::new(), encrypt, ca, agents, place: None, servers })
}

/// Creates the folder of the configuration file, and returns its absolute path.
fn create_folder(file: &Path) -> Result<PathBuf, SecureError> {
    let folder = file.parent().unwrap_or(Path::new("."));
    let failed = |source| SecureError::File { path: folder.to_owned(), source };
    usher_platform::datadir::create_directory(folder).map_err(failed)?;
    fs::canonicalize(folder).map_err(failed)
}

/// Writes everything to the data directory, the configuration last. An agent that was interrupted before starts over.
fn write_files(file: &Path, bundle: &JoinBundle, server: Option<(&str, &str)>) -> Result<(), SecureError> {
    let folder = create_folder(file)?;
    let path = |name: &str| folder.join(name);
    write_private(&path("ca.pem"), &bundle.ca)?;
    let mut config = json!({
        "encrypt": bundle.encrypt,
        "ca_file": path("ca.pem"),
        "retry_join": bundle.join,
        "acl": {
            "enabled": true,
            "default_policy": "deny",
            "enable_token_persistence": true,
            "tokens": {"agent": bundle.agents, "dns": bundle.agents},
        },
        "tls": {"internal_rpc": {"verify_outgoing": true, "verify_server_hostname": true}},
    });
    if let Some((datacenter, domain)) = &bundle.place {
        merge(&mut config, json!({"datacenter": datacenter, "domain": domain}));
    }
    let role_config = match (server, &bundle.servers) {
        (Some((datacenter, domain)), Some(ServerSecrets { ca_key, management })) => {
            let IssuedCertificate { certificate, key } =
                issuing::create_server_certificate(&bundle.ca, ca_key, datacenter, domain)
                    .map_err(|error| SecureError::Certificate(error.to_string()))?;
            for (name, text) in
                [("ca-key.pem", ca_key), ("server.pem", &certificate), ("server-key.pem", &key), ("token", management)]
            {
                write_private(&path(name), text)?;
            }
            json!({
                "cert_file": path("server.pem"),
                "key_file": path("server-key.pem"),
                "ports": {"https": HTTPS},
                "auto_encrypt": {"allow_tls": true, "require_token": true, "ca_key_file": path("ca-key.pem")},
                "acl": {"tokens": {"initial_management": management, "initial_agents": bundle.agents}},
                "tls": {"internal_rpc": {"verify_incoming": true}},
            })
        }
        _ => json!({"auto_encrypt": {"tls": true}}),
    };
    merge(&mut config, role_config);
    write_private(file, &format!("{config:#}\n"))
}

fn write_private(path: &Path, text: &str) -> Result<(), SecureError> {
    private_file::write(path, text).map_err(|source| SecureError::File { path: path.to_owned(), source })
}

/// Merges `over` into `base`. Its values win.
fn merge(base: &mut Value, over: Value) {
    match (base, over) {
        (Value::Object(base), Value::Object(over)) => {
            over.into_iter().for_each(|(key, value)| merge(base.entry(key).or_insert(Value::Null), value));
        }
        (base, over) => *base = over,
    }
}

#[cfg(test)]
mod tests {
    use usher_config::{AgentFlags, ConfigFiles};

    use super::*;

    fn prepared(flags: &AgentFlags) -> Result<Option<PathBuf>, SecureError> {
        prepare(&config::merge(flags, &ConfigFiles::default())?, flags.dev)
    }

    fn flags(folder: &Path, server: bool) -> AgentFlags {
        let mut flags = AgentFlags::default();
        flags.values.insert("data_dir".to_owned(), folder.display().to_string().into());
        flags.values.insert("server".to_owned(), server.into());
        flags.values.insert("secure".to_owned(), true.into());
        flags
    }

    #[test]
    #[cfg(unix)]
    fn files_are_created_once_for_their_owner_alone() {
        use std::os::unix::fs::PermissionsExt as _;
        let folder = tempfile::tempdir().unwrap();
        prepared(&flags(folder.path(), true)).unwrap();
        let secure = folder.path().join("secure");
        let read = |name: &str| fs::read_to_string(secure.join(name)).unwrap();
        let before = ["agent.json", "token", "ca.pem", "server.pem"].map(read);
        assert_eq!(prepared(&flags(folder.path(), true)).unwrap(), Some(secure.join("agent.json")));
        assert_eq!(before, ["agent.json", "token", "ca.pem", "server.pem"].map(read));
        for entry in fs::read_dir(&secure).unwrap() {
            let mode = entry.unwrap().metadata().unwrap().permissions().mode();
            assert_eq!(mode & 0o077, 0, "nobody else reads it");
        }
    }

    #[test]
    fn errors_name_the_missing_part() {
        let folder = tempfile::tempdir().unwrap();
        let mut without_folder = AgentFlags::default();
        without_folder.values.insert("secure".to_owned(), true.into());
        assert!(matches!(prepared(&without_folder), Err(SecureError::NoDataDir)));
        assert!(matches!(prepared(&flags(folder.path(), false)), Err(SecureError::NoJoinString)));
    }

    #[test]
    fn the_folder_makes_the_agent_a_secured_one() {
        let folder = tempfile::tempdir().unwrap();
        let start = |secure: Option<bool>| {
            let mut flags = flags(folder.path(), true);
            flags.values.remove("secure");
            flags.values.extend(secure.map(|secure| ("secure".to_owned(), secure.into())));
            prepared(&flags).map(|file| file.is_some())
        };
        assert!(!start(None).unwrap() && !start(Some(false)).unwrap());
        assert!(start(Some(true)).unwrap() && start(None).unwrap());
        assert!(matches!(start(Some(false)), Err(SecureError::IsSecured(_))));
    }
}
