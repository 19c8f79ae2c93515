//! Certificates of the agent. They are loaded at the start, at a reload and when their files change.
//!
//! ```text
//!   configuration ─► CertificateUse: purpose, files ─► load ─► activate for new connections
//!                                                       └─► error: logged, the current certificate stays
//! ```

use std::{
    path::{Path, PathBuf},
    sync::Arc,
    time::{Duration, SystemTime},
};

use parking_lot::Mutex;
use tokio_util::sync::CancellationToken;
use tracing::{error, info};
use usher_cluster::agent::{ApiNameLister, CertificateLister};
use usher_config::{Config, HttpListenAddr};
use usher_dns::serve::TlsIdentity;
use usher_model::api::format_time;
use usher_net::tls::{
    CertificateAuthorities, ClientVerifier, DatedCertificate, TlsConfig, TlsConfigurator,
    certificate::{CertificateFiles, ReloadableCertificate},
};
use usher_platform::{
    conditions::{ConditionKind, ConditionRegistry},
    supervisor, tasks,
};

use super::{AgentError, ReloadError, file_stamps::FileStamps};

/// Interval at which files are checked. A change counts once two checks in a row see the same files, because a
/// certificate and its key are seldom replaced at the same moment.
const POLL_INTERVAL: Duration = Duration::from_secs(5);

/// All certificates in use.
pub(crate) struct AgentCertificates {
    /// Certificate of encrypted DNS, if that is enabled.
    dns: Option<Arc<ReloadableCertificate>>,
    dns_clients: Arc<ClientVerifier>,
    pub(crate) https: TlsConfigurator,
    pub(crate) internal_rpc: TlsConfigurator,
    uses: Arc<Mutex<Vec<Arc<CertificateUse>>>>,
    /// The names that the certificate of a secured server needs.
    api_names: Arc<Mutex<Vec<String>>>,
}

/// One use of certificate files, with the state of their reloads.
struct CertificateUse {
    files: CertificateSource,
    state: Mutex<ReloadState>,
}

enum CertificateSource {
    Dns(CertificateFiles, Arc<ReloadableCertificate>),
    DnsClients(CertificateAuthorities, Arc<ClientVerifier>),
    Tls(usher_net::tls::Options, TlsConfigurator),
}

#[derive(Default)]
struct ReloadState {
    /// The reason why the changed files are not in use.
    reload_error: Option<String>,
    /// Stamps of the files when they were last loaded.
    read: FileStamps,
    /// Stamps of the files at the last check.
    seen: FileStamps,
}

/// Loaded files that are not active yet.
enum LoadedCertificate {
    Dns(ReloadableCertificate),
    DnsClients(ClientVerifier),
    Tls(Box<TlsConfig>),
}

impl LoadedCertificate {
    fn dates(&self, path: &Path) -> Vec<DatedCertificate> {
        match self {
            Self::Dns(certificate) => certificate.dates(path),
            Self::DnsClients(_) => Vec::new(),
            Self::Tls(config) => config.dates().to_vec(),
        }
    }
}

/// Certificates that are loaded for a configuration that is not in force yet.
pub(crate) struct PendingCertificates {
    loaded: Vec<(Arc<CertificateUse>, LoadedCertificate)>,
    api_names: Vec<String>,
}

impl AgentCertificates {
    /// Loads the certificates of a starting agent. Blocks on the disk.
    pub(crate) fn load(config: &Config) -> Result<Self, AgentError> {
        let dns = match &config.dns.encrypted.certificate {
            Some(files) => Some(Arc::new(ReloadableCertificate::read(files)?)),
            None => None,
        };
        let https = TlsConfigurator::default();
        let between_agents = TlsConfigurator::default();
        let certificates = Self {
            dns,
            dns_clients: Arc::default(),
            https,
            internal_rpc: between_agents,
            uses: Arc::default(),
            api_names: Arc::default(),
        };
        let uses = certificates.uses_of(config);
        let prepared = prepare(&uses, api_names(config))?;
        certificates.activate(prepared);
        Ok(certificates)
    }

    /// Certificate and client verifier of encrypted DNS, if that is enabled.
    pub(crate) fn dns_identity(&self) -> Option<TlsIdentity> {
        let certificate = self.dns.clone()?;
        Some(TlsIdentity { certificate, client_verifier: self.dns_clients.clone() })
    }

    fn uses_of(&self, config: &Config) -> Vec<Arc<CertificateUse>> {
        let dns = config.dns.encrypted.certificate.clone().zip(self.dns.clone());
        let dns = dns.map(|(files, certificate)| CertificateSource::Dns(files, certificate));
        let authorities = config.dns.encrypted.authorities.clone();
        let dns_clients = dns.as_ref().map(|_| CertificateSource::DnsClients(authorities, self.dns_clients.clone()));
        let https = &config.http.encrypted;
        let https = https.port.map(|_| CertificateSource::Tls(https.tls.clone(), self.https.clone()));
        let between_agents = CertificateSource::Tls(config.tls.clone(), self.internal_rpc.clone());
        let uses = [dns, dns_clients, https, Some(between_agents)].into_iter().flatten();
        uses.map(|files| Arc::new(CertificateUse { files, state: Mutex::default() })).collect()
    }

