//! Files on Unix.

pub use std::os::unix::fs::FileExt;
use std::{
    fs::{self, DirBuilder, File, Metadata, OpenOptions, Permissions},
    io,
    os::unix::fs::{DirBuilderExt as _, MetadataExt as _, OpenOptionsExt as _, PermissionsExt as _},
    path::Path,
};

use super::disk_usage::DiskUsage;
use crate::optional_call::FALLOCATE;

/// Permission bits of everybody but the owner.
const OTHERS: u32 = 0o077;

pub(super) fn open(options: &mut OpenOptions, path: &Path, _is_new: bool, mode: u32) -> io::Result<File> {
    options.mode(mode).open(path)
}

pub(super) fn create_owner_only_directory(path: &Path) -> io::Result<()> {
    DirBuilder::new().mode(0o700).create(path)
}

/// Opens a directory for a sync; `None` if the system syncs none.
pub(crate) fn open_directory(path: &Path) -> io::Result<Option<File>> {
    File::open(path).map(Some)
}

pub fn set_mode(path: &Path, mode: u32) -> io::Result<()> {
    fs::set_permissions(path, Permissions::from_mode(mode))
}

pub fn set_owner(path: &Path, user: Option<u32>, group: Option<u32>) -> io::Result<()> {
    std::os::unix::fs::chown(path, user, group)
}

/// Removes other users' access to a file or directory.
pub(crate) fn restrict_to_owner(path: &Path) -> io::Result<()> {
    let mode = fs::metadata(path)?.permissions().mode();
    if mode & OTHERS == 0 { Ok(()) } else { set_mode(path, mode & !OTHERS) }
}

pub(super) fn rename(from: impl AsRef<Path>, to: impl AsRef<Path>) -> io::Result<()> {
    fs::rename(from, to)
}

/// Sets a file's length and allocates its disk space, if the file system can.
pub fn allocate(file: &File, length: u64) -> io::Result<()> {
    match FALLOCATE.unless_refused(rustix::fs::fallocate(file, rustix::fs::FallocateFlags::empty(), 0, length))? {
        Some(()) => Ok(()),
        None => file.set_len(length),
    }
}

pub fn allocated_bytes(file: &Metadata) -> u64 {
    file.blocks() * 512
}

/// A number that changes when another file takes the name.
pub fn file_identity(file: &Metadata) -> u64 {
    file.ino()
}

/// The usage of the file system that holds `path`.
pub fn disk_usage(path: &Path) -> io::Result<DiskUsage> {
    let status = rustix::fs::statvfs(path)?;
    let bytes = |blocks: u64| blocks.saturating_mul(status.f_frsize);
    Ok(DiskUsage {
        total: bytes(status.f_blocks),
        used: bytes(status.f_blocks.saturating_sub(status.f_bfree)),
        free: bytes(status.f_bavail),
        writable: bytes(if rustix::process::geteuid().is_root() { status.f_bfree } else { status.f_bavail }),
        inodes: status.f_files,
        free_inodes: status.f_ffree,
    })
}
