//! The client of a query, as far as the answer depends on it.

use std::{net::IpAddr, sync::Arc, time::Duration};

use usher_catalog::authz::DnsClientMatcher;

/// The transport that carries a query.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub enum DnsTransport {
    Udp,
    Tcp,
    /// DNS over TLS (RFC 7858).
    Tls,
    /// DNS over HTTPS (RFC 8484).
    Https,
    /// DNS over QUIC (RFC 9250).
    Quic,
}

impl DnsTransport {
    /// Its name in lower case.
    pub fn as_str(self) -> &'static str {
        match self {
            Self::Udp => "udp",
            Self::Tcp => "tcp",
            Self::Tls => "tls",
            Self::Https => "https",
            Self::Quic => "quic",
        }
    }

    /// Whether the transport is encrypted.
    pub fn is_encrypted(self) -> bool {
        match self {
            Self::Udp | Self::Tcp => false,
            Self::Tls | Self::Https | Self::Quic => true,
        }
    }
}

/// The client of a query.
#[derive(Clone, Debug)]
pub struct DnsClient {
    pub transport: DnsTransport,
    /// Its address, if known. Cookies are bound to it, and the size of a UDP response depends on it.
    pub address: Option<IpAddr>,
    /// The idle timeout of its connection, if there is one.
    pub idle_timeout: Option<Duration>,
    pub credentials: Option<Arc<ClientCredentials>>,
    /// Whether it is the agent itself, whose queries are in no statistics and no log.
    pub is_internal: bool,
}

/// Credentials that identify a client.
#[derive(Clone, Debug, Default)]
pub struct ClientCredentials {
    /// The key its query is signed with.
    pub tsig: Option<TsigCredential>,
    /// The names in its certificate, lower case.
    pub certificate_names: Vec<String>,
}

/// The TSIG key of a signed query.
#[derive(Clone, Debug)]
pub struct TsigCredential {
    /// The name of the key, lower case.
    pub key: String,
    /// Bytes that the response's TSIG record takes.
    pub signature_len: usize,
}

impl DnsClient {
    /// A client of which only the transport is known.
    pub fn by(transport: DnsTransport) -> Self {
        Self { transport, address: None, idle_timeout: None, credentials: None, is_internal: false }
    }

    /// The agent itself.
    pub fn internal(transport: DnsTransport) -> Self {
        Self { is_internal: true, ..Self::by(transport) }
    }

    /// The same client, its query signed with `key`.
    pub fn with_key(&self, key: TsigCredential) -> Self {
        let certificate = self.credentials.as_ref().map_or_default(|credentials| credentials.certificate_names.clone());
        Self {
            credentials: Some(Arc::new(ClientCredentials { tsig: Some(key), certificate_names: certificate })),
            ..self.clone()
        }
    }

    /// Bytes that the response's TSIG record takes; 0 for an unsigned query.
    pub(crate) fn signature_len(&self) -> usize {
        self.credentials.as_ref().and_then(|credentials| credentials.tsig.as_ref()).map_or(0, |key| key.signature_len)
    }

    /// Whether `clients` matches it.
    pub fn is_among(&self, clients: &DnsClientMatcher) -> bool {
        let credentials = self.credentials.as_deref();
        let key = credentials.and_then(|credentials| credentials.tsig.as_ref()).map(|key| key.key.as_str());
        clients.matches(self.address, key, credentials.map_or(&[], |credentials| &credentials.certificate_names))
    }
}
