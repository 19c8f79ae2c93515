//! Identities for encrypted DNS: the server's certificate, and the clients'.

use std::{io, sync::Arc};

use rustls::{
    ServerConfig,
    crypto::aws_lc_rs,
    pki_types::{CertificateDer, UnixTime},
    server::danger::ClientCertVerifier,
};
use usher_dns_core::client::{ClientCredentials, DnsClient};
use usher_net::tls::certificate::{ReloadableCertificate, dns_names};

/// Identities for encrypted DNS.
#[derive(Clone, Debug)]
pub struct TlsIdentity {
    pub certificate: Arc<ReloadableCertificate>,
    /// Decides whether clients are asked for a certificate, and which ones are valid.
    pub client_verifier: Arc<dyn ClientCertVerifier>,
}

impl TlsIdentity {
    /// The TLS configuration for `protocol` (ALPN, RFC 7301). Early data (0-RTT) is not accepted, because it can be
    /// replayed.
    pub(super) fn server_config(&self, protocol: &[u8]) -> io::Result<ServerConfig> {
        let mut config = ServerConfig::builder_with_provider(Arc::new(aws_lc_rs::default_provider()))
            .with_safe_default_protocol_versions()
            .map_err(io::Error::other)?
            .with_client_cert_verifier(self.client_verifier.clone())
            .with_cert_resolver(self.certificate.clone());
        config.alpn_protocols = vec![protocol.to_vec()];
        Ok(config)
    }

    /// Adds the client's certificate to its credentials. After a resumed session the certificate is verified again,
    /// because it may have expired since the full handshake.
    pub(super) fn recognize(&self, client: DnsClient, chain: &[CertificateDer<'_>], is_fresh: bool) -> DnsClient {
        let Some((certificate, intermediates)) = chain.split_first() else { return client };
        if !is_fresh && self.client_verifier.verify_client_cert(certificate, intermediates, UnixTime::now()).is_err() {
            return client;
        }
        let credentials = Some(Arc::new(ClientCredentials {
            certificate_names: dns_names(certificate),
            ..ClientCredentials::default()
        }));
        DnsClient { credentials, ..client }
    }
}
