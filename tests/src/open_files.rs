//! Raises the limit on open files of every test program that links this crate, before its first test.
//!
//! The usual soft limit of 1,024 is one for the whole process, and twelve tests with their sockets exceed it together.

#[cfg(unix)]
use rustix::process::{Resource, Rlimit, getrlimit, setrlimit};

/// The limit, as far as the hard limit allows. Not more, since some programs close every possible descriptor at their start.
#[cfg(unix)]
const WANTED: u64 = 65_536;

// SAFETY: the loader calls the functions in this section before `main`. This one only makes system calls.
#[cfg(unix)]
#[cfg_attr(target_vendor = "apple", unsafe(link_section = "__DATA,__mod_init_func"))]
#[cfg_attr(not(target_vendor = "apple"), unsafe(link_section = ".init_array"))]
#[used]
static RAISE_AT_START: extern "C" fn() = raise;

#[cfg(unix)]
extern "C" fn raise() {
    let Rlimit { current, maximum } = getrlimit(Resource::Nofile);
    // macOS has a further limit, which the maximum does not show. Tests that need more than they get fail by themselves.
    for wanted in [WANTED, 10_240] {
        let current = current.map(|current| current.max(wanted).min(maximum.unwrap_or(u64::MAX)));
        if setrlimit(Resource::Nofile, Rlimit { current, maximum }).is_ok() {
            break;
        }
    }
}

/// Fails the test unless this process, and the agents that it starts, may have this many files open.
pub fn require_open_files(count: u64) {
    #[cfg(unix)]
    let limit = getrlimit(Resource::Nofile).current.unwrap_or(u64::MAX);
    #[cfg(windows)]
    let limit = u64::MAX;
    assert!(limit >= count, "this test needs {count} open files, and the hard limit (ulimit -Hn) is {limit}");
}
