//! A network namespace for this program and all that it starts. Its loopback interface carries nothing else.

use std::process::Command;

use anyhow::{Context, Result, ensure};

/// Moves the calling thread, with the threads and processes that it starts later, into a new network namespace.
pub(crate) fn enter_own_network() -> Result<()> {
    // SAFETY: the call takes no pointer, and this flag changes neither memory nor open files.
    if unsafe { libc::unshare(libc::CLONE_NEWNET) } != 0 {
        return Err(std::io::Error::last_os_error()).context("making a network namespace; run this as root");
    }
    let status =
        Command::new("ip").args(["link", "set", "lo", "up"]).status().context("running ip; install iproute2")?;
    ensure!(status.success(), "ip could not bring up the loopback interface: {status}");
    Ok(())
}
