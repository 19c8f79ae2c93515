//! Hands the sockets of DNS and of forwards over to the next process through the service manager, so that a restart
//! refuses no queries and no connections.

use std::io;

use socket2::Socket;
use tracing::warn;
use usher_dns::serve::{DnsServer, InheritedSockets};
use usher_platform::service::socket_store;

/// Names of the sockets at the service manager.
const DNS: &str = "dns";
const FORWARD: &str = "forward";

/// The DNS sockets that the previous process has left.
pub(crate) fn inherited_sockets() -> io::Result<InheritedSockets> {
    Ok(InheritedSockets::new(socket_store::take(DNS)?))
}

/// Makes the service manager close its duplicates of the inherited sockets, which are in use now.
pub(crate) fn forget_inherited() {
    if let Err(error) = socket_store::forget(DNS) {
        warn!(target: "agent", %error, "the service manager keeps DNS sockets that are in use");
    }
}

/// Leaves sockets for the next process. The server must be stopped directly afterwards.
pub(crate) fn leave_sockets(dns: &DnsServer) {
    if !socket_store::exists() {
        return;
    }
    let stored = dns.open_successor_sockets().and_then(|sockets| socket_store::leave(DNS, &sockets));
    if let Err(error) = stored {
        warn!(target: "agent", %error, "DNS queries are refused until the next start");
    }
}

/// The sockets of forwards that the previous process has left.
///
/// The service manager closes its duplicates at once: the port of a forward that was removed must not stay in use.
pub(crate) fn inherited_forward_sockets() -> io::Result<Vec<Socket>> {
    let sockets = socket_store::take(FORWARD)?;
    if !sockets.is_empty() {
        socket_store::forget(FORWARD)?;
    }
    Ok(sockets)
}

/// Leaves the sockets of a forward for the next process. Returns whether a service manager got them.
pub(crate) fn leave_forward_sockets(sockets: &[Socket]) -> bool {
    socket_store::exists()
        && socket_store::leave(FORWARD, sockets)
            .inspect_err(|error| warn!(target: "agent", %error, "a forward refuses connections until the next start"))
            .is_ok()
}
