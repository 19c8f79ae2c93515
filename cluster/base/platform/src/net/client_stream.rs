//! Connections to servers that see every EOF.

use std::{
    io::{self, IoSlice},
    pin::Pin,
    task::{Context, Poll, ready},
};

use tokio::{
    io::{AsyncRead, AsyncWrite, ReadBuf},
    net::TcpStream,
};

/// A connection to a server, which is read until the system has no more bytes.
///
/// Tokio stops after a read that does not fill the buffer, and relies on `EPOLLRDHUP` for an EOF that came with those bytes.
/// gVisor does not report that event, so a response that ends with its connection would never end.
#[derive(Debug)]
pub struct ClientStream<S>(S);

pub type ClientTcpStream = ClientStream<TcpStream>;

impl<S> ClientStream<S> {
    pub fn socket(&self) -> &S {
        &self.0
    }

    pub fn into_socket(self) -> S {
        self.0
    }
}

impl<S> From<S> for ClientStream<S> {
    fn from(socket: S) -> Self {
        Self(socket)
    }
}

macro_rules! read_until_drained {
    ($socket:ty) => {
        impl AsyncRead for ClientStream<$socket> {
            fn poll_read(
                self: Pin<&mut Self>,
                context: &mut Context<'_>,
                buffer: &mut ReadBuf<'_>,
            ) -> Poll<io::Result<()>> {
                loop {
                    ready!(self.0.poll_read_ready(context))?;
                    match self.0.try_read_buf(buffer) {
                        Err(error) if error.kind() == io::ErrorKind::WouldBlock => {}
                        result => return Poll::Ready(result.map(drop)),
                    }
                }
            }
        }
    };
}

read_until_drained!(TcpStream);
#[cfg(unix)]
read_until_drained!(tokio::net::UnixStream);

impl<S: AsyncWrite + Unpin> AsyncWrite for ClientStream<S> {
    fn poll_write(mut self: Pin<&mut Self>, context: &mut Context<'_>, bytes: &[u8]) -> Poll<io::Result<usize>> {
        Pin::new(&mut self.0).poll_write(context, bytes)
    }

    fn poll_write_vectored(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        slices: &[IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        Pin::new(&mut self.0).poll_write_vectored(context, slices)
    }

    fn is_write_vectored(&self) -> bool {
        self.0.is_write_vectored()
    }

    fn poll_flush(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.0).poll_flush(context)
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.0).poll_shutdown(context)
    }
}
