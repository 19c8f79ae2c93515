//! The program that runs while a service is registered: start, signals, exit code.

use std::{
    io,
    os::unix::process::ExitStatusExt as _,
    process::{ExitCode, ExitStatus},
};

use rustix::process::Signal;

use usher_client::subprocess::{ChildCommand, ChildProcess, SIGNAL_EXIT_BASE};

/// Exit codes of shells for a program that was not found, and for one that could not be run.
const NOT_FOUND: u8 = 127;
const NOT_RUN: u8 = 126;

/// A program cannot be started.
#[derive(Debug, thiserror::Error)]
#[error("cannot run {program}: {source}")]
pub(super) struct SpawnError {
    program: String,
    source: io::Error,
}

impl SpawnError {
    /// Exit code that a shell would return.
    pub(super) fn code(&self) -> ExitCode {
        ExitCode::from(if self.source.kind() == io::ErrorKind::NotFound { NOT_FOUND } else { NOT_RUN })
    }
}

/// A running program.
pub(super) struct LeaseChild(ChildProcess);

impl LeaseChild {
    /// Starts the program with the input, outputs and environment of this process.
    pub(super) fn start(words: &[String]) -> Result<Self, SpawnError> {
        let (program, mut command) = ChildCommand::from_words(words, false).to_process();
        ChildProcess::start(&mut command).map(Self).map_err(|source| SpawnError { program, source })
    }

    /// Waits for the program's end and returns its exit code. The future may be dropped, and this called again.
    pub(super) async fn wait(&mut self) -> io::Result<ExitCode> {
        self.0.wait().await.map(code)
    }

    /// Forwards a signal. A terminal sends its own signals to the whole foreground group, so the program has got those
    /// already.
    pub(super) fn signal(&self, signal: Signal) {
        if !(matches!(signal, Signal::INT | Signal::QUIT) && is_in_foreground()) {
            self.0.signal(signal);
        }
    }
}

/// Whether this process is in the foreground process group of its terminal (proc(5), fields 5 and 8 of `stat`).
fn is_in_foreground() -> bool {
    let stat = std::fs::read_to_string("/proc/self/stat").unwrap_or_default();
    // The name may contain spaces and ends with a parenthesis. The fields after it are numbered from 3.
    let Some((_, fields)) = stat.rsplit_once(')') else { return false };
    let mut fields = fields.split_whitespace();
    let group = fields.nth(2);
    let foreground_group = fields.nth(2);
    group.is_some() && group == foreground_group
}

fn code(status: ExitStatus) -> ExitCode {
    let code = status.code().or_else(|| status.signal().map(|signal| SIGNAL_EXIT_BASE + signal));
    ExitCode::from(code.and_then(|code| u8::try_from(code).ok()).unwrap_or(u8::MAX))
}
