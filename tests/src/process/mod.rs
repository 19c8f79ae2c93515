//! A child process in its own process group, with its output in a file. It is killed on drop at the latest.
//!
//! Dropping kills the whole group. If the test itself is killed, Linux kills the process. That signal is tied to
//! the thread that started the process, so start long-lived processes from the test's main thread.

#[cfg(unix)]
mod unix;
#[cfg(windows)]
mod windows;

use std::{
    fs::{self, File},
    io::{self, PipeReader, PipeWriter},
    path::{Path, PathBuf},
    process::{Child, Command, ExitStatus, Stdio},
    time::Duration,
};

#[cfg(unix)]
pub use self::unix::{Signal, exit_code, is_running, isolate, kill_group, make_program, send_signal, separate};
#[cfg(windows)]
pub use self::windows::{Signal, exit_code, is_running, isolate, kill_group, make_program, send_signal, separate};
use crate::{
    poll::{eventually, within},
    secrets,
};

/// A running process and its log file.
#[derive(Debug)]
pub struct ChildProcess {
    child: Child,
    log: PathBuf,
    /// Secrets that must not appear in the output; checked on drop.
    secrets: Vec<String>,
}

impl ChildProcess {
    /// Starts the command with stdout and stderr written to `log`. `USHER_TEST_LOG_LEVEL`, if set, is the log level of
    /// agents.
    pub fn spawn(command: &mut Command, log: &Path) -> io::Result<Self> {
        let secrets = secrets::secrets_of(command);
        if let Ok(level) = std::env::var("USHER_TEST_LOG_LEVEL")
            && command.get_args().next().is_some_and(|word| word == "agent")
        {
            command.arg(format!("-log-level={level}"));
        }
        // In append mode, or its output would overwrite what the process writes to `/dev/stdout`.
        let out = File::create(log).and_then(|_| File::options().append(true).open(log))?;
        let err = out.try_clone()?;
        let child = isolate(command).stdin(Stdio::null()).stdout(out).stderr(err).spawn()?;
        Ok(Self { child, log: log.to_path_buf(), secrets })
    }

    /// The process id.
    pub fn id(&self) -> u32 {
        self.child.id()
    }

    /// Sends a signal to the process, unless it has ended.
    pub fn signal(&mut self, signal: Signal) {
        if self.exit_status().is_none() {
            send_signal(&self.child, signal);
        }
    }

    /// The exit status, or `None` while it runs.
    pub fn exit_status(&mut self) -> Option<ExitStatus> {
        self.child.try_wait().expect("a child can be waited for")
    }

    /// Waits up to `limit` for the process to end.
    pub fn wait(&mut self, limit: Duration) -> Option<ExitStatus> {
        within(limit, || self.exit_status().ok_or(())).ok()
    }

    /// Kills the process group (SIGKILL), as a crash would.
    pub fn kill(&mut self) {
        if self.exit_status().is_none() {
            kill_group(&self.child);
            self.child.wait().expect("a child can be waited for");
        }
    }

    /// The output so far.
    pub fn output(&self) -> String {
        String::from_utf8_lossy_owned(fs::read(&self.log).unwrap_or_default())
    }

    /// The last lines of the output.
    pub fn output_tail(&self, count: usize) -> String {
        let output = self.output();
        let lines: Vec<&str> = output.lines().collect();
        lines[lines.len().saturating_sub(count)..].join("\n")
    }

    /// Waits for a line with this text in the output, and returns the line.
    pub fn wait_for_output(&self, text: &str) -> String {
        eventually(text, || {
            self.output().lines().find(|line| line.contains(text)).map(str::to_owned).ok_or("not printed")
        })
    }
}

impl Drop for ChildProcess {
    fn drop(&mut self) {
        // The process may have ended and left children in its group.
        kill_group(&self.child);
        let _ = self.child.wait();
        if self.secrets.is_empty() || std::thread::panicking() {
            return;
        }
        let output = self.output();
        let told = output.lines().find(|line| self.secrets.iter().any(|secret| line.contains(secret.as_str())));
        assert!(told.is_none(), "a secret is in the log: {told:?}");
    }
}

/// Tells when a file or socket that this process has closed is really closed.
///
/// While another thread starts a process, that one has copies of all descriptors until it executes its program. So long a
/// closed listener still accepts and keeps its port, and a file that was written cannot be run ("Text file busy").
#[derive(Debug)]
pub struct CloseBarrier(PipeReader, PipeWriter);

impl CloseBarrier {
    /// To be called before the descriptor is opened: each process that gets a copy of that gets one of this pipe, too.
    pub fn before_open() -> Self {
        let (reader, writer) = io::pipe().expect("a pipe can be made");
        Self(reader, writer)
    }

    /// To be called after the descriptor is closed. Returns once no other process has a copy.
    pub fn wait(self) {
        let Self(mut reader, writer) = self;
        drop(writer);
        io::copy(&mut reader, &mut io::sink()).expect("a pipe can be read");
    }
}

/// Writes a script that can be run at once.
pub fn write_script(path: &Path, text: &str) {
    let barrier = CloseBarrier::before_open();
    fs::write(path, text).expect("a file can be written");
    make_program(path);
    barrier.wait();
}
