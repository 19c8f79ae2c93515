//! Errors of the system that [`io::ErrorKind`] does not tell apart.

use std::io;

#[cfg(unix)]
mod codes {
    pub(super) const EXHAUSTED: [i32; 4] = [libc::EMFILE, libc::ENFILE, libc::ENOBUFS, libc::ENOMEM];
    pub(super) const TOO_LARGE: i32 = libc::EMSGSIZE;
    pub(super) const DISK_FULL: i32 = libc::ENOSPC;
    pub(super) const UNKNOWN_OPTION: [i32; 3] = [libc::ENOPROTOOPT, libc::ENOTTY, libc::ENOTSUP];
}

#[cfg(windows)]
mod codes {
    use windows_sys::Win32::{
        Foundation::{ERROR_DISK_FULL, ERROR_NO_SYSTEM_RESOURCES, ERROR_NOT_ENOUGH_MEMORY},
        Networking::WinSock::{WSAEMFILE, WSAEMSGSIZE, WSAENOBUFS, WSAENOPROTOOPT, WSAEOPNOTSUPP},
    };

    pub(super) const EXHAUSTED: [i32; 4] =
        [WSAEMFILE, WSAENOBUFS, ERROR_NOT_ENOUGH_MEMORY as i32, ERROR_NO_SYSTEM_RESOURCES as i32];
    pub(super) const TOO_LARGE: i32 = WSAEMSGSIZE;
    pub(super) const DISK_FULL: i32 = ERROR_DISK_FULL as i32;
    pub(super) const UNKNOWN_OPTION: [i32; 2] = [WSAENOPROTOOPT, WSAEOPNOTSUPP];
}

/// Whether this host or this process has no file descriptors or memory left.
pub fn is_exhausted(error: &io::Error) -> bool {
    error.raw_os_error().is_some_and(|code| codes::EXHAUSTED.contains(&code))
}

/// Whether a sandbox, a seccomp profile or an older kernel may have refused the call as such: ENOSYS, EOPNOTSUPP, EPERM,
/// EACCES, EINVAL, or an unknown socket option or `ioctl`.
pub fn is_refusal(error: &io::Error) -> bool {
    use io::ErrorKind::{InvalidInput, PermissionDenied, Unsupported};
    matches!(error.kind(), Unsupported | PermissionDenied | InvalidInput)
        || error.raw_os_error().is_some_and(|code| codes::UNKNOWN_OPTION.contains(&code))
}

/// Whether a datagram is too large for its path.
pub fn is_too_large(error: &io::Error) -> bool {
    error.raw_os_error() == Some(codes::TOO_LARGE)
}

/// The words of Unix for a common error of Windows, whose own are whole sentences in the user's language. `None` on Unix.
pub fn unix_wording(error: &io::Error) -> Option<&'static str> {
    if cfg!(unix) || error.raw_os_error().is_none() {
        return None;
    }
    Some(match error.kind() {
        io::ErrorKind::NotFound => "no such file or directory",
        io::ErrorKind::PermissionDenied => "permission denied",
        io::ErrorKind::ConnectionRefused => "connection refused",
        io::ErrorKind::ConnectionReset => "connection reset by peer",
        io::ErrorKind::ConnectionAborted => "software caused connection abort",
        io::ErrorKind::TimedOut => "connection timed out",
        io::ErrorKind::HostUnreachable => "no route to host",
        io::ErrorKind::NetworkUnreachable => "network is unreachable",
        io::ErrorKind::AddrInUse => "address already in use",
        io::ErrorKind::AddrNotAvailable => "cannot assign requested address",
        io::ErrorKind::BrokenPipe => "broken pipe",
        _ => return None,
    })
}

/// The system's own error for a full disk.
pub fn disk_full() -> io::Error {
    io::Error::from_raw_os_error(codes::DISK_FULL)
}

/// The result of a call of Windows that returns 0 if it fails.
#[cfg(windows)]
pub(crate) fn check(returned: i32) -> io::Result<()> {
    if returned == 0 { Err(io::Error::last_os_error()) } else { Ok(()) }
}
