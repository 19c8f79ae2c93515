//! In place of process groups and signals. Tests that send a signal are compiled here, and left out by `cfg(unix)`.

use std::{
    os::windows::io::AsRawHandle as _,
    path::Path,
    process::{Child, Command, ExitStatus},
};

use windows_sys::Win32::System::Threading::TerminateProcess;

/// The signals of Unix.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[allow(clippy::upper_case_acronyms, reason = "the names on Unix")]
pub enum Signal {
    HUP,
    INT,
    QUIT,
    KILL,
    TERM,
    STOP,
    CONT,
    USR1,
    USR2,
}

pub fn separate(command: &mut Command) -> &mut Command {
    command
}

pub fn isolate(command: &mut Command) -> &mut Command {
    separate(command)
}

pub fn send_signal(child: &Child, signal: Signal) {
    assert_eq!(signal, Signal::KILL, "this test needs Unix");
    kill_group(child);
}

/// Kills a child. What an agent has started ends with it.
pub fn kill_group(child: &Child) {
    // SAFETY: the handle is valid as long as `child` is.
    unsafe { TerminateProcess(child.as_raw_handle(), 1) };
}

pub fn exit_code(status: ExitStatus) -> i32 {
    status.code().unwrap_or(i32::MIN)
}

pub fn is_running(_id: u32) -> bool {
    panic!("this test needs Unix")
}

pub fn make_program(_: &Path) {
    panic!("this test needs Unix")
}
