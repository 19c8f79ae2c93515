//! TLS clients for other programs' servers. Those with equal settings share a configuration.
//!
//! Files are read by the first connection that needs them, and again after a reload ([`reload_files`]). If that fails the
//! previous content stays in use.
//!
//! Sessions are never resumed: a resumed handshake does not verify the certificate, and a check has to notice that it
//! has expired.

use std::{
    fs, io,
    path::PathBuf,
    sync::{
        Arc, Weak,
        atomic::{AtomicU64, Ordering},
    },
    time::SystemTime,
};

use parking_lot::Mutex;
use rustls::{
    ClientConfig,
    pki_types::{InvalidDnsNameError, IpAddr, ServerName},
};
use tokio::{task::spawn_blocking, time::timeout_at};
use tokio_rustls::{TlsConnector, client::TlsStream};
use usher_platform::net::ClientTcpStream;

use super::TimeLimit;
use crate::{
    error_text,
    tls::{CertificateAuthorities, ServerVerifier, TlsError, TrustedRoots, certificate::CertificateFiles},
};

/// Application protocol (ALPN, RFC 7301).
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Alpn {
    Http1,
    Http2,
    /// Not negotiated.
    Any,
}

impl Alpn {
    fn id(self) -> &'static [u8] {
        match self {
            Self::Http1 => b"http/1.1",
            Self::Http2 => b"h2",
            Self::Any => b"",
        }
    }
}

/// TLS settings for the connections to one server.
pub struct TlsClient {
    config_key: TlsConfigKey,
    /// Name for SNI and verification instead of the host's.
    server_name: Option<ServerName<'static>>,
    cached: Mutex<Option<CachedConfig>>,
}

/// A configuration, and the value of [`FILES_GENERATION`] for which it was made.
#[derive(Clone)]
struct CachedConfig {
    generation: u64,
    config: Arc<ClientConfig>,
}

/// Number of reloads so far.
static FILES_GENERATION: AtomicU64 = AtomicU64::new(0);

/// Has the files read again at their next use.
pub fn reload_files() {
    FILES_GENERATION.fetch_add(1, Ordering::Relaxed);
}

/// Certificates of a client. Without configured authorities the system's are trusted.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct ClientTlsOptions {
    pub authorities: CertificateAuthorities,
    pub identity: Option<CertificateFiles>,
    /// Name to verify in servers' certificates where a check has none; empty for the host in its address.
    pub server_name: String,
}

/// The certificates on this host cannot be used, which says nothing about the server.
#[derive(Debug, thiserror::Error)]
#[error("{0}")]
pub struct TlsFilesError(String);

impl ClientTlsOptions {
    /// Checks that all files can be used. The error names the setting, the file and the reason. Blocks.
    pub fn check(&self) -> Result<(), TlsError> {
        if *self == Self::default() {
            return Ok(());
        }
        make(&TlsConfigKey { files: self.clone(), ..TlsConfigKey::new(Alpn::Http1) }).map(drop)
    }
}

/// Settings that determine a configuration.
#[derive(Clone, PartialEq, Eq)]
struct TlsConfigKey {
    files: ClientTlsOptions,
    /// Trusted authorities in PEM, instead of those in files.
    authorities: Box<str>,
    /// The client's certificate and key in PEM, instead of those in files.
    identity: Option<Box<(String, String)>>,
    skip_verify: bool,
    alpn: Alpn,
}

impl TlsConfigKey {
    fn new(alpn: Alpn) -> Self {
        Self {
            files: ClientTlsOptions::default(),
            authorities: Box::default(),
            identity: None,
            skip_verify: false,
            alpn,
        }
    }
}

/// No TLS connection was made.
#[derive(Debug, thiserror::Error)]
pub enum TlsClientError {
    #[error("{0}")]
    Config(#[from] TlsFilesError),
    #[error("tls: \"{0}\" is not a valid server name")]
    Name(String),
    #[error("tls: {}", error_text::handshake_error(.0))]
    Handshake(io::Error),
    #[error("tls: handshake timeout")]
    Timeout,
    #[error("tls: the server does not support {}", String::from_utf8_lossy(.0.id()))]
    Protocol(Alpn),
}

impl TlsClient {
    /// The files are read later, by [`TlsClient::config`].
    pub fn new(files: ClientTlsOptions, alpn: Alpn) -> Self {
        Self {
            config_key: TlsConfigKey { files, ..TlsConfigKey::new(alpn) },
            server_name: None,
            cached: Mutex::default(),
        }
    }

    pub fn skip_verify(mut self, skip_verify: bool) -> Self {
        self.config_key.skip_verify = skip_verify;
        self
    }

    /// Sends and verifies this name instead of the host's, unless it is empty.
    pub fn named(mut self, name: &str) -> Result<Self, InvalidDnsNameError> {
        self.server_name = (!name.is_empty()).then(|| ServerName::try_from(name.to_owned())).transpose()?;
        Ok(self)
    }

    /// Trusts these authorities, certificates in PEM; empty for the system's.
    pub fn trusting(mut self, authorities: &str) -> Self {
        self.config_key.authorities = authorities.into();
        self
    }

