//! Connections between agents, with or without TLS, and what a caller may do.
//!
//! ```text
//!   caller:  verify_outgoing? ─► TLS, with its certificate     first byte ─► 0x16: TLS
//!            otherwise plain                                              └► 1 to 4: plain, unless verify_incoming
//! ```
//!
//! Ports accept both, so certificates can be rolled out agent by agent. The data on a connection is not interpreted
//! here.

use std::{
    io,
    net::{IpAddr, SocketAddr},
    pin::Pin,
    sync::Arc,
    task::{Context, Poll},
    time::{Duration, SystemTime},
};

use parking_lot::Mutex;
use rustls::{
    AlertDescription,
    client::verify_server_name,
    pki_types::{CertificateDer, ServerName},
    server::ParsedCertificate,
};
use tokio::{
    io::{AsyncRead, AsyncReadExt as _, AsyncWrite, ReadBuf},
    sync::Notify,
    time::Instant,
};
use tokio_rustls::{TlsConnector, TlsStream};
use usher_platform::{net::TcpStream, optional_call::TCP_NODELAY};
use uuid::Uuid;

use super::key_proof::{ProofKeys, ProofRefusal};
use crate::tls::{FIRST_BYTE, SignedIdentity, SigningError, TlsConfig, TlsConfigurator, TlsError, certificate};

/// Label before the datacenter in the name that a certificate has for its agent's token.
const TOKEN_LABEL: &str = "token";
/// Minimum time between log messages about unreachable servers.
const WARN_INTERVAL: Duration = Duration::from_secs(30);

/// Opens and accepts an agent's connections. Clones share the TLS configuration.
#[derive(Clone, Debug, Default)]
pub struct AgentTransport {
    tls: TlsConfigurator,
    /// Datacenter of the servers at the other end.
    datacenter: Arc<str>,
    /// Whether that is another datacenter than this agent's.
    is_remote: bool,
    keys: Option<Arc<ProofKeys>>,
    /// When it was last logged that a server cannot be reached, and that a caller was refused.
    last_warning: Arc<Mutex<Option<Instant>>>,
    last_refusal: Arc<Mutex<Option<Instant>>>,
    /// Notified when a server refuses this agent.
    refusals: Arc<Notify>,
}

/// An accepted connection.
pub struct AcceptedConnection {
    /// The connection, after the TLS handshake if there was one.
    pub stream: AgentStream,
    /// Its first byte, already read.
    pub first: u8,
    /// The calls that the caller may make.
    pub privilege: CallerPrivilege,
    /// Whether the caller has a certificate that was verified.
    pub has_certificate: bool,
    /// Accessor id of the token that the caller's certificate was signed for, if it names one.
    pub token: Option<Uuid>,
}

/// The agent that a certificate is signed for, as its token has proved.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct CertificateHolder {
    pub node: String,
    /// Accessor id of the token.
    pub token: Uuid,
}

/// The requests a caller may send.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum CallerPrivilege {
    /// None: the connection is not encrypted, although that is required.
    None,
    /// Only to have a certificate signed: the caller has none.
    CertificateRequest,
    /// Those of client agents: the certificate is not a server's.
    Client,
    Server,
}

impl AgentTransport {
    /// The transport of an agent in this datacenter.
    pub fn new(tls: TlsConfigurator, datacenter: &str) -> Self {
        Self { tls, datacenter: Arc::from(datacenter), ..Self::default() }
    }

    /// The same with gossip keys, which servers may ask for.
    #[must_use]
    pub fn with_keys(self, keys: ProofKeys) -> Self {
        Self { keys: Some(Arc::new(keys)), ..self }
    }

    pub(super) fn prove_key(&self, context: &[u8], server: SocketAddr) -> Option<Vec<u8>> {
        self.keys.as_ref()?.prove(self.is_remote, context, server)
    }

    pub(super) fn verify_key(&self, context: &[u8], proof: &[u8], local: SocketAddr) -> Result<(), ProofRefusal> {
        self.keys.as_ref().ok_or(ProofRefusal::UnknownKey)?.verify(context, proof, local)
    }

    /// The same for servers of another datacenter.
    pub fn to_datacenter(&self, datacenter: &str) -> Self {
        Self { datacenter: Arc::from(datacenter), is_remote: *self.datacenter != *datacenter, ..self.clone() }
    }

    /// The TLS configuration for new connections.
    pub fn current(&self) -> Arc<TlsConfig> {
        self.tls.current()
    }

    /// Whether a server signs this agent's certificate.
    pub fn uses_auto_encrypt(&self) -> bool {
        self.tls.current().options().auto_encrypt
    }

