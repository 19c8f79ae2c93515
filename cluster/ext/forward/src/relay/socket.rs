//! A TCP or unix stream with what a relay needs of it.

use std::{
    io,
    net::SocketAddr,
    pin::Pin,
    task::{Context, Poll, ready},
};

use socket2::{SockRef, Socket};
use tokio::{
    io::{AsyncWrite as _, Interest},
    net::TcpStream,
};
use usher_platform::{
    net::{local::LocalStream, reset_on_close},
    optional_call::TCP_NODELAY,
};

/// One side of a connection. Over TCP it is reset when it is closed, unless [`Self::close_gracefully`] was called.
pub(crate) enum RelaySocket {
    Tcp(TcpStream),
    Unix(LocalStream),
}

/// Calls a method of either stream.
macro_rules! of_stream {
    ($socket:expr, $stream:ident => $call:expr) => {
        match $socket {
            Self::Tcp($stream) => $call,
            Self::Unix($stream) => $call,
        }
    };
}

/// Sets the options of a relayed TCP socket. A listener passes them on to the connections that it accepts.
pub(super) fn prepare_tcp(socket: &Socket) -> io::Result<()> {
    // Bytes that are relayed are complete: they must not wait for more.
    TCP_NODELAY.best_effort(socket.set_tcp_nodelay(true));
    // Set from the start, so that the system also resets the connection if this process is killed.
    reset_on_close(socket)
}

impl RelaySocket {
    /// A connection that this process has made.
    pub(crate) fn connected(stream: TcpStream) -> io::Result<Self> {
        prepare_tcp(&SockRef::from(&stream))?;
        Ok(Self::Tcp(stream))
    }

    /// The address of this end; `None` for a unix socket.
    pub(crate) fn local_address(&self) -> Option<SocketAddr> {
        match self {
            Self::Tcp(stream) => stream.local_addr().ok(),
            Self::Unix(_) => None,
        }
    }

    /// Ends the connection without a reset when it is dropped.
    pub(super) fn close_gracefully(&mut self) {
        if let Self::Tcp(stream) = self {
            // Fails only if the connection is closed already, or the host has refused to set the option, too.
            let _closed = SockRef::from(&*stream).set_linger(None);
        }
    }

    /// Reads, and returns the number of bytes; 0 at the end of the stream.
    ///
    /// It waits only if the system has no more bytes. Tokio's `poll_read` also waits after a read that did not fill the
    /// buffer, but reads stop at TCP's urgent mark, and no event announces the bytes behind it.
    pub(super) fn poll_read(&self, cx: &mut Context<'_>, buffer: &mut [u8]) -> Poll<io::Result<usize>> {
        loop {
            ready!(self.poll_read_ready(cx))?;
            match of_stream!(self, stream => stream.try_read(buffer)) {
                Err(error) if error.kind() == io::ErrorKind::WouldBlock => {}
                read => return Poll::Ready(read),
            }
        }
    }

    pub(super) fn poll_write(&mut self, cx: &mut Context<'_>, bytes: &[u8]) -> Poll<io::Result<usize>> {
        of_stream!(self, stream => Pin::new(stream).poll_write(cx, bytes))
    }

    pub(super) fn poll_shutdown(&mut self, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        of_stream!(self, stream => Pin::new(stream).poll_shutdown(cx))
    }

    pub(super) fn poll_read_ready(&self, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        of_stream!(self, stream => stream.poll_read_ready(cx))
    }

    pub(super) fn poll_write_ready(&self, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        of_stream!(self, stream => stream.poll_write_ready(cx))
    }

    pub(super) fn as_socket(&self) -> SockRef<'_> {
        of_stream!(self, stream => SockRef::from(stream))
    }

    /// Writes with a system call of the caller, which must return `WouldBlock` if there is no room.
    pub(super) fn try_write_io<T>(&self, mut call: impl FnMut(&Socket) -> io::Result<T>) -> io::Result<T> {
        of_stream!(self, stream => stream.try_io(Interest::WRITABLE, || call(&SockRef::from(stream))))
    }
}
