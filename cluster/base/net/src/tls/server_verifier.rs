//! Verification of servers' certificates, for every connection that Usher opens.

use std::sync::Arc;

use rustls::{
    CertificateError, DigitallySignedStruct, Error, OtherError, RootCertStore, SignatureScheme,
    client::{
        danger::{HandshakeSignatureValid, ServerCertVerified, ServerCertVerifier},
        verify_server_cert_signed_by_trust_anchor, verify_server_name,
    },
    crypto::{WebPkiSupportedAlgorithms, verify_tls12_signature, verify_tls13_signature},
    pki_types::{CertificateDer, ServerName, UnixTime},
    server::ParsedCertificate,
};

use super::{TlsError, authority_mark::verify_marked, provider};

/// Verifies a server's certificate.
///
/// It accepts certificates of a trusted authority, and those that are trusted themselves. Both may be marked as an
/// authority's, as in Go.
#[derive(Debug)]
pub struct ServerVerifier {
    /// Absent if any certificate is accepted.
    trusted: Option<Trusted>,
    algorithms: WebPkiSupportedAlgorithms,
}

#[derive(Debug)]
struct Trusted {
    roots: Arc<RootCertStore>,
    verify_name: bool,
}

impl ServerVerifier {
    /// Accepts certificates of these authorities. With `verify_name` they must also be for the server's name.
    pub fn new(roots: Arc<RootCertStore>, verify_name: bool) -> Result<Self, TlsError> {
        if roots.is_empty() {
            return Err(TlsError::unusable("no certificate authority is configured, and the system has none"));
        }
        Ok(Self { trusted: Some(Trusted { roots, verify_name }), ..Self::accept_any() })
    }

    /// Accepts any certificate: the connection shows that a server responds, not which one. The handshake signature is
    /// not verified either, since anybody can create a certificate, and some cannot be parsed.
    pub fn accept_any() -> Self {
        Self { trusted: None, algorithms: provider().signature_verification_algorithms }
    }
}

impl Trusted {
    fn verify(
        &self,
        end_entity: &CertificateDer<'_>,
        intermediates: &[CertificateDer<'_>],
        server_name: &ServerName<'_>,
        now: UnixTime,
        algorithms: &WebPkiSupportedAlgorithms,
    ) -> Result<(), Error> {
        let certificate = ParsedCertificate::try_from(end_entity)?;
        let roots = &self.roots;
        match verify_server_cert_signed_by_trust_anchor(&certificate, roots, intermediates, now, algorithms.all) {
            // webpki has checked the dates before it returns these errors.
            Err(Error::InvalidCertificate(CertificateError::UnknownIssuer)) if self.is_root(end_entity) => {}
            Err(error) if is_marked_as_authority(&error) && self.is_root(end_entity) => {}
            Err(error) if is_marked_as_authority(&error) => {
                verify_marked(end_entity, roots, intermediates, now, algorithms.all)?
            }
            verified => verified?,
        }
        if self.verify_name { verify_server_name(&certificate, server_name) } else { Ok(()) }
    }

    /// Whether a certificate is a trusted authority's own: name and key are equal.
    fn is_root(&self, certificate: &CertificateDer<'_>) -> bool {
        let mut alone = RootCertStore::empty();
        alone.add(certificate.clone().into_owned()).is_ok()
            && alone.roots.iter().all(|root| self.roots.roots.iter().any(|trusted| trusted == root))
    }
}

/// Whether a certificate was refused because it is marked as an authority's.
fn is_marked_as_authority(error: &Error) -> bool {
    let Error::InvalidCertificate(CertificateError::Other(OtherError(other))) = error else { return false };
    matches!(other.downcast_ref(), Some(webpki::Error::CaUsedAsEndEntity))
}

impl ServerCertVerifier for ServerVerifier {
    fn verify_server_cert(
        &self,
        end_entity: &CertificateDer<'_>,
        intermediates: &[CertificateDer<'_>],
        server_name: &ServerName<'_>,
        _ocsp_response: &[u8],
        now: UnixTime,
    ) -> Result<ServerCertVerified, Error> {
        if let Some(trusted) = &self.trusted {
            trusted.verify(end_entity, intermediates, server_name, now, &self.algorithms)?;
        }
        Ok(ServerCertVerified::assertion())
    }

    fn verify_tls12_signature(
        &self,
        message: &[u8],
        certificate: &CertificateDer<'_>,
        signature: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        match self.trusted {
            Some(_) => verify_tls12_signature(message, certificate, signature, &self.algorithms),
            None => Ok(HandshakeSignatureValid::assertion()),
        }
    }

    fn verify_tls13_signature(
        &self,
        message: &[u8],
        certificate: &CertificateDer<'_>,
        signature: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        match self.trusted {
            Some(_) => verify_tls13_signature(message, certificate, signature, &self.algorithms),
            None => Ok(HandshakeSignatureValid::assertion()),
        }
    }

    fn supported_verify_schemes(&self) -> Vec<SignatureScheme> {
        self.algorithms.supported_schemes()
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use super::*;
    use crate::tls::{TrustedRoots, issuing};

    #[test]
    fn a_certificate_that_is_trusted_itself_needs_no_trusted_issuer() {
        let ca = issuing::create_authority(1, &[]).unwrap();
        let issue =
            || issuing::create_server_certificate(&ca.certificate, &ca.key, "dc1", "consul").unwrap().certificate;
        let (trusted, sibling) = (issue(), issue());
        let verifier = ServerVerifier::new(Arc::new(TrustedRoots::parse(&trusted).unwrap().roots), true).unwrap();
        let accepts = |pem: &str, name: &'static str, days: u64| {
            let time = UnixTime::since_unix_epoch(Duration::from_secs(UnixTime::now().as_secs() + days * 86_400));
            let (certificate, _) = issuing::first_certificate(pem).unwrap();
            verifier.verify_server_cert(&certificate, &[], &name.try_into().unwrap(), &[], time).is_ok()
        };
        assert!(accepts(&trusted, "localhost", 0));
        assert!(
            !accepts(&sibling, "localhost", 0)
                && !accepts(&trusted, "other", 0)
                && !accepts(&trusted, "localhost", 2000)
        );
    }
}
