//! Connects to an instance.

use std::{
    borrow::Cow,
    io,
    net::{Ipv4Addr, Ipv6Addr, SocketAddr, UdpSocket},
    time::Duration,
};

use socket2::SockRef;
use tokio::time::timeout;
use usher_invariant::DebugUnwrap as _;
use usher_model::forward::destination;
use usher_platform::net::{allow_large_datagrams, connect_tcp, explain_connect_error, resolver};

use crate::{Instance, relay::RelaySocket};

/// Connects to the first address of the instance that passes `check` and accepts. The addresses share `time` equally.
pub(crate) async fn connect(
    instance: &Instance,
    time: Duration,
    check: impl Fn(SocketAddr) -> io::Result<()>,
) -> io::Result<RelaySocket> {
    let addresses = resolve(instance, time).await?;
    let time = time / u32::try_from(addresses.len()).debug_unwrap_or(u32::MAX).max(1);
    let mut last_error = None;
    for address in addresses.iter().copied() {
        let connecting = async {
            check(address)?;
            let stream = connect_tcp(address).await.map_err(|error| explain_connect_error(error, address))?;
            let stream = stream.into_socket();
            let own = stream.local_addr()?;
            let socket = RelaySocket::connected(stream)?;
            check_distinct_ends(own, address).map(|()| socket)
        };
        match timeout(time, connecting).await {
            Ok(Ok(socket)) => return Ok(socket),
            Ok(Err(error)) => last_error = Some(error),
            Err(_) => last_error = Some(timed_out("no answer", time)),
        }
    }
    Err(last_error.unwrap_or_else(no_address))
}

/// Fails for a socket that is connected to itself. That happens if nothing listens at a port of this host, and the system
/// picks this very port as the source.
pub(crate) fn check_distinct_ends(own: SocketAddr, other: SocketAddr) -> io::Result<()> {
    let is_itself = own.port() == other.port() && own.ip().to_canonical() == destination(other).ip();
    if is_itself { Err(io::ErrorKind::ConnectionRefused.into()) } else { Ok(()) }
}

/// The addresses of the instance. If it has none, the host's resolver has `time` to find them.
pub(crate) async fn resolve(instance: &Instance, time: Duration) -> io::Result<Cow<'_, [SocketAddr]>> {
    if !instance.addresses.is_empty() {
        return Ok(Cow::Borrowed(&instance.addresses));
    }
    let resolving = Box::pin(timeout(time, resolver::resolve_with_port(&instance.name)));
    Ok(resolving.await.map_err(|_| timed_out("no address", time))??.into())
}

/// A UDP socket that exchanges datagrams with `address` alone. Nothing is sent yet.
pub(crate) fn connect_udp(address: SocketAddr) -> io::Result<UdpSocket> {
    let any = if address.is_ipv4() { Ipv4Addr::UNSPECIFIED.into() } else { Ipv6Addr::UNSPECIFIED.into() };
    let socket = UdpSocket::bind(SocketAddr::new(any, 0))?;
    allow_large_datagrams(&SockRef::from(&socket));
    socket.connect(address)?;
    Ok(socket)
}

/// Whether this host has the address: the route to such an address has it as its source.
pub(crate) fn is_own_address(address: SocketAddr) -> bool {
    let source = || connect_udp(address)?.local_addr();
    address.ip().is_loopback() || source().is_ok_and(|source| source.ip() == address.ip())
}

/// The error of an instance without addresses.
pub(crate) fn no_address() -> io::Error {
    io::Error::new(io::ErrorKind::NotFound, "its host name has no address")
}

fn timed_out(text: &str, time: Duration) -> io::Error {
    io::Error::new(io::ErrorKind::TimedOut, format!("{text} within {time:.1?}"))
}

/// Whether the error is this host's: then other instances cannot be reached either. `EADDRNOTAVAIL` is not: it concerns
/// one address family, or the ports for one destination.
pub(crate) fn is_own_error(error: &io::Error) -> bool {
    usher_platform::error_codes::is_exhausted(error)
}
