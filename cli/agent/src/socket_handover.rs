//! Hands the sockets of DNS and of forwards over to the next process through the service manager, so that a restart
//! refuses no queries and no connections.
//!
//! The manager holds a socket only between two processes. The next one takes all of them before it does anything else, so
//! they close with it however it fails.

use std::{io, net::SocketAddr};

use socket2::{Socket, Type};
use tracing::warn;
use usher_dns::serve::DnsServer;
use usher_platform::service::{is_run_by_systemd, socket_store};

use super::listeners::wait_for_ports;

/// Names of the sockets at the service manager. The package's unit has them, too.
const DNS: &str = "dns";
const FORWARD: &str = "forward";

/// The sockets that the previous process has left.
#[derive(Debug, Default)]
pub(crate) struct HandedSockets {
    pub(crate) dns: Vec<Socket>,
    pub(crate) forward: Vec<Socket>,
}

impl HandedSockets {
    /// Becomes the only owner of these sockets.
    pub(crate) fn take(named: Vec<(String, Socket)>) -> io::Result<Self> {
        let mut sockets = Self::default();
        for (name, socket) in named {
            match name.as_str() {
                DNS => sockets.dns.push(socket),
                FORWARD => sockets.forward.push(socket),
                _ => {}
            }
        }
        for (name, taken) in [(DNS, &sockets.dns), (FORWARD, &sockets.forward)] {
            if !taken.is_empty() {
                socket_store::forget(name)?;
            }
        }
        Ok(sockets)
    }

    /// Closes the sockets that are not wanted, and waits until their ports are free: they may be in the way of new ones.
    pub(crate) fn retain(&mut self, serves_dns: impl Fn(&Socket) -> bool, serves_forward: impl Fn(&Socket) -> bool) {
        let dns = self.dns.extract_if(.., |socket| !serves_dns(socket) || !socket_store::is_of_this_user(socket));
        let unused = dns.chain(self.forward.extract_if(.., |socket| !serves_forward(socket)));
        let ports: Vec<_> = unused.filter_map(|socket| binding_of(&socket)).collect();
        wait_for_ports(&ports);
    }
}

/// The type and the address of an IP socket.
pub(crate) fn binding_of(socket: &Socket) -> Option<(Type, SocketAddr)> {
    Some((socket.r#type().ok()?, socket.local_addr().ok()?.as_socket()?))
}

/// Leaves sockets for the next process. The server must be stopped directly afterwards.
pub(crate) fn leave_sockets(dns: &DnsServer) {
    if !is_run_by_systemd() {
        return;
    }
    let stored = dns.open_successor_sockets().and_then(|sockets| socket_store::leave(DNS, &sockets));
    if let Err(error) = stored {
        warn!(target: "agent", %error, "DNS queries are refused until the next start");
    }
}

/// Leaves the sockets of a forward for the next process. Returns whether a service manager got them.
pub(crate) fn leave_forward_sockets(sockets: &[Socket]) -> bool {
    is_run_by_systemd()
        && socket_store::leave(FORWARD, sockets)
            .inspect_err(|error| warn!(target: "agent", %error, "a forward refuses connections until the next start"))
            .is_ok()
}
