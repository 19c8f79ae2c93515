//! Helpers for the tests of several probes.

use std::{
    net::{Ipv4Addr, SocketAddr},
    path::PathBuf,
    sync::Arc,
    time::Duration,
};

use rustls::{
    RootCertStore, ServerConfig,
    crypto::aws_lc_rs,
    pki_types::{CertificateDer, PrivateKeyDer, pem::PemObject as _},
    server::WebPkiClientVerifier,
    sign::{CertifiedKey, SingleCertAndKey},
};
use tokio::{
    io::{AsyncReadExt as _, AsyncWriteExt as _},
    net::{TcpListener, TcpStream, UdpSocket},
    sync::mpsc,
};
use tokio_rustls::TlsAcceptor;
use usher_model::check::CheckSpec;
use usher_net::{dial::tls_client::ClientTlsOptions, tls::CertificateAuthorities};

use super::{CheckOutcome, Probe, ProbeOptions};

/// Timeout for anything that ends by itself, even on a busy machine.
pub(super) const AMPLE: Duration = Duration::from_secs(60);
/// A timeout that is expected to expire.
pub(super) const SHORT: Duration = Duration::from_millis(200);

/// Runs a definition once.
pub(super) async fn run(spec: CheckSpec) -> CheckOutcome {
    run_with(spec, &ProbeOptions::default()).await
}

/// [`run`] with other options. A run that does not end fails the test.
pub(super) async fn run_with(spec: CheckSpec, options: &ProbeOptions) -> CheckOutcome {
    let probe = probe(spec, options);
    tokio::time::timeout(2 * AMPLE, probe.run()).await.expect("a run ends")
}

/// The outcome for an error with this text.
pub(super) fn failure(output: String) -> CheckOutcome {
    let was_refused = output.contains("connection refused");
    CheckOutcome { was_refused, ..crate::critical(output) }
}

/// The probe of an active check.
pub(super) fn probe(spec: CheckSpec, options: &ProbeOptions) -> Probe {
    let spec = CheckSpec { timeout: spec.timeout.or(Some(AMPLE)), ..spec };
    Probe::new(&spec, options).expect("valid").expect("looks for itself")
}

/// A server on loopback that handles connections concurrently with `serve`.
pub(super) async fn server<S, F>(serve: S) -> SocketAddr
where
    S: Fn(TcpStream) -> F + Send + 'static,
    F: Future<Output = ()> + Send + 'static,
{
    let listener = TcpListener::bind((Ipv4Addr::LOCALHOST, 0)).await.expect("a port is free");
    let address = listener.local_addr().expect("it is bound");
    tokio::spawn(async move {
        while let Ok((stream, _)) = listener.accept().await {
            tokio::spawn(serve(stream));
        }
    });
    address
}

/// A UDP port that refuses datagrams: the socket is connected to another port, and no other process can bind this one.
pub(super) async fn refusing() -> UdpSocket {
    let socket = UdpSocket::bind("127.0.0.1:0").await.expect("a port is free");
    socket.connect("127.0.0.1:1").await.expect("connected");
    socket
}

/// An HTTP server that sends `response` to every request, and the requests it received.
pub(super) async fn answering(response: impl Into<Vec<u8>>) -> (SocketAddr, mpsc::UnboundedReceiver<String>) {
    let response: Vec<u8> = response.into();
    let (sender, requests) = mpsc::unbounded_channel();
    let address = server(move |mut stream| {
        let sender = sender.clone();
        let response = response.clone();
        async move {
            let _ = sender.send(request(&mut stream).await);
            let _ = stream.write_all(&response).await;
        }
    })
    .await;
    (address, requests)
}

/// Reads a request: its head, and the body if it has a `Content-Length`.
pub(super) async fn request(stream: &mut TcpStream) -> String {
    let mut read = Vec::new();
    loop {
        let text = String::from_utf8_lossy(&read).into_owned();
        if let Some((head, body)) = text.split_once("\r\n\r\n") {
            let length = head.lines().find_map(|line| line.strip_prefix("Content-Length: "));
            if body.len() >= length.map_or(0, |length| length.parse().expect("a number")) {
                return text;
            }
        }
        match stream.read_buf(&mut read).await {
            Ok(0) | Err(_) => return text,
            Ok(_) => {}
        }
    }
}

/// The authorities in a file.
pub(super) fn authority_file(path: PathBuf) -> CertificateAuthorities {
    CertificateAuthorities { file: Some(path), directory: None, settings: ["ca_file", "ca_path"] }
}

