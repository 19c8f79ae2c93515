//! Disk space of the log, and its behaviour on a full disk.
//!
//! openraft stops at the first error of its log. So a write that finds the disk full is retried, in order, until it
//! succeeds; it is not acknowledged before. A missing next segment is known while the current one still has space.
//!
//! A failed fsync stops the server. After a failed fsync the content of the disk is unknown, and a retry can succeed
//! without the data.

use std::{
    io,
    path::PathBuf,
    sync::{
        Arc,
        atomic::{AtomicBool, AtomicUsize, Ordering},
    },
    time::Duration,
};

use tokio::sync::watch;
use usher_platform::datadir::is_disk_full;

/// Interval at which a full disk is tried again.
pub(super) const RETRY: Duration = Duration::from_millis(500);

/// Size of a segment, unless one batch needs more. The file has its full length from the start, since a commit that
/// changes a file's length costs two disk writes. Tests use small segments to get many of them.
pub(super) const SEGMENT_BYTES: usize = if cfg!(test) { SMALL_SEGMENT_BYTES } else { 8 * 1024 * 1024 };
const SMALL_SEGMENT_BYTES: usize = 64 * 1024;
/// Bytes at the end of the last segment reserved for writes that must succeed: votes, new leaders, failed members.
const RESERVE: usize = SEGMENT_BYTES / 4;

#[cfg(feature = "simulation")]
static HAS_SMALL_SEGMENTS: std::sync::OnceLock<()> = std::sync::OnceLock::new();

/// Gives all logs of this process the segments of tests.
#[cfg(feature = "simulation")]
pub(super) fn use_small_segments() {
    HAS_SMALL_SEGMENTS.get_or_init(|| ());
}

/// The size of new segments.
pub(super) fn segment_bytes() -> usize {
    #[cfg(feature = "simulation")]
    if HAS_SMALL_SEGMENTS.get().is_some() {
        return SMALL_SEGMENT_BYTES;
    }
    SEGMENT_BYTES
}

/// Whether the log has disk space. Clones share it.
#[derive(Clone, Debug)]
pub(super) struct DiskSpace(Arc<DiskSpaceInner>);

#[derive(Debug)]
struct DiskSpaceInner {
    directory: PathBuf,
    shortages: watch::Sender<Shortages>,
    /// Bytes that still fit into the current segment.
    left: AtomicUsize,
    /// Set at shutdown: retries end with an error.
    given_up: AtomicBool,
}

/// The system's error for each write that found the disk full.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
struct Shortages {
    next_file: Option<Arc<str>>,
    write: Option<Arc<str>>,
}

impl DiskSpace {
    /// Creates the state for a log in that directory.
    pub(super) fn of(directory: PathBuf) -> Self {
        let shortages = watch::Sender::default();
        let left = AtomicUsize::new(usize::MAX);
        Self(Arc::new(DiskSpaceInner { directory, shortages, left, given_up: AtomicBool::default() }))
    }

    /// Records why the next segment cannot be created, or `None` once it exists.
    pub(super) fn set_next_segment_error(&self, error: Option<&io::Error>) {
        self.set_shortage(error, |shortages| &mut shortages.next_file);
    }

    fn set_shortage(&self, error: Option<&io::Error>, part: impl FnOnce(&mut Shortages) -> &mut Option<Arc<str>>) {
        let reason = error.map(|error| Arc::from(format!("{}: {error}", self.0.directory.display())));
        self.0.shortages.send_if_modified(|shortages| {
            let before = shortages.reason().is_some();
            *part(shortages) = reason;
            match (before, shortages.reason()) {
                (false, Some(reason)) => tracing::error!(
                    target: "agent.server.raft",
                    error = %reason,
                    "the disk is full: writes to the catalog are refused until there is free space. Everything else \
                     continues"
                ),
                (true, None) => {
                    tracing::info!(target: "agent.server.raft", "the disk has free space again, and writes continue");
                }
                _ => {}
            }
            before != shortages.reason().is_some()
        });
    }

    /// Runs `work` until it does not fail for lack of disk space. Each run repeats all of it.
    pub(super) fn retry_while_full<T>(&self, mut work: impl FnMut() -> io::Result<T>) -> io::Result<T> {
        let mut result = work();
        let mut has_waited = false;
        while let Err(error) = &result
            && is_disk_full(error)
            && !self.is_given_up()
        {
            self.set_shortage(Some(error), |shortages| &mut shortages.write);
            has_waited = true;
            std::thread::sleep(RETRY);
            result = work();
        }
        if has_waited {
            self.set_shortage(None, |shortages| &mut shortages.write);
        }
        result
    }

    /// Reason for the lack of disk space, if there is one.
    pub(super) fn shortage(&self) -> Option<Arc<str>> {
        self.0.shortages.borrow().reason().cloned()
    }

    /// Records how many bytes still fit into the current segment.
    pub(super) fn set_bytes_left(&self, bytes: usize) {
        self.0.left.store(bytes, Ordering::Relaxed);
    }

    /// Reason to refuse that many bytes: the current segment is nearly full, and the disk has no space for the next.
    pub(super) fn rejection(&self, bytes: usize) -> Option<String> {
        if bytes.saturating_add(RESERVE) <= self.0.left.load(Ordering::Relaxed) {
            return None;
        }
        let reason = self.shortage()?;
        Some(format!("the leader's disk is full, and writes are refused until there is free space: {reason}"))
    }

    /// Lets waiting writes fail, because the process is to end.
    pub(super) fn give_up(&self) {
        self.0.given_up.store(true, Ordering::Release);
    }

    pub(super) fn is_given_up(&self) -> bool {
        self.0.given_up.load(Ordering::Acquire)
    }

    /// Subscribes to changes: the disk becomes full, or has space again.
    pub(super) fn subscribe(&self) -> SpaceChanges {
        SpaceChanges(self.0.shortages.subscribe())
    }
}

impl Shortages {
    fn reason(&self) -> Option<&Arc<str>> {
        self.write.as_ref().or(self.next_file.as_ref())
    }
}

/// Stream of changes between a full disk and one with space.
pub(super) struct SpaceChanges(watch::Receiver<Shortages>);

impl SpaceChanges {
    /// Waits for the next change.
    pub(super) async fn next(&mut self) {
        if self.0.changed().await.is_err() {
            std::future::pending::<()>().await;
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn full() -> io::Error {
        io::ErrorKind::StorageFull.into()
    }

    #[test]
    fn writes_that_do_not_fit_are_refused_without_a_next_segment() {
        let space = DiskSpace::of(PathBuf::from("log"));
        space.set_bytes_left(RESERVE + 10);
        assert_eq!(space.rejection(11), None);
        space.set_next_segment_error(Some(&full()));
        assert_eq!(space.rejection(10), None);
        assert!(space.rejection(11).is_some_and(|reason| reason.contains("log: ")));
        space.set_next_segment_error(None);
        assert_eq!(space.rejection(11), None);
    }

    #[test]
    fn a_write_without_room_is_done_again_and_others_fail() {
        let space = DiskSpace::of(PathBuf::new());
        let mut tries = 0;
        let written = space.retry_while_full(|| {
            tries += 1;
            assert_eq!(space.shortage().is_some(), tries > 1);
            if tries < 3 { Err(full()) } else { Ok(tries) }
        });
        assert_eq!(written.unwrap(), 3);
        assert!(space.shortage().is_none());
        assert!(space.retry_while_full(|| Err::<(), _>(io::Error::other("broken"))).is_err());
        space.give_up();
        assert!(space.retry_while_full(|| Err::<(), _>(full())).is_err());
    }
}
