//! Processes on Windows.

mod job;

use std::{
    env,
    fs::File,
    io::{self, PipeWriter},
    os::windows::io::OwnedHandle,
    panic,
    process::ExitStatus,
    thread,
    time::Duration,
};

use tokio::{
    io::AsyncReadExt as _,
    process::{Child, Command},
    signal::windows::{CtrlBreak, CtrlC, CtrlClose, CtrlShutdown, ctrl_break, ctrl_c, ctrl_close, ctrl_shutdown},
    sync::Notify,
    time::{Instant, timeout_at},
};
use windows_sys::Win32::System::Threading::TerminateProcess;

pub use self::job::ProcessGroup;
use super::signal::Signal;

/// Time for the last output of a program to arrive, if a child of it holds the pipe open.
const DRAIN_TIME: Duration = Duration::from_millis(500);

/// Requests of the service manager.
static STOP: Notify = Notify::const_new();
static RELOAD: Notify = Notify::const_new();

/// Passes a request of the service manager to [`SignalListener`].
pub(crate) fn raise(signal: Signal) {
    if signal == Signal::Hangup { &RELOAD } else { &STOP }.notify_one();
}

/// There are no background jobs here.
pub fn fail_reads_in_background() {}

/// No process inherits ignored signals here.
pub fn is_ignored(_: Signal) -> bool {
    false
}

/// The number that the signal has on Linux.
pub fn signal_number(signal: Signal) -> i32 {
    match signal {
        Signal::Hangup => 1,
        Signal::Interrupt => 2,
        Signal::Quit => 3,
        Signal::Kill => 9,
        Signal::User1 => 10,
        Signal::User2 => 12,
        Signal::Terminate => 15,
    }
}

/// Every program has an exit code here.
pub fn exit_signal(_: ExitStatus) -> Option<i32> {
    None
}

/// Returns, since no process ends by a signal here.
pub fn end_by(_: Signal) {}

/// Listens for events of the console and requests of the service manager.
pub struct SignalListener(CtrlC, CtrlBreak, CtrlClose, CtrlShutdown);

impl SignalListener {
    /// From then on no event of the console ends the process by itself, but for the few seconds that closing it allows.
    pub fn listen(_: &[Signal]) -> io::Result<Self> {
        Ok(Self(ctrl_c()?, ctrl_break()?, ctrl_close()?, ctrl_shutdown()?))
    }

    pub async fn next(&mut self) -> Signal {
        tokio::select! {
            _ = self.0.recv() => Signal::Interrupt,
            _ = self.1.recv() => Signal::Terminate,
            _ = self.2.recv() => Signal::Terminate,
            _ = self.3.recv() => Signal::Terminate,
            () = STOP.notified() => Signal::Terminate,
            () = RELOAD.notified() => Signal::Hangup,
        }
    }
}

/// Events of the console reach a child by themselves, so only killing is left to do.
pub(super) fn signal_child(child: &Child, signal: Signal) {
    if let Some(process) = child.raw_handle().filter(|_| signal == Signal::Kill) {
        // SAFETY: the handle is valid as long as `child` is. The program may have just ended.
        unsafe { TerminateProcess(process, 1) };
    }
}

/// The job of a group ends with this process by itself.
pub(super) struct ParentTie;

impl ParentTie {
    pub(super) fn prepare(_: &mut Command, _has_group: bool) -> io::Result<Self> {
        Ok(Self)
    }
}

/// The reading end of a pipe that programs write to. Reading it takes a blocking thread.
pub struct OutputPipe(tokio::fs::File);

impl OutputPipe {
    pub fn open() -> io::Result<(Self, PipeWriter)> {
        let (reader, writer) = io::pipe()?;
        Ok((Self(File::from(OwnedHandle::from(reader)).into()), writer))
    }

    /// Returns 0 once all writers have closed the pipe. The future may be dropped.
    pub async fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        self.0.read(buffer).await
    }

    /// Passes on about `most` bytes of what is written so far, and returns whether all writers have closed the pipe.
    pub async fn drain(&mut self, most: usize, mut on_bytes: impl FnMut(&[u8])) -> bool {
        let mut chunk = vec![0; 8 * 1024];
        let mut total = 0;
        let end = Instant::now() + DRAIN_TIME;
        while total < most {
            let Ok(Ok(length)) = timeout_at(end, self.read(&mut chunk)).await else { break };
            if length == 0 {
                return true;
            }
            total += length;
            on_bytes(chunk.get(..length).unwrap_or_default());
        }
        false
    }
}

/// A line for the system's shell.
pub fn shell(line: &str) -> Command {
    let mut command = Command::new(env::var_os("COMSPEC").unwrap_or_else(|| "cmd.exe".into()));
    // It has its own rules for quotes: with /s it takes all between the first and the last as it stands.
    command.args(["/d", "/s", "/c"]).raw_arg(format!("\"{line}\""));
    command
}

/// Users have no other shell than the system's.
pub fn user_shell(line: &str) -> Command {
    shell(line)
}

/// Ctrl-C reaches every process of a console.
pub fn is_in_foreground() -> bool {
    true
}

/// Only memory limits the number of handles.
pub fn open_file_limit() -> Option<u64> {
    None
}

pub fn raise_open_file_limit(_wanted: u64) -> io::Result<()> {
    Ok(())
}

/// Windows cannot replace a process.
pub fn restart_in_place() -> io::Result<!> {
    Err(io::ErrorKind::Unsupported.into())
}

/// Removes a variable from the environment, so that children do not get it.
pub fn forget_variable(name: &str) {
    // SAFETY: Windows locks the environment.
    unsafe { env::remove_var(name) };
}

/// Runs the program's work with the 8 MiB of stack that the main thread has on Unix. Here that has 1 MiB.
#[expect(clippy::expect_used, reason = "a process that cannot start its first thread can do nothing")]
pub fn with_main_stack<T: Send>(work: impl FnOnce() -> T + Send) -> T {
    thread::scope(|scope| {
        let main = thread::Builder::new().name("main".to_owned()).stack_size(8 << 20).spawn_scoped(scope, work);
        main.expect("a thread starts").join().unwrap_or_else(|reason| panic::resume_unwind(reason))
    })
}
