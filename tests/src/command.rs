//! Runs a command to its end: writes its input, collects both outputs and limits its time.

use std::{
    io::{self, Read, Write as _},
    process::{Command, Stdio},
    sync::mpsc,
    thread,
    time::{Duration, Instant},
};

use crate::{
    poll::within,
    process::{Signal, exit_code, kill_group, send_signal, separate},
};

/// Default time limit of a command.
pub const TIMEOUT: Duration = Duration::from_secs(90);

/// Input and time limits of a command.
#[derive(Debug, Clone, Default)]
pub struct RunOptions {
    /// Standard input.
    pub stdin: Vec<u8>,
    /// Sends SIGINT after this time.
    pub interrupt_after: Option<Duration>,
    /// Kills the command after this time. Default: [`TIMEOUT`].
    pub timeout: Option<Duration>,
}

/// Exit code and output of a finished command.
#[derive(Debug, Clone)]
pub struct Finished {
    /// The exit code, or the negated signal number if a signal ended it.
    pub code: i32,
    /// Standard output.
    pub stdout: Vec<u8>,
    /// Standard error.
    pub stderr: Vec<u8>,
    /// Run time.
    pub elapsed: Duration,
}

impl Finished {
    /// Standard output as text.
    pub fn out(&self) -> String {
        String::from_utf8_lossy(&self.stdout).into_owned()
    }

    /// Standard error as text.
    pub fn err(&self) -> String {
        String::from_utf8_lossy(&self.stderr).into_owned()
    }
}

/// Runs the command. Returns an error of kind `TimedOut` if it exceeded its time limit and was killed.
pub fn run(command: &mut Command, plan: &RunOptions) -> io::Result<Finished> {
    let start = Instant::now();
    let limit = plan.timeout.unwrap_or(TIMEOUT);
    let mut child = separate(command).stdin(Stdio::piped()).stdout(Stdio::piped()).stderr(Stdio::piped()).spawn()?;
    let (stdin, input) = (child.stdin.take(), plan.stdin.clone());
    // A command that does not read its input closes the pipe, which is no error.
    thread::spawn(move || stdin.map(|mut pipe| pipe.write_all(&input)));
    let outputs = [drain(child.stdout.take()), drain(child.stderr.take())];
    let mut interrupted = false;
    let waited = within(limit, || {
        if !interrupted && plan.interrupt_after.is_some_and(|after| start.elapsed() >= after) {
            send_signal(&child, Signal::INT);
            interrupted = true;
        }
        child.try_wait()?.ok_or_else(|| {
            io::Error::new(io::ErrorKind::TimedOut, format!("still running after {}s", limit.as_secs_f64()))
        })
    });
    // Processes left in its group would hold the pipes open.
    kill_group(&child);
    let elapsed = start.elapsed();
    child.wait()?;
    let code = exit_code(waited?);
    let still_open = |_| io::Error::other(format!("a process that {command:?} has started keeps its output open"));
    let [stdout, stderr] = outputs.map(|output| output.recv_timeout(TIMEOUT).map_err(still_open));
    Ok(Finished { code, stdout: stdout?, stderr: stderr?, elapsed })
}

/// Reads a pipe to its end in a thread.
fn drain(pipe: Option<impl Read + Send + 'static>) -> mpsc::Receiver<Vec<u8>> {
    let (sender, bytes) = mpsc::channel();
    thread::spawn(move || {
        let mut read = Vec::new();
        if let Some(mut pipe) = pipe {
            let _ = pipe.read_to_end(&mut read);
        }
        sender.send(read)
    });
    bytes
}
