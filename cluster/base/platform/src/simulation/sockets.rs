//! Sockets that are turmoil's if they are created inside a simulation, and tokio's elsewhere. Their methods are tokio's.

use std::{
    io,
    net::{IpAddr, Ipv4Addr, SocketAddr},
    pin::Pin,
    task::{Context, Poll, ready},
};

use tokio::{
    io::{AsyncRead, AsyncWrite, ReadBuf},
    net as real,
};
use turmoil::net as simulated;

use super::{packet_loss, path_faults};

/// TCP listener.
pub enum TcpListener {
    Real(real::TcpListener),
    Simulated(simulated::TcpListener, IpAddr),
}

impl From<real::TcpListener> for TcpListener {
    fn from(socket: real::TcpListener) -> Self {
        Self::Real(socket)
    }
}

impl TcpListener {
    pub async fn bind(address: impl SocketAddress) -> io::Result<Self> {
        if !turmoil::in_simulation() {
            return real::TcpListener::bind(address).await.map(Self::Real);
        }
        let address = resolve(&address)?;
        simulated::TcpListener::bind(unspecified_address(address)).await.map(|it| Self::Simulated(it, address.ip()))
    }

    pub async fn accept(&self) -> io::Result<(TcpStream, SocketAddr)> {
        match self {
            Self::Real(it) => it.accept().await.map(|(stream, peer)| (TcpStream::Real(stream), peer)),
            Self::Simulated(it, _) => it.accept().await.map(|(stream, peer)| (TcpStream::Simulated(stream), peer)),
        }
    }

    pub fn local_addr(&self) -> io::Result<SocketAddr> {
        match self {
            Self::Real(it) => it.local_addr(),
            Self::Simulated(it, ip) => it.local_addr().map(|address| SocketAddr::new(*ip, address.port())),
        }
    }
}

/// TCP connection.
pub enum TcpStream {
    Real(real::TcpStream),
    Simulated(simulated::TcpStream),
}

impl From<real::TcpStream> for TcpStream {
    fn from(socket: real::TcpStream) -> Self {
        Self::Real(socket)
    }
}

impl TcpStream {
    pub async fn connect(address: impl SocketAddress) -> io::Result<Self> {
        if !turmoil::in_simulation() {
            return real::TcpStream::connect(address).await.map(Self::Real);
        }
        simulated::TcpStream::connect(resolve(&address)?).await.map(Self::Simulated)
    }

    pub fn local_addr(&self) -> io::Result<SocketAddr> {
        match self {
            Self::Real(it) => it.local_addr(),
            Self::Simulated(it) => it.local_addr(),
        }
    }

    pub fn peer_addr(&self) -> io::Result<SocketAddr> {
        match self {
            Self::Real(it) => it.peer_addr(),
            Self::Simulated(it) => it.peer_addr(),
        }
    }

    pub fn set_nodelay(&self, nodelay: bool) -> io::Result<()> {
        match self {
            Self::Real(it) => it.set_nodelay(nodelay),
            Self::Simulated(it) => it.set_nodelay(nodelay),
        }
    }
}

impl AsyncRead for TcpStream {
    fn poll_read(self: Pin<&mut Self>, context: &mut Context<'_>, buffer: &mut ReadBuf<'_>) -> Poll<io::Result<()>> {
        match self.get_mut() {
            Self::Real(it) => Pin::new(it).poll_read(context, buffer),
            Self::Simulated(it) => {
                let (from, to) = (it.peer_addr()?, it.local_addr()?);
                let Some(rate) = ready!(path_faults::poll_readable(from, to, context)) else {
                    return Pin::new(it).poll_read(context, buffer);
                };
                let mut burst =
                    ReadBuf::new(buffer.initialize_unfilled_to(buffer.remaining().min(path_faults::BURST_BYTES)));
                ready!(Pin::new(it).poll_read(context, &mut burst))?;
                let length = burst.filled().len();
                buffer.advance(length);
                path_faults::charge_read(from, to, length, rate);
                Poll::Ready(Ok(()))
            }
        }
    }
}

impl AsyncWrite for TcpStream {
    fn poll_write(self: Pin<&mut Self>, context: &mut Context<'_>, bytes: &[u8]) -> Poll<io::Result<usize>> {
        match self.get_mut() {
            Self::Real(it) => Pin::new(it).poll_write(context, bytes),
            Self::Simulated(it) => {
                let (from, to) = (it.local_addr()?, it.peer_addr()?);
                if packet_loss::are_bytes_dropped(from, to)? || path_faults::is_write_dropped(from, to, bytes.len())? {
                    return Poll::Ready(Ok(bytes.len()));
                }
                let rate = ready!(path_faults::poll_writable(from, to, context));
                let burst = rate.and_then(|_| bytes.get(..path_faults::BURST_BYTES));
                let written = Pin::new(&mut *it).poll_write(context, burst.unwrap_or(bytes));
                if let Poll::Ready(Ok(count)) = &written {
                    rate.into_iter().for_each(|rate| path_faults::charge_write(from, to, *count, rate));
                    packet_loss::count(from.ip(), to.ip(), true, *count);
                }
                written
            }
        }
    }

    fn poll_flush(self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        match self.get_mut() {
            Self::Real(it) => Pin::new(it).poll_flush(context),
            Self::Simulated(it) => Pin::new(it).poll_flush(context),
        }
    }

    fn poll_shutdown(self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        match self.get_mut() {
            Self::Real(it) => Pin::new(it).poll_shutdown(context),
            Self::Simulated(it) => Pin::new(it).poll_shutdown(context),
        }
    }
}

