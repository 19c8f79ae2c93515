//! Resets what a test program has inherited from its shell, and would pass on to its children. This happens in every test
//! program that links this crate, before its first test.

use rustix::{
    fs::Mode,
    process::{Resource, Rlimit, getrlimit, setrlimit, umask},
};

/// The limit on open files, as far as the hard limit allows. Not more, since some programs close every possible descriptor
/// at their start.
const OPEN_FILES: u64 = 65_536;

// SAFETY: the loader calls the functions in this section before `main`. This one only makes system calls.
#[cfg_attr(target_vendor = "apple", unsafe(link_section = "__DATA,__mod_init_func"))]
#[cfg_attr(not(target_vendor = "apple"), unsafe(link_section = ".init_array"))]
#[used]
static RESET_AT_START: extern "C" fn() = reset;

extern "C" fn reset() {
    raise_open_file_limit();
    [libc::SIGHUP, libc::SIGINT, libc::SIGQUIT].into_iter().for_each(ignore_only_here);
    umask(Mode::WGRP | Mode::WOTH);
}

fn raise_open_file_limit() {
    let Rlimit { current, maximum } = getrlimit(Resource::Nofile);
    // macOS has a further limit, which the maximum does not show. Tests that need more than they get fail by themselves.
    for wanted in [OPEN_FILES, 10_240] {
        let current = current.map(|current| current.max(wanted).min(maximum.unwrap_or(u64::MAX)));
        if setrlimit(Resource::Nofile, Rlimit { current, maximum }).is_ok() {
            break;
        }
    }
}

/// `nohup` and background jobs ignore these signals, and children would inherit that. A handler is not inherited.
fn ignore_only_here(signal: libc::c_int) {
    extern "C" fn do_nothing(_: libc::c_int) {}
    // SAFETY: the handler does nothing, and the other one is the value that the first call has returned.
    unsafe {
        let previous = libc::signal(signal, do_nothing as *const () as libc::sighandler_t);
        if previous != libc::SIG_IGN {
            libc::signal(signal, previous);
        }
    }
}
