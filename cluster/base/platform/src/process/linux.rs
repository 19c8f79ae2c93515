//! Ties a child to this process by the kernel's signal at the death of its parent. That reaches no process that the child
//! starts, so a group has a guard, too, if the host has a shell.

use std::io;

use rustix::process::{Signal, getpid, getppid, parent_process_death_signal, set_parent_process_death_signal};
use tokio::process::Command;

use super::guard::GuardProcess;
use crate::optional_call::PR_SET_PDEATHSIG;

pub(super) struct ParentTie {
    _guard: Option<GuardProcess>,
}

impl ParentTie {
    /// The signal comes when the calling thread ends, so that must live as long as the child.
    pub(super) fn prepare(command: &mut Command, has_group: bool) -> io::Result<Self> {
        // Setting this thread's signal to its current value shows whether the child may make the call.
        let trial = parent_process_death_signal().and_then(set_parent_process_death_signal);
        if PR_SET_PDEATHSIG.unless_refused(trial)?.is_none() {
            return Ok(Self { _guard: Some(GuardProcess::prepare(command, has_group)?) });
        }
        let parent = getpid();
        // SAFETY: between fork and exec only async-signal-safe functions may run. These are two system calls.
        unsafe {
            command.pre_exec(move || {
                set_parent_process_death_signal(Some(Signal::TERM))?;
                (getppid() == Some(parent)).ok_or_else(|| io::ErrorKind::Interrupted.into())
            });
        }
        Ok(Self { _guard: has_group.then(|| GuardProcess::prepare(command, true).ok()).flatten() })
    }
}