/// UDP socket.
pub enum UdpSocket {
    Real(real::UdpSocket),
    Simulated(simulated::UdpSocket, IpAddr),
}

impl From<real::UdpSocket> for UdpSocket {
    fn from(socket: real::UdpSocket) -> Self {
        Self::Real(socket)
    }
}

impl UdpSocket {
    pub async fn bind(address: impl SocketAddress) -> io::Result<Self> {
        if !turmoil::in_simulation() {
            return real::UdpSocket::bind(address).await.map(Self::Real);
        }
        let address = resolve(&address)?;
        simulated::UdpSocket::bind(unspecified_address(address)).await.map(|it| Self::Simulated(it, address.ip()))
    }

    pub async fn send_to(&self, datagram: &[u8], to: impl SocketAddress) -> io::Result<usize> {
        match self {
            Self::Real(it) => it.send_to(datagram, to).await,
            Self::Simulated(it, ip) => {
                let to = resolve(&to)?;
                packet_loss::count(*ip, to.ip(), false, datagram.len());
                // Loss is silent: the sender sees a success.
                match packet_loss::is_lost(*ip, to) {
                    true => Ok(datagram.len()),
                    false => it.send_to(datagram, to).await,
                }
            }
        }
    }

    pub fn try_send_to(&self, datagram: &[u8], to: SocketAddr) -> io::Result<usize> {
        match self {
            Self::Real(it) => it.try_send_to(datagram, to),
            Self::Simulated(_, ip) if packet_loss::is_lost(*ip, to) => Ok(datagram.len()),
            Self::Simulated(it, ip) => {
                packet_loss::count(*ip, to.ip(), false, datagram.len());
                it.try_send_to(datagram, to)
            }
        }
    }

    pub fn try_recv_from(&self, buffer: &mut [u8]) -> io::Result<(usize, SocketAddr)> {
        match self {
            Self::Real(it) => it.try_recv_from(buffer),
            Self::Simulated(it, _) => it.try_recv_from(buffer),
        }
    }

    pub async fn recv_from(&self, buffer: &mut [u8]) -> io::Result<(usize, SocketAddr)> {
        match self {
            Self::Real(it) => it.recv_from(buffer).await,
            Self::Simulated(it, _) => it.recv_from(buffer).await,
        }
    }

    pub fn local_addr(&self) -> io::Result<SocketAddr> {
        match self {
            Self::Real(it) => it.local_addr(),
            Self::Simulated(it, ip) => it.local_addr().map(|address| SocketAddr::new(*ip, address.port())),
        }
    }
}

/// Address types that tokio accepts. Must be an address, not a host name: it is resolved synchronously.
pub trait SocketAddress: real::ToSocketAddrs + std::net::ToSocketAddrs {}

impl<T: real::ToSocketAddrs + std::net::ToSocketAddrs> SocketAddress for T {}

fn resolve(address: &impl SocketAddress) -> io::Result<SocketAddr> {
    std::net::ToSocketAddrs::to_socket_addrs(address)?
        .next()
        .ok_or_else(|| io::Error::from(io::ErrorKind::AddrNotAvailable))
}

/// Replaces the IP address by the unspecified one. A simulated host has one address, which turmoil then listens on.
fn unspecified_address(address: SocketAddr) -> SocketAddr {
    SocketAddr::new(IpAddr::V4(Ipv4Addr::UNSPECIFIED), address.port())
}

#[cfg(test)]
mod tests {
    use std::net::SocketAddr;

    use tokio::io::{AsyncReadExt, AsyncWriteExt};

    use super::*;

    /// Sends messages to itself over TCP and UDP, and checks the addresses.
    async fn exchange_messages(own: SocketAddr) -> std::io::Result<()> {
        let listener = TcpListener::bind(own).await?;
        let port = listener.local_addr()?;
        assert_eq!(port.ip(), own.ip());
        let echo = tokio::spawn(async move {
            let (mut stream, from) = listener.accept().await?;
            assert_eq!(stream.peer_addr()?, from);
            let mut message = [0; 4];
            stream.read_exact(&mut message).await?;
            stream.write_all(&message).await?;
            stream.shutdown().await
        });
        let stream = TcpStream::connect(port).await?;
        stream.set_nodelay(true)?;
        assert_eq!((stream.local_addr()?.ip(), stream.peer_addr()?), (own.ip(), port));
        let (mut reader, mut writer) = tokio::io::split(stream);
        writer.write_all(b"over").await?;
        let mut received = [0; 4];
        reader.read_exact(&mut received).await?;
        assert_eq!((&received, reader.read(&mut [0]).await?), (b"over", 0));
        echo.await??;

        let (one, other) = (UdpSocket::bind(own).await?, UdpSocket::bind(own).await?);
        one.send_to(b"datagram", other.local_addr()?).await?;
        let mut buffer = [0; 64];
        let (length, from) = other.recv_from(&mut buffer).await?;
        assert_eq!((&buffer[..length], from), (&b"datagram"[..], one.local_addr()?));
        Ok(())
    }

    #[tokio::test]
    async fn real_sockets_exchange_messages() {
        exchange_messages("127.0.0.1:0".parse().unwrap()).await.unwrap();
    }

    #[test]
    fn simulated_sockets_exchange_messages() {
        let mut simulation = turmoil::Builder::new().build();
        simulation.client("192.168.0.9".parse::<std::net::IpAddr>().unwrap(), async {
            Ok(exchange_messages("192.168.0.9:0".parse().unwrap()).await?)
        });
        simulation.run().unwrap();
    }
}
