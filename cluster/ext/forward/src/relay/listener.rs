//! The sockets on which forwards accept connections.

use std::{
    io,
    net::{self, SocketAddr},
};

use socket2::{SockRef, Socket};
use tokio::net::TcpListener;
use usher_platform::net::{
    local::{self, LocalListener},
    reset_on_close,
};

use super::{
    keepalive::enable_keepalive,
    socket::{RelaySocket, prepare_tcp},
};

/// A socket that accepts the clients of a forward.
pub(crate) enum ClientListener {
    Tcp(TcpListener),
    Unix(LocalListener),
}

impl ClientListener {
    /// Must be called within the runtime that accepts the connections.
    pub(crate) fn tcp(listener: net::TcpListener) -> io::Result<Self> {
        listener.set_nonblocking(true)?;
        enable_keepalive(&SockRef::from(&listener));
        prepare_tcp(&SockRef::from(&listener))?;
        Ok(Self::Tcp(TcpListener::from_std(listener)?))
    }

    /// Must be called within the runtime that accepts the connections.
    pub(crate) fn unix(listener: Socket) -> io::Result<Self> {
        local::listener(listener).map(Self::Unix)
    }

    /// The next client, with its address if it has one.
    pub(crate) async fn accept(&self) -> io::Result<(RelaySocket, Option<SocketAddr>)> {
        match self {
            Self::Tcp(listener) => {
                let (stream, client) = listener.accept().await?;
                // Fails only if the client has reset the connection already.
                reset_on_close(&SockRef::from(&stream))
                    .map_err(|error| io::Error::new(io::ErrorKind::ConnectionAborted, error))?;
                Ok((RelaySocket::Tcp(stream), Some(SocketAddr::new(client.ip().to_canonical(), client.port()))))
            }
            Self::Unix(listener) => Ok((RelaySocket::Unix(listener.accept().await?.0), None)),
        }
    }
}
