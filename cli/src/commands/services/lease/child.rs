//! The program that `-exec` runs.

use std::{
    io::{self, IsTerminal as _},
    process::{ExitCode, ExitStatus},
    time::Duration,
};

use usher_client::subprocess::{ChildCommand, ChildProcess};
use usher_platform::process::reap_orphans;

/// Exit codes of shells for a child process that was not found, and for one that could not be run.
const NOT_FOUND: u8 = 127;
const NOT_RUN: u8 = 126;

/// Time that processes have after SIGTERM if the child process has ended without them.
const LEFTOVER_TIMEOUT: Duration = Duration::from_secs(10);

/// A child process cannot be started.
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

/// Starts the program with the input, outputs and environment of this process, and these variables.
pub(super) fn start(words: &[String], variables: Vec<(&str, String)>) -> Result<ChildProcess, SpawnError> {
    let (program, mut command) = ChildCommand::from_words(words, false).to_process();
    command.envs(variables);
    ChildProcess::start_tied(&mut command, io::stdin().is_terminal()).map_err(|source| SpawnError { program, source })
}

/// Waits for the program's end. The future may be dropped, and this called again.
pub(super) async fn wait(program: &mut ChildProcess) -> io::Result<ExitStatus> {
    let id = program.id();
    tokio::select! {
        ended = program.wait_for_leader() => ended,
        never = reap_orphans(Some(id)) => never,
    }
}

/// Ends the processes that the program has left.
pub(super) async fn end_leftovers(mut program: ChildProcess) {
    tokio::select! {
        () = program.end_group(LEFTOVER_TIMEOUT) => {}
        never = reap_orphans(None) => never,
    }
}