    /// Loads the certificates of a configuration that will replace the current one.
    pub(crate) async fn prepare(&self, config: &Config) -> Result<PendingCertificates, ReloadError> {
        let uses = self.uses_of(config);
        let api_names = api_names(config);
        let prepared = tokio::task::spawn_blocking(move || prepare(&uses, api_names)).await;
        Ok(prepared??)
    }

    /// Uses the certificates for new connections.
    pub(crate) fn activate(&self, prepared: PendingCertificates) {
        *self.api_names.lock() = prepared.api_names;
        let mut uses = self.uses.lock();
        uses.clear();
        for (entry, fresh) in prepared.loaded {
            entry.activate(fresh);
            uses.push(entry);
        }
    }

    /// Lists the certificates that are in use whenever it is called.
    pub(crate) fn lister(&self) -> CertificateLister {
        let uses = Arc::clone(&self.uses);
        Arc::new(move || {
            let mut uses = uses.lock().clone();
            // Encrypted DNS knows no authorities, so it counts cross certificates. Another use of its file knows better.
            let of_tls = uses.iter().filter(|entry| matches!(entry.files, CertificateSource::Tls(..)));
            let tls_files: Vec<PathBuf> = of_tls.map(|entry| entry.certificate_path().to_owned()).collect();
            uses.retain(
                |it| !matches!(&it.files, CertificateSource::Dns(files, _) if tls_files.contains(&files.certificate)),
            );
            uses.iter().flat_map(|entry| entry.dates()).collect()
        })
    }

    pub(crate) fn api_name_lister(&self) -> ApiNameLister {
        let names = Arc::clone(&self.api_names);
        Arc::new(move || names.lock().clone())
    }

    /// Reloads changed files until `stop`.
    pub(crate) fn watch_files(&self, conditions: ConditionRegistry, stop: CancellationToken) {
        let state = (Arc::clone(&self.uses), conditions, stop);
        tasks::spawn(supervisor::restarting("certificate-files", state, |(uses, conditions, stop)| async move {
            let mut ticks = tokio::time::interval(POLL_INTERVAL);
            while stop.run_until_cancelled(ticks.tick()).await.is_some() {
                let uses = uses.lock().clone();
                if uses.iter().all(|entry| entry.is_unused()) {
                    conditions.clear(ConditionKind::CertificateInvalid, "");
                    continue;
                }
                let check = tokio::task::spawn_blocking(move || {
                    uses.iter().for_each(|entry| entry.reload_if_changed());
                    uses.iter().find_map(|entry| entry.state.lock().reload_error.clone())
                });
                match check.await {
                    Ok(fault) => conditions.set(ConditionKind::CertificateInvalid, "", fault),
                    Err(error) => error!(target: "agent", %error, "Checking the certificates failed"),
                }
            }
        }));
    }
}

/// Loads the certificates as an agent would at its start. Returns each with its end.
pub(crate) fn list(config: &Config) -> Result<Vec<(PathBuf, String)>, AgentError> {
    config.agent.health.probe.tls.check().map_err(AgentError::Certificates)?;
    let list_certificates = AgentCertificates::load(config)?.lister();
    let mut all: Vec<_> = list_certificates().into_iter().map(|it| (it.path, format_time(it.validity.end))).collect();
    all.sort();
    all.dedup();
    Ok(all)
}

fn prepare(uses: &[Arc<CertificateUse>], api_names: Vec<String>) -> Result<PendingCertificates, AgentError> {
    let load = |entry: &Arc<CertificateUse>| Ok((Arc::clone(entry), entry.load()?));
    Ok(PendingCertificates { loaded: uses.iter().map(load).collect::<Result<_, AgentError>>()?, api_names })
}

/// The names and addresses by which clients reach a server's HTTPS API.
fn api_names(config: &Config) -> Vec<String> {
    let (agent, dns) = (&config.agent, &config.dns.policy);
    let mut names = vec![agent.node_name.clone(), agent.advertise.to_string(), agent.advertise_wan.to_string()];
    for domain in [&dns.domain, &dns.alt_domain].into_iter().filter(|domain| !domain.is_empty()) {
        for name in ["consul.service".to_owned(), format!("{}.node", agent.node_name)] {
            names.extend([format!("{name}.{domain}"), format!("{name}.{}.{domain}", agent.datacenter)]);
        }
    }
    names.extend(config.http.encrypted.addrs.iter().filter_map(|listen| match listen {
        HttpListenAddr::Tcp(address) if !address.ip().is_unspecified() => Some(address.ip().to_string()),
        _ => None,
    }));
    names.extend_from_slice(&config.http.options.host_names);
    names
}

