//! TLS configurations of ports and of connections. Files are read and checked as a whole, and replaced at run time.
//!
//! ```text
//!   Options ─► TlsConfig: files read, found consistent ─► TlsConfigurator: applies to new connections
//! ```
//!
//! The callers decide when files are read again. If that fails they keep the current configuration.

use std::{io, net::IpAddr, path::PathBuf, sync::Arc, time::SystemTime};

use arc_swap::{ArcSwap, ArcSwapOption};
use rustls::{
    ClientConfig, RootCertStore, ServerConfig, SupportedProtocolVersion,
    client::Resumption,
    pki_types::{CertificateDer, ServerName},
    server::{Acceptor, NoServerSessionStorage, WebPkiClientVerifier},
    sign::{CertifiedKey, SingleCertAndKey},
    version::{TLS12, TLS13},
};
use tokio::io::{AsyncRead, AsyncWrite};
use tokio_rustls::{LazyConfigAcceptor, server::TlsStream};

use super::{
    CertificateAuthorities, ServerVerifier, TlsError, TrustedRoots,
    certificate::CertificateFiles,
    certificate_signer::{CertificateSigner, SigningError},
    provider,
    validity::{DatedCertificate, ValidityPeriod, verified_path},
};

/// First byte of a TLS handshake.
pub const FIRST_BYTE: u8 = 0x16;

/// TLS settings for one kind of connections. `None` and empty values are not configured.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Options {
    pub identity: Option<CertificateFiles>,
    pub authorities: CertificateAuthorities,
    /// Whether callers must have a certificate of a trusted authority.
    pub verify_incoming: bool,
    pub verify_outgoing: bool,
    /// Whether a server's certificate must be for `server.<datacenter>.<domain>`.
    pub verify_server_hostname: bool,
    pub domain: String,
    /// An authority's key, to sign certificates for client agents that have none.
    pub signing_key: Option<PathBuf>,
    /// Whether certificates are signed only for agents with a token for their node.
    pub signing_requires_token: bool,
    /// Whether a server signs this agent's certificate.
    pub auto_encrypt: bool,
    /// Whether TLS 1.2 is disabled.
    pub only_tls13: bool,
    /// Application protocols (ALPN, RFC 7301). Clients without ALPN are accepted, too.
    pub protocols: &'static [&'static [u8]],
}

/// A configuration that was read from the files of [`Options`].
#[derive(Clone, Debug, Default)]
pub struct TlsConfig {
    options: Options,
    server: Option<Arc<ServerConfig>>,
    client: Option<Arc<ClientConfig>>,
    roots: Option<Arc<RootCertStore>>,
    authorities: Arc<[CertificateDer<'static>]>,
    signer: Option<Arc<CertificateSigner>>,
    dates: Vec<DatedCertificate>,
}

impl TlsConfig {
    /// Reads the files. Blocks.
    pub fn read(options: &Options) -> Result<Self, TlsError> {
        let identity = options.identity.as_ref().map(CertificateFiles::read).transpose()?.map(Arc::new);
        let authorities = options.authorities.read()?;
        let signer = options.signing_key.as_ref().map(|key| {
            let signing_error = |source| TlsError::Signing { path: key.display().to_string(), source };
            CertificateSigner::read(key, &authorities.certificates).map(Arc::new).map_err(signing_error)
        });
        let TrustedRoots { roots, certificates } = authorities;
        let chain = options.identity.as_ref().zip(identity.as_ref());
        let chain = chain.map(|(files, identity)| (files.certificate.as_path(), identity.cert.as_slice()));
        let dates = verified_path(chain, options.authorities.path().map(|path| (path, certificates.as_slice())));
        let signer = signer.transpose()?;
        let roots = Arc::new(roots);
        let client = match options.verify_outgoing {
            true => Some(Arc::new(between_agents(options, identity.clone(), roots.clone())?)),
            false => None,
        };
        let server = identity.map(|identity| server(options, identity, roots.clone())).transpose()?.map(Arc::new);
        let authorities = certificates.into();
        Ok(Self { options: options.clone(), server, client, roots: Some(roots), authorities, signer, dates })
    }