/// A certificate authority in a directory, with a certificate for `localhost` and 127.0.0.1.
pub(super) struct Authority {
    directory: tempfile::TempDir,
    chain: Vec<CertificateDer<'static>>,
    key: PrivateKeyDer<'static>,
}

impl Authority {
    pub(super) fn new() -> Self {
        let mut parameters = rcgen::CertificateParams::new(Vec::new()).expect("no names");
        parameters.is_ca = rcgen::IsCa::Ca(rcgen::BasicConstraints::Unconstrained);
        let ca_key = rcgen::KeyPair::generate().expect("a key");
        let ca = parameters.self_signed(&ca_key).expect("signed");
        let issuer = rcgen::Issuer::new(parameters, ca_key);
        let names = vec!["localhost".to_owned(), "127.0.0.1".to_owned()];
        let key = rcgen::KeyPair::generate().expect("a key");
        let leaf = rcgen::CertificateParams::new(names).expect("names").signed_by(&key, &issuer).expect("signed");
        let directory = tempfile::tempdir().expect("a directory");
        let write = |name: &str, pem: String| std::fs::write(directory.path().join(name), pem).expect("written");
        write("ca.pem", ca.pem());
        write("leaf.pem", leaf.pem());
        write("leaf.key", key.serialize_pem());
        let chain = vec![leaf.der().clone()];
        let key = PrivateKeyDer::try_from(key.serialize_der()).expect("a key");
        Self { directory, chain, key }
    }

    /// One with a self-signed server certificate for `names`.
    pub(super) fn self_signed(names: &[&str], change: impl FnOnce(&mut rcgen::CertificateParams)) -> Self {
        let names: Vec<String> = names.iter().map(ToString::to_string).collect();
        let mut parameters = rcgen::CertificateParams::new(names).expect("names");
        change(&mut parameters);
        let key = rcgen::KeyPair::generate().expect("a key");
        let certificate = parameters.self_signed(&key).expect("signed");
        Self::of_pem(&certificate.pem(), &key.serialize_pem())
    }

    /// One that has signed nothing. Tests trust it in place of the host's authorities, which may be missing.
    pub(super) fn unrelated() -> Self {
        Self::self_signed(&[], |parameters| parameters.distinguished_name.push(rcgen::DnType::CommonName, "unrelated"))
    }

    /// One with this server certificate.
    pub(super) fn of_pem(certificate: &str, key: &str) -> Self {
        let directory = tempfile::tempdir().expect("a directory");
        std::fs::write(directory.path().join("ca.pem"), certificate).expect("written");
        let chain = vec![CertificateDer::from_pem_slice(certificate.as_bytes()).expect("a certificate")];
        let key = PrivateKeyDer::from_pem_slice(key.as_bytes()).expect("a key");
        Self { directory, chain, key }
    }

    pub(super) fn file(&self, name: &str) -> PathBuf {
        self.directory.path().join(name)
    }

    /// Options whose checks trust this authority.
    pub(super) fn trusted(&self) -> ProbeOptions {
        ProbeOptions {
            tls: ClientTlsOptions { authorities: authority_file(self.file("ca.pem")), ..ClientTlsOptions::default() },
            ..ProbeOptions::default()
        }
    }

    /// The server's side of TLS. With `clients` it requires client certificates of this authority.
    pub(super) fn acceptor(&self, protocol: &[u8], clients: bool) -> TlsAcceptor {
        let provider = Arc::new(aws_lc_rs::default_provider());
        let builder = ServerConfig::builder_with_provider(provider.clone())
            .with_safe_default_protocol_versions()
            .expect("versions");
        let builder = if clients {
            let mut roots = RootCertStore::empty();
            let ca = CertificateDer::from_pem_file(self.file("ca.pem")).expect("readable");
            roots.add(ca).expect("a certificate");
            let verifier = WebPkiClientVerifier::builder_with_provider(Arc::new(roots), provider).build();
            builder.with_client_cert_verifier(verifier.expect("a verifier"))
        } else {
            builder.with_no_client_auth()
        };
        // Does not check that key and certificate match: that needs a parsable certificate.
        let key = aws_lc_rs::sign::any_supported_type(&self.key).expect("a key");
        let served = SingleCertAndKey::from(CertifiedKey::new(self.chain.clone(), key));
        let mut config = builder.with_cert_resolver(Arc::new(served));
        config.alpn_protocols = vec![protocol.to_vec()];
        TlsAcceptor::from(Arc::new(config))
    }
}