impl CertificateUse {
    fn load(&self) -> Result<LoadedCertificate, AgentError> {
        // Stamped before loading, so that a change in between causes another reload.
        self.state.lock().read = self.stamp();
        let loaded = match &self.files {
            CertificateSource::Dns(files, _) => LoadedCertificate::Dns(ReloadableCertificate::read(files)?),
            CertificateSource::DnsClients(authorities, _) => {
                LoadedCertificate::DnsClients(ClientVerifier::read(authorities)?)
            }
            CertificateSource::Tls(options, _) => LoadedCertificate::Tls(Box::new(TlsConfig::read(options)?)),
        };
        self.check_not_overtaken(&loaded)?;
        Ok(loaded)
    }

    /// Refuses an expired certificate in place of one that is still valid.
    fn check_not_overtaken(&self, fresh: &LoadedCertificate) -> Result<(), AgentError> {
        let now = SystemTime::now();
        // Agents accept an expired CA.
        let has_expired = |it: &DatedCertificate| it.path == self.certificate_path() && it.validity.end <= now;
        let find_expired = |dates: Vec<DatedCertificate>| dates.into_iter().find(has_expired);
        let Some(expired) = find_expired(fresh.dates(self.certificate_path())) else { return Ok(()) };
        let current = self.dates();
        if current.is_empty() || find_expired(current).is_some() {
            return Ok(());
        }
        let certificate = expired.path.display().to_string();
        Err(AgentError::ExpiredCertificate { certificate, ended: format_time(expired.validity.end) })
    }

    fn activate(&self, fresh: LoadedCertificate) {
        self.state.lock().reload_error = None;
        match (&self.files, fresh) {
            (CertificateSource::Dns(_, certificate), LoadedCertificate::Dns(fresh)) => certificate.replace(&fresh),
            (CertificateSource::DnsClients(_, verifier), LoadedCertificate::DnsClients(fresh)) => {
                verifier.replace(&fresh)
            }
            (CertificateSource::Tls(_, tls), LoadedCertificate::Tls(ready)) => tls.replace(*ready),
            // `load` returns the variant that belongs to the source, so no other pair occurs.
            (CertificateSource::Dns(..) | CertificateSource::DnsClients(..) | CertificateSource::Tls(..), _) => {}
        }
    }

    /// Whether there is no file that could change.
    fn is_unused(&self) -> bool {
        let CertificateSource::Tls(options, _) = &self.files else { return false };
        let has_authorities = options.authorities.file.is_some() || options.authorities.directory.is_some();
        options.identity.is_none() && options.signing_key.is_none() && !has_authorities
    }

    /// Reloads the files if they have changed, or could not be loaded: their stamps do not show their permissions.
    fn reload_if_changed(&self) {
        let now = self.stamp();
        {
            let mut state = self.state.lock();
            let settled = now == std::mem::replace(&mut state.seen, now.clone());
            if !settled || (now == state.read && state.reload_error.is_none()) {
                return;
            }
        }
        match self.load() {
            Ok(fresh) => {
                self.activate(fresh);
                let certificate = self.certificate_path().display();
                info!(target: "agent", %certificate, "Reloaded changed certificates");
            }
            Err(error) => {
                let text = error.to_string();
                if self.state.lock().reload_error.replace(text.clone()) != Some(text) {
                    error!(target: "agent", %error, "The changed certificates are invalid, keeping the current ones");
                }
            }
        }
    }

    fn stamp(&self) -> FileStamps {
        FileStamps::read(self.paths())
    }

    fn paths(&self) -> Vec<PathBuf> {
        let options = match &self.files {
            CertificateSource::Dns(files, _) => return vec![files.certificate.clone(), files.key.clone()],
            CertificateSource::DnsClients(authorities, _) => return authorities.files(),
            CertificateSource::Tls(options, _) => options,
        };
        let own = options.identity.iter().flat_map(|files| [files.certificate.clone(), files.key.clone()]);
        own.chain(options.signing_key.clone()).chain(options.authorities.files()).collect()
    }

    fn certificate_path(&self) -> &Path {
        match &self.files {
            CertificateSource::Dns(files, _) => &files.certificate,
            CertificateSource::DnsClients(authorities, _) => authorities.file.as_deref().unwrap_or(Path::new("")),
            CertificateSource::Tls(options, _) => {
                options.identity.as_ref().map_or(Path::new(""), |files| &files.certificate)
            }
        }
    }

    fn dates(&self) -> Vec<DatedCertificate> {
        match &self.files {
            CertificateSource::Dns(files, certificate) => certificate.dates(&files.certificate),
            CertificateSource::DnsClients(..) => Vec::new(),
            CertificateSource::Tls(_, tls) => tls.current().dates().to_vec(),
        }
    }
}
