//! Signs certificates of client agents on a server, and creates the request for one on a client agent. They are valid
//! for three days.
//!
//! Names in a request are ignored: the certificate always gets those of a client agent, so that it never passes for a
//! server's.

use std::{
    fmt,
    net::{IpAddr, Ipv4Addr},
    path::Path,
    sync::Arc,
    time::{Duration, SystemTime},
};

use rcgen::{
    CertificateParams, CertificateSigningRequestParams, DnType, ExtendedKeyUsagePurpose, Issuer, KeyPair,
    KeyUsagePurpose, SanType,
};
use rustls::{
    pki_types::{CertificateDer, CertificateSigningRequestDer, PrivateKeyDer},
    sign::CertifiedKey,
};

use super::{issuing, pem, provider};

/// Validity of a signed certificate.
const LIFETIME: Duration = Duration::from_hours(72);

/// The reason why a server cannot sign a client agent's certificate.
#[derive(Debug, thiserror::Error)]
pub enum SigningError {
    #[error(transparent)]
    File(#[from] pem::PemError),
    #[error(transparent)]
    Key(#[from] rustls::Error),
    #[error("it does not belong to a CA in ca_file")]
    NoAuthority,
    #[error(transparent)]
    Certificate(#[from] rcgen::Error),
    #[error("this server does not sign certificates (auto_encrypt.allow_tls, auto_encrypt.ca_key_file)")]
    Disabled,
    #[error(
        "this server signs certificates only for agents that prove by their token that they may write their node \
         (auto_encrypt.require_token, acl.tokens.agent). Agents of earlier versions cannot: upgrade this one, or set \
         cert_file and key_file (docs/security.md)"
    )]
    TokenRequired,
}

/// Signs with an authority's key.
pub(super) struct CertificateSigner {
    issuer: Issuer<'static, KeyPair>,
    pub(super) authority: CertificateDer<'static>,
}

/// Omits the private key.
impl fmt::Debug for CertificateSigner {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.debug_struct("Signer").finish_non_exhaustive()
    }
}

impl CertificateSigner {
    /// Reads the key, and finds the authority it belongs to. Blocks.
    pub(super) fn read(key: &Path, authorities: &[CertificateDer<'static>]) -> Result<Self, SigningError> {
        let key = pem::read_private_key(key)?;
        let signing = provider().key_provider.load_private_key(key.clone_key())?;
        let matches_key = |authority: &&CertificateDer<'static>| {
            CertifiedKey::new(vec![(*authority).clone()], signing.clone()).keys_match().is_ok()
        };
        let authority = authorities.iter().find(matches_key).ok_or(SigningError::NoAuthority)?;
        let key = KeyPair::try_from(&key)?;
        let issuer = issuing::issuer(authority, key)?;
        Ok(Self { issuer, authority: authority.clone() })
    }

    /// Signs the request of the client agent at `caller`, which has these names.
    pub(super) fn sign(&self, request: &[u8], caller: IpAddr, names: &[String]) -> Result<Vec<u8>, rcgen::Error> {
        let mut request = CertificateSigningRequestParams::from_der(&CertificateSigningRequestDer::from(request))?;
        let mut params = CertificateParams::default();
        let now = SystemTime::now();
        // Allows for clock differences.
        params.not_before = (now - Duration::from_secs(60)).into();
        params.not_after = (now + LIFETIME).into();
        if let Some(name) = names.first() {
            params.distinguished_name.push(DnType::CommonName, name);
        }
        for name in names.iter().map(String::as_str).chain(["localhost"]) {
            params.subject_alt_names.push(SanType::DnsName(name.try_into()?));
        }
        params.subject_alt_names.extend([Ipv4Addr::LOCALHOST.into(), caller].map(SanType::IpAddress));
        params.use_authority_key_identifier_extension = true;
        params.key_usages = vec![KeyUsagePurpose::DigitalSignature, KeyUsagePurpose::KeyEncipherment];
        params.extended_key_usages = vec![ExtendedKeyUsagePurpose::ClientAuth, ExtendedKeyUsagePurpose::ServerAuth];
        request.params = params;
        Ok(request.signed_by(&self.issuer)?.der().to_vec())
    }
}

/// A key with the certificate that a server has signed.
pub type SignedIdentity = Arc<CertifiedKey>;

/// A new key whose certificate is not signed yet.
pub struct UnsignedIdentity {
    key: KeyPair,
    /// The certificate signing request, in DER.
    pub request: Vec<u8>,
}

impl UnsignedIdentity {
    /// Generates a key.
    pub fn new() -> Result<Self, rcgen::Error> {
        let key = KeyPair::generate()?;
        let request = CertificateParams::default().serialize_request(&key)?.der().to_vec();
        Ok(Self { key, request })
    }

    /// The key with its signed certificate.
    pub fn into_identity(self, certificate: Vec<u8>) -> Result<SignedIdentity, rustls::Error> {
        let key = PrivateKeyDer::from(self.key);
        let signing = provider().key_provider.load_private_key(key)?;
        let pair = CertifiedKey::new(vec![CertificateDer::from(certificate)], signing);
        pair.keys_match()?;
        Ok(Arc::new(pair))
    }
}

#[cfg(test)]
mod tests {
    use rcgen::{BasicConstraints, CertifiedIssuer, IsCa};
    use rustls::{client::verify_server_name, pki_types::ServerName, server::ParsedCertificate};

    use super::*;

    #[test]
    fn certificates_have_only_the_names_of_a_client_agent() {
        let directory = tempfile::tempdir().unwrap();
        let path = directory.path().join("ca.key");
        let mut params = CertificateParams::default();
        params.is_ca = IsCa::Ca(BasicConstraints::Unconstrained);
        let key = KeyPair::generate().unwrap();
        std::fs::write(&path, key.serialize_pem()).unwrap();
        let authority = CertifiedIssuer::self_signed(params.clone(), key).unwrap();
        let other = CertifiedIssuer::self_signed(params, KeyPair::generate().unwrap()).unwrap();
        let signer = CertificateSigner::read(&path, &[other.der().clone(), authority.der().clone()]).unwrap();
        assert!(
            CertificateSigner::read(&path, &[other.der().clone()])
                .unwrap_err()
                .to_string()
                .contains("does not belong to a CA")
        );

        let key = KeyPair::generate().unwrap();
        let greedy = CertificateParams::new(vec!["server.dc1.consul".to_owned()]).unwrap();
        let request = greedy.serialize_request(&key).unwrap().der().to_vec();
        let signed = signer.sign(&request, [10, 0, 0, 9].into(), &["client.dc1.consul".to_owned()]).unwrap();
        let certificate = UnsignedIdentity { key, request }.into_identity(signed).unwrap();
        let parsed = ParsedCertificate::try_from(&certificate.cert[0]).unwrap();
        for (name, expected) in [("client.dc1.consul", true), ("10.0.0.9", true), ("server.dc1.consul", false)] {
            assert_eq!(verify_server_name(&parsed, &ServerName::try_from(name).unwrap()).is_ok(), expected, "{name}");
        }
        let another = UnsignedIdentity::new().unwrap();
        assert!(another.into_identity(certificate.cert[0].to_vec()).is_err(), "it is for another key");
    }
}