    /// Whether that certificate is still missing.
    pub(crate) fn awaits_certificate(&self) -> bool {
        self.uses_auto_encrypt() && self.signed_until().is_none()
    }

    /// Expiry of the certificate that a server has signed; `None` without one.
    pub fn signed_until(&self) -> Option<SystemTime> {
        self.tls.signed_until()
    }

    /// Uses a certificate signed by a server.
    pub fn set_signed_identity(&self, identity: SignedIdentity) -> Result<(), TlsError> {
        self.tls.set_signed_identity(identity)
    }

    /// The same transport, which shows servers no certificate.
    #[must_use]
    pub fn without_certificate(&self) -> Self {
        let config = self.tls.current();
        let Some(config) = config.client().and_then(|_| config.with_identity(None).ok()) else { return self.clone() };
        let tls = TlsConfigurator::default();
        tls.replace(config);
        Self { tls, ..self.clone() }
    }

    /// Waits until a server has refused this agent's certificate, since the last call returned.
    pub async fn certificate_refused(&self) {
        self.refusals.notified().await;
    }

    pub(crate) fn report_refusal(&self) {
        self.refusals.notify_one();
    }

    /// Signs the certificate of the client agent at `caller`. It names the `holder` and the token, if they are known.
    pub fn sign_certificate(
        &self,
        request: &[u8],
        caller: IpAddr,
        holder: Option<CertificateHolder>,
    ) -> Result<Vec<u8>, SigningError> {
        let config = self.tls.current();
        if holder.is_none() && config.options().signing_requires_token {
            return Err(SigningError::TokenRequired);
        }
        let parent = format!("{}.{}", self.datacenter, config.options().domain);
        let mut names = vec![format!("client.{parent}")];
        if let Some(CertificateHolder { node, token }) = holder {
            // Other node names cannot be in a certificate, nor in DNS.
            let is_label = node.bytes().all(|byte| byte.is_ascii_alphanumeric() || byte == b'-') && node.len() <= 63;
            names.extend(is_label.then(|| format!("{node}.node.{parent}")));
            names.push(format!("{token}.{TOKEN_LABEL}.{parent}"));
        }
        config.sign_certificate(request, caller, &names)
    }

    /// Accessor id of the token that a certificate was signed for.
    fn token_in(&self, certificate: &CertificateDer<'_>, config: &TlsConfig) -> Option<Uuid> {
        let parent = format!(".{TOKEN_LABEL}.{}.{}", self.datacenter, config.options().domain);
        certificate::dns_names(certificate).iter().find_map(|name| name.strip_suffix(&parent)?.parse().ok())
    }

    /// Connects to a server.
    pub async fn connect(&self, address: SocketAddr) -> io::Result<AgentStream> {
        self.secure(TcpStream::connect(address).await?, address).await
    }

    /// Begins TLS on a new connection to a server, if that is configured.
    pub(super) async fn secure(&self, stream: TcpStream, address: SocketAddr) -> io::Result<AgentStream> {
        TCP_NODELAY.best_effort(stream.set_nodelay(true));
        let config = self.tls.current();
        let Some(client) = config.client() else { return Ok(AgentStream::Plain(stream)) };
        let name = config.server_name(&self.datacenter)?;
        match TlsConnector::from(client.clone()).connect(name, stream).await {
            Ok(stream) => Ok(AgentStream::Encrypted(Box::new(stream.into()))),
            Err(error) => {
                self.warn_unreachable(address, &format!("TLS: {error}"));
                Err(io::Error::new(error.kind(), format!("TLS: {error}")))
            }
        }
    }

    /// Logs at most every [`WARN_INTERVAL`] why a server cannot be reached, as an operator has to fix that in a
    /// configuration.
    pub fn warn_unreachable(&self, server: SocketAddr, reason: &str) {
        if is_due(&self.last_warning) {
            tracing::warn!(target: "agent.rpc", "cannot connect to server {server}: {reason}");
        }
    }

    /// Logs at most every [`WARN_INTERVAL`] why an agent's certificate or key is refused.
    pub fn warn_refused(&self, caller: IpAddr, reason: &str) {
        if is_due(&self.last_refusal) {
            tracing::warn!(target: "agent.rpc", "refusing the agent at {caller}: {reason}");
        }
    }

