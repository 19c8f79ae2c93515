//! Records the files that a thread syncs, so that tests can check their order.

use std::{cell::RefCell, fs::File, os::fd::AsRawFd, path::PathBuf};

thread_local! {
    static PATHS: RefCell<Option<Vec<PathBuf>>> = const { RefCell::new(None) };
}

pub(crate) fn record(file: &File) {
    PATHS.with_borrow_mut(|paths| {
        if let Some(paths) = paths {
            paths.extend(std::fs::read_link(format!("/proc/self/fd/{}", file.as_raw_fd())));
        }
    });
}

/// Files that this thread has synced since the last call. The first call starts the recording.
pub fn take() -> Vec<PathBuf> {
    PATHS.replace(Some(Vec::new())).unwrap_or_default()
}
