//! Sends log lines to syslog over its local socket.

use std::{io, path::PathBuf, process, time::Duration};

use usher_platform::service::SyslogSocket;

/// Timeout of a write. Meanwhile the writer thread handles no other line.
const WRITE_TIMEOUT: Duration = Duration::from_millis(100);
/// Names of the facilities by their number in RFC 5424; `None` for those without a usual name.
const FACILITIES: [Option<&str>; 24] = [
    Some("KERN"),
    Some("USER"),
    Some("MAIL"),
    Some("DAEMON"),
    Some("AUTH"),
    Some("SYSLOG"),
    Some("LPR"),
    Some("NEWS"),
    Some("UUCP"),
    Some("CRON"),
    Some("AUTHPRIV"),
    Some("FTP"),
    None,
    None,
    None,
    None,
    Some("LOCAL0"),
    Some("LOCAL1"),
    Some("LOCAL2"),
    Some("LOCAL3"),
    Some("LOCAL4"),
    Some("LOCAL5"),
    Some("LOCAL6"),
    Some("LOCAL7"),
];

/// A syslog socket, and the facility of the lines.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct SyslogTarget {
    facility: usize,
    socket: PathBuf,
}

impl SyslogTarget {
    /// The local daemon, with the facility of this name (`LOCAL0`, `DAEMON`, …). Case is ignored.
    pub fn for_facility(facility: &str) -> Option<Self> {
        let matches = |known: &Option<&str>| known.is_some_and(|known| known.eq_ignore_ascii_case(facility));
        Some(Self { facility: FACILITIES.iter().position(matches)?, socket: SyslogSocket::default_path().ok()? })
    }

    #[cfg(all(test, unix))]
    pub(super) fn at(self, socket: PathBuf) -> Self {
        Self { socket, ..self }
    }
}

/// A connection to the daemon, which is reopened after an error.
pub(super) struct SyslogConnection {
    to: SyslogTarget,
    socket: Option<SyslogSocket>,
}

impl SyslogConnection {
    pub(super) fn new(target: SyslogTarget) -> Self {
        Self { to: target, socket: None }
    }

    /// Sends a line with the [`verbosity`](super::verbosity) of its level. The daemon adds the time.
    pub(super) fn write_line(&mut self, rank: usize, line: &str) -> io::Result<()> {
        // Severities error, warning, notice, informational and debug. Level info maps to notice, as in Consul.
        let severity = rank + 3;
        let packet = format!("<{}>usher[{}]: {}\n", self.to.facility * 8 + severity, process::id(), line.trim_start());
        if self.socket.as_ref().is_some_and(|socket| socket.send(packet.as_bytes()).is_ok()) {
            return Ok(());
        }
        let socket = SyslogSocket::connect(&self.to.socket, WRITE_TIMEOUT)?;
        socket.send(packet.as_bytes())?;
        self.socket = Some(socket);
        Ok(())
    }
}
