//! Accounts and statistics on Unix systems without Linux's files.

use std::fs;

use nix::{
    sys::{
        resource::{UsageWho, getrusage},
        time::TimeValLike as _,
    },
    unistd::{Group, User},
};

use super::usage::ProcessUsage;

pub fn user_id(name: &str) -> Option<u32> {
    Some(User::from_name(name).ok()??.uid.as_raw())
}

pub fn group_id(name: &str) -> Option<u32> {
    Some(Group::from_name(name).ok()??.gid.as_raw())
}

pub fn process_usage() -> ProcessUsage {
    let used = getrusage(UsageWho::RUSAGE_SELF).ok();
    ProcessUsage {
        processor_time: used.map(|it| (it.user_time() + it.system_time()).num_microseconds() as f64 / 1e6),
        open_files: fs::read_dir("/dev/fd").ok().map(|files| files.count() as u64),
        ..memory_and_start().unwrap_or_default()
    }
}

#[cfg(target_os = "macos")]
fn memory_and_start() -> Option<ProcessUsage> {
    let mut info = std::mem::MaybeUninit::<libc::proc_taskallinfo>::zeroed();
    let process = std::process::id() as libc::c_int;
    let size = size_of_val(&info) as libc::c_int;
    // SAFETY: the call writes at most `size` bytes to `info`, for which all bytes are valid.
    let (written, info) = unsafe {
        (libc::proc_pidinfo(process, libc::PROC_PIDTASKALLINFO, 0, info.as_mut_ptr().cast(), size), info.assume_init())
    };
    (written == size).then(|| ProcessUsage {
        started: Some(info.pbsd.pbi_start_tvsec as f64),
        virtual_memory: Some(info.ptinfo.pti_virtual_size),
        resident_memory: Some(info.ptinfo.pti_resident_size),
        ..ProcessUsage::default()
    })
}

#[cfg(not(target_os = "macos"))]
fn memory_and_start() -> Option<ProcessUsage> {
    None
}
