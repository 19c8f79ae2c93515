//! Hands the sockets of DNS and of forwards over to the next process through the service manager, so that a restart
//! refuses no queries and no connections.
//!
//! Needs `FileDescriptorStoreMax` in the unit (systemd.service(5)). If the service is stopped for good, systemd closes the
//! sockets.

use std::{
    collections::BTreeSet,
    io,
    os::fd::{AsFd as _, BorrowedFd, FromRawFd as _, OwnedFd},
};

use parking_lot::Mutex;
use sd_notify::NotifyState;
use tracing::warn;
use usher_dns::serve::{DnsServer, InheritedSockets};

/// Names of the sockets at the service manager.
const DNS: &str = "dns";
const FORWARD: &str = "forward";

/// The descriptors that the previous process has left under this name. A second call returns none.
fn inherited(name: &'static str) -> io::Result<Vec<OwnedFd>> {
    static TAKEN: Mutex<BTreeSet<&str>> = Mutex::new(BTreeSet::new());
    if !TAKEN.lock().insert(name) {
        return Ok(Vec::new());
    }
    let named = sd_notify::listen_fds_with_names()?.filter(|(_, its)| its == name);
    // SAFETY: the service manager has passed these descriptors to this process, and each name is taken once.
    Ok(named.map(|(descriptor, _)| unsafe { OwnedFd::from_raw_fd(descriptor) }).collect())
}

/// The DNS sockets that the previous process has left.
pub(crate) fn inherited_sockets() -> io::Result<InheritedSockets> {
    Ok(InheritedSockets::new(inherited(DNS)?))
}

/// Makes the service manager close its duplicates of the inherited sockets, which are in use now.
pub(crate) fn forget_inherited() {
    if let Err(error) = sd_notify::notify(&[NotifyState::FdStoreRemove, NotifyState::FdName(DNS)]) {
        warn!(target: "agent", %error, "the service manager keeps DNS sockets that are in use");
    }
}

/// Leaves sockets for the next process. The server must be stopped directly afterwards.
pub(crate) fn leave_sockets(dns: &DnsServer) {
    if std::env::var_os("NOTIFY_SOCKET").is_none() {
        return;
    }
    let stored = dns.open_successor_sockets().and_then(|sockets| {
        let sockets: Vec<_> = sockets.iter().map(|socket| socket.as_fd()).collect();
        sd_notify::notify_with_fds(&[NotifyState::FdStore, NotifyState::FdName(DNS)], &sockets)
    });
    if let Err(error) = stored {
        warn!(target: "agent", %error, "DNS queries are refused until the next start");
    }
}

/// The sockets of forwards that the previous process has left.
///
/// The service manager closes its duplicates at once: the port of a forward that was removed must not stay in use.
pub(crate) fn inherited_forward_sockets() -> io::Result<Vec<OwnedFd>> {
    let sockets = inherited(FORWARD)?;
    if !sockets.is_empty() {
        sd_notify::notify(&[NotifyState::FdStoreRemove, NotifyState::FdName(FORWARD)])?;
    }
    Ok(sockets)
}

/// Leaves the sockets of a forward for the next process. Returns whether a service manager got them.
pub(crate) fn leave_forward_sockets(sockets: &[BorrowedFd<'_>]) -> bool {
    std::env::var_os("NOTIFY_SOCKET").is_some()
        && sd_notify::notify_with_fds(&[NotifyState::FdStore, NotifyState::FdName(FORWARD)], sockets)
            .inspect_err(|error| warn!(target: "agent", %error, "a forward refuses connections until the next start"))
            .is_ok()
}
