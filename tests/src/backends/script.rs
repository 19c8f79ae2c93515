//! Shell scripts for script checks. They pass, fail, hang, fork, flood and die as the test sets them.
//!
//! A script reads its commands from a file beside it, which the test may replace at any time; the size of another file
//! counts the runs. Nothing is kept in memory, since scripts and test are different processes.

use std::{fs, path::PathBuf};

use tempfile::TempDir;

pub use crate::process::is_running;
use crate::process::write_script;

/// A script for a check.
#[derive(Debug)]
pub struct CheckScript {
    directory: TempDir,
}

/// Prints a line and exits with 0.
pub const PASS: &str = "echo all is well; exit 0";
/// Exits with 1.
pub const WARN: &str = "echo not quite; exit 1";
/// Exits with 2.
pub const FAIL: &str = "echo broken; exit 2";
/// Prints a line and does not end. `sleep` runs as a child process.
pub const HANG: &str = "echo waiting; sleep 1000";
/// Starts child processes that hold the output open, and waits for them.
pub const FORK: &str = "(sleep 1000 & echo $! >> \"$HERE/children\"; sleep 1000 & echo $! >> \"$HERE/children\"; wait)";
/// Prints endlessly.
pub const FLOOD: &str = "exec yes flooded";
/// Prints 200,000 bytes and exits with 0.
pub const MUCH: &str = "yes much | head -c 200000; exit 0";
/// Kills itself with SIGKILL.
pub const DIE: &str = "kill -9 $$";

impl CheckScript {
    /// Creates a script with these commands.
    pub fn new(does: &str) -> Self {
        let directory = tempfile::Builder::new().prefix("usher-script-").tempdir().expect("a directory can be made");
        let script = Self { directory };
        script.set(does);
        let run = script.path();
        let text = "#!/bin/sh\nHERE=$(dirname \"$0\")\nexport HERE\nprintf x >> \"$HERE/runs\"\n. \"$HERE/does\"\n";
        write_script(&run, text);
        script
    }

    /// Replaces the script's commands.
    pub fn set(&self, does: &str) {
        // Renaming replaces the file atomically, so a run that begins meanwhile does not read half of it.
        let new = self.directory.path().join("new");
        fs::write(&new, format!("{does}\n")).expect("a file can be written");
        fs::rename(new, self.directory.path().join("does")).expect("a file can be replaced");
    }

    /// The path of the script.
    pub fn path(&self) -> PathBuf {
        self.directory.path().join("run")
    }

    /// The number of runs.
    pub fn runs(&self) -> u64 {
        fs::metadata(self.directory.path().join("runs")).map_or(0, |file| file.len())
    }

    /// The child processes of [`FORK`] that still run.
    pub fn children(&self) -> Vec<u32> {
        self.all_children().into_iter().filter(|id| is_running(*id)).collect()
    }

    /// The number of processes that [`FORK`] started.
    pub fn forked(&self) -> usize {
        self.all_children().len()
    }

    fn all_children(&self) -> Vec<u32> {
        let text = fs::read_to_string(self.directory.path().join("children")).unwrap_or_default();
        text.lines().filter_map(|line| line.trim().parse().ok()).collect()
    }
}

#[cfg(test)]
mod tests {

    use super::*;
    use crate::process::isolate;

    #[test]
    fn does_what_it_is_told() {
        let script = CheckScript::new(PASS);
        let run = || isolate(&mut crate::environment::clean_command(script.path())).output().unwrap();
        let ended = run();
        assert_eq!((ended.status.code(), ended.stdout), (Some(0), b"all is well\n".to_vec()));
        script.set(WARN);
        assert_eq!(run().status.code(), Some(1));
        script.set(MUCH);
        assert_eq!(run().stdout.len(), 200_000);
        script.set(DIE);
        assert_eq!(run().status.code(), None);
        assert_eq!(script.runs(), 4);
        assert!(is_running(std::process::id()) && script.children().is_empty());
    }
}
