//! Certificates of the agent. They are loaded at the start, at a reload and when their files change. The log warns
//! before they expire.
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

use jiff::Timestamp;
use parking_lot::Mutex;
use tokio::time::Instant;
use tokio_util::sync::CancellationToken;
use tracing::{error, info, warn};
use usher_config::Config;
use usher_dns::serve::TlsIdentity;
use usher_net::tls::{
    CertificateAuthorities, ClientVerifier, TlsConfig, TlsConfigurator,
    certificate::{CertificateFiles, ReloadableCertificate},
};
use usher_platform::{
    conditions::{ConditionKind, ConditionRegistry},
    supervisor, tasks,
};

use super::ReloadError;
use super::{AgentError, file_stamps::FileStamps};

/// Interval at which files are checked. A change counts once two checks in a row see the same files, because a
/// certificate and its key are seldom replaced at the same moment.
const POLL_INTERVAL: Duration = Duration::from_secs(5);
/// Time before its expiry at which a certificate causes warnings, and the time between them.
const WARN_BEFORE: Duration = Duration::from_secs(28 * DAY);
const WARN_EVERY: Duration = Duration::from_secs(DAY);
const DAY: u64 = 24 * 3600;

/// All certificates in use.
pub(crate) struct AgentCertificates {
    /// Certificate of encrypted DNS, if that is enabled.
    dns: Option<Arc<ReloadableCertificate>>,
    dns_clients: Arc<ClientVerifier>,
    pub(crate) https: TlsConfigurator,
    pub(crate) internal_rpc: TlsConfigurator,
    uses: Arc<Mutex<Vec<Arc<CertificateUse>>>>,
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
    warned: Option<Instant>,
}

/// Loaded files that are not active yet.
enum LoadedCertificate {
    Dns(ReloadableCertificate),
    DnsClients(ClientVerifier),
    Tls(Box<TlsConfig>),
}

impl LoadedCertificate {
    fn expires_at(&self) -> Option<SystemTime> {
        match self {
            Self::Dns(certificate) => certificate.expires_at(),
            Self::DnsClients(_) => None,
            Self::Tls(config) => config.ends(),
        }
    }
}

/// Certificates that are loaded for a configuration that is not in force yet.
pub(crate) struct PendingCertificates(Vec<(Arc<CertificateUse>, LoadedCertificate)>);

impl AgentCertificates {
    /// Loads the certificates of a starting agent. Blocks on the disk.
    pub(crate) fn load(config: &Config) -> Result<Self, AgentError> {
        let dns = match &config.dns.encrypted.certificate {
            Some(files) => Some(Arc::new(ReloadableCertificate::read(files)?)),
            None => None,
        };
        let https = TlsConfigurator::default();
        let between_agents = TlsConfigurator::default();
        let certificates =
            Self { dns, dns_clients: Arc::default(), https, internal_rpc: between_agents, uses: Arc::default() };
        let uses = certificates.uses_of(config);
        let prepared = prepare(&uses)?;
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
        let prepared = tokio::task::spawn_blocking(move || prepare(&uses)).await;
        Ok(prepared??)
    }

    /// Uses the certificates for new connections.
    pub(crate) fn activate(&self, prepared: PendingCertificates) {
        let mut uses = self.uses.lock();
        uses.clear();
        for (entry, fresh) in prepared.0 {
            entry.activate(fresh);
            uses.push(entry);
        }
    }

    /// Reloads changed files and reports expiry until `stop`.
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
                    report_expiry(&uses);
                    uses.iter().find_map(|entry| entry.fault())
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
    let certificates = AgentCertificates::load(config)?;
    let uses = certificates.uses.lock();
    let mut all: Vec<_> =
        uses.iter().filter_map(|used| Some((used.certificate_path().to_owned(), date(used.expires_at()?)))).collect();
    all.sort();
    all.dedup();
    Ok(all)
}

fn prepare(uses: &[Arc<CertificateUse>]) -> Result<PendingCertificates, AgentError> {
    let load = |entry: &Arc<CertificateUse>| Ok((Arc::clone(entry), entry.load()?));
    uses.iter().map(load).collect::<Result<Vec<_>, AgentError>>().map(PendingCertificates)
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
        let Some(ended) = fresh.expires_at().filter(|ends| *ends <= now) else { return Ok(()) };
        if self.expires_at().is_none_or(|ends| ends <= now) {
            return Ok(());
        }
        let certificate = self.certificate_path().display().to_string();
        Err(AgentError::ExpiredCertificate { certificate, ended: date(ended) })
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
        self.state.lock().warned = None;
    }

    /// Whether there is neither a file that could change nor a certificate that could expire.
    fn is_unused(&self) -> bool {
        let CertificateSource::Tls(options, _) = &self.files else { return false };
        let has_authorities = options.authorities.file.is_some() || options.authorities.directory.is_some();
        options.identity.is_none() && options.signing_key.is_none() && !has_authorities && self.expires_at().is_none()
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

    /// Describes changed files that cannot be used, or a certificate that has expired.
    fn fault(&self) -> Option<String> {
        let expired = self.expires_at().filter(|ends| *ends <= SystemTime::now());
        let expiry = expired.map(|ends| format!("{} expired on {}", self.certificate_path().display(), date(ends)));
        expiry.or_else(|| self.state.lock().reload_error.clone())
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

    fn expires_at(&self) -> Option<SystemTime> {
        match &self.files {
            CertificateSource::Dns(_, certificate) => certificate.expires_at(),
            CertificateSource::DnsClients(..) => None,
            CertificateSource::Tls(_, tls) => tls.current().ends(),
        }
    }
}

/// Sets the metric of the first expiry, and warns of each certificate that expires soon.
fn report_expiry(uses: &[Arc<CertificateUse>]) {
    let now = SystemTime::now();
    let left = |ends: SystemTime| ends.duration_since(now).unwrap_or_default();
    if let Some(first) = uses.iter().filter_map(|entry| entry.expires_at()).min() {
        metrics::gauge!("agent.tls.cert.expiry").set(left(first).as_secs() as f64);
    }
    let mut reported: Vec<&Path> = Vec::new();
    for entry in uses {
        let Some(ends) = entry.expires_at().filter(|ends| left(*ends) <= WARN_BEFORE) else { continue };
        let mut state = entry.state.lock();
        if state.warned.is_some_and(|warned| warned.elapsed() < WARN_EVERY) {
            continue;
        }
        state.warned = Some(Instant::now());
        // Several uses may share a file.
        if reported.contains(&entry.certificate_path()) {
            continue;
        }
        reported.push(entry.certificate_path());
        let certificate = entry.certificate_path().display();
        let date = date(ends);
        match left(ends).as_secs() / DAY {
            0 if ends <= now => {
                error!(target: "agent", %certificate, ends = date, "A certificate has expired, so clients reject it")
            }
            days => warn!(
                target: "agent", %certificate, ends = date, days,
                "A certificate expires soon: replace its file, and the agent reloads it"
            ),
        }
    }
}

fn date(time: SystemTime) -> String {
    Timestamp::try_from(time).map(|date| date.to_string()).unwrap_or_default()
}
