//! TCP connections to servers that may be on this host.

use std::{
    io::{self, IoSlice},
    net::SocketAddr,
    pin::Pin,
    task::{Context, Poll, ready},
};

use tokio::{
    io::{AsyncRead, AsyncWrite, ReadBuf},
    net::{TcpSocket, TcpStream, ToSocketAddrs, lookup_host},
};

/// A connection to a server, which is read until the system has no more bytes.
///
/// Tokio stops after a read that does not fill the buffer, and relies on `EPOLLRDHUP` for an EOF that came with those bytes.
/// gVisor does not report that event, so a response that ends with its connection would never end.
#[derive(Debug)]
pub struct ClientTcpStream(TcpStream);

impl ClientTcpStream {
    pub fn socket(&self) -> &TcpStream {
        &self.0
    }

    pub fn into_socket(self) -> TcpStream {
        self.0
    }
}

impl From<TcpStream> for ClientTcpStream {
    fn from(socket: TcpStream) -> Self {
        Self(socket)
    }
}

impl AsyncRead for ClientTcpStream {
    fn poll_read(self: Pin<&mut Self>, context: &mut Context<'_>, buffer: &mut ReadBuf<'_>) -> Poll<io::Result<()>> {
        loop {
            ready!(self.0.poll_read_ready(context))?;
            match self.0.try_read_buf(buffer) {
                Err(error) if error.kind() == io::ErrorKind::WouldBlock => {}
                result => return Poll::Ready(result.map(drop)),
            }
        }
    }
}

impl AsyncWrite for ClientTcpStream {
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

/// Connects to the first address of `target` that accepts. A closed port on loopback is refused at once.
pub async fn connect_tcp(target: impl ToSocketAddrs) -> io::Result<ClientTcpStream> {
    let mut last_error = None;
    for address in lookup_host(target).await? {
        match connect_to(address).await {
            Ok(stream) => return Ok(ClientTcpStream(stream)),
            Err(error) => last_error = Some(error),
        }
    }
    Err(last_error.unwrap_or_else(|| io::Error::new(io::ErrorKind::InvalidInput, "the host name has no address")))
}

async fn connect_to(address: SocketAddr) -> io::Result<TcpStream> {
    let socket = if address.is_ipv4() { TcpSocket::new_v4() } else { TcpSocket::new_v6() }?;
    #[cfg(windows)]
    if address.ip().to_canonical().is_loopback() {
        super::windows::disable_syn_retransmission(&socket2::SockRef::from(&socket));
    }
    socket.connect(address).await
}

#[cfg(test)]
mod tests {
    use std::{io::Write as _, net::TcpListener, time::Duration};

    use tokio::{io::AsyncReadExt as _, time::timeout};

    use super::*;

    #[tokio::test]
    async fn an_address_that_refuses_is_followed_by_the_next() {
        let listener = TcpListener::bind("127.0.0.1:0").unwrap();
        let open = listener.local_addr().unwrap();
        // Nothing listens at the port of a client, and no other test can take it.
        let client = connect_tcp(open).await.unwrap();
        let closed = client.socket().local_addr().unwrap();
        assert_eq!(connect_tcp(closed).await.unwrap_err().kind(), io::ErrorKind::ConnectionRefused);
        assert_eq!(connect_tcp(&[closed, open][..]).await.unwrap().socket().peer_addr().unwrap(), open);
    }

    #[tokio::test]
    async fn an_eof_that_comes_with_the_last_bytes_is_read() {
        let listener = TcpListener::bind("127.0.0.1:0").unwrap();
        let mut client = connect_tcp(listener.local_addr().unwrap()).await.unwrap();
        listener.accept().unwrap().0.write_all(b"bye").unwrap();
        let mut received = Vec::with_capacity(100);
        timeout(Duration::from_secs(30), client.read_to_end(&mut received)).await.unwrap().unwrap();
        assert_eq!(received, b"bye");
    }
}
