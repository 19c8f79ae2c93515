//! Replaces the secrets in `secure/` while the agent runs: those of a server in steps, between which the former and the
//! new ones are valid.
//!
//! ```text
//!   Make ─► new secrets ─► Use ─► renewal.json ─► all other files ─► Finish: ca.pem has the new authority alone
//!                                      └─ a server that was interrupted writes them at its next start
//! ```

use std::{fs, io, path::Path};

use serde_json::Value;
use usher_api::{ClusterSecrets, SecretsStep};
use usher_catalog::acl::Secret;
use usher_net::tls::issuing::{self, IssuedCertificate};
use uuid::Uuid;

use super::{private_file, secure_error::SecureError};

/// The secrets of an unfinished renewal.
const RENEWAL_FILE: &str = "renewal.json";
const CERTIFICATE_END: &str = "-----END CERTIFICATE-----\n";

/// Takes a step in the folder `secure/` of an agent in this datacenter and domain.
pub(crate) fn take_step(
    folder: &Path,
    place: (&str, &str),
    step: SecretsStep,
) -> Result<Option<ClusterSecrets>, SecureError> {
    if !folder.join("agent.json").exists() {
        return Err(SecureError::NotSecured);
    }
    match step {
        SecretsStep::Read => return read_unfinished(folder),
        SecretsStep::Make => return make(folder).map(Some),
        SecretsStep::Use(secrets) => {
            if read_unfinished(folder)?.as_ref() != Some(&*secrets) {
                use_secrets(folder, place, &secrets)?;
            }
        }
        SecretsStep::Finish => {
            for name in ["ca.pem", "server.pem"] {
                let text = read(folder, name)?;
                let first = text.split_inclusive(CERTIFICATE_END).next().unwrap_or_default();
                write(folder, name, first)?;
            }
            remove_unfinished(folder)?;
        }
        SecretsStep::UseToken { token, ca } => {
            change_tokens(folder, &[("agent", &token), ("dns", &token)])?;
            // It comes last: others see by it that this agent is ready.
            write(folder, "ca.pem", &ca)?;
        }
    }
    Ok(None)
}

/// Writes the files of a renewal in which this server was interrupted.
pub(crate) fn resume(folder: &Path, place: (&str, &str)) -> Result<(), SecureError> {
    read_unfinished(folder)?.map_or(Ok(()), |secrets| use_secrets(folder, place, &secrets))
}

fn make(folder: &Path) -> Result<ClusterSecrets, SecureError> {
    let former_ca = read(folder, "ca.pem")?;
    let successor = issuing::create_successor(&former_ca, &read(folder, "ca-key.pem")?);
    let (successor, cross_certificate) = successor.map_err(|error| SecureError::Certificate(error.to_string()))?;
    let config = read_config(folder)?;
    let former = |name: &str| config.pointer(&format!("/acl/tokens/{name}")).and_then(Value::as_str).map(Secret::new);
    let [management, agents] = [(); 2].map(|()| Secret::new(Uuid::new_v4().to_string()));
    Ok(ClusterSecrets {
        ca: successor.certificate,
        ca_key: Secret::new(successor.key),
        cross_certificate,
        former_ca,
        management,
        agents,
        former_tokens: ["initial_management", "initial_agents"].into_iter().filter_map(former).collect(),
    })
}

fn use_secrets(folder: &Path, (datacenter, domain): (&str, &str), secrets: &ClusterSecrets) -> Result<(), SecureError> {
    let ClusterSecrets { ca, ca_key, cross_certificate, former_ca, management, agents, .. } = secrets;
    let IssuedCertificate { certificate, key } =
        issuing::create_server_certificate(ca, ca_key.reveal(), datacenter, domain)
            .map_err(|error| SecureError::Certificate(error.to_string()))?;
    let renewal = serde_json::to_string(secrets).map_err(|error| file_error(folder, RENEWAL_FILE, error.into()))?;
    for (name, text) in [
        (RENEWAL_FILE, &renewal),
        ("ca.pem", &format!("{ca}{former_ca}")),
        ("ca-key.pem", &ca_key.reveal().to_owned()),
        ("server.pem", &format!("{certificate}{cross_certificate}")),
        ("server-key.pem", &key),
        ("token", &management.reveal().to_owned()),
    ] {
        write(folder, name, text)?;
    }
    let tokens = [("initial_management", management), ("initial_agents", agents), ("agent", agents), ("dns", agents)];
    change_tokens(folder, &tokens)
}

