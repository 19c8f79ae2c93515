//! The sockets of forwards: new ones, or those that the previous process has left.

use std::{io, net::SocketAddr};

use socket2::{Socket, Type};
use usher_config::SocketPermissions;
use usher_dns::serve::expand_wildcard;
use usher_forward::ForwardListener;
use usher_model::forward::ListenAddress;
use usher_platform::net::{bind_tcp, bind_udp, check_tcp_port, check_udp_port, local};

use super::{
    listeners::{BindError, UnixSocketFile, bind_unix, own_socket_file},
    socket_handover::{binding_of, leave_forward_sockets},
};

/// Length of the queue of connections that are not accepted yet. It holds those of a restart.
const BACKLOG: i32 = 4096;

/// Sockets that the previous process has left. Those that nobody takes are closed when this is dropped.
#[derive(Default)]
pub struct InheritedForwardSockets(Vec<Socket>);

impl InheritedForwardSockets {
    pub(crate) fn new(sockets: Vec<Socket>) -> Self {
        Self(sockets)
    }

    fn take(&mut self, is_wanted: impl Fn(&Socket) -> bool) -> Option<Socket> {
        let index = self.0.iter().position(is_wanted)?;
        Some(self.0.swap_remove(index))
    }
}

/// Whether the socket is one of the forward at `listen`.
pub(crate) fn belongs_to(socket: &Socket, listen: &ListenAddress) -> bool {
    match listen {
        ListenAddress::Unix(path) => local::is_bound_at(socket, path),
        _ => binding_of(socket).is_some_and(|binding| bindings(listen).contains(&binding)),
    }
}

/// The type and address of each IP socket of a forward.
fn bindings(listen: &ListenAddress) -> Vec<(Type, SocketAddr)> {
    let all = |kind, address| expand_wildcard(&[address]).into_iter().map(|it| (kind, it)).collect();
    match listen {
        ListenAddress::Tcp(address) => all(Type::STREAM, *address),
        ListenAddress::Udp(address) => all(Type::DGRAM, *address),
        ListenAddress::Unix(_) => Vec::new(),
    }
}

/// The open sockets of one forward. The file of a unix socket is removed when this is dropped.
pub struct ForwardSockets {
    listen: ListenAddress,
    sockets: Vec<Socket>,
    file: Option<UnixSocketFile>,
}

impl ForwardSockets {
    /// Takes the sockets from `inherited`, or opens them.
    pub fn open(
        listen: &ListenAddress,
        owner: SocketPermissions,
        inherited: &mut InheritedForwardSockets,
    ) -> Result<Self, BindError> {
        let mut opened = Self { listen: listen.clone(), sockets: Vec::new(), file: None };
        opened.bind(owner, inherited).map_err(BindError::at("forward", listen))?;
        Ok(opened)
    }

    fn bind(&mut self, owner: SocketPermissions, inherited: &mut InheritedForwardSockets) -> io::Result<()> {
        if let ListenAddress::Unix(path) = &self.listen {
            let (socket, file) = match inherited.take(|socket| local::is_bound_at(socket, path)) {
                Some(socket) => (socket, own_socket_file(path, owner)?),
                None => bind_unix(path, owner)?,
            };
            (self.sockets, self.file) = (vec![socket], Some(file));
            return Ok(());
        }
        for (kind, address) in bindings(&self.listen) {
            let socket = match inherited.take(|socket| binding_of(socket) == Some((kind, address))) {
                Some(socket) => socket,
                None if kind == Type::DGRAM => check_udp_port(address).and_then(|()| bind_udp(address))?,
                None => check_tcp_port(address).and_then(|()| bind_tcp(address, BACKLOG))?,
            };
            self.sockets.push(socket);
        }
        Ok(())
    }

    /// Duplicates of the sockets, for the forwarder.
    pub fn listeners(&self) -> io::Result<Vec<ForwardListener>> {
        let listener = |socket: Socket| match self.listen {
            ListenAddress::Tcp(_) => ForwardListener::Tcp(socket.into()),
            ListenAddress::Udp(_) => ForwardListener::Udp(socket.into()),
            ListenAddress::Unix(_) => ForwardListener::Unix(socket),
        };
        self.sockets.iter().map(|socket| socket.try_clone().map(listener)).collect()
    }

    /// Leaves the sockets to the service manager, if there is one.
    pub(crate) fn hand_over(self) {
        if leave_forward_sockets(&self.sockets) {
            self.file.into_iter().for_each(UnixSocketFile::keep);
        }
    }
}
