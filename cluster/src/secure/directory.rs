//! The directory `secure/` of a data directory. It makes the agent a secured one: `agent.json` in it is a configuration
//! file.
//!
//! ```text
//!   a server's new secrets ─► renewal.json ─► all other files ─► renewal.json is removed
//!                                  └─ a server that was interrupted writes them at its next start
//!   a host's new token ─► next-token ─► a server has it ─► agent.json ─► next-token is removed
//! ```
//!
//! All functions block.

use std::{
    collections::BTreeSet,
    fs, io,
    net::SocketAddr,
    path::{Path, PathBuf},
    time::SystemTime,
};

use serde_json::{Value, json};
use usher_catalog::{acl::Secret, rotation::ClusterSecrets};
use usher_net::tls::{
    issuing::{self, IssuedCertificate},
    renewal,
};
use usher_platform::datadir;
use uuid::Uuid;

use super::{
    authority_rules::identities,
    error::SecureError,
    join_string::{JoinBundle, JoinString, ServerSecrets},
};

const CONFIG: &str = "agent.json";
const CA: &str = "ca.pem";
const CA_KEY: &str = "ca-key.pem";
const CERTIFICATE: &str = "server.pem";
const KEY: &str = "server-key.pem";
const MANAGEMENT_TOKEN: &str = "token";
/// The secrets that a server is writing.
const JOURNAL: &str = "renewal.json";
/// The authorities in [`CA`] that are trusted only until a rotation ends.
const FORMER_CA: &str = "former-ca.pem";
/// Seed of the secret that a host has asked a server for, and asks for again if the response gets lost.
const NEXT_TOKEN: &str = "next-token";
/// Fingerprints of replaced tokens, one on each line.
const REPLACED_TOKENS: &str = "replaced-tokens";
/// Port of the API over TLS.
const HTTPS: u16 = 8501;
/// Former authorities whose agents still accept a server. Verifiers follow chains of up to six.
const MAX_CROSS_CERTIFICATES: usize = 4;
/// Addresses of present and former servers in the configuration.
const MAX_JOIN_ADDRESSES: usize = 16;

/// The directory of one agent.
#[derive(Clone, Debug)]
pub struct SecureDirectory {
    path: PathBuf,
    /// Datacenter and domain, which a server's certificate names.
    place: (String, String),
}

fn certificates(pem: &str) -> impl Iterator<Item = &str> {
    const END: &str = "-----END CERTIFICATE-----";
    pem.split_inclusive(END).filter(|part| part.ends_with(END)).map(str::trim_start)
}

fn to_file<'a>(certificates: impl IntoIterator<Item = &'a str>) -> String {
    certificates.into_iter().map(|certificate| format!("{certificate}\n")).collect()
}

/// The first start.
impl SecureDirectory {
    pub fn new(data_dir: &Path, datacenter: &str, domain: &str) -> Self {
        Self { path: data_dir.join("secure"), place: (datacenter.to_owned(), domain.to_owned()) }
    }

    pub fn path(&self) -> &Path {
        &self.path
    }

    pub fn config_file(&self) -> PathBuf {
        self.path.join(CONFIG)
    }

    /// Whether the agent is a secured one.
    pub fn exists(&self) -> Result<bool, SecureError> {
        self.config_file().try_exists().map_err(|source| self.error(CONFIG, source))
    }

    /// Whether a join string has another authority than this directory: that of another cluster, or of another rotation.
    pub fn is_foreign(&self, join_string: &str) -> Result<bool, SecureError> {
        let authority = match JoinString::parse(join_string) {
            Ok(JoinString::Bundle(bundle)) => bundle.ca,
            Ok(JoinString::Ticket(ticket)) => ticket.ca,
            // Its file may be overwritten after the first start.
            Err(_) => return Ok(false),
        };
        Ok(identities(&authority).is_disjoint(&identities(&self.read(CA)?)))
    }

