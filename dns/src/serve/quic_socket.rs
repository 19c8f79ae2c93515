//! The UDP socket of DNS over QUIC: quinn's own, or a plain one where the host refuses the calls of that.
//!
//! quinn needs `recvmmsg` and several socket options, for ECN, offloads and the discovery of the MTU. It fails without one of
//! the options, and retries a refused `recvmmsg` in a busy loop.

use std::{
    io::{self, IoSliceMut},
    net::{self, SocketAddr},
    pin::Pin,
    sync::Arc,
    task::{Context, Poll, ready},
};

use quinn::{
    AsyncUdpSocket, Runtime as _, TokioRuntime, UdpPoller,
    udp::{RecvMeta, Transmit, UdpSocketState},
};
use socket2::SockRef;
use tokio::{io::ReadBuf, net::UdpSocket};
use usher_platform::{net::bind_udp, optional_call::QUIC_OFFLOADS};

/// Prepares a bound socket for quinn.
pub(super) fn wrap(socket: net::UdpSocket) -> io::Result<Arc<dyn AsyncUdpSocket>> {
    if QUIC_OFFLOADS.unless_refused(try_offloads(socket.local_addr()?))?.is_some() {
        return TokioRuntime.wrap_udp_socket(socket);
    }
    socket.set_nonblocking(true)?;
    Ok(Arc::new(PlainQuicSocket(UdpSocket::from_std(socket)?)))
}

/// Makes quinn's calls on a socket of its own: a failed attempt leaves options set that change what a socket receives.
fn try_offloads(mut address: SocketAddr) -> io::Result<()> {
    address.set_port(0);
    let socket = bind_udp(address)?;
    let state = UdpSocketState::new((&socket).into())?;
    match state.recv((&socket).into(), &mut [IoSliceMut::new(&mut [0; 1500])], &mut [RecvMeta::default()]) {
        Err(error) if error.kind() != io::ErrorKind::WouldBlock => Err(error),
        _ => Ok(()),
    }
}

/// Sends and receives one datagram at a time. On a wildcard address, the routing table selects the source of replies.
#[derive(Debug)]
struct PlainQuicSocket(UdpSocket);

impl AsyncUdpSocket for PlainQuicSocket {
    fn create_io_poller(self: Arc<Self>) -> Pin<Box<dyn UdpPoller>> {
        Box::pin(AlwaysWritable)
    }

    /// A datagram that cannot be sent counts as lost, and QUIC retransmits its content.
    fn try_send(&self, transmit: &Transmit<'_>) -> io::Result<()> {
        if let Err(error) = SockRef::from(&self.0).send_to(transmit.contents, &transmit.destination.into()) {
            tracing::debug!(%error, client = %transmit.destination.ip(), "cannot send a QUIC datagram");
        }
        Ok(())
    }

    fn poll_recv(
        &self,
        cx: &mut Context<'_>,
        buffers: &mut [IoSliceMut<'_>],
        metadata: &mut [RecvMeta],
    ) -> Poll<io::Result<usize>> {
        let (Some(buffer), Some(meta)) = (buffers.first_mut(), metadata.first_mut()) else { return Poll::Ready(Ok(0)) };
        let mut buffer = ReadBuf::new(buffer);
        meta.addr = ready!(self.0.poll_recv_from(cx, &mut buffer))?;
        meta.len = buffer.filled().len();
        meta.stride = meta.len;
        Poll::Ready(Ok(1))
    }

    fn local_addr(&self) -> io::Result<SocketAddr> {
        self.0.local_addr()
    }
}

/// A [`PlainQuicSocket`] never waits to send.
#[derive(Debug)]
struct AlwaysWritable;

impl UdpPoller for AlwaysWritable {
    fn poll_writable(self: Pin<&mut Self>, _: &mut Context<'_>) -> Poll<io::Result<()>> {
        Poll::Ready(Ok(()))
    }
}
