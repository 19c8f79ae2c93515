//! Client sockets of the agent. They are opened first, so that a port in use stops the start before anything is written.

use std::{
    fmt, fs, io,
    net::SocketAddr,
    path::{Path, PathBuf},
    thread,
    time::{Duration, Instant},
};

use socket2::{Socket, Type};
use usher_config::{Config, EncryptedDns, HttpListenAddr, SocketPermissions};
use usher_dns::serve::{InheritedSockets, expand_wildcard};
use usher_http::{HttpListener, ListenSocket};
use usher_net::tls::TlsConfigurator;
use usher_platform::{
    fs::{set_mode, set_owner},
    net::{self, bind_udp, local},
};

/// Length of the queue of connections that are not accepted yet.
const BACKLOG: i32 = 512;
/// Maximum wait for the release of ports. After a kill, a port was seen in use for 0.1 s.
const RELEASE_TIMEOUT: Duration = Duration::from_secs(2);
/// Time between attempts to bind a port in use.
const BIND_RETRY_INTERVAL: Duration = Duration::from_millis(10);

/// A socket cannot be opened.
#[derive(Debug, thiserror::Error)]
#[error("cannot listen on {protocol} {place}: {source}")]
pub struct BindError {
    protocol: &'static str,
    pub(crate) place: String,
    pub(crate) source: io::Error,
}

impl BindError {
    pub(crate) fn at(protocol: &'static str, place: impl fmt::Display) -> impl FnOnce(io::Error) -> Self {
        let place = place.to_string();
        move |source| Self { protocol, place, source }
    }
}

/// HTTP sockets of an agent.
#[derive(Debug)]
pub(crate) struct HttpSockets {
    pub(crate) listeners: Vec<HttpListener>,
    pub(crate) socket_files: Vec<UnixSocketFile>,
}

/// File of a unix socket. It is removed on drop.
#[derive(Debug)]
pub(crate) struct UnixSocketFile(PathBuf);

impl UnixSocketFile {
    /// Leaves the file in place, for a socket that outlives the process.
    pub(crate) fn keep(self) {
        std::mem::forget(self);
    }
}

impl Drop for UnixSocketFile {
    fn drop(&mut self) {
        // The file may be gone already.
        let _gone = fs::remove_file(&self.0);
    }
}

/// Opens the HTTP sockets, and the HTTPS sockets with `tls`. Must be called within the runtime.
pub(crate) fn open_http(config: &Config, tls: &TlsConfigurator) -> Result<HttpSockets, BindError> {
    let mut sockets = HttpSockets { listeners: Vec::new(), socket_files: Vec::new() };
    for (listening, tls) in [(&config.http.addrs, None), (&config.http.encrypted.addrs, Some(tls))] {
        let mut add = |listener| sockets.listeners.push(HttpListener { socket: listener, tls: tls.cloned() });
        let mut addresses = Vec::new();
        for listen in listening {
            match listen {
                HttpListenAddr::Tcp(address) => addresses.push(*address),
                HttpListenAddr::Unix(path) => {
                    let failed = BindError::at("unix socket", path.display());
                    let (listener, path) = bind_unix(path, config.http.sockets).map_err(failed)?;
                    let failed = BindError::at("unix socket", path.0.display());
                    add(local::listener(listener).map(ListenSocket::Unix).map_err(failed)?);
                    sockets.socket_files.push(path);
                }
            }
        }
        for address in expand_wildcard(&addresses) {
            add(open_tcp(address).map_err(BindError::at("tcp", address))?);
        }
    }
    Ok(sockets)
}

fn open_tcp(address: SocketAddr) -> io::Result<ListenSocket> {
    net::check_tcp_port(address)?;
    let listener = bind_tcp(address)?;
    listener.set_nonblocking(true)?;
    Ok(ListenSocket::Tcp(tokio::net::TcpListener::from_std(listener.into())?))
}

fn bind_tcp(address: SocketAddr) -> io::Result<Socket> {
    net::bind_tcp(address, BACKLOG)
}

