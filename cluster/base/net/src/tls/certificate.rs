//! Server and client certificates: reads them with their keys, replaces them while in use, and tells when they expire.
//!
//! New connections get the current certificate; existing ones keep theirs.

use std::{
    path::{Path, PathBuf},
    sync::Arc,
};

use arc_swap::ArcSwap;
use rustls::{
    Error,
    server::{ClientHello, ResolvesServerCert},
    sign::CertifiedKey,
};
use rustls_pki_types::{CertificateDer, PrivateKeyDer, pem::PemObject as _};
use x509_parser::{extensions::GeneralName, x509::X509Version};

use super::{
    CertificateError, TlsError, pem, provider,
    validity::{DatedCertificate, verified_path},
};

/// Paths of a certificate with its chain, and of its key, both in PEM.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct CertificateFiles {
    pub certificate: PathBuf,
    pub key: PathBuf,
    /// Names of the settings that hold the two paths, for error messages.
    pub setting_names: [&'static str; 2],
}

impl CertificateFiles {
    /// Reads the certificate with its chain, and its key. Blocks on disk I/O.
    pub fn read(&self) -> Result<CertifiedKey, TlsError> {
        load(&self.certificate, &self.key).map_err(|source| TlsError::Identity { settings: self.setting_names, source })
    }
}

/// A certificate with its chain and key, which can be replaced while in use.
#[derive(Debug)]
pub struct ReloadableCertificate(ArcSwap<CertifiedKey>);

impl ReloadableCertificate {
    /// Reads a certificate with its chain, the server's own first, and its key. Blocks on disk I/O.
    pub fn read(files: &CertificateFiles) -> Result<Self, TlsError> {
        Ok(Self(ArcSwap::from_pointee(files.read()?)))
    }

    /// Replaces the certificate for new connections.
    pub fn replace(&self, other: &Self) {
        self.0.store(other.0.load_full());
    }

    /// The dates of the certificate, which was read from `path`, and of the issuers in its chain.
    pub fn dates(&self, path: &Path) -> Vec<DatedCertificate> {
        verified_path(Some((path, &self.0.load().cert)), None)
    }
}

impl ResolvesServerCert for ReloadableCertificate {
    fn resolve(&self, _: ClientHello<'_>) -> Option<Arc<CertifiedKey>> {
        Some(self.0.load_full())
    }
}

/// The names a certificate is valid for, in lower case: its alternative names and the subject's common names.
pub fn dns_names(certificate: &CertificateDer<'_>) -> Vec<String> {
    let Ok((_, certificate)) = x509_parser::parse_x509_certificate(certificate) else { return Vec::new() };
    let alternative_names = certificate.subject_alternative_name().ok().flatten();
    let alternative_names =
        alternative_names.iter().flat_map(|names| &names.value.general_names).filter_map(|name| match name {
            GeneralName::DNSName(name) => Some(*name),
            _ => None,
        });
    let subject = certificate.subject().iter_common_name().filter_map(|name| name.as_str().ok());
    alternative_names.chain(subject).map(str::to_ascii_lowercase).collect()
}

fn x509_version(certificate: &CertificateDer<'_>) -> Option<X509Version> {
    Some(x509_parser::parse_x509_certificate(certificate).ok()?.1.version())
}

/// A client's certificate with its chain and its key, from texts in PEM.
pub(crate) fn parse(certificate: &str, key: &str) -> Result<CertifiedKey, TlsError> {
    let unusable = |reason: &dyn std::fmt::Display| TlsError::unusable(format_args!("client certificate: {reason}"));
    let chain = pem::certificates_in(certificate).map_err(|error| unusable(&error))?;
    let key = PrivateKeyDer::from_pem_slice(key.as_bytes()).map_err(|_| unusable(&pem::PemError::NoKey))?;
    if chain.first().and_then(x509_version) == Some(X509Version::V1) {
        // MicroK8s issues these, and Go's servers accept them. rustls cannot parse one to compare it with the key.
        let signing = provider().key_provider.load_private_key(key).map_err(|error| unusable(&error))?;
        return Ok(CertifiedKey::new(chain, signing));
    }
    CertifiedKey::from_der(chain, key, &provider()).map_err(|error| unusable(&error))
}

/// Reads a certificate with its chain and its key. Blocks on disk I/O.
pub fn load(certificate: &Path, key: &Path) -> Result<CertifiedKey, CertificateError> {
    let [certificate_path, key_path] = [certificate, key].map(|path| path.display().to_string());
    let bad_certificate = |reason: String| CertificateError::Certificate { path: certificate_path.clone(), reason };
    let bad_key = |reason: String| CertificateError::Key { path: key_path.clone(), reason };
    let chain = pem::read_certificates(certificate).map_err(|error| bad_certificate(error.to_string()))?;
    if let Some(version) = chain.first().and_then(x509_version).filter(|version| *version != X509Version::V3) {
        return Err(bad_certificate(format!(
            "it has X.509 version {}, which clients do not accept: sign it again with extensions (openssl x509 -req \
             -copy_extensions copy)",
            version.0 + 1
        )));
    }
    let key = pem::read_private_key(key).map_err(|error| bad_key(error.to_string()))?;
    let signing = provider().key_provider.load_private_key(key).map_err(|error| bad_key(error.to_string()))?;
    let pair = CertifiedKey::new(chain, signing);
    match pair.keys_match() {
        Ok(()) => Ok(pair),
        Err(Error::InconsistentKeys(_)) => {
            Err(CertificateError::Mismatch { certificate: certificate_path, key: key_path })
        }
        Err(error) => Err(bad_certificate(error.to_string())),
    }
}
