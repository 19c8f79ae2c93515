//! A client's socket, shared between the connection and the code that checks whether the client is still there.
//!
//! A client may close its sending side after the request (`nc -N`) and still expect the response. A client that is gone
//! looks the same until something is written, so its blocking queries end early ([`HalfCloseSignal::half_closed`]).

use std::{
    io,
    mem::MaybeUninit,
    pin::Pin,
    sync::Arc,
    task::{Context, Poll, ready},
};

use socket2::SockRef;
use tokio::{
    io::{AsyncRead, AsyncWrite, Interest, ReadBuf},
    net::TcpStream,
};

/// Operations of TCP and Unix sockets that need only a shared reference.
pub(super) trait ClientSocket: Send + Sync + 'static {
    fn poll_readable(&self, context: &mut Context<'_>) -> Poll<io::Result<()>>;
    fn poll_writable(&self, context: &mut Context<'_>) -> Poll<io::Result<()>>;
    /// Appends to the buffer, whose free part may be uninitialised.
    fn read(&self, into: &mut ReadBuf<'_>) -> io::Result<()>;
    fn write(&self, buffers: &[io::IoSlice<'_>]) -> io::Result<usize>;
    fn close_writing(&self) -> io::Result<()>;
    /// Number of bytes available without consuming them, at most 1; 0 at the end of the stream.
    fn peek(&self) -> io::Result<usize>;
    fn readable(&self) -> impl Future<Output = io::Result<()>> + Send;
}

macro_rules! socket {
    ($stream:ty) => {
        impl ClientSocket for $stream {
            fn poll_readable(&self, context: &mut Context<'_>) -> Poll<io::Result<()>> {
                self.poll_read_ready(context)
            }

            fn poll_writable(&self, context: &mut Context<'_>) -> Poll<io::Result<()>> {
                self.poll_write_ready(context)
            }

            fn read(&self, into: &mut ReadBuf<'_>) -> io::Result<()> {
                let mut result = Err(io::ErrorKind::WouldBlock.into());
                // With epoll a short read shows that the socket is empty. `WouldBlock` tells tokio, which saves the next read.
                let _cleared = self.try_io(Interest::READABLE, || {
                    result = self.try_read_buf(into).map(drop);
                    let is_empty = cfg!(target_os = "linux") && result.is_ok() && into.remaining() > 0;
                    if is_empty { Err(io::ErrorKind::WouldBlock.into()) } else { Ok(()) }
                });
                result
            }

            fn write(&self, buffers: &[io::IoSlice<'_>]) -> io::Result<usize> {
                self.try_write_vectored(buffers)
            }

            fn close_writing(&self) -> io::Result<()> {
                SockRef::from(self).shutdown(std::net::Shutdown::Write)
            }

            fn peek(&self) -> io::Result<usize> {
                self.try_io(Interest::READABLE, || SockRef::from(self).peek(&mut [MaybeUninit::uninit()]))
            }

            fn readable(&self) -> impl Future<Output = io::Result<()>> + Send {
                self.readable()
            }
        }
    };
}

socket!(TcpStream);
// Elsewhere it is the same type.
#[cfg(unix)]
socket!(usher_platform::net::local::LocalStream);

/// Detects that a client has closed its sending side.
pub(super) trait HalfCloseSignal: Clone + Send + Sync + 'static {
    /// Waits until the client has closed its sending side. Never returns if the next request has arrived already.
    fn half_closed(&self) -> impl Future<Output = ()> + Send;
}

/// For clients that close the whole connection, as over TLS. The server notices that by itself.
#[derive(Clone)]
pub(super) struct NoHalfClose;

impl HalfCloseSignal for NoHalfClose {
    async fn half_closed(&self) {
        std::future::pending().await
    }
}

/// A socket with several owners.
pub(super) struct SharedSocket<S>(Arc<S>);

impl<S> Clone for SharedSocket<S> {
    fn clone(&self) -> Self {
        Self(Arc::clone(&self.0))
    }
}

impl<S: ClientSocket> SharedSocket<S> {
    pub(super) fn new(socket: S) -> Self {
        Self(Arc::new(socket))
    }
}

impl<S: ClientSocket> HalfCloseSignal for SharedSocket<S> {
    async fn half_closed(&self) {
        while self.0.readable().await.is_ok() {
            match self.0.peek() {
                Ok(0) => return,
                Ok(_) => std::future::pending().await,
                Err(error) if error.kind() == io::ErrorKind::WouldBlock => {}
                Err(_) => return,
            }
        }
    }
}

impl<S: ClientSocket> AsyncRead for SharedSocket<S> {
    fn poll_read(self: Pin<&mut Self>, context: &mut Context<'_>, buffer: &mut ReadBuf<'_>) -> Poll<io::Result<()>> {
        loop {
            ready!(self.0.poll_readable(context))?;
            match self.0.read(buffer) {
                Err(error) if error.kind() == io::ErrorKind::WouldBlock => {}
                read => return Poll::Ready(read),
            }
        }
    }
}

impl<S: ClientSocket> AsyncWrite for SharedSocket<S> {
    fn poll_write(self: Pin<&mut Self>, context: &mut Context<'_>, bytes: &[u8]) -> Poll<io::Result<usize>> {
        self.poll_write_vectored(context, &[io::IoSlice::new(bytes)])
    }

    fn poll_write_vectored(
        self: Pin<&mut Self>,
        context: &mut Context<'_>,
        buffers: &[io::IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        loop {
            ready!(self.0.poll_writable(context))?;
            match self.0.write(buffers) {
                Err(error) if error.kind() == io::ErrorKind::WouldBlock => {}
                written => return Poll::Ready(written),
            }
        }
    }

    fn is_write_vectored(&self) -> bool {
        true
    }

    fn poll_flush(self: Pin<&mut Self>, _: &mut Context<'_>) -> Poll<io::Result<()>> {
        Poll::Ready(Ok(()))
    }

    fn poll_shutdown(self: Pin<&mut Self>, _: &mut Context<'_>) -> Poll<io::Result<()>> {
        Poll::Ready(self.0.close_writing())
    }
}
