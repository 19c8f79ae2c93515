//! The sockets of forwards: new ones, or those that the previous process has left.

use std::{io, net::SocketAddr};

use socket2::{Socket, Type};
use usher_config::SocketPermissions;
use usher_dns::serve::expand_wildcard;
use usher_forward::{ForwardListener, ListenAddress};
use usher_platform::net::{bind_tcp, bind_udp, check_tcp_port, check_udp_port, local};

use super::{
    listeners::{BindError, UnixSocketFile, bind_unix, own_socket_file},
    socket_handover::leave_forward_sockets,
};

/// Length of the queue of connections that are not accepted yet. It holds those of a restart.
const BACKLOG: i32 = 4096;

/// Sockets that the previous process has left. Those that nobody takes are closed when this is dropped.
#[derive(Default)]
pub struct InheritedForwardSockets(Vec<Socket>);

impl InheritedForwardSockets {
    /// Keeps the sockets of these forwards. The others are closed, because they may be in the way of new ones.
    pub(crate) fn new<'a>(mut sockets: Vec<Socket>, forwards: impl Iterator<Item = &'a ListenAddress> + Clone) -> Self {
        let is_of = |socket: &Socket, listen: &ListenAddress| match listen {
            ListenAddress::Unix(path) => local::is_bound_at(socket, path),
            _ => bindings(listen).into_iter().any(|binding| is_bound_at(socket, binding)),
        };
        sockets.retain(|socket| forwards.clone().any(|listen| is_of(socket, listen)));
        Self(sockets)
    }

    fn take(&mut self, is_wanted: impl Fn(&Socket) -> bool) -> Option<Socket> {
        let index = self.0.iter().position(is_wanted)?;
        Some(self.0.swap_remove(index))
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

fn is_bound_at(socket: &Socket, (kind, address): (Type, SocketAddr)) -> bool {
    socket.r#type().ok() == Some(kind) && socket.local_addr().is_ok_and(|own| own.as_socket() == Some(address))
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
            let socket = match inherited.take(|socket| is_bound_at(socket, (kind, address))) {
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
