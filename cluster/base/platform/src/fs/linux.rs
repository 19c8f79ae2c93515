//! Calls for files that only Linux has.

use std::{
    fs::File,
    io::{self, Read as _},
    path::Path,
};

use rustix::fs::{Advice, CWD, RenameFlags, fadvise, inotify, renameat_with};
use tokio::io::{Interest, unix::AsyncFd};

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

/// A subscription to the files that have been written or replaced in some directories (inotify(7)).
pub struct DirectoryWatch(AsyncFd<File>);

impl DirectoryWatch {
    /// Must be called within a runtime.
    pub fn open() -> io::Result<Self> {
        let events = File::from(inotify::init(inotify::CreateFlags::CLOEXEC | inotify::CreateFlags::NONBLOCK)?);
        // SAFETY: a `File` keeps its descriptor open and unchanged until it is dropped.
        Ok(Self(unsafe { AsyncFd::register_with_interest(events, Interest::READABLE) }?))
    }

    /// Does nothing for a directory that is watched already.
    pub fn add(&self, directory: &Path) -> io::Result<()> {
        inotify::add_watch(&self.0, directory, inotify::WatchFlags::CLOSE_WRITE | inotify::WatchFlags::MOVED_TO)?;
        Ok(())
    }

    /// Resolves when there has been a change since the last call.
    pub async fn next(&self) -> io::Result<()> {
        self.0.async_io(Interest::READABLE, |mut events| events.read(&mut [0; 4096])).await.map(drop)
    }
}
