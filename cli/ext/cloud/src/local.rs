//! Providers' input from this host: tokens in files, and the output of programs.

use std::{
    path::{Path, PathBuf},
    process::Stdio,
    time::Duration,
};

use tokio::process::Command;
use usher_client::settings::EnvLookup;

use super::lookup_error::LookupError;

const MAX_RUN_TIME: Duration = Duration::from_secs(30);

/// The directory of the user, in which the clouds' tools keep their files.
pub(crate) fn home_directory(environment: EnvLookup<'_>) -> Option<PathBuf> {
    environment("HOME").or_else(|| environment("USERPROFILE")).map(PathBuf::from)
}

/// The text of a file, without white space around it. Tokens are replaced every hour or so, so each lookup reads them.
pub(crate) async fn read_text(file: impl AsRef<Path>) -> Result<String, LookupError> {
    let text = tokio::fs::read_to_string(file.as_ref()).await;
    Ok(text.map_err(|source| LookupError::File { path: file.as_ref().to_owned(), source })?.trim().to_owned())
}

/// Runs a program and returns what it prints. The error has the first line of its standard error.
pub(crate) async fn output_of(mut command: Command) -> Result<String, LookupError> {
    command.stdin(Stdio::null()).kill_on_drop(true);
    let ended = tokio::time::timeout(MAX_RUN_TIME, command.output()).await;
    let output = ended.map_err(|_| LookupError::CommandTimeout(MAX_RUN_TIME))?;
    let output = output.map_err(LookupError::CommandStart)?;
    if !output.status.success() {
        let message = String::from_utf8_lossy(&output.stderr);
        let message = message.trim_start().lines().next().unwrap_or_default().to_owned();
        return Err(LookupError::CommandFailed { status: output.status, message });
    }
    Ok(String::from_utf8_lossy_owned(output.stdout))
}
