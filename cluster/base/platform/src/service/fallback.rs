//! In place of what only systemd has.

use std::io;

use super::states::ManagerHandover;

pub fn take_handover() -> io::Result<ManagerHandover> {
    Ok(ManagerHandover::default())
}

pub fn is_run_by_systemd() -> bool {
    false
}

pub fn is_journal<S>(_stream: S) -> bool {
    false
}

/// No service manager keeps sockets here: during a restart clients are refused.
pub mod socket_store {
    use std::io;

    use socket2::Socket;

    pub fn is_of_this_user(_: &Socket) -> bool {
        true
    }

    pub fn forget(_name: &str) -> io::Result<()> {
        Ok(())
    }

    pub fn leave(_name: &str, _: &[Socket]) -> io::Result<()> {
        Err(crate::system::unavailable("a store of sockets"))
    }
}
