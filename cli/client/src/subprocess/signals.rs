//! Signals that a command handles while it runs a program.

use std::{io, process::ExitCode};

use rustix::process::Signal;
use tokio::signal::unix::{self, SignalKind, signal};

/// Shells add this to the number of the signal that ended a program.
pub const SIGNAL_EXIT_BASE: i32 = 128;

/// Exit code for a program that a signal ended.
pub fn signal_exit_code(signal: Signal) -> ExitCode {
    ExitCode::from(u8::try_from(SIGNAL_EXIT_BASE + signal.as_raw()).unwrap_or(u8::MAX))
}

/// Listens for the signals that are forwarded to the program.
pub struct CommandSignals {
    terminate: unix::Signal,
    interrupt: unix::Signal,
    hangup: unix::Signal,
    quit: unix::Signal,
    user1: unix::Signal,
    user2: unix::Signal,
}

impl CommandSignals {
    /// Starts listening. From then on these signals do not end this process by themselves.
    pub fn listen() -> io::Result<Self> {
        Ok(Self {
            terminate: signal(SignalKind::terminate())?,
            interrupt: signal(SignalKind::interrupt())?,
            hangup: signal(SignalKind::hangup())?,
            quit: signal(SignalKind::quit())?,
            user1: signal(SignalKind::user_defined1())?,
            user2: signal(SignalKind::user_defined2())?,
        })
    }

    /// Waits for the next signal.
    pub async fn next(&mut self) -> Signal {
        tokio::select! {
            _ = self.terminate.recv() => Signal::TERM,
            _ = self.interrupt.recv() => Signal::INT,
            _ = self.hangup.recv() => Signal::HUP,
            _ = self.quit.recv() => Signal::QUIT,
            _ = self.user1.recv() => Signal::USR1,
            _ = self.user2.recv() => Signal::USR2,
        }
    }
}