    /// For connections to servers that these authorities, in PEM, have signed for.
    pub fn trusting(authorities: &str, domain: &str) -> Result<Self, TlsError> {
        let domain = domain.to_owned();
        let options = Options { verify_outgoing: true, verify_server_hostname: true, domain, ..Options::default() };
        let TrustedRoots { roots, certificates } = TrustedRoots::parse(authorities)?;
        Self { options, roots: Some(Arc::new(roots)), authorities: certificates.into(), ..Self::default() }
            .with_identity(None)
    }

    /// The same with a certificate signed by a server, or with none, for outgoing connections.
    pub(crate) fn with_identity(&self, identity: Option<Arc<CertifiedKey>>) -> Result<Self, TlsError> {
        let roots = self.roots.clone().ok_or_else(|| TlsError::unusable("no CA certificate was found"))?;
        let client = between_agents(&self.options, identity, roots)?;
        Ok(Self { client: Some(Arc::new(client)), ..self.clone() })
    }

    /// The options it was made of.
    pub fn options(&self) -> &Options {
        &self.options
    }

    /// The certificates of the trusted authorities.
    pub fn authorities(&self) -> &[CertificateDer<'static>] {
        &self.authorities
    }

    /// The configuration for outgoing connections; `None` if they are not encrypted.
    pub fn client(&self) -> Option<&Arc<ClientConfig>> {
        self.client.as_ref()
    }

    /// Certificate of the authority with which this server signs those of client agents; `None` if it signs none.
    pub fn signing_authority(&self) -> Option<&CertificateDer<'static>> {
        self.signer.as_ref().map(|signer| &signer.authority)
    }

    /// Signs the certificate of the client agent at `caller`, which has these names.
    pub fn sign_certificate(&self, request: &[u8], caller: IpAddr, names: &[String]) -> Result<Vec<u8>, SigningError> {
        Ok(self.signer.as_ref().ok_or(SigningError::Disabled)?.sign(request, caller, names)?)
    }

    /// The name in the certificates of a datacenter's servers.
    pub fn server_name(&self, datacenter: &str) -> io::Result<ServerName<'static>> {
        let name = format!("server.{datacenter}.{}", self.options.domain);
        ServerName::try_from(name).map_err(|error| io::Error::new(io::ErrorKind::InvalidInput, error))
    }

    /// Performs the handshake with a client. `first` is the byte that was read already.
    pub async fn accept<S: AsyncRead + AsyncWrite + Unpin>(&self, first: u8, stream: S) -> io::Result<TlsStream<S>> {
        let no_certificate = || io::Error::other("there is no certificate for TLS");
        let config = self.server.clone().ok_or_else(no_certificate)?;
        let mut acceptor = Acceptor::default();
        acceptor.read_tls(&mut &[first][..])?;
        LazyConfigAcceptor::new(acceptor, stream).await?.into_stream(config).await
    }

    /// The dates of this agent's certificate and of its issuers. Without a certificate, those of its newest authority.
    pub fn dates(&self) -> &[DatedCertificate] {
        &self.dates
    }
}

/// The current TLS configuration of one kind of connections. Clones share it.
#[derive(Clone, Debug, Default)]
pub struct TlsConfigurator(Arc<ActiveTls>);

#[derive(Debug, Default)]
struct ActiveTls {
    config: ArcSwap<TlsConfig>,
    /// The certificate signed by a server.
    signed_identity: ArcSwapOption<CertifiedKey>,
}

impl TlsConfigurator {
    /// Applies a configuration to new connections.
    pub fn replace(&self, config: TlsConfig) {
        let signed_identity = self.0.signed_identity.load_full().filter(|_| config.options.auto_encrypt);
        // A signed certificate stays in use with the new configuration.
        let with_identity = signed_identity.and_then(|identity| {
            let kept = config.with_identity(Some(identity));
            kept.inspect_err(|error| tracing::warn!(target: "agent", %error, "Cannot store the signed certificate"))
                .ok()
        });
        self.0.config.store(Arc::new(with_identity.unwrap_or(config)));
    }

