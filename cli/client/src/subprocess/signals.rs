//! Signals that a command handles while it runs a child process, and the exit codes that they lead to.

use std::{
    io,
    process::{ExitCode, ExitStatus},
};

use usher_platform::process::{Signal, SignalListener, end_by, exit_signal, is_ignored, signal_number};

/// Shells add this to the number of the signal that ended a child process.
const SIGNAL_EXIT_BASE: i32 = 128;

/// Listens for the signals that end a command, or are forwarded to its child process. Under `nohup` a hangup is none of
/// them.
pub fn listen_for_signals() -> io::Result<SignalListener> {
    let mut signals = vec![Signal::Terminate, Signal::Interrupt, Signal::Quit, Signal::User1, Signal::User2];
    signals.extend(Some(Signal::Hangup).filter(|signal| !is_ignored(*signal)));
    SignalListener::listen(&signals)
}

/// Exit code for a child process that a signal ended.
pub fn signal_exit_code(signal: Signal) -> ExitCode {
    ExitCode::from(u8::try_from(SIGNAL_EXIT_BASE + signal_number(signal)).unwrap_or(u8::MAX))
}

/// Ends after a signal that this process has received. systemd takes an end by SIGTERM for a clean stop, and the exit code
/// 143 for a failure. A shell reports both as 143.
pub fn end_after(signal: Signal) -> ExitCode {
    if signal == Signal::Terminate {
        end_by(signal);
    }
    signal_exit_code(signal)
}

/// Exit code of a child process as a shell reports it.
pub fn exit_code(status: ExitStatus) -> ExitCode {
    let code = status.code().or_else(|| exit_signal(status).map(|signal| SIGNAL_EXIT_BASE + signal));
    ExitCode::from(code.and_then(|code| u8::try_from(code).ok()).unwrap_or(u8::MAX))
}
