//! Processes: children and their groups, signals, the shell, and the limit of open files.
//!
//! A group is a process group on Unix, and a job object on Windows.

#[cfg(unix)]
mod guard;
mod orphans;
mod program;
mod signal;
#[cfg(unix)]
mod unix;
#[cfg(target_os = "linux")]
mod zombies;

use std::{io, process::ExitStatus, time::Duration};

use tokio::{
    process::{Child, ChildStderr, ChildStdin, ChildStdout, Command},
    time::{sleep, timeout},
};

#[cfg(unix)]
use self::unix as system;
pub use self::{
    orphans::reap_orphans,
    program::command,
    signal::Signal,
    system::{
        OutputPipe, ProcessGroup, SignalListener, end_by, exit_signal, fail_reads_in_background, forget_variable,
        is_ignored, is_in_foreground, open_file_limit, raise_open_file_limit, restart_in_place, shell, signal_number,
        user_shell, with_main_stack,
    },
};

cfg_select! {
    linux => {
        mod linux;
        use self::linux::ParentTie;
    }
    unix => {
        use self::guard::GuardProcess as ParentTie;
    }
    windows => {
        mod windows;
        pub(crate) use self::windows::raise;
        use self::windows::{self as system, ParentTie};
    }
}

/// Interval of checks for processes that the program has left running.
const POLL_INTERVAL: Duration = Duration::from_millis(20);

/// A running program, which may lead a group of its own.
pub struct ChildProcess {
    child: Child,
    group: Option<ProcessGroup>,
    _tie: Option<ParentTie>,
}

impl ChildProcess {
    /// Starts a program in the group of this process.
    fn start(command: &mut Command) -> io::Result<Self> {
        Ok(Self { child: command.spawn()?, group: None, _tie: None })
    }

    /// Starts a program as the leader of its own group. The whole group is killed on drop, unless the program has ended by
    /// itself.
    fn start_group(command: &mut Command) -> io::Result<Self> {
        let (child, group) = ProcessGroup::spawn(command.kill_on_drop(true))?;
        Ok(Self { child, group: Some(group), _tie: None })
    }

    /// Starts a program as the leader of its own group, which is killed on drop unless the program has ended by itself, and
    /// terminated if this process is killed. On Unix only the foreground group may read from a terminal, so a program that
    /// `reads_terminal` gets no group of its own there.
    pub fn start_tied(command: &mut Command, reads_terminal: bool) -> io::Result<Self> {
        let has_group = !reads_terminal || cfg!(windows);
        let tie = ParentTie::prepare(command.kill_on_drop(true), has_group)?;
        let started = if has_group { Self::start_group(command) } else { Self::start(command) }?;
        Ok(Self { _tie: Some(tie), ..started })
    }

    /// Takes the pipes to the program's input, output and errors.
    pub fn take_pipes(&mut self) -> (Option<ChildStdin>, Option<ChildStdout>, Option<ChildStderr>) {
        (self.child.stdin.take(), self.child.stdout.take(), self.child.stderr.take())
    }

    /// Process ID. 0 after the program's end.
    pub fn id(&self) -> u32 {
        self.child.id().unwrap_or_default()
    }

    /// Waits for the program's end. Processes that it left running may continue. The future may be dropped, and this
    /// called again.
    pub async fn wait(&mut self) -> io::Result<ExitStatus> {
        let status = self.child.wait().await;
        self.release_group();
        status
    }

    /// Like [`Self::wait`], but processes that the program left running remain for [`Self::end_group`].
    pub async fn wait_for_leader(&mut self) -> io::Result<ExitStatus> {
        self.child.wait().await
    }

    /// Terminates the processes of the group, and kills them after `limit`.
    pub async fn end_group(&mut self, limit: Duration) {
        if self.group.as_ref().is_some_and(ProcessGroup::is_alive) && self.terminate(limit).await.is_none() {
            self.signal(Signal::Kill);
        }
        self.release_group();
    }

    /// Passes on a signal that this process has received, as if the sender had addressed the program. The program decides
    /// what its workers get. Only a terminal signals a whole group, which includes a program without one of its own.
    pub fn forward(&self, signal: Signal) {
        let is_for_group = cfg!(windows) || matches!(signal, Signal::Interrupt | Signal::Quit) && is_in_foreground();
        match &self.group {
            Some(group) if is_for_group => group.signal(signal),
            None if is_for_group => {}
            _ => system::signal_child(&self.child, signal),
        }
    }

    /// Sends a signal to the program, and to its group if it leads one.
    pub fn signal(&self, signal: Signal) {
        match &self.group {
            Some(group) => group.signal(signal),
            None => system::signal_child(&self.child, signal),
        }
    }

    /// Terminates the program and all processes that it has started. `None` if some remain after `limit`.
    pub async fn terminate(&mut self, limit: Duration) -> Option<io::Result<ExitStatus>> {
        self.signal(Signal::Terminate);
        let ending = async {
            let status = self.child.wait().await;
            while self.group.as_ref().is_some_and(ProcessGroup::is_alive) {
                sleep(POLL_INTERVAL).await;
            }
            status
        };
        let status = timeout(limit, ending).await.ok()?;
        self.release_group();
        Some(status)
    }

    /// Kills the remaining processes.
    pub async fn kill(&mut self) -> io::Result<ExitStatus> {
        self.signal(Signal::Kill);
        self.wait().await
    }

    fn release_group(&mut self) {
        if let Some(group) = &mut self.group {
            group.disarm();
        }
    }
}

#[cfg(test)]
mod tests;