    /// Presents this certificate, unless it is empty. It and its key are in PEM.
    pub fn presenting(mut self, certificate: &str, key: &str) -> Self {
        self.config_key.identity =
            (!certificate.is_empty()).then(|| Box::new((certificate.to_owned(), key.to_owned())));
        self
    }

    /// The configured name, as the authority of a URI.
    pub fn server_name(&self) -> Option<String> {
        self.server_name.as_ref().map(|name| match name {
            ServerName::IpAddress(IpAddr::V6(_)) => format!("[{}]", name.to_str()),
            name => name.to_str().into_owned(),
        })
    }

    /// The configuration, made at first use and after each reload.
    pub async fn config(&self) -> Result<Arc<ClientConfig>, TlsFilesError> {
        let generation = FILES_GENERATION.load(Ordering::Relaxed);
        let previous = self.cached.lock().clone();
        if let Some(cached) = previous.as_ref().filter(|cached| cached.generation == generation) {
            return Ok(cached.config.clone());
        }
        let key = self.config_key.clone();
        let cached = spawn_blocking(move || shared(&key)).await.map_err(|error| TlsFilesError(error.to_string()))?;
        let config = match (cached, previous) {
            (Ok(config), _) => config,
            (Err(error), Some(previous)) => {
                tracing::warn!(
                    target: "agent.checks", %error,
                    "Cannot reload the certificates, keeping the current ones"
                );
                previous.config
            }
            (Err(error), None) => return Err(error),
        };
        *self.cached.lock() = Some(CachedConfig { generation, config: config.clone() });
        Ok(config)
    }

    /// Performs the handshake with `host` over a connection.
    pub async fn connect(
        &self,
        host: &str,
        stream: ClientTcpStream,
        limit: TimeLimit,
    ) -> Result<TlsStream<ClientTcpStream>, TlsClientError> {
        let config = self.config().await?;
        let name = match &self.server_name {
            Some(name) => name.clone(),
            None => ServerName::try_from(host.to_owned()).map_err(|_| TlsClientError::Name(host.to_owned()))?,
        };
        let handshake = TlsConnector::from(config).connect(name, stream);
        let stream = timeout_at(limit.deadline, handshake)
            .await
            .map_err(|_| TlsClientError::Timeout)?
            .map_err(TlsClientError::Handshake)?;
        // Servers without ALPN speak HTTP/1.1; HTTP/2 over TLS requires it (RFC 9113 section 3.2).
        if self.config_key.alpn == Alpn::Http2 && stream.get_ref().1.alpn_protocol() != Some(Alpn::Http2.id()) {
            return Err(TlsClientError::Protocol(Alpn::Http2));
        }
        Ok(stream)
    }
}

/// A configuration with its settings. It lives as long as a check uses it.
struct SharedConfig {
    key: TlsConfigKey,
    modified: CertificateTimes,
    config: Weak<ClientConfig>,
}

/// Modification times of the files: changed ones are read again.
type CertificateTimes = Vec<(PathBuf, Option<SystemTime>)>;

/// Configurations in use: one for each combination of settings, so a handful.
static CONFIGS: Mutex<Vec<SharedConfig>> = Mutex::new(Vec::new());

fn shared(key: &TlsConfigKey) -> Result<Arc<ClientConfig>, TlsFilesError> {
    let modified = modification_times(&key.files);
    let mut configs = CONFIGS.lock();
    configs.retain(|it| it.config.strong_count() > 0);
    let known = configs.iter().find(|it| it.key == *key && it.modified == modified);
    if let Some(config) = known.and_then(|it| it.config.upgrade()) {
        return Ok(config);
    }
    let config = Arc::new(make(key).map_err(|error| TlsFilesError(format!("TLS: {error}")))?);
    configs.push(SharedConfig { key: key.clone(), modified, config: Arc::downgrade(&config) });
    Ok(config)
}

fn modification_times(files: &ClientTlsOptions) -> CertificateTimes {
    let identity = files.identity.iter().flat_map(|files| [files.certificate.clone(), files.key.clone()]);
    let named = files.authorities.files().into_iter().chain(identity);
    let modified = |path: PathBuf| {
        let time = fs::metadata(&path).and_then(|metadata| metadata.modified()).ok();
        (path, time)
    };
    named.map(modified).collect()
}

fn make(key: &TlsConfigKey) -> Result<ClientConfig, TlsError> {
    let verifier = match (key.skip_verify, &*key.authorities) {
        (true, _) => ServerVerifier::accept_any(),
        (false, "") => ServerVerifier::new(key.files.authorities.read_or_system()?, true)?,
        (false, text) => ServerVerifier::new(Arc::new(TrustedRoots::parse(text)?.roots), true)?,
    };
    let mut config = crate::tls::client_config(verifier, key.files.identity.as_ref())?;
    if let Some((certificate, private_key)) = key.identity.as_deref() {
        let identity = crate::tls::certificate::parse(certificate, private_key)?;
        config.client_auth_cert_resolver = Arc::new(rustls::sign::SingleCertAndKey::from(identity));
    }
    config.alpn_protocols = Some(key.alpn.id().to_vec()).filter(|id| !id.is_empty()).into_iter().collect();
    Ok(config)
}
