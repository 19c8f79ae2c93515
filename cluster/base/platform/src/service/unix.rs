//! Services and the system log on Unix.

use std::{
    io,
    os::unix::net::UnixDatagram,
    path::{Path, PathBuf},
    time::Duration,
};

/// Runs an agent and returns its exit code. A service is a process like any other.
pub fn run(agent: impl FnOnce() -> u8 + Send + 'static) -> u8 {
    agent()
}

/// A connection to the syslog daemon.
pub struct SyslogSocket(UnixDatagram);

impl SyslogSocket {
    /// The path of the daemon's socket. An error on systems without syslog.
    pub fn default_path() -> io::Result<PathBuf> {
        Ok(if cfg!(target_os = "macos") { "/var/run/syslog" } else { "/dev/log" }.into())
    }

    pub fn connect(path: &Path, write_timeout: Duration) -> io::Result<Self> {
        let socket = UnixDatagram::unbound()?;
        socket.set_write_timeout(Some(write_timeout))?;
        socket.connect(path)?;
        Ok(Self(socket))
    }

    pub fn send(&self, packet: &[u8]) -> io::Result<()> {
        self.0.send(packet).map(drop)
    }
}
