//! Linux's service manager.

use std::{
    env,
    ffi::OsString,
    io::{self, IoSlice},
    mem::MaybeUninit,
    os::{
        fd::{AsFd, BorrowedFd, FromRawFd as _},
        unix::{ffi::OsStrExt as _, net::UnixDatagram},
    },
    process::Stdio,
    sync::{
        OnceLock,
        atomic::{AtomicBool, Ordering},
    },
};

use rustix::net::{SendAncillaryBuffer, SendAncillaryMessage, SendFlags, SocketAddrUnix};
use sd_notify::NotifyState;
use socket2::Socket;
use tokio::process::Command;

use super::states::{ManagerHandover, OwnState, ServiceStatus};
use crate::process::forget_variable;

/// The variables that are meant for this process alone (sd_notify(3), sd_listen_fds(3), sd_watchdog_enabled(3)).
const OWN_VARIABLES: [&str; 7] =
    ["NOTIFY_SOCKET", "LISTEN_FDS", "LISTEN_FDNAMES", "LISTEN_PID", "LISTEN_PIDFDID", "WATCHDOG_USEC", "WATCHDOG_PID"];

/// The address of the manager's socket: a path, or `@` and a name in the abstract namespace.
static MANAGER: OnceLock<OsString> = OnceLock::new();
/// Whether the unit's main process is another one, such as a wrapper.
static IS_WRAPPED: AtomicBool = AtomicBool::new(false);

/// Takes all that the manager has passed, so that no child inherits it. Must be called before a second thread starts, and
/// before the other functions.
pub fn take_handover() -> io::Result<ManagerHandover> {
    if let Some(address) = env::var_os("NOTIFY_SOCKET") {
        MANAGER.get_or_init(|| address);
    }
    let main = env::var("SYSTEMD_EXEC_PID").or_else(|_| env::var("WATCHDOG_PID"));
    IS_WRAPPED.store(main.is_ok_and(|main| main.parse() != Ok(std::process::id())), Ordering::Relaxed);
    let watchdog_timeout = sd_notify::watchdog_enabled();
    let descriptors = sd_notify::listen_fds_with_names();
    OWN_VARIABLES.into_iter().for_each(forget_variable);
    // SAFETY: the manager has passed these descriptors to this process. Without the variables no other call finds them.
    let sockets = descriptors?.map(|(descriptor, name)| (name, unsafe { Socket::from_raw_fd(descriptor) })).collect();
    Ok(ManagerHandover { sockets, watchdog_timeout })
}

/// Whether systemd runs this process. It may keep its sockets, and passes them only to a process that it starts itself.
pub fn is_run_by_systemd() -> bool {
    MANAGER.get().is_some()
}

/// Whether the journal reads this stream, and so takes the priority of a line from its start (sd-daemon(3)).
pub fn is_journal(stream: impl AsFd) -> bool {
    let Ok(journal) = env::var("JOURNAL_STREAM") else { return false };
    rustix::fs::fstat(stream).is_ok_and(|own| journal == format!("{}:{}", own.st_dev, own.st_ino))
}

/// Does nothing unless the unit has `Type=notify`.
pub fn notify(state: OwnState) -> io::Result<()> {
    match state {
        OwnState::Ready => send("READY=1\n", &[]),
        OwnState::Responsive => send("WATCHDOG=1\n", &[]),
        OwnState::Watched(timeout) => send(&format!("WATCHDOG_USEC={}\n", timeout.as_micros()), &[]),
        OwnState::Reloading => send(&format!("RELOADING=1\n{}\n", NotifyState::monotonic_usec_now()?), &[]),
        OwnState::Stopping => send("STOPPING=1\n", &[]),
    }
}

/// Sends a message to the manager, if there is one. The crate `sd_notify` cannot reach an abstract address.
fn send(message: &str, descriptors: &[BorrowedFd<'_>]) -> io::Result<()> {
    let Some(name) = MANAGER.get() else { return Ok(()) };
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
    let text = String::from_utf8_lossy_owned([output.stdout, output.stderr].concat());
    // With 1 the manager was not reached.
    Ok(ServiceStatus { is_running: (output.status.code() != Some(1)).then(|| output.status.success()), text })
}

/// Sockets that the service manager keeps for the next process, by a name. The unit needs `FileDescriptorStoreMax`
/// (systemd.service(5)). If the service is stopped permanently, they are closed.
pub mod socket_store {
    use std::{io, os::fd::AsFd as _};

    use socket2::Socket;

    use super::{IS_WRAPPED, Ordering, send};

    /// Whether this process's user has opened the socket. Only then can further sockets share its port.
    pub fn is_of_this_user(socket: &Socket) -> bool {
        rustix::fs::fstat(socket).is_ok_and(|status| status.st_uid == rustix::process::geteuid().as_raw())
    }

    /// Has the service manager close its duplicates. It does so a moment later.
    pub fn forget(name: &str) -> io::Result<()> {
        send(&format!("FDSTOREREMOVE=1\nFDNAME={name}\n"), &[])
    }

    /// Does nothing under a wrapper, which would get the sockets in place of the next process.
    pub fn leave(name: &str, sockets: &[Socket]) -> io::Result<()> {
        if IS_WRAPPED.load(Ordering::Relaxed) {
            return Ok(());
        }
        let sockets: Vec<_> = sockets.iter().map(Socket::as_fd).collect();
        send(&format!("FDSTORE=1\nFDNAME={name}\n"), &sockets)
    }
}
