//! Raises the limit on open files of every test program that links this crate, before its first test.
//!
//! The usual soft limit of 1,024 is one for the whole process, and twelve tests with their sockets exceed it together.

use rustix::process::{Resource, Rlimit, getrlimit, setrlimit};

/// The limit, as far as the hard limit allows. Not more, since some programs close every possible descriptor at their start.
const WANTED: u64 = 65_536;

// SAFETY: the loader calls the functions in this section before `main`. This one makes two system calls.
#[unsafe(link_section = ".init_array")]
#[used]
static RAISE_AT_START: extern "C" fn() = raise;

extern "C" fn raise() {
    let Rlimit { current, maximum } = getrlimit(Resource::Nofile);
    let current = current.map(|current| current.max(WANTED).min(maximum.unwrap_or(u64::MAX)));
    // Tests that need more than they get fail by themselves.
    let _ = setrlimit(Resource::Nofile, Rlimit { current, maximum });
}

/// Fails the test unless this process, and the agents that it starts, may have this many files open.
pub fn require_open_files(count: u64) {
    let limit = getrlimit(Resource::Nofile).current.unwrap_or(u64::MAX);
    assert!(limit >= count, "this test needs {count} open files, and the hard limit (ulimit -Hn) is {limit}");
}
