//! Ties a child to this process by a second child, the guard, which terminates the child with its group.
//!
//! The guard reads from a pipe: first the id of the program, which that writes itself before it runs, and then the end
//! of the pipe, which the system closes however this process ends.

use std::{
    io::{self, Cursor, PipeWriter, Write as _},
    os::unix::process::CommandExt as _,
    process::{self, Child, Stdio},
    sync::Arc,
};

use tokio::process::Command;

const GUARD: &str = r#"read -r target && { read -r nothing; kill -s TERM -- "$target"; }"#;

pub(super) struct GuardProcess {
    guard: Child,
    _pipe: Arc<PipeWriter>,
}

impl GuardProcess {
    pub(super) fn prepare(command: &mut Command, has_group: bool) -> io::Result<Self> {
        let (reader, writer) = io::pipe()?;
        let mut guard = process::Command::new("/bin/sh");
        // In a group of its own, so that what kills the group of this process spares it.
        let guard =
            guard.args(["-c", GUARD]).stdin(reader).stdout(Stdio::null()).stderr(Stdio::null()).process_group(0);
        let tie = Self { guard: guard.spawn()?, _pipe: Arc::new(writer) };
        let pipe = tie._pipe.clone();
        // SAFETY: between fork and exec only async-signal-safe functions may run. These are two system calls, and the
        // number is formatted on the stack.
        unsafe {
            command.pre_exec(move || {
                let mut line = Cursor::new([0; 16]);
                writeln!(line, "{}{}", if has_group { "-" } else { "" }, process::id())?;
                (&*pipe).write_all(line.get_ref().get(..line.position() as usize).unwrap_or_default())
            });
        }
        Ok(tie)
    }
}

impl Drop for GuardProcess {
    /// Ends the guard before the pipe closes.
    fn drop(&mut self) {
        let _gone = self.guard.kill().and_then(|()| self.guard.wait());
    }
}
