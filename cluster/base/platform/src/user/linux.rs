//! The change of the user on Linux (capabilities(7)).

use std::{
    fs, io,
    os::{
        fd::AsFd as _,
        unix::fs::{MetadataExt as _, fchown, lchown},
    },
    path::Path,
};

use rustix::{
    fs::{FileType, fstat},
    process::{geteuid, getgroups},
};

use super::{NeededFiles, ProcessUser};
use crate::datadir::create_directory;

const CAP_CHOWN: u32 = 1 << 0;
const CAP_DAC_OVERRIDE: u32 = 1 << 1;
const CAP_SETGID: u32 = 1 << 6;
const CAP_SETUID: u32 = 1 << 7;
const CAP_NET_BIND_SERVICE: u32 = 1 << 10;
/// The header of `capget` and `capset`: `_LINUX_CAPABILITY_VERSION_3`, and 0 for the calling thread.
const CAPABILITY_HEADER: [u32; 2] = [0x2008_0522, 0];

const GROUP_WRITE: u32 = 0o020;
const OTHERS_SEARCH: u32 = 0o001;

/// The sets of 32 capabilities of a thread.
#[derive(Clone, Copy, Default)]
#[repr(C)]
struct CapabilitySets {
    effective: u32,
    permitted: u32,
    inheritable: u32,
}

pub(super) fn is_root() -> bool {
    geteuid().is_root()
}

pub(super) fn assume(requested: ProcessUser, files: NeededFiles<'_>) -> io::Result<ProcessUser> {
    // Checked before a file changes its owner: with only some of these, root would lock itself out.
    let needed = CAP_CHOWN | CAP_DAC_OVERRIDE | CAP_SETGID | CAP_SETUID;
    let held = capabilities()?.effective;
    if held & needed != needed {
        return Err(io::Error::other("it needs the capabilities CHOWN, DAC_OVERRIDE, SETGID and SETUID"));
    }
    // Groups that the container was given stay.
    let mut groups: Vec<u32> = getgroups()?.iter().map(|group| group.as_raw()).filter(|group| *group != 0).collect();
    if let Some(socket) = files.socket {
        groups.push(writing_group(socket).map_err(at(socket))?);
    }
    let user = files.directory.and_then(|directory| other_owner(directory, requested)).unwrap_or(requested);
    if let Some(directory) = files.directory {
        give_directory(directory, user)?;
    }
    give_output_pipes(user)?;
    // SAFETY: the list has the length that is passed, and the other calls take only numbers.
    unsafe {
        check(libc::setgroups(groups.len(), groups.as_ptr()))?;
        check(libc::setgid(user.gid))?;
        check(libc::prctl(libc::PR_SET_KEEPCAPS, libc::c_ulong::from(true)))?;
        check(libc::setuid(user.uid))?;
    }
    keep_only(held & CAP_NET_BIND_SERVICE)?;
    Ok(user)
}

/// The owner of a directory, if that is neither root nor the requested user.
fn other_owner(directory: &Path, requested: ProcessUser) -> Option<ProcessUser> {
    let metadata = fs::metadata(directory).ok().filter(|it| it.uid() != 0 && it.uid() != requested.uid)?;
    let gid = if metadata.gid() == 0 { requested.gid } else { metadata.gid() };
    Some(ProcessUser { uid: metadata.uid(), gid })
}

fn writing_group(socket: &Path) -> io::Result<u32> {
    let metadata = fs::metadata(socket)?;
    if metadata.mode() & GROUP_WRITE == 0 {
        return Err(io::Error::other("its group may not write to it"));
    }
    require_reachable(&socket.canonicalize()?)?;
    Ok(metadata.gid())
}

/// Fails if a directory above `path` is closed to other users than its owner.
fn require_reachable(path: &Path) -> io::Result<()> {
    for above in path.ancestors().skip(1) {
        if fs::metadata(above)?.mode() & OTHERS_SEARCH == 0 {
            return Err(io::Error::other(format!("other users may not enter {}", above.display())));
        }
    }
    Ok(())
}

/// Makes `user` the owner of a directory and of all in it. Links are not followed, and other file systems are left out.
fn give_directory(directory: &Path, user: ProcessUser) -> io::Result<()> {
    directory
        .parent()
        .map_or(Ok(()), fs::create_dir_all)
        .and_then(|()| create_directory(directory))
        .map_err(at(directory))?;
    let directory = directory.canonicalize().map_err(at(directory))?;
    require_reachable(&directory).map_err(at(&directory))?;
    let device = fs::metadata(&directory).map_err(at(&directory))?.dev();
    let mut pending = vec![directory];
    while let Some(path) = pending.pop() {
        let mut give = || -> io::Result<()> {
            let metadata = fs::symlink_metadata(&path)?;
            if metadata.is_dir() && metadata.dev() != device {
                return Ok(());
            }
            if metadata.uid() != user.uid {
                lchown(&path, Some(user.uid), Some(user.gid))?;
            }
            if metadata.is_dir() {
                for entry in fs::read_dir(&path)? {
                    pending.push(entry?.path());
                }
            }
            Ok(())
        };
        give().map_err(at(&path))?;
    }
    Ok(())
}

/// A log may be configured as `/dev/stdout`, which only the owner of the pipe can open.
fn give_output_pipes(user: ProcessUser) -> io::Result<()> {
    for output in [io::stdout().as_fd(), io::stderr().as_fd()] {
        if FileType::from_raw_mode(fstat(output)?.st_mode) == FileType::Fifo {
            // The open descriptor works with any owner.
            let _refused = fchown(output, Some(user.uid), None);
        }
    }
    Ok(())
}

/// The first 32 capabilities of this thread.
fn capabilities() -> io::Result<CapabilitySets> {
    let mut header = CAPABILITY_HEADER;
    let mut sets = [CapabilitySets::default(); 2];
    // SAFETY: with this version in the header the kernel writes two such structs.
    check(unsafe { libc::syscall(libc::SYS_capget, header.as_mut_ptr(), sets.as_mut_ptr()) })?;
    Ok(sets[0])
}

fn keep_only(kept: u32) -> io::Result<()> {
    let mut header = CAPABILITY_HEADER;
    let sets = [CapabilitySets { effective: kept, permitted: kept, inheritable: 0 }, CapabilitySets::default()];
    // SAFETY: with this version in the header the kernel reads two such structs.
    check(unsafe { libc::syscall(libc::SYS_capset, header.as_mut_ptr(), sets.as_ptr()) })
}

fn check(result: impl Into<i64>) -> io::Result<()> {
    (result.into() == 0).ok_or_else(io::Error::last_os_error)
}

/// Adds the path to an error.
fn at(path: &Path) -> impl Fn(io::Error) -> io::Error {
    move |error| io::Error::new(error.kind(), format!("{}: {error}", path.display()))
}
