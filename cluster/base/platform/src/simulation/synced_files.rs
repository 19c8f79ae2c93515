//! Shows tests the files that a thread syncs: their order, and what is on disk at each of these moments.

use std::{cell::RefCell, fs::File, path::PathBuf};

thread_local! {
    static PATHS: RefCell<Option<Vec<PathBuf>>> = const { RefCell::new(None) };
    static OBSERVER: RefCell<Option<Box<dyn Fn()>>> = const { RefCell::new(None) };
}

pub(crate) fn record(file: &File) {
    PATHS.with_borrow_mut(|paths| {
        if let Some(paths) = paths {
            paths.extend(path_of(file));
        }
    });
    OBSERVER.with_borrow(|observer| observer.iter().for_each(|observer| observer()));
}

#[cfg(target_os = "linux")]
fn path_of(file: &File) -> Option<PathBuf> {
    std::fs::read_link(format!("/proc/self/fd/{}", std::os::fd::AsRawFd::as_raw_fd(file))).ok()
}

#[cfg(not(target_os = "linux"))]
fn path_of(_: &File) -> Option<PathBuf> {
    None
}

/// Files that this thread has synced since the last call. The first call starts the recording. Only Linux tells
/// their paths.
pub fn take() -> Vec<PathBuf> {
    PATHS.replace(Some(Vec::new())).unwrap_or_default()
}

/// Has `observer` called before each sync of this thread; `None` ends that.
pub fn set_observer(observer: Option<Box<dyn Fn()>>) {
    OBSERVER.set(observer);
}
