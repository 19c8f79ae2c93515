//! Certificates and TLS configurations: of an agent's ports, of its connections to other agents, of health checks, and of
//! commands.
//!
//! ```text
//!   CertificateFiles, CertificateAuthorities ─► read, with errors that name the setting and the file
//!     ├─► TlsConfig ─► TlsConfigurator: what new connections use
//!     └─► client_config: a connection to another server, which ServerVerifier verifies
//! ```
//!
//! Functions that read files block. This crate opens no connection.

mod authorities;
mod authority_mark;
pub mod certificate;
mod certificate_signer;
mod client_verifier;
mod config;
mod error;
pub mod issuing;
mod p521_exchange;
pub mod pem;
pub mod renewal;
mod server_verifier;
mod validity;

use std::sync::Arc;

use rustls::crypto::{CryptoProvider, aws_lc_rs};

pub use self::{
    authorities::{CertificateAuthorities, TrustedRoots},
    certificate_signer::{SignedIdentity, SigningError, UnsignedIdentity},
    client_verifier::ClientVerifier,
    config::{FIRST_BYTE, Options, TlsConfig, TlsConfigurator, client_config},
    error::{CertificateError, TlsError},
    server_verifier::ServerVerifier,
    validity::{AuthorityIdentity, DatedCertificate, ValidityPeriod},
};

/// The cryptography that all of Usher's TLS uses.
fn provider() -> Arc<CryptoProvider> {
    let mut provider = aws_lc_rs::default_provider();
    provider.kx_groups.push(&p521_exchange::P521Group);
    Arc::new(provider)
}
