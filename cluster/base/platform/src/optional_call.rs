//! System calls and socket options that an agent works without.
//!
//! Sandboxes and seccomp profiles refuse calls that they do not know, each with an error of its own choice. The caller then
//! takes the fallback, and the log says so once for each call. `docs/contributing/systems.md` has this table, too.

use std::{
    io,
    sync::atomic::{AtomicBool, Ordering},
};

use crate::error_codes::is_refusal;

/// A call that has a fallback.
#[derive(Debug)]
pub struct OptionalCall {
    name: &'static str,
    /// The consequence of a refusal, for the log.
    fallback: &'static str,
    is_logged: AtomicBool,
}

macro_rules! optional_calls {
    ($($constant:ident = $name:literal, $fallback:expr;)*) => {
        $(
            #[doc = concat!("`", $name, "`.")]
            pub static $constant: OptionalCall =
                OptionalCall { name: $name, fallback: $fallback, is_logged: AtomicBool::new(false) };
        )*
    };
}

const BY_HICKORY: &str = "hickory-server serves DNS over UDP, one datagram at a time";
const BY_COPYING: &str = "forwarded ports copy their data";

optional_calls! {
    RECVMMSG = "recvmmsg", BY_HICKORY;
    SENDMMSG = "sendmmsg", BY_HICKORY;
    SO_REUSEPORT = "SO_REUSEPORT", BY_HICKORY;
    SO_RCVTIMEO = "SO_RCVTIMEO", BY_HICKORY;
    DNS_PKTINFO = "IP_PKTINFO for DNS", BY_HICKORY;
    UDP_SEGMENT = "UDP_SEGMENT", "each DNS reply is a message of its own";
    SIOCGSTAMPNS = "SIOCGSTAMPNS", "an overloaded agent answers late DNS queries instead of dropping them";
    QUIC_OFFLOADS = "QUIC offloads", "DNS over QUIC uses a plain UDP socket";
    PIPE = "pipe2", BY_COPYING;
    SPLICE = "splice", BY_COPYING;
    F_SETPIPE_SZ = "F_SETPIPE_SZ", "forwarded ports use pipes of the default size";
    FORWARD_PKTINFO = "IP_PKTINFO for forwards", "the routing table selects the source address of UDP replies";
    IP_RECVERR = "IP_RECVERR", "UDP forwards detect closed ports, but not unreachable hosts";
    SO_LINGER = "SO_LINGER", "a forwarded connection that breaks is closed instead of reset";
    TCP_INFO = "TCP_INFO", "forwarded connections to a dead host end by the kernel's timeout";
    SO_KEEPALIVE = "SO_KEEPALIVE", "idle connections to a dead host stay open";
    TCP_NODELAY = "TCP_NODELAY", "small TCP writes may be delayed";
    TCP_NOTSENT_LOWAT = "TCP_NOTSENT_LOWAT", "on a slow link, small messages to agents wait longer behind large ones";
    SO_REUSEADDR = "SO_REUSEADDR", "after a restart, ports may be in use for a minute";
    SO_RCVBUF = "SO_RCVBUF", "UDP sockets have the default receive buffer";
    SO_SNDBUF = "SO_SNDBUF", "UDP sockets have the default send buffer";
    GETIFADDRS = "getifaddrs", "the addresses of this host must be configured";
    NETLINK_GROUPS = "netlink groups", "the agent polls the addresses of this host";
    FALLOCATE = "fallocate", "disk space for the Raft log is not reserved";
    RENAME_EXCHANGE = "renameat2", "files are swapped through a hard link";
    FADVISE = "fadvise64", "write-back starts only when a file is synced";
    STATFS = "statfs", "a full disk is detected only when a write fails";
    PR_SET_PDEATHSIG = "PR_SET_PDEATHSIG", "a guard process terminates the child if this process is killed";
}

impl OptionalCall {
    /// The call's result, or `None` if the host refused the call. Other errors are passed on.
    pub fn unless_refused<T>(&self, result: Result<T, impl Into<io::Error>>) -> io::Result<Option<T>> {
        match result.map_err(Into::into) {
            Err(error) if is_refusal(&error) => {
                self.log_refusal(&error);
                Ok(None)
            }
            result => result.map(Some),
        }
    }

    /// The call's result, or `None` after any error. For calls whose other errors also lead to the fallback, or are
    /// reported by the next read or write, as those of a socket option are.
    pub fn best_effort<T>(&self, result: Result<T, impl Into<io::Error>>) -> Option<T> {
        match result.map_err(Into::into) {
            // macOS rejects every option with EINVAL once the peer has reset the connection.
            Err(error) if cfg!(target_vendor = "apple") && error.kind() == io::ErrorKind::InvalidInput => None,
            result => self.unless_refused(result).ok().flatten(),
        }
    }

    fn log_refusal(&self, error: &io::Error) {
        // Some calls are first made before the log is set up.
        if tracing::event_enabled!(target: "agent", tracing::Level::INFO)
            && !self.is_logged.swap(true, Ordering::Relaxed)
        {
            tracing::info!(target: "agent", call = self.name, %error, "The host refuses a system call: {}", self.fallback);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::error_codes::disk_full;

    #[test]
    fn only_a_refusal_leads_to_the_fallback() {
        let call = OptionalCall { name: "test", fallback: "", is_logged: AtomicBool::new(false) };
        assert_eq!(call.unless_refused(io::Result::Ok(7)).unwrap(), Some(7));
        assert_eq!(call.unless_refused::<()>(Err(disk_full())).unwrap_err().kind(), io::ErrorKind::StorageFull);
        assert_eq!(call.best_effort::<()>(Err(disk_full())), None);
        assert_eq!(call.unless_refused::<()>(Err(io::ErrorKind::Unsupported)).unwrap(), None);
    }
}
