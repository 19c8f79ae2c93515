//! Calls for files that only Linux has.

use std::{
    convert::Infallible,
    fs::File,
    io::{self, Read as _},
    path::Path,
};

use rustix::fs::{Advice, CWD, RenameFlags, fadvise, inotify, renameat_with};

use super::{fallback, names::mark_crash_point};
use crate::optional_call::{FADVISE, RENAME_EXCHANGE};

/// Swaps two files; `path` is never missing meanwhile. `Unsupported` if the file system cannot do that.
pub(crate) fn exchange(temporary: &Path, path: &Path) -> io::Result<()> {
    mark_crash_point(path);
    match RENAME_EXCHANGE.unless_refused(renameat_with(CWD, temporary, CWD, path, RenameFlags::EXCHANGE))? {
        Some(()) => Ok(()),
        None => fallback::exchange(temporary, path),
    }
}

/// Starts the write-back of a file. Where the system ignores the advice, the sync does the work.
pub(crate) fn start_write_back(file: &File) {
    FADVISE.best_effort(fadvise(file, 0, None, Advice::DontNeed));
}

/// Calls `on_change` at once, and whenever a file in the directory has been written or replaced. It blocks the thread.
pub fn watch_directory(directory: &Path, mut on_change: impl FnMut() -> io::Result<()>) -> io::Result<Infallible> {
    let mut events = File::from(inotify::init(inotify::CreateFlags::CLOEXEC)?);
    inotify::add_watch(&events, directory, inotify::WatchFlags::CLOSE_WRITE | inotify::WatchFlags::MOVED_TO)?;
    loop {
        on_change()?;
        let _length = events.read(&mut [0; 4096])?;
    }
}
