//! Connects to `host:port` within a deadline.
//!
//! Every address of a name is tried. If all fail, the first error is reported.

pub mod tls_client;

use std::{
    fmt,
    future::poll_fn,
    io,
    net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr},
    pin::pin,
    task::Poll,
    time::Duration,
};

use tokio::time::{Instant, timeout_at};
use tokio_rustls::client::TlsStream;
use tokio_util::either::Either as EitherStream;
use usher_platform::net::{
    ClientTcpStream, ConnectFailure, connect_first,
    resolver::{ResolveError, resolve},
};

use self::tls_client::{TlsClient, TlsClientError};
use crate::error_text;

/// The end of an exchange, and its whole time for messages.
#[derive(Clone, Copy, Debug)]
pub struct TimeLimit {
    pub deadline: Instant,
    pub timeout: Duration,
}

impl TimeLimit {
    pub fn after(timeout: Duration) -> Self {
        Self { deadline: Instant::now() + timeout, timeout }
    }
}

/// A host (name or IP address) and a port.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct HostPort {
    host: Box<str>,
    port: u16,
}

/// Invalid `host:port`.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum HostPortError {
    #[error("missing port in address")]
    NoPort,
    #[error("too many colons in address; an IPv6 address is written in brackets")]
    TooManyColons,
    #[error("missing ']' in address")]
    NoBracket,
    #[error("the port must be a number from 1 to 65535")]
    BadPort,
    #[error("the host is not a valid host name")]
    BadHost,
}

