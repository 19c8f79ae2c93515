//! The sockets of forwards: new ones, or those that the previous process has left.

use std::{
    io,
    net::SocketAddr,
    os::fd::{AsFd as _, OwnedFd},
};

use socket2::{SockAddr, Socket, Type};
use usher_config::SocketPermissions;
use usher_dns::serve::expand_wildcard;
use usher_forward::{ForwardListener, ListenAddress};

use super::{
    listeners::{BindError, UnixSocketFile, bind_tcp, bind_udp, bind_unix, own_socket_file},
    socket_handover::leave_forward_sockets,
};

/// Length of the queue of connections that are not accepted yet. It holds those of a restart.
const BACKLOG: i32 = 4096;

/// Sockets that the previous process has left. Those that nobody takes are closed when this is dropped.
#[derive(Default)]
pub struct InheritedForwardSockets(Vec<Socket>);

impl InheritedForwardSockets {
    /// Keeps the sockets of these forwards. The others are closed, because they may be in the way of new ones.
    pub(crate) fn new<'a>(descriptors: Vec<OwnedFd>, forwards: impl Iterator<Item = &'a ListenAddress>) -> Self {
        let mut all = Self(descriptors.into_iter().map(Socket::from).collect());
        Self(forwards.flat_map(bindings).filter_map(|(kind, address)| all.take(kind, &address)).collect())
    }

    fn take(&mut self, kind: Type, address: &SockAddr) -> Option<Socket> {
        let is_same = |own: SockAddr| match own.as_pathname() {
            // Without its file nobody can connect.
            Some(path) => address.as_pathname() == Some(path) && path.exists(),
            None => own.as_socket() == address.as_socket(),
        };
        let is_wanted = |socket: &Socket| socket.r#type().ok() == Some(kind) && socket.local_addr().is_ok_and(is_same);
        let index = self.0.iter().position(is_wanted)?;
        Some(self.0.swap_remove(index))
    }
}

/// The type and address of each socket of a forward.
fn bindings(listen: &ListenAddress) -> Vec<(Type, SockAddr)> {
    let all = |kind, address: SocketAddr| expand_wildcard(&[address]).into_iter().map(move |it| (kind, it.into()));
    match listen {
        ListenAddress::Tcp(address) => all(Type::STREAM, *address).collect(),
        ListenAddress::Udp(address) => all(Type::DGRAM, *address).collect(),
        ListenAddress::Unix(path) => SockAddr::unix(path).into_iter().map(|path| (Type::STREAM, path)).collect(),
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
            let (socket, file) = match inherited.take(Type::STREAM, &SockAddr::unix(path)?) {
                Some(socket) => (socket, own_socket_file(path, owner)?),
                None => bind_unix(path, owner).map(|(listener, file)| (listener.into(), file))?,
            };
            (self.sockets, self.file) = (vec![socket], Some(file));
            return Ok(());
        }
        for (kind, address) in bindings(&self.listen) {
            let ip_address = address.as_socket().ok_or(io::ErrorKind::InvalidInput)?;
            let socket = match inherited.take(kind, &address) {
                Some(socket) => socket,
                None if kind == Type::DGRAM => bind_udp(ip_address)?.into(),
                None => bind_tcp(ip_address)?.into(),
            };
            if kind == Type::STREAM {
                socket.listen(BACKLOG)?;
            }
            self.sockets.push(socket);
        }
        Ok(())
    }

    /// Duplicates of the sockets, for the forwarder.
    pub fn listeners(&self) -> io::Result<Vec<ForwardListener>> {
        let listener = |socket: Socket| match self.listen {
            ListenAddress::Tcp(_) => ForwardListener::Tcp(socket.into()),
            ListenAddress::Udp(_) => ForwardListener::Udp(socket.into()),
            ListenAddress::Unix(_) => ForwardListener::Unix(socket.into()),
        };
        self.sockets.iter().map(|socket| socket.try_clone().map(listener)).collect()
    }

    /// Leaves the sockets to the service manager, if there is one.
    pub(crate) fn hand_over(self) {
        if leave_forward_sockets(&self.sockets.iter().map(|socket| socket.as_fd()).collect::<Vec<_>>()) {
            self.file.into_iter().for_each(UnixSocketFile::keep);
        }
    }
}
