//! Linux's service manager.

use std::{io, process::Stdio};

use sd_notify::NotifyState;
use tokio::process::Command;

use super::states::{OwnState, ServiceStatus};

/// Does nothing unless the unit has `Type=notify`.
pub fn notify(state: OwnState) -> io::Result<()> {
    match state {
        OwnState::Ready => sd_notify::notify(&[NotifyState::Ready]),
        OwnState::Reloading => sd_notify::notify(&[NotifyState::Reloading, NotifyState::monotonic_usec_now()?]),
        OwnState::Stopping => sd_notify::notify(&[NotifyState::Stopping]),
    }
}

/// The state of a unit. Dropping the future ends the question.
pub async fn status_of(unit: &str) -> io::Result<ServiceStatus> {
    let mut command = Command::new("systemctl");
    let output = command.args(["is-active", "--", unit]).stdin(Stdio::null()).kill_on_drop(true).output().await?;
    let text = String::from_utf8_lossy(&[output.stdout, output.stderr].concat()).into_owned();
    // With 1 the manager was not reached.
    Ok(ServiceStatus { is_running: (output.status.code() != Some(1)).then(|| output.status.success()), text })
}

/// Sockets that the service manager keeps for the next process, by a name. The unit needs `FileDescriptorStoreMax`
/// (systemd.service(5)). If the service is stopped for good, they are closed.
pub mod socket_store {
    use std::{
        collections::BTreeSet,
        io,
        os::fd::{AsFd as _, FromRawFd as _},
        sync::{Mutex, PoisonError},
    };

    use sd_notify::NotifyState;
    use socket2::Socket;

    pub fn exists() -> bool {
        std::env::var_os("NOTIFY_SOCKET").is_some()
    }

    /// The sockets that the previous process has left. A second call returns none.
    pub fn take(name: &'static str) -> io::Result<Vec<Socket>> {
        static TAKEN: Mutex<BTreeSet<&str>> = Mutex::new(BTreeSet::new());
        if !TAKEN.lock().unwrap_or_else(PoisonError::into_inner).insert(name) {
            return Ok(Vec::new());
        }
        let named = sd_notify::listen_fds_with_names()?.filter(|(_, its)| its == name);
        // SAFETY: the service manager has passed these descriptors to this process, and each name is taken once.
        Ok(named.map(|(descriptor, _)| unsafe { Socket::from_raw_fd(descriptor) }).collect())
    }

    /// Has the service manager close its duplicates.
    pub fn forget(name: &str) -> io::Result<()> {
        sd_notify::notify(&[NotifyState::FdStoreRemove, NotifyState::FdName(name)])
    }

    pub fn leave(name: &str, sockets: &[Socket]) -> io::Result<()> {
        let sockets: Vec<_> = sockets.iter().map(Socket::as_fd).collect();
        sd_notify::notify_with_fds(&[NotifyState::FdStore, NotifyState::FdName(name)], &sockets)
    }
}
