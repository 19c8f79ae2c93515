//! The UDP socket of a forward.

use std::{
    io,
    net::{SocketAddr, UdpSocket},
};

use socket2::SockRef;
use usher_platform::{net::ReplyingSocket, optional_call::SO_RCVBUF};

/// Bytes of datagrams that the system queues, if it allows that many. It drops further ones.
const RECEIVE_BUFFER_SIZE: usize = 1 << 20;

/// Both ends of a client's datagrams. They identify its session.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub(super) struct SessionEndpoints {
    pub(super) client: SocketAddr,
    /// The address of this host that the client sends to. A link-local one has its interface as its scope.
    pub(super) local: SocketAddr,
}

/// A socket that receives the datagrams of a forward's clients.
pub(crate) struct DatagramListener(ReplyingSocket);

impl DatagramListener {
    /// Must be called within the runtime that receives the datagrams.
    pub(crate) fn new(socket: UdpSocket) -> io::Result<Self> {
        SO_RCVBUF.best_effort(SockRef::from(&socket).set_recv_buffer_size(RECEIVE_BUFFER_SIZE));
        ReplyingSocket::new(socket).map(Self)
    }

    /// The length and the endpoints of the next datagram.
    pub(super) async fn receive(&self, buffer: &mut [u8]) -> io::Result<(usize, SessionEndpoints)> {
        let (length, client, local) = self.0.receive(buffer).await?;
        Ok((length, SessionEndpoints { client, local }))
    }

    /// Sends a reply. Does not wait: without room in the socket it is an error.
    pub(super) fn reply(&self, endpoints: &SessionEndpoints, datagram: &[u8]) -> io::Result<()> {
        self.0.reply(datagram, endpoints.local, endpoints.client)
    }
}