    /// Writes the files of a new agent, the configuration last. An agent that was interrupted before starts over.
    pub fn create(&self, bundle: &JoinBundle, is_server: bool) -> Result<(), SecureError> {
        if is_server && bundle.servers.is_none() {
            return Err(SecureError::ClientJoinString);
        }
        self.write(CA, &bundle.ca)?;
        let absolute = fs::canonicalize(&self.path).map_err(|source| self.error("", source))?;
        let path = |name: &str| absolute.join(name);
        let mut config = json!({
            "encrypt": bundle.encrypt,
            "ca_file": path(CA),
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
        let role_config = match bundle.servers.as_ref().filter(|_| is_server) {
            Some(ServerSecrets { ca_key, management }) => {
                let IssuedCertificate { certificate, key } = self.issue_certificate(&bundle.ca, ca_key)?;
                self.write_server_files(ca_key, &(certificate + &bundle.cross_certificates), &key, management)?;
                json!({
                    "cert_file": path(CERTIFICATE),
                    "key_file": path(KEY),
                    "ports": {"https": HTTPS},
                    "auto_encrypt": {"allow_tls": true, "require_token": true, "ca_key_file": path(CA_KEY)},
                    "acl": {"tokens": {"initial_management": management, "initial_agents": bundle.agents}},
                    "tls": {"internal_rpc": {"verify_incoming": true}},
                })
            }
            None => json!({"auto_encrypt": {"tls": true}}),
        };
        merge(&mut config, role_config);
        self.write(CONFIG, &format!("{config:#}\n"))?;
        self.remove(NEXT_TOKEN)
    }

    /// Removes the gossip keys of a former membership, which would take precedence over a new one.
    pub(crate) fn forget_gossip_keys(&self) -> Result<(), SecureError> {
        self.remove("../serf/local.keyring")
    }

    /// Replaces the gossip key of the configuration, which an agent falls back on when members refuse its key ring.
    pub(crate) fn use_gossip_key(&self, key: &str) -> Result<(), SecureError> {
        let is_known = self.read_config()?.get("encrypt").and_then(Value::as_str) == Some(key);
        if is_known { Ok(()) } else { self.change_config(json!({"encrypt": key})) }
    }

    /// Adds the gossip addresses of the live `servers` to the configuration, if it has only those of others.
    pub(crate) fn follow_servers(&self, servers: &[String]) -> Result<(), SecureError> {
        let config = self.read_config()?;
        let known: Vec<&str> = join_addresses(&config).collect();
        let servers = servers.iter().map(String::as_str);
        if known.is_empty() || servers.clone().any(|server| known.contains(&server)) {
            return Ok(());
        }
        // The others may only be down. Besides, an agent with an entirely new list ignores its former peers.
        self.change_config(json!({"retry_join": Vec::from_iter(servers.chain(known).take(MAX_JOIN_ADDRESSES))}))
    }

    /// Writes a server's strings for further agents. `own` is its gossip address.
    pub(crate) fn write_join_strings(&self, own: SocketAddr, gossip_key: String) -> Result<(), SecureError> {
        let config = self.read_config()?;
        let own = own.to_string();
        let known = join_addresses(&config);
        let clients = JoinBundle {
            join: [own.as_str()].into_iter().chain(known.filter(|known| *known != own)).map(str::to_owned).collect(),
            encrypt: gossip_key,
            ca: self.read(CA)?,
            agents: token_in(&config, "agent").unwrap_or_default().reveal().to_owned(),
            cross_certificates: String::new(),
            place: None,
            servers: None,
        };
        let secrets = ServerSecrets { ca_key: self.read(CA_KEY)?, management: self.read(MANAGEMENT_TOKEN)? };
        let cross_certificates = to_file(certificates(&self.read(CERTIFICATE)?).skip(1));
        let servers = JoinBundle { servers: Some(secrets), cross_certificates, ..clients.clone() };
        [("join-servers", servers), ("join-clients", clients)]
            .into_iter()
            .try_for_each(|(name, bundle)| self.write(name, &JoinString::Bundle(Box::new(bundle)).to_text()))
    }
}

/// The rotation on a server.
impl SecureDirectory {
    /// Makes the secrets that follow this server's. Changes no file.
    pub(crate) fn make_secrets(&self) -> Result<ClusterSecrets, SecureError> {
        let former_ca = self.read(CA)?;
        let own_chain = self.read(CERTIFICATE)?;
        let (successor, cross_certificate) = issuing::create_successor(&former_ca, &self.read(CA_KEY)?)?;
        let lasts = |cross: &&str| issuing::first_certificate(cross).is_ok_and(|(_, it)| it.end > SystemTime::now());
        let chain = certificates(&cross_certificate).chain(certificates(&own_chain).skip(1).take_while(lasts));
        let config = self.read_config()?;
        let former = ["initial_management", "initial_agents"].map(|name| token_in(&config, name).unwrap_or_default());
        // A stored journal may be that of an interrupted rotation, whose former tokens are still valid.
        let left_over = self.read_journal()?.into_iter().flat_map(|secrets| secrets.former_tokens);
        let [management, agents] = [(); 2].map(|()| Secret::new(Uuid::new_v4().to_string()));
        Ok(ClusterSecrets {
            ca: successor.certificate,
            ca_key: Secret::new(successor.key),
            cross_certificate: to_file(chain.take(MAX_CROSS_CERTIFICATES)),
            former_ca,
            management,
            agents,
            former_tokens: former.into_iter().chain(left_over).collect(),
        })
    }

    /// Takes the secrets, and trusts the former authorities, too. Does nothing if that is done.
    pub(crate) fn use_secrets(&self, secrets: &ClusterSecrets) -> Result<(), SecureError> {
        if self.read_journal()?.is_some() || self.agent_token()? != secrets.agents {
            self.write_secrets(secrets)?;
        } else if self.read_optional(FORMER_CA)?.is_none() {
            // This server has joined since the rotation began.
            self.write(FORMER_CA, &secrets.former_ca)?;
        }
        self.remove(JOURNAL)
    }

    /// Completes the files of a server that was interrupted while it took new secrets.
    pub fn resume(&self) -> Result<(), SecureError> {
        let Some(secrets) = self.read_journal()? else { return Ok(()) };
        let is_of_released = self.read_optional(FORMER_CA)?.is_none();
        self.write_files_of(&secrets)?;
        if is_of_released { Ok(()) } else { self.remove(JOURNAL) }
    }

    /// Whether a rotation has begun here whose end is not in the files.
    pub(crate) fn trusts_former_authorities(&self) -> Result<bool, SecureError> {
        Ok(self.read_optional(FORMER_CA)?.is_some())
    }

    /// Ends the trust in the former authorities.
    pub(crate) fn finish_rotation(&self) -> Result<(), SecureError> {
        let all = self.read(CA)?;
        let former = identities(&self.read_optional(FORMER_CA)?.unwrap_or_default());
        // The first one signs. It is among the former ones if the rotation has not got further than to note them.
        let is_kept = |(position, it): &(usize, &str)| *position == 0 || identities(it).is_disjoint(&former);
        self.write(CA, &to_file(certificates(&all).enumerate().filter(is_kept).map(|(_, certificate)| certificate)))?;
        self.remove(FORMER_CA)
    }

    fn write_secrets(&self, secrets: &ClusterSecrets) -> Result<(), SecureError> {
        // Secrets that cannot be used do not get into the journal.
        self.issue_certificate(&secrets.ca, secrets.ca_key.reveal())?;
        let trusted = format!("{}{}", self.read(CA)?, secrets.former_ca);
        let former: BTreeSet<&str> = certificates(&trusted).filter(|it| *it != secrets.ca.trim()).collect();
        let secrets = ClusterSecrets { former_ca: to_file(former), ..secrets.clone() };
        self.write(FORMER_CA, &secrets.former_ca)?;
        self.write(JOURNAL, &json!(secrets).to_string())?;
        self.write_files_of(&secrets)
    }

    fn write_files_of(&self, secrets: &ClusterSecrets) -> Result<(), SecureError> {
        let ClusterSecrets { ca, ca_key, cross_certificate, former_ca, management, agents, former_tokens } = secrets;
        let IssuedCertificate { certificate, key } = self.issue_certificate(ca, ca_key.reveal())?;
        self.write(CA, &format!("{ca}{former_ca}"))?;
        self.write_server_files(ca_key.reveal(), &(certificate + cross_certificate), &key, management.reveal())?;
        self.add_replaced_tokens(former_tokens.iter().map(Secret::fingerprint))?;
        let tokens =
            json!({"initial_management": management, "initial_agents": agents, "agent": agents, "dns": agents});
        self.change_config(json!({"acl": {"tokens": tokens}}))
    }

    fn write_server_files(&self, ca_key: &str, chain: &str, key: &str, management: &str) -> Result<(), SecureError> {
        [(CA_KEY, ca_key), (CERTIFICATE, chain), (KEY, key), (MANAGEMENT_TOKEN, management)]
            .into_iter()
            .try_for_each(|(name, text)| self.write(name, text))
    }

    /// A certificate with a new key, and with the names of the current one.
    fn issue_certificate(&self, ca: &str, ca_key: &str) -> Result<IssuedCertificate, SecureError> {
        let (datacenter, domain) = &self.place;
        let IssuedCertificate { certificate, key } =
            issuing::create_server_certificate(ca, ca_key, datacenter, domain)?;
        let names = renewal::names_in(&self.read_optional(CERTIFICATE)?.unwrap_or_default());
        let named = renewal::renew_certificate((&certificate, &key), (ca, ca_key), &names, SystemTime::now())?;
        Ok(IssuedCertificate { certificate: named.unwrap_or(certificate), key })
    }

    fn read_journal(&self) -> Result<Option<ClusterSecrets>, SecureError> {
        let parse = |text: String| serde_json::from_str(&text).map_err(|error| self.error(JOURNAL, error.into()));
        self.read_optional(JOURNAL)?.map(parse).transpose()
    }
}

/// The renewal of certificates. Keys stay, so each step replaces a single file.
impl SecureDirectory {
    /// Renews a server's certificates if they are due, or lack one of its `names`. Returns whether a file has changed.
    pub(crate) fn renew_certificates(&self, names: &[String], now: SystemTime) -> Result<bool, SecureError> {
        let (ca, ca_key, chain) = (self.read(CA)?, self.read(CA_KEY)?, self.read(CERTIFICATE)?);
        // A rotation recognises its authority by the certificate.
        let is_rotating = self.trusts_former_authorities()?;
        let next_ca = if is_rotating { None } else { renewal::renew_authority(&ca, &ca_key, now)? };
        if let Some(next) = &next_ca {
            self.write(CA, &to_file(certificates(next).chain(certificates(&ca).skip(1))))?;
        }
        let next_own = renewal::renew_certificate((&chain, &self.read(KEY)?), (&ca, &ca_key), names, now)?;
        if let Some(next) = &next_own {
            // Cross certificates stay, since nobody can make them again if this clock is wrong.
            self.write(CERTIFICATE, &to_file(certificates(next).chain(certificates(&chain).skip(1))))?;
        }
        Ok(next_ca.is_some() || next_own.is_some())
    }

    /// Takes the certificate that a server has renewed for a host's authority.
    pub(crate) fn use_renewed_authority(&self, ca: &str) -> Result<(), SecureError> {
        self.write(CA, ca)
    }
}

/// The token of a host.
impl SecureDirectory {
    /// The secret of the token that it asks for with `proof`: the same one until [`Self::use_token`] or [`Self::create`].
    pub(crate) fn next_token(&self, proof: &Secret) -> Result<Secret, SecureError> {
        if let Some(token) = self.requested_token(proof)? {
            return Ok(token);
        }
        let seed = Uuid::new_v4().to_string();
        self.write(NEXT_TOKEN, &seed).map(|()| token_from(&seed, proof))
    }

    /// The token that a server may have made for `proof`, although the configuration lacks it.
    pub(crate) fn requested_token(&self, proof: &Secret) -> Result<Option<Secret>, SecureError> {
        Ok(self.read_optional(NEXT_TOKEN)?.map(|seed| token_from(&seed, proof)))
    }

    /// Takes a new token, and trusts this authority alone. `replaced` are fingerprints of tokens that have ended.
    pub(crate) fn use_token(
        &self,
        token: &Secret,
        ca: &str,
        servers: &[String],
        replaced: &[String],
    ) -> Result<(), SecureError> {
        let former = Some(self.agent_token()?).filter(|former| former != token).map(|former| former.fingerprint());
        self.add_replaced_tokens(replaced.iter().cloned().chain(former))?;
        self.write(CA, ca)?;
        self.change_config(json!({"retry_join": servers, "acl": {"tokens": {"agent": token, "dns": token}}}))?;
        self.remove(NEXT_TOKEN)
    }

    /// The certificates of the trusted authorities, in PEM.
    pub(crate) fn authorities(&self) -> Result<String, SecureError> {
        self.read(CA)
    }

    pub fn agent_token(&self) -> Result<Secret, SecureError> {
        Ok(token_in(&self.read_config()?, "agent").unwrap_or_default())
    }

    pub(crate) fn replaced_tokens(&self) -> Result<BTreeSet<String>, SecureError> {
        Ok(self.read_optional(REPLACED_TOKENS)?.unwrap_or_default().lines().map(str::to_owned).collect())
    }

    fn add_replaced_tokens(&self, fingerprints: impl Iterator<Item = String>) -> Result<(), SecureError> {
        let mut all = self.replaced_tokens()?;
        all.extend(fingerprints);
        self.write(REPLACED_TOKENS, &to_file(all.iter().map(String::as_str)))
    }
}

impl SecureDirectory {
    fn read_config(&self) -> Result<Value, SecureError> {
        serde_json::from_str(&self.read(CONFIG)?).map_err(|error| self.error(CONFIG, error.into()))
    }

    fn change_config(&self, changes: Value) -> Result<(), SecureError> {
        let mut config = self.read_config()?;
        merge(&mut config, changes);
        self.write(CONFIG, &format!("{config:#}\n"))
    }

    fn read(&self, name: &str) -> Result<String, SecureError> {
        fs::read_to_string(self.path.join(name)).map_err(|source| self.error(name, source))
    }

    fn read_optional(&self, name: &str) -> Result<Option<String>, SecureError> {
        match self.read(name) {
            Err(SecureError::File { source, .. }) if source.kind() == io::ErrorKind::NotFound => Ok(None),
            text => text.map(Some),
        }
    }

    /// Writes a file that only its owner can read, at once and durably.
    fn write(&self, name: &str, text: &str) -> Result<(), SecureError> {
        datadir::create_directory(&self.path).map_err(|source| self.error("", source))?;
        datadir::write_atomically(&self.path.join(name), text.as_bytes()).map_err(|source| self.error(name, source))
    }

    fn remove(&self, name: &str) -> Result<(), SecureError> {
        datadir::remove_durably(&self.path.join(name)).map_err(|source| self.error(name, source))
    }

    fn error(&self, name: &str, source: io::Error) -> SecureError {
        SecureError::File { path: self.path.join(name), source }
    }
}

/// Each proof gives another secret, so that a new ticket never brings back a token that was revoked.
fn token_from(seed: &str, proof: &Secret) -> Secret {
    let digest = Secret::new(format!("{seed} {}", proof.reveal())).digest();
    let bytes = digest.as_bytes().first_chunk().copied().unwrap_or_default();
    Secret::new(uuid::Builder::from_random_bytes(bytes).into_uuid().to_string())
}

fn join_addresses(config: &Value) -> impl Iterator<Item = &str> {
    config.get("retry_join").and_then(Value::as_array).into_iter().flatten().filter_map(Value::as_str)
}

fn token_in(config: &Value, name: &str) -> Option<Secret> {
    config.pointer(&format!("/acl/tokens/{name}")).and_then(Value::as_str).map(Secret::new)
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
    use std::assert_matches;

    use usher_platform::simulation::VolatileDisk;

    use super::*;

    fn of_server(data: &tempfile::TempDir) -> SecureDirectory {
        let directory = SecureDirectory::new(data.path(), "dc1", "consul");
        directory.create(&JoinBundle::for_new_cluster().unwrap(), true).unwrap();
        directory
    }

    #[test]
    fn the_former_authority_is_trusted_until_the_end() {
        let data = tempfile::tempdir().unwrap();
        let directory = of_server(&data);
        let read = |name| directory.read(name).unwrap();
        for round in 1..=6 {
            let (former_ca, former_token) = (read(CA), Secret::new(read(MANAGEMENT_TOKEN)));
            let secrets = directory.make_secrets().unwrap();
            assert_eq!(secrets.former_tokens, [former_token.clone(), directory.agent_token().unwrap()]);
            directory.use_secrets(&secrets).unwrap();
            assert_eq!(read(CA), format!("{}{former_ca}", secrets.ca));
            assert_eq!(read(MANAGEMENT_TOKEN), secrets.management.reveal());
            assert!(directory.replaced_tokens().unwrap().contains(&former_token.fingerprint()));
            let chain = read(CERTIFICATE);
            directory.use_secrets(&secrets).unwrap();
            directory.finish_rotation().unwrap();
            assert_eq!((read(CA), read(CERTIFICATE)), (secrets.ca, chain.clone()));
            assert_eq!(certificates(&chain).count(), 1 + round.min(MAX_CROSS_CERTIFICATES));
        }
    }

    #[test]
    fn a_rotation_keeps_the_names() {
        let data = tempfile::tempdir().unwrap();
        let directory = of_server(&data);
        let names = ["usher.example", "10.0.0.1"].map(String::from);
        assert!(directory.renew_certificates(&names, SystemTime::now()).unwrap());
        directory.use_secrets(&directory.make_secrets().unwrap()).unwrap();
        assert!(!directory.renew_certificates(&names, SystemTime::now()).unwrap());
    }

    fn in_years(years: u64) -> SystemTime {
        SystemTime::now() + std::time::Duration::from_secs(years * 365 * 86_400)
    }

    #[test]
    fn a_renewal_keeps_cross_certificates_and_the_authority_of_a_running_rotation() {
        let data = tempfile::tempdir().unwrap();
        let directory = of_server(&data);
        let secrets = directory.make_secrets().unwrap();
        directory.use_secrets(&secrets).unwrap();
        let renew = |years| {
            let has_changed = directory.renew_certificates(&[], in_years(years)).unwrap();
            (has_changed, certificates(&directory.read(CERTIFICATE).unwrap()).count())
        };
        assert_eq!(renew(6), (true, 2));
        assert!(directory.read(CA).unwrap().starts_with(&secrets.ca));
        directory.finish_rotation().unwrap();
        assert_eq!([1, 4, 4, 9, 9].map(renew), [(false, 2), (true, 2), (false, 2), (true, 2), (false, 2)]);
    }

    #[test]
    fn a_rotation_ends_the_trust_in_every_certificate_of_the_former_authority() {
        let data = tempfile::tempdir().unwrap();
        let directory = of_server(&data);
        let secrets = directory.make_secrets().unwrap();
        assert!(directory.renew_certificates(&[], in_years(3)).unwrap());
        directory.use_secrets(&secrets).unwrap();
        // A server that joins during the rotation gets all files but this one.
        directory.remove(FORMER_CA).unwrap();
        directory.use_secrets(&secrets).unwrap();
        directory.finish_rotation().unwrap();
        assert_eq!(directory.read(CA).unwrap(), secrets.ca);
    }

    #[test]
    fn an_interrupted_server_completes_its_files() {
        for is_of_released in [false, true] {
            let data = tempfile::tempdir().unwrap();
            let directory = of_server(&data);
            let secrets = directory.make_secrets().unwrap();
            if !is_of_released {
                directory.write(FORMER_CA, &secrets.former_ca).unwrap();
            }
            directory.write(JOURNAL, &json!(secrets).to_string()).unwrap();
            directory.write(CERTIFICATE, "").unwrap();
            directory.resume().unwrap();
            assert_eq!(certificates(&directory.read(CERTIFICATE).unwrap()).count(), 2);
            assert_eq!(directory.agent_token().unwrap(), secrets.agents);
            let next = directory.make_secrets().unwrap();
            assert_eq!(next.former_tokens.contains(&secrets.former_tokens[0]), is_of_released, "it is still valid");
        }
    }

    #[test]
    fn unusable_secrets_change_nothing() {
        let data = tempfile::tempdir().unwrap();
        let directory = of_server(&data);
        let refused = directory.use_secrets(&ClusterSecrets::default());
        assert_matches!(refused, Err(SecureError::Certificate(_)));
        assert!(directory.read_journal().unwrap().is_none() && !directory.trusts_former_authorities().unwrap());
    }

    fn on_disk(disk: &VolatileDisk) -> SecureDirectory {
        SecureDirectory::new(disk.path(), "dc1", "consul")
    }

    /// The secrets with which a server starts; none if it is not secured.
    fn secrets_at_start(directory: &SecureDirectory) -> Vec<String> {
        if !directory.exists().unwrap() {
            return Vec::new();
        }
        directory.resume().unwrap();
        assert!(directory.read(KEY).unwrap().contains("PRIVATE KEY"));
        let mut secrets = [CA, CA_KEY, MANAGEMENT_TOKEN].map(|name| directory.read(name).unwrap()).to_vec();
        secrets.push(directory.agent_token().unwrap().reveal().to_owned());
        // The server's own certificate is issued again.
        secrets.extend(certificates(&directory.read(CERTIFICATE).unwrap()).skip(1).map(str::to_owned));
        secrets.extend(directory.replaced_tokens().unwrap());
        secrets
    }

    #[test]
    #[cfg_attr(not(target_os = "linux"), ignore = "needs Linux, which reports the paths of synced files")]
    fn a_server_has_secrets_of_one_phase_after_a_power_loss() {
        let disk = VolatileDisk::empty();
        let directory = on_disk(&disk);
        let mut states = vec![Vec::new()];
        let mut acknowledge = |result: Result<(), SecureError>| {
            result.unwrap();
            disk.acknowledge();
            states.push(secrets_at_start(&directory));
        };
        acknowledge(directory.create(&JoinBundle::for_new_cluster().unwrap(), true));
        acknowledge(directory.use_secrets(&directory.make_secrets().unwrap()));
        acknowledge(directory.finish_rotation());
        for loss in disk.power_losses() {
            loss.assert_recovered(&secrets_at_start(&on_disk(&loss.disk)), &states);
        }
    }

    #[test]
    #[cfg_attr(not(target_os = "linux"), ignore = "needs Linux, which reports the paths of synced files")]
    fn a_host_keeps_the_token_that_it_has_asked_for_after_a_power_loss() {
        let disk = VolatileDisk::empty();
        let directory = on_disk(&disk);
        let bundle = JoinBundle::for_new_cluster().unwrap();
        directory.create(&bundle, false).unwrap();
        let old = directory.agent_token().unwrap();
        disk.settle();
        let new = directory.next_token(&old).unwrap();
        disk.acknowledge();
        directory.use_token(&new, &bundle.ca, &[], &[]).unwrap();
        disk.acknowledge();
        for loss in disk.power_losses() {
            let directory = on_disk(&loss.disk);
            let used = directory.agent_token().unwrap();
            let newest = directory.requested_token(&old).unwrap().unwrap_or_else(|| used.clone());
            loss.assert_recovered(&[&used, &newest], &[[&old, &old], [&old, &new], [&new, &new]]);
        }
    }

    #[test]
    #[cfg_attr(not(target_os = "linux"), ignore = "needs Linux, which reports the paths of synced files")]
    fn forgotten_gossip_keys_do_not_return_after_a_power_loss() {
        let disk = VolatileDisk::empty();
        fs::create_dir(disk.path().join("secure")).unwrap();
        fs::create_dir(disk.path().join("serf")).unwrap();
        fs::write(disk.path().join("serf/local.keyring"), "[]").unwrap();
        disk.settle();
        on_disk(&disk).forget_gossip_keys().unwrap();
        assert!(!disk.path().join("serf/local.keyring").exists());
        assert_eq!(disk.unsynced(), Vec::<String>::new());
    }
}
