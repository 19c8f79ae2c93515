//! A test certificate authority and the certificates it issues for backends and agents.

use std::{path::PathBuf, sync::Arc};

use rcgen::{BasicConstraints, CertificateParams, CertifiedIssuer, IsCa, KeyPair, KeyUsagePurpose};
use rustls::{
    ClientConfig, RootCertStore, ServerConfig,
    crypto::aws_lc_rs,
    pki_types::{CertificateDer, PrivateKeyDer, PrivatePkcs8KeyDer},
};
use tempfile::TempDir;
use tokio_rustls::TlsAcceptor;

/// A certificate authority, trusted only by programs that are given its file.
#[derive(Debug)]
pub struct TestCa {
    certificate: CertificateDer<'static>,
    leaf: (CertificateDer<'static>, Vec<u8>),
    directory: TempDir,
}

impl TestCa {
    /// Creates an authority and a certificate for `localhost` and 127.0.0.1.
    pub fn new() -> Self {
        let directory = tempfile::Builder::new().prefix("usher-ca-").tempdir().expect("a directory can be made");
        let mut params = CertificateParams::new(Vec::new()).expect("an authority has no names");
        params.is_ca = IsCa::Ca(BasicConstraints::Unconstrained);
        params.key_usages = vec![KeyUsagePurpose::KeyCertSign, KeyUsagePurpose::DigitalSignature];
        let key = KeyPair::generate().expect("a key can be made");
        let issuer = CertifiedIssuer::self_signed(params, key).expect("an authority signs itself");
        let names = vec!["localhost".to_owned(), "127.0.0.1".to_owned()];
        let leaf_key = KeyPair::generate().expect("a key can be made");
        let leaf = CertificateParams::new(names).expect("the names are names");
        let leaf = leaf.signed_by(&leaf_key, &issuer).expect("an authority signs");
        for (name, text) in
            [("ca.pem", issuer.pem()), ("leaf.pem", leaf.pem() + &issuer.pem()), ("leaf.key", leaf_key.serialize_pem())]
        {
            std::fs::write(directory.path().join(name), text).expect("a file can be written");
        }
        Self { certificate: issuer.der().clone(), leaf: (leaf.der().clone(), leaf_key.serialize_der()), directory }
    }

    /// The authority's certificate, as a PEM file.
    pub fn file(&self) -> PathBuf {
        self.directory.path().join("ca.pem")
    }

    /// The certificate for `localhost` with its chain, and its key, as PEM files.
    pub fn leaf_files(&self) -> [PathBuf; 2] {
        ["leaf.pem", "leaf.key"].map(|name| self.directory.path().join(name))
    }

    /// The TLS configuration of a client that trusts only this authority and offers these ALPN protocols.
    pub fn client(&self, protocols: &[&[u8]]) -> ClientConfig {
        let mut roots = RootCertStore::empty();
        roots.add(self.certificate.clone()).expect("an authority can be trusted");
        let mut config = ClientConfig::builder_with_provider(Arc::new(aws_lc_rs::default_provider()))
            .with_safe_default_protocol_versions()
            .expect("the provider has the usual versions")
            .with_root_certificates(roots)
            .with_no_client_auth();
        config.alpn_protocols = protocols.iter().map(|protocol| protocol.to_vec()).collect();
        config
    }

    /// A TLS acceptor with a certificate of this authority and these ALPN protocols.
    pub fn acceptor(&self, protocols: &[&[u8]]) -> TlsAcceptor {
        let (certificate, key) = self.leaf.clone();
        let key = PrivateKeyDer::Pkcs8(PrivatePkcs8KeyDer::from(key));
        let mut config = ServerConfig::builder_with_provider(Arc::new(aws_lc_rs::default_provider()))
            .with_safe_default_protocol_versions()
            .expect("the provider has the usual versions")
            .with_no_client_auth()
            .with_single_cert(vec![certificate, self.certificate.clone()], key)
            .expect("the key fits the certificate");
        config.alpn_protocols = protocols.iter().map(|protocol| protocol.to_vec()).collect();
        TlsAcceptor::from(Arc::new(config))
    }
}

impl Default for TestCa {
    fn default() -> Self {
        Self::new()
    }
}
