//! Processes on Unix.

use std::{
    env,
    fs::File,
    future::poll_fn,
    io::{self, PipeWriter},
    os::{fd::OwnedFd, unix::process::ExitStatusExt as _},
    process::ExitStatus,
    task::Poll,
};

use rustix::{
    io::Errno,
    process::{self as calls, Pid, Resource, Rlimit, WaitOptions},
};
use tokio::{
    io::AsyncReadExt as _,
    net::unix::pipe::Receiver,
    process::{Child, Command},
    signal::unix::{self, SignalKind},
};

use super::signal::Signal;

const DEFAULT_SHELL: &str = "/bin/sh";

fn of_system(signal: Signal) -> calls::Signal {
    match signal {
        Signal::Hangup => calls::Signal::HUP,
        Signal::Interrupt => calls::Signal::INT,
        Signal::Quit => calls::Signal::QUIT,
        Signal::Kill => calls::Signal::KILL,
        Signal::Terminate => calls::Signal::TERM,
        Signal::User1 => calls::Signal::USR1,
        Signal::User2 => calls::Signal::USR2,
    }
}

pub fn signal_number(signal: Signal) -> i32 {
    of_system(signal).as_raw()
}

/// The number of the signal that has ended a program.
pub fn exit_signal(status: ExitStatus) -> Option<i32> {
    status.signal()
}

/// Ends this process as the signal does without a handler. Returns in the first process of a container, which is immune.
pub fn end_by(signal: Signal) {
    // SAFETY: both calls take only numbers, and the default action runs no code.
    unsafe {
        libc::signal(signal_number(signal), libc::SIG_DFL);
        libc::raise(signal_number(signal));
    }
}

/// Whether this process ignores the signal, as `nohup` arranges for [`Signal::Hangup`]. Listening for it ends that.
pub fn is_ignored(signal: Signal) -> bool {
    // SAFETY: zeros are a valid action. Without a new action the call only writes the current one to it.
    unsafe {
        let mut action: libc::sigaction = std::mem::zeroed();
        libc::sigaction(signal_number(signal), std::ptr::null(), &raw mut action) == 0
            && action.sa_sigaction == libc::SIG_IGN
    }
}

/// Lets this thread's reads of the terminal fail while the process is a background job. Otherwise they stop the job.
pub fn fail_reads_in_background() {
    // SAFETY: the set is initialised before its use. The calls fail only for an invalid signal or operation.
    unsafe {
        let mut signals: libc::sigset_t = std::mem::zeroed();
        libc::sigemptyset(&raw mut signals);
        libc::sigaddset(&raw mut signals, libc::SIGTTIN);
        libc::pthread_sigmask(libc::SIG_BLOCK, &raw const signals, std::ptr::null_mut());
    }
}

/// Listens for signals.
pub struct SignalListener(Vec<(Signal, unix::Signal)>);

impl SignalListener {
    /// From then on these signals do not end the process by themselves.
    pub fn listen(signals: &[Signal]) -> io::Result<Self> {
        let listen = |signal: &Signal| Ok((*signal, unix::signal(SignalKind::from_raw(signal_number(*signal)))?));
        signals.iter().map(listen).collect::<io::Result<_>>().map(Self)
    }

    pub async fn next(&mut self) -> Signal {
        poll_fn(|cx| {
            let arrived = self.0.iter_mut().find_map(|(signal, it)| it.poll_recv(cx).is_ready().then_some(*signal));
            arrived.map_or(Poll::Pending, Poll::Ready)
        })
        .await
    }
}

fn id_of(child: &Child) -> Option<Pid> {
    child.id().and_then(|id| i32::try_from(id).ok()).and_then(Pid::from_raw)
}

pub(super) fn signal_child(child: &Child, signal: Signal) {
    // The program may have just ended.
    let _gone = id_of(child).map(|id| calls::kill_process(id, of_system(signal)));
}

/// A program with all that it starts. They are killed on drop, unless [`Self::disarm`] was called. It is to be dropped
/// before its leader, whose id is not given to another process until then.
#[derive(Debug)]
pub struct ProcessGroup(Option<Pid>);

impl ProcessGroup {
    /// Starts the leader of a new group.
    pub fn spawn(command: &mut Command) -> io::Result<(Child, Self)> {
        let leader = command.process_group(0).spawn()?;
        let group = Self(id_of(&leader));
        Ok((leader, group))
    }

    /// Lets the remaining processes continue after the drop.
    pub fn disarm(&mut self) {
        self.0 = None;
    }

