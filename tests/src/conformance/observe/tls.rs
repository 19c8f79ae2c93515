//! Sends a request over TLS, and finds out which side rejected a certificate.

use std::{
    io::{self, BufReader},
    net::{Ipv4Addr, SocketAddr},
    path::Path,
    sync::Arc,
};

use rustls::{
    ClientConfig, DigitallySignedStruct, Error, RootCertStore, SignatureScheme,
    client::danger::{HandshakeSignatureValid, ServerCertVerified, ServerCertVerifier},
    crypto::{CryptoProvider, aws_lc_rs},
    pki_types::{CertificateDer, PrivateKeyDer, ServerName, UnixTime, pem::PemObject as _},
    version::{TLS12, TLS13},
};

use crate::{
    conformance::{case::TlsOptions, certificate_info, sandbox::Sandbox},
    http::{Connection, HttpClient, Request, Response, read_response},
};

/// A pseudo header with the subject of the server's certificate, set if the certificate was verified.
const PEER: &str = "Peer-Certificate";

pub(super) fn send(sandbox: &Sandbox, tls: &TlsOptions, request: &Request) -> io::Result<Response> {
    let config = configuration(sandbox.directory(), tls).map_err(io::Error::other)?;
    let address = SocketAddr::from((Ipv4Addr::LOCALHOST, sandbox.port("https")));
    let mut reader = BufReader::new(HttpClient::Tls(address, Arc::new(config)).open(request)?);
    let mut response = read_response(&mut reader, request.method == "HEAD")?;
    if let (Connection::Tls(stream), Some(_)) = (reader.get_ref(), &tls.ca) {
        let shown = stream.conn.peer_certificates().and_then(<[_]>::first);
        let told = shown.map(|shown| certificate_info::read(shown)).transpose().map_err(io::Error::other)?;
        response.headers.extend(told.map(|told| (PEER.to_owned(), told.subject)));
    }
    Ok(response)
}

/// The side (`server` or `client`) with the rejected certificate, if the error has that cause.
pub(super) fn refused(error: &io::Error) -> Option<&'static str> {
    let inner = error.get_ref().and_then(|inner| inner.downcast_ref::<Error>());
    match inner {
        Some(Error::InvalidCertificate(_)) => Some("server"),
        Some(Error::AlertReceived(_)) => Some("client"),
        _ => matches!(error.kind(), io::ErrorKind::ConnectionReset | io::ErrorKind::BrokenPipe).then_some("client"),
    }
}

fn configuration(directory: &Path, tls: &TlsOptions) -> anyhow::Result<ClientConfig> {
    let provider = Arc::new(aws_lc_rs::default_provider());
    let versions = match tls.version.as_deref() {
        None => vec![&TLS12, &TLS13],
        Some("TLSv1_2") => vec![&TLS12],
        Some("TLSv1_3") => vec![&TLS13],
        Some(other) => anyhow::bail!("no such version: {other}"),
    };
    let builder = ClientConfig::builder_with_provider(Arc::clone(&provider)).with_protocol_versions(&versions)?;
    let builder = match &tls.ca {
        None => builder.dangerous().with_custom_certificate_verifier(Arc::new(NoVerification(provider))),
        Some(ca) => {
            let mut roots = RootCertStore::empty();
            roots.add(CertificateDer::from_pem_file(directory.join(ca))?)?;
            builder.with_root_certificates(roots)
        }
    };
    Ok(match (&tls.cert, &tls.key) {
        (Some(certificate), Some(key)) => {
            let certificate = CertificateDer::from_pem_file(directory.join(certificate))?;
            builder.with_client_auth_cert(vec![certificate], PrivateKeyDer::from_pem_file(directory.join(key))?)?
        }
        _ => builder.with_no_client_auth(),
    })
}

/// A certificate verifier that accepts any certificate.
#[derive(Debug)]
struct NoVerification(Arc<CryptoProvider>);

impl ServerCertVerifier for NoVerification {
    fn verify_server_cert(
        &self,
        _: &CertificateDer<'_>,
        _: &[CertificateDer<'_>],
        _: &ServerName<'_>,
        _: &[u8],
        _: UnixTime,
    ) -> Result<ServerCertVerified, Error> {
        Ok(ServerCertVerified::assertion())
    }

    fn verify_tls12_signature(
        &self,
        _: &[u8],
        _: &CertificateDer<'_>,
        _: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        Ok(HandshakeSignatureValid::assertion())
    }

    fn verify_tls13_signature(
        &self,
        _: &[u8],
        _: &CertificateDer<'_>,
        _: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        Ok(HandshakeSignatureValid::assertion())
    }

    fn supported_verify_schemes(&self) -> Vec<SignatureScheme> {
        self.0.signature_verification_algorithms.supported_schemes()
    }
}
