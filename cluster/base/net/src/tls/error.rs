//! Errors of the files and settings that TLS needs.

/// The certificate and key cannot be used.
#[derive(Debug, thiserror::Error)]
pub enum CertificateError {
    #[error("certificate {path}: {reason}")]
    Certificate { path: String, reason: String },
    #[error("key {path}: {reason}")]
    Key { path: String, reason: String },
    /// Both are valid, but the key belongs to another certificate.
    #[error("key {key} does not belong to certificate {certificate}")]
    Mismatch { certificate: String, key: String },
}

/// TLS cannot be configured with these files.
#[derive(Debug, thiserror::Error)]
pub enum TlsError {
    #[error("{}, {}: {source}", .settings[0], .settings[1])]
    Identity { settings: [&'static str; 2], source: CertificateError },
    #[error("{setting}: {path}: {reason}")]
    Authorities { setting: &'static str, path: String, reason: String },
    #[error("auto_encrypt.ca_key_file: {path}: {source}")]
    Signing { path: String, source: super::certificate_signer::SigningError },
    /// The files can be read, but do not fit together.
    #[error("TLS cannot be set up: {0}")]
    Unusable(String),
}

impl TlsError {
    pub(crate) fn unusable(error: impl std::fmt::Display) -> Self {
        Self::Unusable(error.to_string())
    }
}