    /// Accepts a connection.
    pub async fn accept(&self, mut stream: TcpStream) -> io::Result<AcceptedConnection> {
        let config = self.tls.current();
        let options = config.options();
        let first = stream.read_u8().await?;
        if first != FIRST_BYTE {
            let privilege = if options.verify_incoming { CallerPrivilege::None } else { CallerPrivilege::Server };
            let stream = AgentStream::Plain(stream);
            return Ok(AcceptedConnection { stream, first, privilege, has_certificate: false, token: None });
        }
        let mut stream = config.accept(first, stream).await?;
        let certificate = stream.get_ref().1.peer_certificates().and_then(<[_]>::first);
        let privilege = match certificate {
            _ if !options.verify_incoming => CallerPrivilege::Server,
            None => CallerPrivilege::CertificateRequest,
            Some(certificate)
                if options.verify_server_hostname && !is_for(certificate, config.server_name(&self.datacenter)) =>
            {
                CallerPrivilege::Client
            }
            Some(_) => CallerPrivilege::Server,
        };
        let token = certificate.and_then(|certificate| self.token_in(certificate, &config));
        let has_certificate = options.verify_incoming && certificate.is_some();
        let first = stream.read_u8().await?;
        let stream = AgentStream::Encrypted(Box::new(stream.into()));
        Ok(AcceptedConnection { stream, first, privilege, has_certificate, token })
    }
}

/// Whether [`WARN_INTERVAL`] has passed since the last log message, which then counts as written now.
fn is_due(last: &Mutex<Option<Instant>>) -> bool {
    let mut last = last.lock();
    let is_due = last.is_none_or(|last| last.elapsed() >= WARN_INTERVAL);
    if is_due {
        *last = Some(Instant::now());
    }
    is_due
}

/// Text for the log if the other side has refused this agent's certificate.
pub(crate) fn refused_certificate(error: &io::Error) -> Option<String> {
    let rustls::Error::AlertReceived(alert) = tls_error(error)? else { return None };
    let is_about_certificate = matches!(
        alert,
        AlertDescription::BadCertificate
            | AlertDescription::CertificateExpired
            | AlertDescription::CertificateRevoked
            | AlertDescription::CertificateRequired
            | AlertDescription::CertificateUnknown
            | AlertDescription::UnknownCA
            | AlertDescription::UnsupportedCertificate
            | AlertDescription::DecryptError
            | AlertDescription::AccessDenied
    );
    is_about_certificate.then(|| {
        format!("TLS: it refuses this agent's certificate ({alert:?}): cert_file must be signed by a CA in its ca_file")
    })
}

/// Text for the log if this agent does not accept the other side's certificate.
pub fn unacceptable_certificate(error: &io::Error) -> Option<String> {
    match tls_error(error)? {
        error @ rustls::Error::InvalidCertificate(_) => {
            Some(format!("TLS: its certificate is not accepted: {error}; it must be signed by a CA in ca_file"))
        }
        _ => None,
    }
}

fn tls_error(error: &io::Error) -> Option<&rustls::Error> {
    error.get_ref()?.downcast_ref()
}

fn is_for(certificate: &CertificateDer<'_>, name: io::Result<ServerName<'_>>) -> bool {
    let (Ok(certificate), Ok(name)) = (ParsedCertificate::try_from(certificate), name) else { return false };
    verify_server_name(&certificate, &name).is_ok()
}

/// A connection between two agents.
pub enum AgentStream {
    /// Without TLS.
    Plain(TcpStream),
    Encrypted(Box<TlsStream<TcpStream>>),
}

impl AgentStream {
    /// Has the current runtime poll a connection that another runtime has accepted.
    pub fn move_to_current_runtime(&mut self) -> io::Result<()> {
        usher_platform::net::move_to_current_runtime(match self {
            Self::Plain(stream) => stream,
            Self::Encrypted(stream) => stream.get_mut().0,
        })
    }
}

impl AsyncRead for AgentStream {
    fn poll_read(self: Pin<&mut Self>, context: &mut Context<'_>, buffer: &mut ReadBuf<'_>) -> Poll<io::Result<()>> {
        match self.get_mut() {
            Self::Plain(stream) => Pin::new(stream).poll_read(context, buffer),
            Self::Encrypted(stream) => Pin::new(stream).poll_read(context, buffer),
        }
    }
}

impl AsyncWrite for AgentStream {
    fn poll_write(self: Pin<&mut Self>, context: &mut Context<'_>, bytes: &[u8]) -> Poll<io::Result<usize>> {
        match self.get_mut() {
            Self::Plain(stream) => Pin::new(stream).poll_write(context, bytes),
            Self::Encrypted(stream) => Pin::new(stream).poll_write(context, bytes),
        }
    }

    fn poll_flush(self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        match self.get_mut() {
            Self::Plain(stream) => Pin::new(stream).poll_flush(context),
            Self::Encrypted(stream) => Pin::new(stream).poll_flush(context),
        }
    }

    fn poll_shutdown(self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        match self.get_mut() {
            Self::Plain(stream) => Pin::new(stream).poll_shutdown(context),
            Self::Encrypted(stream) => Pin::new(stream).poll_shutdown(context),
        }
    }
}