fn change_tokens(folder: &Path, tokens: &[(&str, &Secret)]) -> Result<(), SecureError> {
    let mut config = read_config(folder)?;
    for (name, secret) in tokens {
        if let Some(token) = config.pointer_mut(&format!("/acl/tokens/{name}")) {
            *token = secret.reveal().into();
        }
    }
    write(folder, "agent.json", &format!("{config:#}\n"))
}

fn read_config(folder: &Path) -> Result<Value, SecureError> {
    let text = read(folder, "agent.json")?;
    serde_json::from_str(&text).map_err(|error| file_error(folder, "agent.json", error.into()))
}

fn read_unfinished(folder: &Path) -> Result<Option<ClusterSecrets>, SecureError> {
    let text = match fs::read_to_string(folder.join(RENEWAL_FILE)) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(None),
        text => text.map_err(|source| file_error(folder, RENEWAL_FILE, source))?,
    };
    serde_json::from_str(&text).map(Some).map_err(|error| file_error(folder, RENEWAL_FILE, error.into()))
}

fn remove_unfinished(folder: &Path) -> Result<(), SecureError> {
    match fs::remove_file(folder.join(RENEWAL_FILE)) {
        // This server joined after the renewal began.
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(()),
        removed => removed.map_err(|source| file_error(folder, RENEWAL_FILE, source)),
    }
}

fn read(folder: &Path, name: &str) -> Result<String, SecureError> {
    fs::read_to_string(folder.join(name)).map_err(|source| file_error(folder, name, source))
}

fn write(folder: &Path, name: &str, text: &str) -> Result<(), SecureError> {
    private_file::write(&folder.join(name), text).map_err(|source| file_error(folder, name, source))
}

fn file_error(folder: &Path, name: &str, source: io::Error) -> SecureError {
    SecureError::File { path: folder.join(name), source }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    const PLACE: (&str, &str) = ("dc1", "consul");

    /// The folder of a server.
    fn folder() -> tempfile::TempDir {
        let folder = tempfile::tempdir().unwrap();
        let IssuedCertificate { certificate: ca, key } = issuing::create_authority(issuing::DEFAULT_DAYS, &[]).unwrap();
        let tokens = json!({"initial_management": "m", "initial_agents": "a", "agent": "a", "dns": "a"});
        let config = json!({"encrypt": "k", "acl": {"tokens": tokens}}).to_string();
        for (name, text) in [("ca.pem", ca), ("ca-key.pem", key), ("agent.json", config)] {
            fs::write(folder.path().join(name), text).unwrap();
        }
        folder
    }

    #[test]
    fn the_former_authority_is_trusted_until_the_end() {
        let folder = folder();
        let folder = folder.path();
        let read = |name: &str| fs::read_to_string(folder.join(name)).unwrap();
        let former_ca = read("ca.pem");
        let secrets = take_step(folder, PLACE, SecretsStep::Make).unwrap().unwrap();
        assert_eq!(secrets.former_tokens, ["m".into(), "a".into()]);
        assert_eq!(take_step(folder, PLACE, SecretsStep::Read).unwrap(), None, "nothing is in use yet");
        take_step(folder, PLACE, SecretsStep::Use(Box::new(secrets.clone()))).unwrap();
        assert_eq!(read("ca.pem"), format!("{}{former_ca}", secrets.ca));
        assert_eq!(read("token"), secrets.management.reveal());
        let config: Value = serde_json::from_str(&read("agent.json")).unwrap();
        assert_eq!(config.pointer("/acl/tokens/dns").unwrap(), secrets.agents.reveal());
        assert_eq!(take_step(folder, PLACE, SecretsStep::Read).unwrap(), Some(secrets.clone()));

        fs::write(folder.join("server.pem"), "").unwrap();
        resume(folder, PLACE).unwrap();
        assert_eq!(read("server.pem").matches(CERTIFICATE_END).count(), 2, "it was interrupted");
        take_step(folder, PLACE, SecretsStep::Finish).unwrap();
        assert_eq!(read("ca.pem"), secrets.ca);
        assert_eq!(take_step(folder, PLACE, SecretsStep::Read).unwrap(), None);
    }

    #[test]
    fn other_agents_are_left_alone() {
        let folder = tempfile::tempdir().unwrap();
        let refused = take_step(folder.path(), PLACE, SecretsStep::Make);
        assert!(matches!(refused, Err(SecureError::NotSecured)), "{refused:?}");
        fs::write(folder.path().join("agent.json"), "{}").unwrap();
        let refused = take_step(folder.path(), PLACE, SecretsStep::Use(Box::default()));
        assert!(matches!(refused, Err(SecureError::Certificate(_))), "{refused:?}");
        assert!(resume(folder.path(), PLACE).is_ok(), "unusable secrets are not kept");
    }
}
