//! In place of what only systemd has.

/// No service manager keeps sockets here: during a restart clients are refused.
pub mod socket_store {
    use std::io;

    use socket2::Socket;

    pub fn exists() -> bool {
        false
    }

    pub fn take(_name: &'static str) -> io::Result<Vec<Socket>> {
        Ok(Vec::new())
    }

    pub fn forget(_name: &str) -> io::Result<()> {
        Ok(())
    }

    pub fn leave(_name: &str, _: &[Socket]) -> io::Result<()> {
        Err(crate::system::unavailable("a store of sockets"))
    }
}
