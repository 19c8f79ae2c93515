//! `args`: runs a program. Exit code 0 passes, 1 warns; any other code, a signal or a timeout (default 30 s) is
//! critical.
//!
//! The program is started without a shell, with the agent's user, directory and environment. Its standard input is empty;
//! its output and errors are captured together. It leads a process group of its own. The whole group is killed at the
//! timeout, when the check is removed during a run, and when the program has ended but a child still holds its output
//! open: such a child does not delay the result.
//!
//! The last `output_max_size` bytes are kept. Endless output is read slowly, so that it costs the agent next to
//! nothing.

use std::{
    io,
    process::{ExitStatus, Stdio},
    sync::{Arc, LazyLock},
    time::Duration,
};

use async_trait::async_trait;
use parking_lot::Mutex;
use tokio::{
    process::Child,
    sync::Semaphore,
    task::spawn_blocking,
    time::{sleep, timeout, timeout_at},
};
use usher_model::check::CheckSpec;
use usher_net::{dial::TimeLimit, error_text};
use usher_platform::process::{OutputPipe, ProcessGroup, Signal, exit_signal};

use super::{
    CheckOutcome, ProbeError, ProbeOptions, ProbeRunner, critical, error_outcome,
    output_tail::{OutputTail, ReadThrottle, THROTTLE_PAUSE},
    passing, warning,
};

/// Time for a killed program to disappear. The kernel may hold it longer, for example while a disk does not respond.
pub(super) const REAPED_WITHIN: Duration = Duration::from_secs(1);
/// The number of SIGTERM on all systems that have it.
const SIGTERM: i32 = 15;
/// Bytes read at once.
const CHUNK: usize = 8 * 1024;
/// Programs that all checks start at the same time. A file system that does not respond blocks the starting thread, and
/// disk access needs threads of the same pool. Further runs wait, which counts towards their timeout.
const MAX_STARTS: usize = 32;
/// Maximum number of bytes read from the pipe after the program has ended: the most a pipe holds without privileges.
const MAX_UNREAD_BYTES: usize = 1024 * 1024;

static STARTS: LazyLock<Arc<Semaphore>> = LazyLock::new(|| Arc::new(Semaphore::new(MAX_STARTS)));

/// A script check.
pub(super) struct ScriptProbe {
    program: Box<str>,
    args: Box<[String]>,
    output_max: usize,
    /// A program that was killed but still exists: no other is started beside it.
    unkillable: Mutex<Option<Child>>,
}

impl ScriptProbe {
    pub(super) fn parse(spec: &CheckSpec, options: &ProbeOptions) -> Result<Self, ProbeError> {
        let (program, args) = spec.args.split_first().ok_or_else(|| ProbeError("Missing Args".to_owned()))?;
        if program.is_empty() || spec.args.iter().any(|it| it.contains('\0')) {
            return Err(ProbeError::field(
                "Args",
                &spec.args.join(" "),
                "a command and its arguments cannot contain NUL",
            ));
        }
        let program = program.as_str().into();
        let output_max = options.output_max(spec);
        Ok(Self { program, args: args.into(), output_max, unkillable: Mutex::new(None) })
    }

    fn is_previous_running(&self) -> bool {
        let mut slot = self.unkillable.lock();
        if let Some(child) = slot.as_mut()
            && matches!(child.try_wait(), Ok(None))
        {
            return true;
        }
        *slot = None;
        false
    }

    /// Starts the program on a thread that may block, so that a file system that does not respond delays nothing else.
    async fn start(&self) -> io::Result<StartedProgram> {
        let permit = STARTS.clone().acquire_owned().await.map_err(io::Error::other)?;
        let program = self.program.clone();
        let args = self.args.clone();
        let tail = OutputTail::new(self.output_max);
        spawn_blocking(move || {
            let _permit = permit;
            start(&program, &args, tail)
        })
        .await?
    }

    fn not_started(&self, error: &io::Error) -> CheckOutcome {
        let program = usher_syntax::program_name(&self.program);
        if error.kind() == io::ErrorKind::NotFound && *self.program != *program {
            return critical(format!(
                "exec: \"{program} …\": not found. If the program has arguments, give each as a word of its own"
            ));
        }
        if error.kind() == io::ErrorKind::NotFound && !program.contains(std::path::is_separator) {
            return critical(format!("exec: \"{program}\": executable file not found in $PATH"));
        }
        let outcome = error_outcome(format!("fork/exec {program}: {}", error_text::io_error(error)), error);
        // The process limit of this user or group is reached (clone(2)).
        let is_full = error.kind() == io::ErrorKind::WouldBlock;
        CheckOutcome { inconclusive: outcome.inconclusive || is_full, ..outcome }
    }
}

