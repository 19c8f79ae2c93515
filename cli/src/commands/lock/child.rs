//! Starts the program that runs while a lock is held.

use std::{
    io::{self, IsTerminal as _},
    process::Stdio,
};

use rustix::process::Signal;
use usher_client::subprocess::{ChildCommand, ChildProcess};

/// Starts the program in its own process group. If it reads from the terminal it stays in the group of this process,
/// because only the foreground group may read.
pub(super) fn start(command: &ChildCommand, pass_stdin: bool) -> io::Result<ChildProcess> {
    let (_, mut process) = command.to_process();
    process.stdin(if pass_stdin { Stdio::inherit() } else { Stdio::null() });
    process.env("CONSUL_LOCK_HELD", "true").env("USHER_LOCK_HELD", "true").kill_on_drop(true);
    // SAFETY: between fork and exec only async-signal-safe functions may run. This is one system call.
    unsafe {
        process.pre_exec(|| {
            // Killing this command releases the lock, so the program must not continue.
            rustix::process::set_parent_process_death_signal(Some(Signal::TERM)).map_err(io::Error::from)
        });
    }
    let reads_terminal = pass_stdin && io::stdin().is_terminal();
    if reads_terminal { ChildProcess::start(&mut process) } else { ChildProcess::start_group(&mut process) }
}
