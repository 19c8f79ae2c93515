//! Sockets that outlive the process, so that a restart loses no queries. They are kept by the service manager.
//!
//! ```text
//!   DnsServer::open_successor_sockets ─► service manager ─► the system queues queries and connections
//!                                                             └─► the next process: InheritedSockets ─► served as others
//! ```
//!
//! Only plain DNS has them. A queue has room for as many queries as that of any other UDP socket.

use std::net::SocketAddr;

use socket2::{Socket, Type};

/// Sockets that the previous process has left, by protocol and address.
#[derive(Debug, Default)]
pub struct InheritedSockets(Vec<(Type, SocketAddr, Socket)>);

impl InheritedSockets {
    /// Takes over the sockets of IP. Others are closed.
    pub fn new(sockets: Vec<Socket>) -> Self {
        let describe = |socket: Socket| Some((socket.r#type().ok()?, socket.local_addr().ok()?.as_socket()?, socket));
        Self(sockets.into_iter().filter_map(describe).collect())
    }

    /// Whether there is a socket at this address. It is no other program's then.
    pub fn has(&self, address: SocketAddr) -> bool {
        self.0.iter().any(|(_, inherited, _)| *inherited == address)
    }

    pub(super) fn take(&mut self, kind: Type, address: SocketAddr) -> Option<Socket> {
        let index = self.0.iter().position(|(it, inherited, _)| *it == kind && *inherited == address)?;
        Some(self.0.swap_remove(index).2)
    }
}