#[async_trait]
impl ProbeRunner for ScriptProbe {
    async fn run(&self, limit: TimeLimit) -> CheckOutcome {
        if self.is_previous_running() {
            return critical("The process of the previous run was killed and has not exited yet".to_owned());
        }
        // `run` is dropped before `child`: it kills the process group while the process id cannot have been reused.
        let (mut child, mut run) = match timeout_at(limit.deadline, self.start()).await {
            Ok(Ok(started)) => (started.child, started.run),
            Ok(Err(error)) => return self.not_started(&error),
            Err(_) => return timed_out(limit.timeout, ""),
        };
        match timeout_at(limit.deadline, run.watch(&mut child)).await {
            Ok(Ok(status)) => run.ended(status).await,
            Ok(Err(error)) => critical(format!("waiting for the process failed: {}", error_text::io_error(&error))),
            Err(_) => {
                run.group.signal(Signal::Kill);
                run.group.disarm();
                run.drain_pipe().await;
                if timeout(REAPED_WITHIN, child.wait()).await.is_err() {
                    *self.unkillable.lock() = Some(child);
                }
                timed_out(limit.timeout, &run.printed())
            }
        }
    }
}

/// A started program. `run` is dropped first, which kills it.
struct StartedProgram {
    run: RunningProgram,
    child: Child,
}

fn start(program: &str, args: &[String], tail: OutputTail) -> io::Result<StartedProgram> {
    let (pipe, writer) = OutputPipe::open()?;
    let mut command = usher_platform::process::command(program);
    let (child, group) =
        ProcessGroup::spawn(command.args(args).stdin(Stdio::null()).stdout(writer.try_clone()?).stderr(writer))?;
    Ok(StartedProgram { run: RunningProgram { group, pipe, tail, at_end: false }, child })
}

fn timed_out(after: Duration, printed: &str) -> CheckOutcome {
    let message = format!("Timed out ({}) running check", usher_syntax::duration::format(after));
    critical(if printed.is_empty() { message } else { format!("{message}\n\n{printed}") })
}

/// A running program. Dropping it kills its process group.
struct RunningProgram {
    group: ProcessGroup,
    pipe: OutputPipe,
    tail: OutputTail,
    /// Whether all writers have closed the pipe.
    at_end: bool,
}

impl RunningProgram {
    /// Reads the output until the program has ended.
    async fn watch(&mut self, child: &mut Child) -> io::Result<ExitStatus> {
        let mut chunk = vec![0; CHUNK];
        let mut throttle = ReadThrottle::default();
        while !self.at_end {
            if throttle.is_due(self.tail.total()) {
                tokio::select! {
                    biased;
                    status = child.wait() => return status,
                    () = sleep(THROTTLE_PAUSE) => {}
                }
            }
            tokio::select! {
                biased;
                status = child.wait() => return status,
                read = self.pipe.read(&mut chunk) => self.push_output(&chunk, read?),
            }
        }
        child.wait().await
    }

    fn push_output(&mut self, chunk: &[u8], length: usize) {
        self.at_end = length == 0;
        self.tail.push(chunk.get(..length).unwrap_or_default());
    }

    /// The outcome of a program that has ended. All its output is in the pipe by then.
    async fn ended(mut self, status: ExitStatus) -> CheckOutcome {
        self.drain_pipe().await;
        if self.at_end {
            self.group.disarm();
        }
        let text = self.printed();
        match status.code() {
            Some(0) => passing(text),
            Some(1) => warning(text),
            // A shell exits with 128 plus the signal that has ended its command.
            code => CheckOutcome {
                was_terminated: exit_signal(status) == Some(SIGTERM) || code == Some(128 + SIGTERM),
                ..critical(text)
            },
        }
    }

    /// Takes the captured output.
    fn printed(&mut self) -> String {
        std::mem::replace(&mut self.tail, OutputTail::new(1)).into_text()
    }

    /// Reads the output that is written so far.
    async fn drain_pipe(&mut self) {
        self.at_end = self.at_end || self.pipe.drain(MAX_UNREAD_BYTES, |bytes| self.tail.push(bytes)).await;
    }
}

#[cfg(test)]
#[cfg(unix)]
mod tests;
