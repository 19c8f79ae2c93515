//! A running program, which may lead a process group of its own.

use std::{io, process::ExitStatus, time::Duration};

use rustix::process::{Pid, Signal, WaitOptions, kill_process, kill_process_group, test_kill_process_group, waitpgid};
use tokio::{
    process::{Child, ChildStderr, ChildStdin, ChildStdout, Command},
    time::{sleep, timeout},
};

/// Interval of checks for processes that the program has left running.
const POLL_INTERVAL: Duration = Duration::from_millis(20);

/// A running program.
pub struct ChildProcess {
    child: Child,
    group: Option<ProcessGroup>,
}

impl ChildProcess {
    /// Starts a program in the process group of this process.
    pub fn start(command: &mut Command) -> io::Result<Self> {
        Ok(Self { child: command.spawn()?, group: None })
    }

    /// Starts a program as the leader of its own process group. The whole group is killed on drop, unless the program has
    /// ended by itself.
    pub fn start_group(command: &mut Command) -> io::Result<Self> {
        let child = command.process_group(0).kill_on_drop(true).spawn()?;
        let group = Some(ProcessGroup::from_leader(&child));
        Ok(Self { child, group })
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

    /// Sends a signal to the program, and to its group if it leads one.
    pub fn signal(&self, signal: Signal) {
        match &self.group {
            Some(group) => group.signal(signal),
            None => {
                let id = self.child.id().and_then(|id| i32::try_from(id).ok()).and_then(Pid::from_raw);
                // The program may have just ended.
                let _gone = id.map(|id| kill_process(id, signal));
            }
        }
    }

    /// Terminates the program and all processes that it has started. `None` if some remain after `limit`.
    pub async fn terminate(&mut self, limit: Duration) -> Option<io::Result<ExitStatus>> {
        self.signal(Signal::TERM);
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
        self.signal(Signal::KILL);
        self.wait().await
    }

    fn release_group(&mut self) {
        if let Some(group) = &mut self.group {
            group.disarm();
        }
    }
}

/// A process group. It is killed on drop, unless [`Self::disarm`] was called.
#[derive(Debug)]
struct ProcessGroup(Option<Pid>);

impl ProcessGroup {
    /// Group of a process that was started as its leader (`process_group(0)`).
    fn from_leader(leader: &Child) -> Self {
        Self(leader.id().and_then(|id| i32::try_from(id).ok()).and_then(Pid::from_raw))
    }

    /// Lets the remaining processes continue after the drop.
    fn disarm(&mut self) {
        self.0 = None;
    }

    /// Sends a signal to the whole group. It is no error if the group is empty.
    fn signal(&self, signal: Signal) {
        if let Some(leader) = self.0 {
            let _gone = kill_process_group(leader, signal);
        }
    }

    /// Whether processes remain after the leader has ended. Ended processes that this process has inherited are reaped,
    /// which happens if it is the first one in a container.
    fn is_alive(&self) -> bool {
        let Some(leader) = self.0 else { return false };
        while let Ok(Some(_)) = waitpgid(leader, WaitOptions::NOHANG) {}
        test_kill_process_group(leader).is_ok()
    }
}

impl Drop for ProcessGroup {
    fn drop(&mut self) {
        self.signal(Signal::KILL);
    }
}
