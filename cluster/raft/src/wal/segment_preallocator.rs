//! Creates the log's next segment before it is needed, with its full length allocated. So an accepted write always
//! fits, and no commit waits for a new file.
//!
//! ```text
//!   prepare ─► thread: file `unfinished`, allocated ─► take ─► written, renamed ─► prepare …
//!                 └─ disk full: reported to `disk_space`, retried
//! ```
//!
//! The server also detects a full disk while the current segment has space.

use std::{fs::File, io, path::PathBuf, sync::Arc};

use parking_lot::{Condvar, Mutex, MutexGuard};
use usher_platform::datadir::is_disk_full;

use crate::{
    disk_space::{DiskSpace, RETRY},
    segment,
};

/// Handle to the thread. Dropping it stops the thread.
#[derive(Debug)]
pub(super) struct SegmentPreallocator(Arc<PreallocatorInner>);

#[derive(Debug)]
struct PreallocatorInner {
    directory: PathBuf,
    space: DiskSpace,
    next: Mutex<NextSegment>,
    changed: Condvar,
}

#[derive(Debug)]
enum NextSegment {
    /// The thread is to create it.
    Wanted,
    Ready(File),
    /// It cannot be created, for another reason than a full disk.
    Failed(io::Error),
    /// It was taken, but is not renamed yet.
    Taken,
    Ended,
}

impl SegmentPreallocator {
    /// Starts the thread, which creates the next segment of the log in `directory`.
    pub(super) fn start(directory: PathBuf, space: DiskSpace) -> io::Result<Self> {
        let shared = Arc::new(PreallocatorInner {
            directory,
            space,
            next: Mutex::new(NextSegment::Wanted),
            changed: Condvar::new(),
        });
        let for_thread = shared.clone();
        usher_platform::supervisor::spawn_thread("raft-room", move || for_thread.run())?;
        Ok(Self(shared))
    }

    /// Takes the next segment; waits until it is created. Fails on a full disk once the log is closing.
    pub(super) fn take(&self) -> io::Result<File> {
        let mut next = self.0.next.lock();
        loop {
            match std::mem::replace(&mut *next, NextSegment::Taken) {
                NextSegment::Ready(file) => return Ok(file),
                NextSegment::Failed(error) => return Err(error),
                other => *next = other,
            }
            if self.0.space.is_given_up() && self.0.space.shortage().is_some() {
                return Err(usher_platform::error_codes::disk_full());
            }
            self.0.changed.wait_for(&mut next, RETRY);
        }
    }

    /// Starts to create the next segment. The one taken last must be renamed already.
    pub(super) fn prepare(&self) {
        *self.0.next.lock() = NextSegment::Wanted;
        self.0.changed.notify_all();
    }
}

impl Drop for SegmentPreallocator {
    fn drop(&mut self) {
        *self.0.next.lock() = NextSegment::Ended;
        self.0.changed.notify_all();
    }
}

impl PreallocatorInner {
    fn run(&self) {
        let mut next = self.next.lock();
        loop {
            match *next {
                NextSegment::Ended => return,
                NextSegment::Wanted => {}
                _ => {
                    self.changed.wait(&mut next);
                    continue;
                }
            }
            let created = MutexGuard::unlocked(&mut next, || segment::preallocate(&self.directory));
            if matches!(*next, NextSegment::Ended) {
                return;
            }
            match created {
                Ok(file) => {
                    *next = NextSegment::Ready(file);
                    self.space.set_next_segment_error(None);
                    self.changed.notify_all();
                }
                Err(error) if is_disk_full(&error) => {
                    self.space.set_next_segment_error(Some(&error));
                    self.changed.wait_for(&mut next, RETRY);
                }
                Err(error) => {
                    *next = NextSegment::Failed(error);
                    self.changed.notify_all();
                }
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_log_that_closes_waits_for_its_next_segment_unless_the_disk_is_full() {
        let directory = tempfile::tempdir().unwrap();
        let space = DiskSpace::of(directory.path().to_owned());
        space.give_up();
        let preallocator = SegmentPreallocator::start(directory.path().to_owned(), space.clone()).unwrap();
        preallocator.take().unwrap();

        space.set_next_segment_error(Some(&usher_platform::error_codes::disk_full()));
        assert!(is_disk_full(&preallocator.take().unwrap_err()));
    }
}
