//! The certificates of a fleet: one for the servers, and one for all client agents.

use std::{fs, sync::Arc};

use anyhow::Result;
use rcgen::{BasicConstraints, CertificateParams, CertifiedIssuer, IsCa, KeyPair, KeyUsagePurpose};
use rustls::{ClientConfig, RootCertStore, client::Resumption, crypto::aws_lc_rs, pki_types::PrivatePkcs8KeyDer};
use serde_json::{Value, json};
use tempfile::TempDir;
use tokio_rustls::TlsConnector;

pub(super) const SERVER_NAME: &str = "server.dc1.consul";

pub(super) struct FleetCertificates {
    directory: TempDir,
    /// Connects as a client agent.
    pub(super) connector: TlsConnector,
}

impl FleetCertificates {
    pub(super) fn new() -> Result<Self> {
        let directory = tempfile::Builder::new().prefix("usher-fleet-").tempdir()?;
        let mut params = CertificateParams::new(Vec::new())?;
        params.is_ca = IsCa::Ca(BasicConstraints::Unconstrained);
        params.key_usages = vec![KeyUsagePurpose::KeyCertSign, KeyUsagePurpose::DigitalSignature];
        let ca = CertifiedIssuer::self_signed(params, KeyPair::generate()?)?;
        fs::write(directory.path().join("ca.pem"), ca.pem())?;
        let issue = |role: &str| -> Result<_> {
            let key = KeyPair::generate()?;
            let certificate = CertificateParams::new([format!("{role}.dc1.consul")])?.signed_by(&key, &ca)?;
            fs::write(directory.path().join(format!("{role}.pem")), certificate.pem())?;
            fs::write(directory.path().join(format!("{role}.key")), key.serialize_pem())?;
            Ok((certificate, key))
        };
        issue("server")?;
        let (certificate, key) = issue("client")?;

        let mut roots = RootCertStore::empty();
        roots.add(ca.der().clone())?;
        let mut config = ClientConfig::builder_with_provider(Arc::new(aws_lc_rs::default_provider()))
            .with_safe_default_protocol_versions()?
            .with_root_certificates(roots)
            .with_client_auth_cert(
                vec![certificate.der().clone()],
                PrivatePkcs8KeyDer::from(key.serialize_der()).into(),
            )?;
        // The emulated agents would resume each other's sessions.
        config.resumption = Resumption::disabled();
        Ok(Self { directory, connector: TlsConnector::from(Arc::new(config)) })
    }

    /// The TLS settings of a real agent, whose role is `server` or `client`.
    pub(super) fn settings(&self, role: &str) -> Value {
        let file = |name: String| self.directory.path().join(name);
        json!({
            "ca_file": file("ca.pem".to_owned()),
            "cert_file": file(format!("{role}.pem")),
            "key_file": file(format!("{role}.key")),
            "verify_incoming": true, "verify_outgoing": true, "verify_server_hostname": true,
        })
    }
}
