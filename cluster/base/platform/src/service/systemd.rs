//! Linux's service manager.

use std::{
    env,
    io::{self, IoSlice},
    mem::MaybeUninit,
    os::{
        fd::BorrowedFd,
        unix::{ffi::OsStrExt as _, net::UnixDatagram},
    },
    process::Stdio,
};

use rustix::net::{SendAncillaryBuffer, SendAncillaryMessage, SendFlags, SocketAddrUnix};
use sd_notify::NotifyState;
use tokio::process::Command;

use super::states::{OwnState, ServiceStatus};

/// Variable with the address of the manager's socket: a path, or `@` and a name in the abstract namespace (sd_notify(3)).
const NOTIFY_SOCKET: &str = "NOTIFY_SOCKET";

/// Does nothing unless the unit has `Type=notify`.
pub fn notify(state: OwnState) -> io::Result<()> {
    match state {
        OwnState::Ready => send("READY=1\n", &[]),
        OwnState::Reloading => send(&format!("RELOADING=1\n{}\n", NotifyState::monotonic_usec_now()?), &[]),
        OwnState::Stopping => send("STOPPING=1\n", &[]),
    }
}

/// Sends a message to the manager, if there is one. The crate `sd_notify` cannot reach an abstract address.
fn send(message: &str, descriptors: &[BorrowedFd<'_>]) -> io::Result<()> {
    let Some(name) = env::var_os(NOTIFY_SOCKET) else { return Ok(()) };
    let address = match name.as_bytes() {
        [b'@', name @ ..] => SocketAddrUnix::new_abstract_name(name)?,
        path => SocketAddrUnix::new(path)?,
    };
    let mut space = vec![MaybeUninit::uninit(); rustix::cmsg_space!(ScmRights(descriptors.len()))];
    let mut control = SendAncillaryBuffer::new(&mut space);
    if !descriptors.is_empty() && !control.push(SendAncillaryMessage::ScmRights(descriptors)) {
        return Err(io::Error::other("the sockets do not fit into a message to the service manager"));
    }
    let message = [IoSlice::new(message.as_bytes())];
    rustix::net::sendmsg_addr(UnixDatagram::unbound()?, &address, &message, &mut control, SendFlags::empty())?;
    Ok(())
}

/// The state of a unit. Dropping the future cancels the query.
pub async fn status_of(unit: &str) -> io::Result<ServiceStatus> {
    let mut command = Command::new("systemctl");
    let output = command.args(["is-active", "--", unit]).stdin(Stdio::null()).kill_on_drop(true).output().await?;
    let text = String::from_utf8_lossy(&[output.stdout, output.stderr].concat()).into_owned();
    // With 1 the manager was not reached.
    Ok(ServiceStatus { is_running: (output.status.code() != Some(1)).then(|| output.status.success()), text })
}

/// Sockets that the service manager keeps for the next process, by a name. The unit needs `FileDescriptorStoreMax`
/// (systemd.service(5)). If the service is stopped permanently, they are closed.
pub mod socket_store {
    use std::{
        collections::BTreeSet,
        io,
        os::fd::{AsFd as _, FromRawFd as _},
        sync::{Mutex, PoisonError},
    };

    use socket2::Socket;

    use super::{NOTIFY_SOCKET, send};

    pub fn exists() -> bool {
        std::env::var_os(NOTIFY_SOCKET).is_some()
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
        send(&format!("FDSTOREREMOVE=1\nFDNAME={name}\n"), &[])
    }

    pub fn leave(name: &str, sockets: &[Socket]) -> io::Result<()> {
        let sockets: Vec<_> = sockets.iter().map(Socket::as_fd).collect();
        send(&format!("FDSTORE=1\nFDNAME={name}\n"), &sockets)
    }
}
