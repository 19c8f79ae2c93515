//! Process groups and signals.

use std::{
    fs,
    os::unix::{
        fs::PermissionsExt as _,
        process::{CommandExt as _, ExitStatusExt as _},
    },
    path::Path,
    process::{Child, Command, ExitStatus},
};

pub use rustix::process::Signal;
use rustix::process::{Pid, kill_process, kill_process_group};

use crate::{environment::clean_command, poll::eventually};

/// Puts the command into its own process group.
pub fn separate(command: &mut Command) -> &mut Command {
    command.process_group(0)
}

/// Like [`separate`], and has Linux kill the process when this thread ends. That takes a `fork` of the whole test
/// program, so it is for processes that do not end by themselves.
pub fn isolate(command: &mut Command) -> &mut Command {
    separate(command);
    // SAFETY: between fork and exec only async-signal-safe calls are allowed; this is the one system call prctl.
    #[cfg(target_os = "linux")]
    unsafe {
        command.pre_exec(|| {
            rustix::process::set_parent_process_death_signal(Some(Signal::KILL)).map_err(std::io::Error::from)
        });
    }
    command
}

/// Sends a signal to a child that has not been waited for. On Linux, SIGSTOP has taken effect when this returns.
pub fn send_signal(child: &Child, signal: Signal) {
    let _ = kill_process(pid(child), signal);
    if cfg!(target_os = "linux") && signal == Signal::STOP {
        wait_until_stopped(child);
    }
}

/// Each thread stops only when it gets the CPU, and answers until then.
fn wait_until_stopped(child: &Child) {
    let is_running = |task: fs::DirEntry| {
        fs::read_to_string(task.path().join("stat")).is_ok_and(|stat| stat.contains(") R ") || stat.contains(") S "))
    };
    eventually("the process stands still", || {
        let tasks = fs::read_dir(format!("/proc/{}/task", child.id())).map_err(|error| error.to_string())?;
        if tasks.flatten().any(is_running) { Err("a thread runs".to_owned()) } else { Ok(()) }
    });
}

/// Kills a child and its process group.
pub fn kill_group(child: &Child) {
    let _ = kill_process_group(pid(child), Signal::KILL);
}

/// The exit code, or the negated signal number if a signal ended the process.
pub fn exit_code(status: ExitStatus) -> i32 {
    status.code().or_else(|| status.signal().map(|signal| -signal)).unwrap_or(i32::MIN)
}

fn pid(child: &Child) -> Pid {
    Pid::from_child(child)
}

/// Whether a process runs. Zombies do not count.
pub fn is_running(id: u32) -> bool {
    if cfg!(target_os = "linux") {
        return fs::read_to_string(format!("/proc/{id}/stat")).is_ok_and(|status| !status.contains(") Z "));
    }
    let listed = clean_command("/bin/ps").args(["-o", "stat=", "-p", &id.to_string()]).output().expect("ps runs");
    listed.status.success() && !listed.stdout.trim_ascii().starts_with(b"Z")
}

/// Lets everybody run a file.
pub fn make_program(path: &Path) {
    fs::set_permissions(path, fs::Permissions::from_mode(0o755)).expect("a file can be made a program");
}
