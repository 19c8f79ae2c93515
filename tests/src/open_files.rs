//! The limit on open files, for tests that need more than the usual 1,024.

/// Fails the test unless this process, and the agents that it starts, may have this many files open. Such a test is ignored
/// with that reason.
pub fn require_open_files(count: u64) {
    #[cfg(unix)]
    let limit = rustix::process::getrlimit(rustix::process::Resource::Nofile).current.unwrap_or(u64::MAX);
    #[cfg(windows)]
    let limit = u64::MAX;
    assert!(limit >= count, "this test needs {count} open files, and the hard limit (ulimit -Hn) is {limit}");
}

/// Sets the soft limit of a running process that this one has started, and returns the former one.
#[cfg(target_os = "linux")]
pub fn limit_open_files(process: u32, count: u64) -> u64 {
    use rustix::process::{Pid, Resource, Rlimit, getrlimit, prlimit};
    let process = Pid::from_raw(process.cast_signed()).expect("a process id is not 0");
    let limit = Rlimit { current: Some(count), ..getrlimit(Resource::Nofile) };
    prlimit(Some(process), Resource::Nofile, limit).expect("the limit can be set").current.unwrap_or(u64::MAX)
}