    /// It is no error if the group is empty.
    pub fn signal(&self, signal: Signal) {
        let _gone = self.0.map(|leader| calls::kill_process_group(leader, of_system(signal)));
    }

    /// Whether processes still run after the leader has ended. Zombies do not count. Those that this process has inherited,
    /// as the first one in a container does, are reaped.
    pub(super) fn is_alive(&self) -> bool {
        let Some(leader) = self.0 else { return false };
        while let Ok(Some(_)) = calls::waitpgid(leader, WaitOptions::NOHANG) {}
        let has_members = calls::test_kill_process_group(leader).is_ok();
        #[cfg(target_os = "linux")]
        if has_members && super::zombies::has_only_zombies(leader) {
            return false;
        }
        has_members
    }
}

impl Drop for ProcessGroup {
    fn drop(&mut self) {
        self.signal(Signal::Kill);
    }
}

/// The reading end of a pipe that programs write to.
pub struct OutputPipe(Receiver);

impl OutputPipe {
    pub fn open() -> io::Result<(Self, PipeWriter)> {
        let (reader, writer) = io::pipe()?;
        Ok((Self(Receiver::from_owned_fd(OwnedFd::from(reader))?), writer))
    }

    /// Returns 0 once all writers have closed the pipe. The future may be dropped.
    pub async fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        self.0.read(buffer).await
    }

    /// Passes on about `most` bytes of what is written so far, and returns whether all writers have closed the pipe.
    pub async fn drain(&mut self, most: usize, mut on_bytes: impl FnMut(&[u8])) -> bool {
        let mut chunk = vec![0; 8 * 1024];
        let mut total = 0;
        while total < most {
            // Uses the descriptor directly, since the runtime may not have seen yet that it is readable.
            match rustix::io::read(&self.0, &mut *chunk) {
                Ok(0) => return true,
                Ok(length) => {
                    total += length;
                    on_bytes(chunk.get(..length).unwrap_or_default());
                }
                Err(Errno::INTR) => {}
                Err(_) => break,
            }
        }
        false
    }
}

/// A line for the system's shell.
pub fn shell(line: &str) -> Command {
    line_for(DEFAULT_SHELL, line)
}

/// A line for the shell in `SHELL`, or else the system's.
pub fn user_shell(line: &str) -> Command {
    line_for(env::var("SHELL").as_deref().ok().filter(|it| !it.is_empty()).unwrap_or(DEFAULT_SHELL), line)
}

fn line_for(shell: &str, line: &str) -> Command {
    let mut command = Command::new(shell);
    command.arg("-c").arg(line);
    command
}

/// Whether Ctrl-C at the terminal reaches this process and the children in its group.
pub fn is_in_foreground() -> bool {
    File::open("/dev/tty").is_ok_and(|terminal| rustix::termios::tcgetpgrp(terminal) == Ok(calls::getpgrp()))
}

/// The number of files and sockets that this process may open; `None` if there is no limit.
pub fn open_file_limit() -> Option<u64> {
    calls::getrlimit(Resource::Nofile).current
}

/// Raises that limit to `wanted`, or as far as this process may.
pub fn raise_open_file_limit(wanted: u64) -> io::Result<()> {
    let Rlimit { current, maximum } = calls::getrlimit(Resource::Nofile);
    let mut wanted = maximum.map_or(wanted, |maximum| maximum.min(wanted));
    while current.is_some_and(|current| current < wanted) {
        match calls::setrlimit(Resource::Nofile, Rlimit { current: Some(wanted), maximum }) {
            // macOS has a further limit, which the maximum does not show.
            Err(Errno::INVAL) => wanted = wanted * 3 / 4,
            raised => return Ok(raised?),
        }
    }
    Ok(())
}

/// Replaces this process by a new start of its program, with the same process id and arguments. Returns only if that fails.
pub fn restart_in_place() -> io::Result<!> {
    let mut arguments = env::args_os();
    let mut command = std::process::Command::new(env::current_exe()?);
    std::os::unix::process::CommandExt::arg0(&mut command, arguments.next().unwrap_or_default());
    Err(std::os::unix::process::CommandExt::exec(command.args(arguments)))
}

/// Removes a variable from the environment, so that children do not get it. Must be called before a second thread starts.
pub fn forget_variable(name: &str) {
    // SAFETY: the process has no other thread yet that could read or change its environment.
    unsafe { env::remove_var(name) };
}

/// Runs the program's work with the 8 MiB of stack that the main thread has on Unix.
pub fn with_main_stack<T: Send>(work: impl FnOnce() -> T + Send) -> T {
    work()
}
