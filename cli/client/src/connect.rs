//! Opens connections to an agent: TCP, TLS over TCP, or a unix socket.

use std::{io, sync::Arc};

use rustls::{CertificateError, ClientConfig, pki_types::ServerName};
use tokio::io::{AsyncRead, AsyncWrite};
use tokio_rustls::TlsConnector;
use usher_net::error_text::handshake_error;
use usher_platform::net::{ClientStream, ClientTcpStream, connect_host, local};

use super::{address::ApiAddress, error::ClientError};

/// A connection of any kind.
pub trait IoStream: AsyncRead + AsyncWrite + Send + Unpin {}
impl<T: AsyncRead + AsyncWrite + Send + Unpin> IoStream for T {}

/// Opens connections to one agent.
pub struct Connector {
    address: ApiAddress,
    tls: Option<Arc<ClientConfig>>,
    server_name: String,
}

impl Connector {
    /// `server_name` is the name expected in the certificate. Empty means the host's name.
    pub fn new(address: ApiAddress, tls: Option<Arc<ClientConfig>>, server_name: String) -> Self {
        Self { address, tls, server_name }
    }

    /// Address of the agent.
    pub fn address(&self) -> &ApiAddress {
        &self.address
    }

    /// Opens a connection.
    pub async fn connect(&self) -> Result<Box<dyn IoStream>, ClientError> {
        let unreachable = |source| ClientError::Unreachable { address: self.address.to_string(), source };
        match &self.address {
            ApiAddress::Unix(path) => {
                Ok(Box::new(ClientStream::from(local::connect(path).await.map_err(unreachable)?)))
            }
            ApiAddress::Tcp { host, port, .. } => {
                let stream = connect_host(host, *port).await.map_err(unreachable)?;
                usher_platform::optional_call::TCP_NODELAY.best_effort(stream.socket().set_nodelay(true));
                match &self.tls {
                    Some(configuration) => self.secure(stream, host, configuration).await,
                    None => Ok(Box::new(stream)),
                }
            }
        }
    }

    async fn secure(
        &self,
        stream: ClientTcpStream,
        host: &str,
        configuration: &Arc<ClientConfig>,
    ) -> Result<Box<dyn IoStream>, ClientError> {
        let name = if self.server_name.is_empty() { host } else { &self.server_name };
        let name = ServerName::try_from(name.to_owned())
            .map_err(|_| ClientError::Tls(format!("\"{name}\" is not a valid server name")))?;
        match TlsConnector::from(Arc::clone(configuration)).connect(name, stream).await {
            Ok(stream) => Ok(Box::new(stream)),
            Err(error) => Err(ClientError::Tls(format!("{}: {}", self.address, describe_tls_error(&error)))),
        }
    }
}

fn describe_tls_error(error: &io::Error) -> String {
    let cause = error.get_ref().and_then(|inner| inner.downcast_ref::<rustls::Error>());
    match cause {
        Some(rustls::Error::InvalidMessage(_)) => {
            "the agent does not use TLS at this address (should it begin with http://?)".into()
        }
        Some(rustls::Error::InvalidCertificate(CertificateError::UnknownIssuer)) => {
            format!("{} (name the CA with -ca-file)", handshake_error(error))
        }
        _ => handshake_error(error),
    }
}
