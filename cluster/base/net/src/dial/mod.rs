//! Connects to `host:port` within a deadline.
//!
//! As in Go every address of a name is tried: first those of the first one's family in turn, and 300 ms later, or when
//! they failed, those of the other family at the same time (RFC 8305). If all fail, the first error is reported.

pub mod resolver;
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

use futures_util::future::{self, Either};
use tokio::time::{Instant, timeout, timeout_at};
use tokio_rustls::client::TlsStream;
use tokio_util::either::Either as EitherStream;
use usher_platform::net::{ClientTcpStream, connect_tcp};

use self::{
    resolver::ResolveError,
    tls_client::{TlsClient, TlsClientError},
};
use crate::error_text;

/// Head start of the first address family.
const HEAD_START: Duration = Duration::from_millis(300);
/// Minimum time for one address while others are still to be tried, if the timeout allows.
const MIN_ADDRESS_TIME: Duration = Duration::from_secs(2);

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
        let no_address =
            || DialError::Lookup { network: "tcp", host: self.host.to_string(), source: ResolveError::Unknown };
        connect_any(&addresses, limit.deadline).await.map_err(|error| error.unwrap_or_else(no_address))
    }

    /// All its addresses; at least one.
    pub async fn addresses(&self, network: &'static str, limit: TimeLimit) -> Result<Vec<SocketAddr>, DialError> {
        let ip = self.host.parse::<IpAddr>().ok();
        if let Some(ip) = ip.filter(|ip| !ip.is_unspecified()) {
            return Ok(vec![SocketAddr::new(ip, self.port)]);
        }
        // A program that listens on all addresses may name that one. `localhost` needs no lookup (RFC 6761 section 6.3).
        if ip.is_some() || self.host.is_empty() || self.host.eq_ignore_ascii_case("localhost") {
            let mut loopback = [IpAddr::from(Ipv4Addr::LOCALHOST), IpAddr::from(Ipv6Addr::LOCALHOST)];
            if ip.is_some_and(|ip| ip.is_ipv6()) {
                loopback.reverse();
            }
            return Ok(loopback.map(|ip| SocketAddr::new(ip, self.port)).to_vec());
        }
        let found = timeout_at(limit.deadline, resolver::SYSTEM_RESOLVER.lookup(&self.host)).await;
        match found.unwrap_or(Err(ResolveError::Timeout)) {
            Ok(found) => Ok(found.into_iter().map(|ip| SocketAddr::new(ip, self.port)).collect()),
            Err(source) => Err(DialError::Lookup { network, host: self.host.to_string(), source }),
        }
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

/// The first connection that succeeds, or the first error; `None` without addresses.
async fn connect_any(addresses: &[SocketAddr], deadline: Instant) -> Result<ClientTcpStream, Option<DialError>> {
    let Some(first) = addresses.first() else { return Err(None) };
    let (family, other): (Vec<_>, Vec<_>) = addresses.iter().partition(|it| it.is_ipv4() == first.is_ipv4());
    if other.is_empty() {
        return connect_in_turn(&family, deadline).await;
    }
    let mut ahead = pin!(connect_in_turn(&family, deadline));
    match timeout(HEAD_START, &mut ahead).await {
        Ok(Ok(stream)) => return Ok(stream),
        Ok(Err(error)) => return connect_in_turn(&other, deadline).await.map_err(|_| error),
        Err(_) => {}
    }
    match future::select(ahead, pin!(connect_in_turn(&other, deadline))).await {
        Either::Left((Ok(stream), _)) | Either::Right((Ok(stream), _)) => Ok(stream),
        Either::Left((Err(error), behind)) => behind.await.map_err(|_| error),
        Either::Right((Err(_), ahead)) => ahead.await,
    }
}

/// Tries one address after the other, each with its share of the remaining time.
async fn connect_in_turn(addresses: &[SocketAddr], deadline: Instant) -> Result<ClientTcpStream, Option<DialError>> {
    let mut first_error = None;
    for (tried, address) in addresses.iter().enumerate() {
        let left = deadline.saturating_duration_since(Instant::now());
        let share = left / u32::try_from(addresses.len() - tried).unwrap_or(u32::MAX);
        let error = match timeout(share.max(MIN_ADDRESS_TIME).min(left), connect_tcp(*address)).await {
            Ok(Ok(stream)) => return Ok(stream),
            Ok(Err(error)) => {
                let source = usher_platform::net::explain_connect_error(error, *address);
                DialError::Connect { network: "tcp", address: *address, source }
            }
            Err(_) => DialError::Timeout { network: "tcp", address: *address },
        };
        first_error.get_or_insert(error);
    }
    Err(first_error)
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
