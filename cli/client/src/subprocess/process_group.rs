//! Process group of a child process, with everything that it has started.

use rustix::process::{Pid, Signal, WaitOptions, kill_process_group, test_kill_process_group, waitpgid};
use tokio::process::Child;

/// A process group. It is killed on drop, unless [`Self::disarm`] was called.
#[derive(Debug)]
pub(super) struct ProcessGroup(Option<Pid>);

impl ProcessGroup {
    /// Group of a process that was started as its leader (`process_group(0)`).
    pub(super) fn from_leader(leader: &Child) -> Self {
        Self(leader.id().and_then(|id| i32::try_from(id).ok()).and_then(Pid::from_raw))
    }

    /// Lets the remaining processes continue after the drop.
    pub(super) fn disarm(&mut self) {
        self.0 = None;
    }

    /// Sends a signal to the whole group. It is no error if the group is empty.
    pub(super) fn signal(&self, signal: Signal) {
        if let Some(leader) = self.0 {
            let _gone = kill_process_group(leader, signal);
        }
    }

    /// Whether processes remain after the leader has ended. Ended processes that this process has inherited are reaped,
    /// which happens if it is the first one in a container.
    pub(super) fn is_alive(&self) -> bool {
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
