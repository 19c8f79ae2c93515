//! A TCP or unix stream with what a relay needs of it.

use std::{
    io,
    net::SocketAddr,
    pin::Pin,
    task::{Context, Poll},
    time::Duration,
};

use socket2::{SockRef, Socket};
use tokio::{
    io::{AsyncRead as _, AsyncWrite as _, Interest, ReadBuf},
    net::TcpStream,
};
use usher_platform::net::local::LocalStream;

use super::keepalive::enable_keepalive;

/// One side of a connection. Unless it is closed gracefully, it is reset when it is dropped.
pub(crate) struct RelaySocket {
    stream: Stream,
    is_reset: bool,
}

enum Stream {
    Tcp(TcpStream),
    Unix(LocalStream),
}

/// Calls a method of either stream.
macro_rules! of_stream {
    ($socket:expr, $stream:ident => $call:expr) => {
        match $socket {
            Stream::Tcp($stream) => $call,
            Stream::Unix($stream) => $call,
        }
    };
}

impl RelaySocket {
    pub(crate) fn tcp(stream: TcpStream) -> Self {
        Self { stream: Stream::Tcp(stream), is_reset: true }
    }

    pub(crate) fn unix(stream: LocalStream) -> Self {
        Self { stream: Stream::Unix(stream), is_reset: true }
    }

    /// The address of this end; `None` for a unix socket.
    pub(crate) fn local_address(&self) -> Option<SocketAddr> {
        match &self.stream {
            Stream::Tcp(stream) => stream.local_addr().ok(),
            Stream::Unix(_) => None,
        }
    }

    pub(super) fn enable_keepalive(&self) -> io::Result<()> {
        of_stream!(&self.stream, stream => enable_keepalive(SockRef::from(stream)))
    }

    /// Ends the connection without a reset when it is dropped.
    pub(super) fn close_gracefully(&mut self) {
        self.is_reset = false;
    }

    pub(super) fn poll_read(&mut self, cx: &mut Context<'_>, buffer: &mut ReadBuf<'_>) -> Poll<io::Result<()>> {
        of_stream!(&mut self.stream, stream => Pin::new(stream).poll_read(cx, buffer))
    }

    pub(super) fn poll_write(&mut self, cx: &mut Context<'_>, bytes: &[u8]) -> Poll<io::Result<usize>> {
        of_stream!(&mut self.stream, stream => Pin::new(stream).poll_write(cx, bytes))
    }

    pub(super) fn poll_shutdown(&mut self, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        of_stream!(&mut self.stream, stream => Pin::new(stream).poll_shutdown(cx))
    }

    pub(super) fn poll_read_ready(&self, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        of_stream!(&self.stream, stream => stream.poll_read_ready(cx))
    }

    pub(super) fn poll_write_ready(&self, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        of_stream!(&self.stream, stream => stream.poll_write_ready(cx))
    }

    /// Reads with a system call of the caller, which must return `WouldBlock` if there is nothing to read.
    pub(super) fn try_read_io<T>(&self, mut call: impl FnMut(&Socket) -> io::Result<T>) -> io::Result<T> {
        of_stream!(&self.stream, stream => stream.try_io(Interest::READABLE, || call(&SockRef::from(stream))))
    }

    /// Writes with a system call of the caller, which must return `WouldBlock` if there is no room.
    pub(super) fn try_write_io<T>(&self, mut call: impl FnMut(&Socket) -> io::Result<T>) -> io::Result<T> {
        of_stream!(&self.stream, stream => stream.try_io(Interest::WRITABLE, || call(&SockRef::from(stream))))
    }
}

impl Drop for RelaySocket {
    fn drop(&mut self) {
        if let (Stream::Tcp(stream), true) = (&self.stream, self.is_reset) {
            // Fails only if the connection is closed already.
            let _closed = SockRef::from(stream).set_linger(Some(Duration::ZERO));
        }
    }
}