    /// Expiry of the certificate that a server has signed; `None` without one.
    pub fn signed_until(&self) -> Option<SystemTime> {
        Some(ValidityPeriod::of(self.0.signed_identity.load().as_ref()?.cert.first()?)?.end)
    }

    /// Uses a certificate signed by a server for new connections.
    pub fn set_signed_identity(&self, identity: Arc<CertifiedKey>) -> Result<(), TlsError> {
        let config = self.current().with_identity(Some(identity.clone()))?;
        self.0.signed_identity.store(Some(identity));
        self.0.config.store(Arc::new(config));
        Ok(())
    }

    /// The current configuration.
    pub fn current(&self) -> Arc<TlsConfig> {
        self.0.config.load_full()
    }

    /// Performs the handshake with a client. `first` is the byte that was read already.
    pub async fn accept<S>(&self, first: u8, stream: S) -> io::Result<TlsStream<S>>
    where
        S: AsyncRead + AsyncWrite + Unpin,
    {
        self.current().accept(first, stream).await
    }
}

static VERSIONS: [&SupportedProtocolVersion; 2] = [&TLS13, &TLS12];

fn versions(options: &Options) -> &'static [&'static SupportedProtocolVersion] {
    if options.only_tls13 { VERSIONS.split_at(1).0 } else { &VERSIONS }
}

/// Configuration for incoming connections.
fn server(options: &Options, identity: Arc<CertifiedKey>, roots: Arc<RootCertStore>) -> Result<ServerConfig, TlsError> {
    let builder = ServerConfig::builder_with_provider(provider()).with_protocol_versions(versions(options));
    let builder = builder.map_err(TlsError::unusable)?;
    let builder = if options.verify_incoming {
        let verifier = WebPkiClientVerifier::builder_with_provider(roots, provider());
        // Client agents without a certificate may connect, but only to request one.
        let verifier = if options.signing_key.is_some() { verifier.allow_unauthenticated() } else { verifier };
        builder.with_client_cert_verifier(verifier.build().map_err(TlsError::unusable)?)
    } else {
        builder.with_no_client_auth()
    };
    let mut config = builder.with_cert_resolver(Arc::new(SingleCertAndKey::from(identity)));
    config.alpn_protocols = options.protocols.iter().map(|protocol| protocol.to_vec()).collect();
    if options.verify_incoming {
        // A resumed session would not verify the client's certificate again.
        config.session_storage = Arc::new(NoServerSessionStorage {});
        config.send_tls13_tickets = 0;
    }
    Ok(config)
}

/// Configuration for outgoing connections between agents.
fn between_agents(
    options: &Options,
    identity: Option<Arc<CertifiedKey>>,
    roots: Arc<RootCertStore>,
) -> Result<ClientConfig, TlsError> {
    let verifier = ServerVerifier::new(roots, options.verify_server_hostname)?;
    with_versions(versions(options), verifier, identity)
}

/// Configuration for connections to a server. Sessions are never resumed: a resumed handshake does not verify the
/// certificate, which may have expired since.
pub fn client_config(verifier: ServerVerifier, identity: Option<&CertificateFiles>) -> Result<ClientConfig, TlsError> {
    with_versions(&VERSIONS, verifier, identity.map(CertificateFiles::read).transpose()?.map(Arc::new))
}

fn with_versions(
    versions: &[&'static SupportedProtocolVersion],
    verifier: ServerVerifier,
    identity: Option<Arc<CertifiedKey>>,
) -> Result<ClientConfig, TlsError> {
    let builder = ClientConfig::builder_with_provider(provider())
        .with_protocol_versions(versions)
        .map_err(TlsError::unusable)?
        .dangerous()
        .with_custom_certificate_verifier(Arc::new(verifier));
    let mut config = match identity {
        Some(identity) => builder.with_client_cert_resolver(Arc::new(SingleCertAndKey::from(identity))),
        None => builder.with_no_client_auth(),
    };
    config.resumption = Resumption::disabled();
    Ok(config)
}
