//! TCP connections to servers that may be on this host.

use std::{io, net::SocketAddr, time::Duration};

use futures_util::{StreamExt as _, stream::FuturesUnordered};
use tokio::{
    net::{TcpSocket, TcpStream},
    time::timeout,
};

use super::{ClientTcpStream, explain_connect_error, resolver};

/// Maximum time that an address has before the next one is tried as well (RFC 8305).
const MAX_HEAD_START: Duration = Duration::from_millis(250);

/// No address accepts.
#[derive(Debug, thiserror::Error)]
pub enum ConnectFailure {
    #[error("no address to connect to")]
    NoAddress,
    /// The first of the errors.
    #[error("{source}")]
    Failed { address: SocketAddr, source: io::Error },
}

impl From<ConnectFailure> for io::Error {
    fn from(failure: ConnectFailure) -> Self {
        match failure {
            ConnectFailure::NoAddress => Self::new(io::ErrorKind::InvalidInput, failure),
            ConnectFailure::Failed { source, .. } => source,
        }
    }
}

/// Connects to one address. A closed port on loopback is refused at once.
pub async fn connect_tcp(address: SocketAddr) -> io::Result<ClientTcpStream> {
    connect_to(address).await.map(Into::into)
}

/// Connects to the first address of `host` that accepts.
pub async fn connect_host(host: &str, port: u16) -> io::Result<ClientTcpStream> {
    let addresses = resolver::resolve(host, port).await?;
    Ok(connect_first(&addresses, Duration::MAX).await?)
}

/// Connects to the first address that accepts. An address that is silent keeps trying while the next ones start, all of
/// them within the first half of `time`.
pub async fn connect_first(addresses: &[SocketAddr], time: Duration) -> Result<ClientTcpStream, ConnectFailure> {
    let attempt = async |address: SocketAddr| {
        let failure = |error| ConnectFailure::Failed { address, source: explain_connect_error(error, address) };
        connect_tcp(address).await.map_err(failure)
    };
    if let [only] = addresses {
        return attempt(*only).await;
    }
    let head_start = MAX_HEAD_START.min(time / 2 / u32::try_from(addresses.len()).unwrap_or(u32::MAX).max(1));
    let mut waiting = alternate_families(addresses).into_iter();
    let mut attempts = FuturesUnordered::new();
    let mut first_failure = None;
    loop {
        attempts.extend(waiting.next().map(attempt));
        let finished =
            if waiting.len() == 0 { Ok(attempts.next().await) } else { timeout(head_start, attempts.next()).await };
        match finished {
            Ok(Some(Ok(stream))) => return Ok(stream),
            Ok(Some(Err(failure))) => first_failure = first_failure.or(Some(failure)),
            Ok(None) => return Err(first_failure.unwrap_or(ConnectFailure::NoAddress)),
            Err(_head_start_is_over) => {}
        }
    }
}

/// Orders the addresses so that a family without a route costs one head start, not one for each of its addresses.
fn alternate_families(addresses: &[SocketAddr]) -> Vec<SocketAddr> {
    let is_first_family = |address: &SocketAddr| addresses.first().is_some_and(|it| it.is_ipv4() == address.is_ipv4());
    let (first, other): (Vec<_>, Vec<_>) = addresses.iter().copied().partition(is_first_family);
    (0..addresses.len()).flat_map(|index| [first.get(index), other.get(index)]).flatten().copied().collect()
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
        let stream = connect_first(&[closed, closed, open], Duration::MAX).await.unwrap();
        assert_eq!(stream.socket().peer_addr().unwrap(), open);
        let failure = connect_first(&[closed, closed], Duration::MAX).await.unwrap_err();
        assert_eq!(io::Error::from(failure).kind(), io::ErrorKind::ConnectionRefused);
    }

    #[test]
    fn address_families_alternate() {
        let parse = |texts: [&str; 4]| texts.map(|text| text.parse::<SocketAddr>().unwrap());
        let given = parse(["[::1]:1", "[::2]:1", "[::3]:1", "10.0.0.1:1"]);
        assert_eq!(alternate_families(&given), parse(["[::1]:1", "10.0.0.1:1", "[::2]:1", "[::3]:1"]));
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