/// Connecting failed. The texts are Go's.
#[derive(Debug, thiserror::Error)]
pub enum DialError {
    #[error("dial {network}: lookup {host}: {source}")]
    Lookup { network: &'static str, host: String, source: ResolveError },
    #[error("dial {network} {address}: connect: {}", error_text::io_error(source))]
    Connect { network: &'static str, address: SocketAddr, source: io::Error },
    #[error("dial {network} {address}: i/o timeout")]
    Timeout { network: &'static str, address: SocketAddr },
}

impl HostPort {
    pub fn new(host: &str, port: u16) -> Self {
        Self { host: host.into(), port }
    }

    /// Parses `host:port`; an IPv6 address is in brackets. An empty host is this one.
    pub fn parse(address: &str) -> Result<Self, HostPortError> {
        let (host, port) = match address.strip_prefix('[') {
            Some(rest) => {
                let (host, rest) = rest.split_once(']').ok_or(HostPortError::NoBracket)?;
                (host, rest.strip_prefix(':').ok_or(HostPortError::NoPort)?)
            }
            None => address.rsplit_once(':').ok_or(HostPortError::NoPort)?,
        };
        if !address.starts_with('[') && host.contains(':') {
            return Err(HostPortError::TooManyColons);
        }
        if host.bytes().any(|byte| byte.is_ascii_control() || matches!(byte, b' ' | b'/' | b'[' | b']')) {
            return Err(HostPortError::BadHost);
        }
        // Rust would accept a leading `+`.
        if !port.bytes().all(|byte| byte.is_ascii_digit()) {
            return Err(HostPortError::BadPort);
        }
        let port = port.parse().ok().filter(|port| *port != 0).ok_or(HostPortError::BadPort)?;
        Ok(Self::new(host, port))
    }

    /// The name, or the address without brackets.
    pub fn host(&self) -> &str {
        &self.host
    }

    pub fn port(&self) -> u16 {
        self.port
    }

    /// Connects to the first address that accepts.
    pub async fn connect(&self, limit: TimeLimit) -> Result<ClientTcpStream, DialError> {
        let addresses = self.addresses("tcp", limit).await?;
        let network = "tcp";
        let time = limit.deadline.saturating_duration_since(Instant::now());
        match (timeout_at(limit.deadline, connect_first(&addresses, time)).await, addresses.first()) {
            (Ok(Ok(stream)), _) => Ok(stream),
            (Ok(Err(ConnectFailure::Failed { address, source })), _) => {
                Err(DialError::Connect { network, address, source })
            }
            (Err(_), Some(&address)) => Err(DialError::Timeout { network, address }),
            _ => Err(DialError::Lookup { network, host: self.host.to_string(), source: ResolveError::Unknown }),
        }
    }

    /// All its addresses; at least one.
    pub async fn addresses(&self, network: &'static str, limit: TimeLimit) -> Result<Vec<SocketAddr>, DialError> {
        let ip = self.host.parse::<IpAddr>().ok();
        // A program that listens on all addresses may name that one.
        if ip.is_some_and(|ip| ip.is_unspecified()) || self.host.is_empty() {
            let mut loopback = [IpAddr::from(Ipv4Addr::LOCALHOST), IpAddr::from(Ipv6Addr::LOCALHOST)];
            if ip.is_some_and(|ip| ip.is_ipv6()) {
                loopback.reverse();
            }
            return Ok(loopback.map(|ip| SocketAddr::new(ip, self.port)).to_vec());
        }
        let found =
            timeout_at(limit.deadline, resolve(&self.host, self.port)).await.unwrap_or(Err(ResolveError::Timeout));
        found.map_err(|source| DialError::Lookup { network, host: self.host.to_string(), source })
    }
}

impl fmt::Display for HostPort {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        if self.host.contains(':') {
            return write!(formatter, "[{}]:{}", self.host, self.port);
        }
        write!(formatter, "{}:{}", self.host, self.port)
    }
}

/// Bytes to and from a server.
pub type ClientStream = EitherStream<ClientTcpStream, TlsStream<ClientTcpStream>>;

/// Connecting failed.
#[derive(Debug, thiserror::Error)]
pub enum ConnectError {
    #[error(transparent)]
    Dial(#[from] DialError),
    #[error(transparent)]
    Tls(#[from] TlsClientError),
}

/// Connects, and performs the TLS handshake if `tls` is given.
pub async fn connect(
    target: &HostPort,
    tls: Option<&TlsClient>,
    limit: TimeLimit,
) -> Result<ClientStream, ConnectError> {
    let stream = target.connect(limit).await?;
    Ok(match tls {
        None => EitherStream::Left(stream),
        Some(tls) => EitherStream::Right(tls.connect(target.host(), stream, limit).await?),
    })
}

/// Polls `connection` and the `work` that uses it in one task: a task for each connection would cost as much as the
/// request. When the work is done the connection gets one more poll to close cleanly, but is not awaited.
pub async fn drive_connection<W: Future>(connection: impl Future, work: W) -> W::Output {
    let mut connection = pin!(connection);
    let mut work = pin!(work);
    let mut open = true;
    poll_fn(|context| {
        let done = work.as_mut().poll(context);
        if open {
            open = connection.as_mut().poll(context).is_pending();
        }
        match done {
            Poll::Pending if !open => work.as_mut().poll(context),
            done => done,
        }
    })
    .await
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn hosts_and_ports_are_read_as_written() {
        let read = |given| HostPort::parse(given).map(|it| it.to_string());
        for given in ["127.0.0.1:80", "[::1]:8080", "db.example.com:5432", ":80", "[fe80::1%eth0]:1"] {
            assert_eq!(read(given).as_deref(), Ok(given));
        }
        let cases = [
            ("127.0.0.1", HostPortError::NoPort),
            ("[::1]", HostPortError::NoPort),
            ("[::1:80", HostPortError::NoBracket),
            ("::1:80", HostPortError::TooManyColons),
            ("a:+80", HostPortError::BadPort),
            ("a:0", HostPortError::BadPort),
            ("a:", HostPortError::BadPort),
            ("a:65536", HostPortError::BadPort),
            ("a b:80", HostPortError::BadHost),
        ];
        for (given, error) in cases {
            assert_eq!(read(given), Err(error), "{given}");
        }
    }
}
