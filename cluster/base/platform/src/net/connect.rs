//! TCP connections to servers that may be on this host.

use std::{io, net::SocketAddr};

use tokio::net::{TcpSocket, TcpStream, ToSocketAddrs, lookup_host};

use super::ClientTcpStream;

/// Connects to the first address of `target` that accepts. A closed port on loopback is refused at once.
pub async fn connect_tcp(target: impl ToSocketAddrs) -> io::Result<ClientTcpStream> {
    let mut last_error = None;
    for address in lookup_host(target).await? {
        match connect_to(address).await {
            Ok(stream) => return Ok(stream.into()),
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
