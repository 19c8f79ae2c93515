//! Connects to an instance.

use std::{
    io,
    net::SocketAddr,
    time::{Duration, Instant},
};

use socket2::SockRef;
use tokio::net::{TcpStream, lookup_host};

use crate::{
    Instance,
    relay::{RelaySocket, set_tcp_options},
};

/// Connects to the first address of the instance that accepts.
pub(crate) async fn connect(instance: &Instance, timeout: Duration) -> io::Result<(RelaySocket, SocketAddr)> {
    let started = Instant::now();
    let connecting = async {
        if !instance.addresses.is_empty() {
            return connect_to_any(&instance.addresses).await;
        }
        let addresses: Vec<SocketAddr> = lookup_host(&instance.name).await?.collect();
        connect_to_any(&addresses).await
    };
    match tokio::time::timeout(timeout, connecting).await {
        Ok(connected) => connected,
        Err(_) => Err(io::Error::new(io::ErrorKind::TimedOut, format!("no answer within {:.1?}", started.elapsed()))),
    }
}

async fn connect_to_any(addresses: &[SocketAddr]) -> io::Result<(RelaySocket, SocketAddr)> {
    let mut last_error = io::Error::new(io::ErrorKind::NotFound, "its host name has no address");
    for address in addresses {
        match TcpStream::connect(*address).await {
            Ok(stream) => {
                set_tcp_options(SockRef::from(&stream))?;
                return Ok((RelaySocket::tcp(stream), *address));
            }
            Err(error) => last_error = error,
        }
    }
    Err(last_error)
}

/// Whether the error is this host's: then other instances cannot be reached either.
pub(crate) fn is_own_error(error: &io::Error) -> bool {
    let exhausted = [libc::EMFILE, libc::ENFILE, libc::ENOBUFS, libc::ENOMEM, libc::EADDRNOTAVAIL];
    error.raw_os_error().is_some_and(|code| exhausted.contains(&code))
}
