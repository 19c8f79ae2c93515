//! Calls for files that only Linux has.

use std::{
    fs::File,
    io::{self, Read as _},
    os::fd::AsRawFd as _,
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

/// Exclusive access to a file, which needs no cooperation: until it is dropped, other programs wait in `open` (fcntl(2)).
pub struct FileLease<'f>(&'f File);

impl<'f> FileLease<'f> {
    /// Fails with `WouldBlock` while the file is open elsewhere, and with another error if its file system has no leases.
    pub fn try_acquire(file: &'f File) -> io::Result<Self> {
        Self::acquire(file, libc::F_WRLCK)
    }

    /// Whether a program has the file open for writing. The caller's own descriptor must be for reading only.
    pub fn has_writer(file: &'f File) -> bool {
        Self::acquire(file, libc::F_RDLCK).is_err_and(|error| error.kind() == io::ErrorKind::WouldBlock)
    }

    fn acquire(file: &'f File, kind: libc::c_int) -> io::Result<Self> {
        const F_SETSIG: libc::c_int = 10;
        // The holder gets a signal for each program that waits. This one is ignored, while the default ends the process.
        control(file, F_SETSIG, libc::SIGURG)?;
        control(file, libc::F_SETLEASE, kind).map(|()| Self(file))
    }
}

impl Drop for FileLease<'_> {
    fn drop(&mut self) {
        let _ends_with_the_file = control(self.0, libc::F_SETLEASE, libc::F_UNLCK);
    }
}

fn control(file: &File, command: libc::c_int, argument: libc::c_int) -> io::Result<()> {
    // SAFETY: the descriptor is open, and the callers' commands take a number, not a pointer.
    let result = unsafe { libc::fcntl(file.as_raw_fd(), command, argument) };
    if result == -1 { Err(io::Error::last_os_error()) } else { Ok(()) }
}
