//! A network namespace for this program and all that it starts. Its loopback interface carries nothing else.

use anyhow::{Context, Result, ensure};

use crate::environment::clean_command;

/// Moves the calling thread, with the threads and processes that it starts later, into a new network namespace.
pub fn enter_own_network() -> Result<()> {
    // SAFETY: the call takes no pointer, and this flag changes neither memory nor open files.
    if unsafe { libc::unshare(libc::CLONE_NEWNET) } != 0 {
        return Err(std::io::Error::last_os_error()).context("making a network namespace; run this as root");
    }
    let status =
        clean_command("ip").args(["link", "set", "lo", "up"]).status().context("running ip; install iproute2")?;
    ensure!(status.success(), "ip could not bring up the loopback interface: {status}");
    Ok(())
}