pub(crate) fn bind_unix(path: &Path, owner: SocketPermissions) -> io::Result<(Socket, UnixSocketFile)> {
    Ok((local::bind(path)?, own_socket_file(path, owner)?))
}

/// Takes over the file of a unix socket, and sets its owner and mode.
pub(crate) fn own_socket_file(path: &Path, owner: SocketPermissions) -> io::Result<UnixSocketFile> {
    let path = UnixSocketFile(path.to_owned());
    if let Some(mode) = owner.mode {
        set_mode(&path.0, mode)?;
    }
    if owner.user.is_some() || owner.group.is_some() {
        set_owner(&path.0, owner.user, owner.group)?;
    }
    Ok(path)
}

/// Checks that DNS can listen. Its sockets are opened later, when the catalog can answer, except for the inherited ones.
pub(crate) fn probe_dns(
    addresses: &[SocketAddr],
    encrypted: &EncryptedDns,
    inherited: &InheritedSockets,
) -> Result<(), BindError> {
    for address in expand_wildcard(addresses).into_iter().filter(|address| !inherited.has(*address)) {
        // The system takes a while to release the sockets of a killed agent, above all those of releases that use
        // io_uring, and a socket opened beside one of them would share its datagrams.
        wait_for_ports(&[(Type::DGRAM, address)]);
        bind_udp(address).map_err(BindError::at("udp", address))?;
        bind_tcp(address).map_err(BindError::at("tcp", address))?;
    }
    for address in [&encrypted.tls, &encrypted.https].into_iter().flat_map(|addresses| expand_wildcard(addresses)) {
        bind_tcp(address).map_err(BindError::at("tcp", address))?;
    }
    for address in expand_wildcard(&encrypted.quic) {
        bind_udp(address).map_err(BindError::at("udp", address))?;
    }
    Ok(())
}

/// Waits up to [`RELEASE_TIMEOUT`] until none of these ports is in use.
pub(crate) fn wait_for_ports(ports: &[(Type, SocketAddr)]) {
    let end = Instant::now() + RELEASE_TIMEOUT;
    let is_in_use = |&(kind, address): &(Type, SocketAddr)| {
        let bound = if kind == Type::DGRAM { bind_udp(address) } else { bind_tcp(address) };
        bound.is_err_and(|error| error.kind() == io::ErrorKind::AddrInUse)
    };
    while ports.iter().any(is_in_use) && Instant::now() < end {
        thread::sleep(BIND_RETRY_INTERVAL);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    #[cfg(unix)]
    fn a_stale_socket_is_replaced_a_used_one_and_a_file_are_not() {
        use std::os::unix::{fs::PermissionsExt as _, net::UnixListener};
        let directory = tempfile::tempdir().unwrap();
        let path = directory.path().join("usher.sock");
        let owner = SocketPermissions { mode: Some(0o600), ..SocketPermissions::default() };

        // A killed agent leaves its socket file.
        drop(UnixListener::bind(&path).unwrap());
        assert!(path.exists());
        let (_listener, file) = bind_unix(&path, owner).unwrap();
        assert_eq!(fs::metadata(&path).unwrap().permissions().mode() & 0o777, 0o600);
        assert_eq!(bind_unix(&path, owner).unwrap_err().kind(), io::ErrorKind::AddrInUse);
        drop(file);
        assert!(!path.exists());

        fs::write(&path, "precious").unwrap();
        assert_eq!(bind_unix(&path, owner).unwrap_err().kind(), io::ErrorKind::AlreadyExists);
        assert_eq!(fs::read_to_string(&path).unwrap(), "precious");
    }

    #[test]
    fn a_port_in_use_is_found_before_dns_starts() {
        let taken = std::net::UdpSocket::bind("127.0.0.1:0").unwrap();
        let address = taken.local_addr().unwrap();
        let inherited = InheritedSockets::default();
        let error = probe_dns(&[address], &EncryptedDns::default(), &inherited).unwrap_err().to_string();
        assert!(error.starts_with(&format!("cannot listen on udp {address}: ")), "{error}");
    }
}
