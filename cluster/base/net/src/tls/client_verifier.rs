//! Optional client certificates: verifies them by authorities that can be replaced at run time.

use std::sync::Arc;

use arc_swap::ArcSwapOption;
use rustls::{
    DigitallySignedStruct, DistinguishedName, Error, SignatureScheme,
    client::danger::HandshakeSignatureValid,
    crypto::{verify_tls12_signature, verify_tls13_signature},
    pki_types::{CertificateDer, UnixTime},
    server::{
        WebPkiClientVerifier,
        danger::{ClientCertVerified, ClientCertVerifier},
    },
};

use super::{CertificateAuthorities, TlsError, provider};

/// Verifies client certificates. Without authorities it requests none.
#[derive(Debug, Default)]
pub struct ClientVerifier(ArcSwapOption<Arc<dyn ClientCertVerifier>>);

impl ClientVerifier {
    /// Trusts these authorities; none if none are configured. Blocks.
    pub fn read(authorities: &CertificateAuthorities) -> Result<Self, TlsError> {
        if !authorities.is_configured() {
            return Ok(Self::default());
        }
        let roots = Arc::new(authorities.read()?.roots);
        let verifier = WebPkiClientVerifier::builder_with_provider(roots, provider()).allow_unauthenticated();
        Ok(Self(ArcSwapOption::from_pointee(verifier.build().map_err(TlsError::unusable)?)))
    }

    /// Takes over another verifier's authorities, for new connections.
    pub fn replace(&self, other: &Self) {
        self.0.store(other.0.load_full());
    }

    fn verifier(&self) -> Result<Arc<Arc<dyn ClientCertVerifier>>, Error> {
        self.0.load_full().ok_or_else(|| Error::General("no certificates are requested".to_owned()))
    }
}

impl ClientCertVerifier for ClientVerifier {
    fn offer_client_auth(&self) -> bool {
        self.0.load().is_some()
    }

    fn client_auth_mandatory(&self) -> bool {
        false
    }

    fn root_hint_subjects(&self) -> &[DistinguishedName] {
        &[]
    }

    fn verify_client_cert(
        &self,
        end_entity: &CertificateDer<'_>,
        intermediates: &[CertificateDer<'_>],
        now: UnixTime,
    ) -> Result<ClientCertVerified, Error> {
        self.verifier()?.verify_client_cert(end_entity, intermediates, now)
    }

    fn verify_tls12_signature(
        &self,
        message: &[u8],
        certificate: &CertificateDer<'_>,
        signature: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        verify_tls12_signature(message, certificate, signature, &provider().signature_verification_algorithms)
    }

    fn verify_tls13_signature(
        &self,
        message: &[u8],
        certificate: &CertificateDer<'_>,
        signature: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        verify_tls13_signature(message, certificate, signature, &provider().signature_verification_algorithms)
    }

    fn supported_verify_schemes(&self) -> Vec<SignatureScheme> {
        provider().signature_verification_algorithms.supported_schemes()
    }
}
