//! TLS configuration of the client: trusted authorities and the client certificate. Reads certificate files, but opens
//! no connection.

use std::sync::Arc;

use rustls::ClientConfig;
use usher_net::tls::{CertificateAuthorities, ServerVerifier, certificate::CertificateFiles};

use super::{error::ClientError, settings::TlsSettings};

/// Builds the TLS configuration for `settings`.
pub fn client_config(settings: &TlsSettings) -> Result<Arc<ClientConfig>, ClientError> {
    let identity = match (&settings.client_cert, &settings.client_key) {
        (None, None) => None,
        (Some(certificate), Some(key)) => Some(CertificateFiles {
            certificate: certificate.clone(),
            key: key.clone(),
            setting_names: ["-client-cert", "-client-key"],
        }),
        (Some(_), None) => return Err(ClientError::Tls("a client certificate needs its key (-client-key)".into())),
        (None, Some(_)) => return Err(ClientError::Tls("a client key needs its certificate (-client-cert)".into())),
    };
    Ok(Arc::new(usher_net::tls::client_config(verifier(settings)?, identity.as_ref())?))
}

fn verifier(settings: &TlsSettings) -> Result<ServerVerifier, ClientError> {
    if settings.skip_verify {
        return Ok(ServerVerifier::accept_any());
    }
    let authorities = CertificateAuthorities {
        file: settings.ca_file.clone(),
        // As in Consul, a file overrides a directory.
        directory: settings.ca_path.clone(),
        settings: ["CA File", "CA Path"],
    };
    Ok(ServerVerifier::new(authorities.read_or_system()?, true)?)
}
