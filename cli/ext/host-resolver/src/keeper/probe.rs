//! Finds out whether a name server responds, on this host or in another network namespace.

use std::{fs::File, io, net::SocketAddr, time::Duration};

use tokio::{net::UdpSocket, time::timeout};
use usher_platform::net::udp_socket_in;

use crate::{
    detection::SHARED_ADDRESS,
    relay::{any_source, empty_query, exchange_datagrams, probe_query},
    route::DNS_PORT,
};

const ATTEMPTS: usize = 3;
const ATTEMPT_TIMEOUT: Duration = Duration::from_millis(350);

fn relay() -> SocketAddr {
    (SHARED_ADDRESS, DNS_PORT).into()
}

pub(super) async fn relay_from_host() -> io::Result<()> {
    probe(&UdpSocket::bind(any_source(relay())).await?, relay(), &empty_query()).await
}

pub(super) async fn relay_from(namespace: &File) -> io::Result<()> {
    probe(&socket_in(namespace, any_source(relay()))?, relay(), &empty_query()).await
}

pub(super) async fn server_from(namespace: &File, server: SocketAddr) -> io::Result<()> {
    probe(&socket_in(namespace, any_source(server))?, server, &probe_query(None)).await
}

/// Whether the server's address is one of that namespace. A socket for such an address has it as its source, too.
pub(super) fn is_inside(namespace: &File, server: SocketAddr) -> bool {
    let source = udp_socket_in(namespace, any_source(server)).and_then(|it| it.connect(server).and(it.local_addr()));
    source.is_ok_and(|source| source.ip() == server.ip())
}

fn socket_in(namespace: &File, local: SocketAddr) -> io::Result<UdpSocket> {
    let socket = udp_socket_in(namespace, local)?;
    socket.set_nonblocking(true)?;
    UdpSocket::from_std(socket)
}

/// All attempts have the same socket and ID, so a late response counts.
async fn probe(socket: &UdpSocket, server: SocketAddr, query: &[u8]) -> io::Result<()> {
    for _ in 0..ATTEMPTS {
        if let Ok(result) = timeout(ATTEMPT_TIMEOUT, exchange_datagrams(socket, server, query)).await {
            return result.map(drop);
        }
    }
    Err(io::ErrorKind::TimedOut.into())
}
