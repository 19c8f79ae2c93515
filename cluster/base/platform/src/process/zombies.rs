//! Finds process groups that have only zombies left.
//!
//! Linux signals a zombie without an error, so it looks alive until its parent reaps it. In a container without an init
//! process that never happens. macOS reports an error for such a group.

use std::fs;

use rustix::process::Pid;

/// Whether `/proc` lists members of the group, and all of them have ended.
pub(super) fn has_only_zombies(group: Pid) -> bool {
    let Ok(entries) = fs::read_dir("/proc") else { return false };
    let ids = entries.flatten().filter_map(|entry| entry.file_name().to_str()?.parse::<libc::pid_t>().ok());
    // SAFETY: the call takes only a number. It costs far less than reading a file for each process of the host.
    let members = ids.filter(|id| unsafe { libc::getpgid(*id) } == group.as_raw_pid());
    // The file of a process that was reaped meanwhile is gone.
    let mut statuses = members.filter_map(|id| fs::read(format!("/proc/{id}/status")).ok()).peekable();
    statuses.peek().is_some() && statuses.all(|status| is_zombie(&String::from_utf8_lossy(&status)))
}

/// Parses `/proc/PID/status`. A process whose main thread has ended has the state Z while its other threads run.
fn is_zombie(status: &str) -> bool {
    let field = |name: &str| status.lines().find_map(|line| line.strip_prefix(name)).map(str::trim);
    field("State:").is_some_and(|state| state.starts_with(['Z', 'X']))
        && matches!(field("Threads:"), None | Some("0" | "1"))
}

#[cfg(test)]
mod tests {
    use std::{
        io::Read as _,
        os::unix::process::CommandExt as _,
        process::{Command, Stdio},
    };

    use rustix::process::{WaitId, WaitIdOptions, waitid};

    use super::*;

    #[test]
    fn a_group_has_ended_before_it_is_reaped() {
        let mut command = Command::new("/bin/sh");
        command.env_clear().args(["-c", "echo; read line"]).stdin(Stdio::piped()).stdout(Stdio::piped());
        let mut child = command.process_group(0).spawn().unwrap();
        let group = Pid::from_child(&child);
        child.stdout.take().unwrap().read_exact(&mut [0]).unwrap();
        assert!(!has_only_zombies(group));
        drop(child.stdin.take());
        waitid(WaitId::Pid(group), WaitIdOptions::EXITED | WaitIdOptions::NOWAIT).unwrap();
        assert!(has_only_zombies(group));
        child.wait().unwrap();
    }

    #[test]
    fn a_process_lives_while_any_thread_runs() {
        assert!(is_zombie("Name:\tx\nState:\tZ (zombie)\nThreads:\t1\n"));
        assert!(!is_zombie("Name:\tx\nState:\tZ (zombie)\nThreads:\t2\n"));
    }
}
