//! Files on Windows.

mod access_list;

use std::{
    fs::{self, File, Metadata, OpenOptions},
    io,
    os::windows::{
        ffi::OsStrExt as _,
        fs::{FileExt as _, MetadataExt as _, OpenOptionsExt as _},
        io::{FromRawHandle as _, OwnedHandle},
    },
    path::{self, Component, Path, Prefix},
    ptr,
    time::Duration,
};

use windows_sys::Win32::{
    Foundation::{ERROR_ACCESS_DENIED, ERROR_SHARING_VIOLATION, GENERIC_WRITE, INVALID_HANDLE_VALUE},
    Storage::FileSystem::{
        CREATE_NEW, CreateDirectoryW, CreateFileW, FILE_ATTRIBUTE_NORMAL, FILE_FLAG_BACKUP_SEMANTICS,
        GetDiskFreeSpaceExW, MOVEFILE_REPLACE_EXISTING, MOVEFILE_WRITE_THROUGH, MoveFileExW,
    },
};

use self::access_list::PrivateAccess;
use super::{disk_usage::DiskUsage, retry::retry_while};
use crate::{error_codes::check, system::unavailable};

/// The bit of a mode that lets everybody read.
const PUBLIC: u32 = 0o004;
/// Length of a path from which on calls need the prefix that lifts their limit.
const LONG_PATH: usize = 240;
/// Time for other processes to close a file that is to be renamed.
const RENAME_TIMEOUT: Duration = Duration::from_secs(2);

/// Reads and writes at an offset. Unlike on Unix they move the file's position.
pub trait FileExt {
    fn read_at(&self, buffer: &mut [u8], offset: u64) -> io::Result<usize>;
    fn read_exact_at(&self, buffer: &mut [u8], offset: u64) -> io::Result<()>;
    fn write_all_at(&self, bytes: &[u8], offset: u64) -> io::Result<()>;
}

impl FileExt for File {
    fn read_at(&self, buffer: &mut [u8], offset: u64) -> io::Result<usize> {
        self.seek_read(buffer, offset)
    }

    fn read_exact_at(&self, buffer: &mut [u8], offset: u64) -> io::Result<()> {
        io::Read::read_exact(&mut FileCursor(self, offset), buffer)
    }

    fn write_all_at(&self, bytes: &[u8], offset: u64) -> io::Result<()> {
        io::Write::write_all(&mut FileCursor(self, offset), bytes)
    }
}

/// A position in a file that other threads do not move.
struct FileCursor<'a>(&'a File, u64);

impl io::Read for FileCursor<'_> {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        self.0.seek_read(buffer, self.1).inspect(|length| self.1 += *length as u64)
    }
}

impl io::Write for FileCursor<'_> {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        self.0.seek_write(bytes, self.1).inspect(|length| self.1 += *length as u64)
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

/// A path as the system's calls take it.
fn wide(path: &Path) -> io::Result<Vec<u16>> {
    let path = path::absolute(path)?;
    let is_on_drive =
        matches!(path.components().next(), Some(Component::Prefix(it)) if matches!(it.kind(), Prefix::Disk(_)));
    let prefix = if is_on_drive && path.as_os_str().len() >= LONG_PATH { r"\\?\" } else { "" };
    Ok(prefix.encode_utf16().chain(path.as_os_str().encode_wide()).chain([0]).collect())
}

/// The standard library cannot give a new file an access list, so a private one is created first.
pub(super) fn open(options: &mut OpenOptions, path: &Path, is_new: bool, mode: u32) -> io::Result<File> {
    if mode & PUBLIC != 0 {
        return options.open(path);
    }
    match create_private_file(path) {
        Err(error) if is_new || error.kind() != io::ErrorKind::AlreadyExists => Err(error),
        _ => options.create_new(false).open(path),
    }
}

fn create_private_file(path: &Path) -> io::Result<()> {
    let path = wide(path)?;
    let access = PrivateAccess::new()?;
    // SAFETY: the path ends with a zero, and the attributes outlive the call.
    let file = unsafe {
        CreateFileW(
            path.as_ptr(),
            GENERIC_WRITE,
            0,
            &access.attributes(),
            CREATE_NEW,
            FILE_ATTRIBUTE_NORMAL,
            ptr::null_mut(),
        )
    };
    check((file != INVALID_HANDLE_VALUE).into())?;
    // SAFETY: the handle is valid, and nothing else has it.
    drop(unsafe { OwnedHandle::from_raw_handle(file) });
    Ok(())
}

pub(super) fn create_owner_only_directory(path: &Path) -> io::Result<()> {
    let path = wide(path)?;
    let access = PrivateAccess::new()?;
    // SAFETY: the path ends with a zero, and the attributes outlive the call.
    check(unsafe { CreateDirectoryW(path.as_ptr(), &access.attributes()) })
}

/// Opens a directory for a sync; `None` if its file system syncs none, as those of other hosts.
pub(crate) fn open_directory(path: &Path) -> io::Result<Option<File>> {
    match File::options().write(true).custom_flags(FILE_FLAG_BACKUP_SEMANTICS).open(path) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => Err(error),
        opened => Ok(opened.ok().filter(|directory| super::sync::sync_all(directory).is_ok())),
    }
}

pub fn set_mode(path: &Path, mode: u32) -> io::Result<()> {
    if mode & PUBLIC == 0 { restrict_to_owner(path) } else { Ok(()) }
}

pub fn set_owner(_: &Path, _user: Option<u32>, _group: Option<u32>) -> io::Result<()> {
    Err(unavailable("an owner by number"))
}

/// Removes other users' access to a file or directory.
pub(crate) fn restrict_to_owner(path: &Path) -> io::Result<()> {
    PrivateAccess::new()?.apply_to(&wide(path)?)
}

/// Writes the rename through to the disk. A directory must have no open file. It waits briefly for other processes, such as
/// virus scanners, that have one open.
pub(super) fn rename(from: impl AsRef<Path>, to: impl AsRef<Path>) -> io::Result<()> {
    retry_while(may_be_open, RENAME_TIMEOUT, || rename_once(from.as_ref(), to.as_ref()))
}

/// Whether an open file can be the cause of an error. One in a directory causes the same error as missing permissions.
fn may_be_open(error: &io::Error) -> bool {
    matches!(error.raw_os_error().map(i32::cast_unsigned), Some(ERROR_ACCESS_DENIED | ERROR_SHARING_VIOLATION))
}

fn rename_once(from: &Path, to: &Path) -> io::Result<()> {
    let old = wide(from)?;
    let new = wide(to)?;
    // SAFETY: both paths end with a zero.
    match check(unsafe { MoveFileExW(old.as_ptr(), new.as_ptr(), MOVEFILE_REPLACE_EXISTING | MOVEFILE_WRITE_THROUGH) })
    {
        // Only the standard library's call replaces a file that is open. The sync of the directory makes that durable.
        Err(error) if error.kind() == io::ErrorKind::PermissionDenied => fs::rename(from, to),
        moved => moved,
    }
}

/// Sets a file's length, for which NTFS allocates the disk space.
pub fn allocate(file: &File, length: u64) -> io::Result<()> {
    file.set_len(length)
}

pub fn allocated_bytes(file: &Metadata) -> u64 {
    file.len()
}

/// A number that changes when another file takes the name.
pub fn file_identity(file: &Metadata) -> u64 {
    file.creation_time()
}

/// The usage of the file system that holds the directory `path`.
pub fn disk_usage(path: &Path) -> io::Result<DiskUsage> {
    let path = wide(path)?;
    let mut writable = 0;
    let mut total = 0;
    let mut free = 0;
    // SAFETY: the path ends with a zero, and the call writes to the three numbers alone.
    check(unsafe { GetDiskFreeSpaceExW(path.as_ptr(), &raw mut writable, &raw mut total, &raw mut free) })?;
    Ok(DiskUsage { total, used: total.saturating_sub(free), free: writable, writable, ..DiskUsage::default() })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_rename_succeeds_once_a_scanner_has_closed_the_file() {
        let directory = tempfile::tempdir().unwrap();
        let [from, to] = ["from", "to"].map(|name| directory.path().join(name));
        fs::write(&from, "x").unwrap();
        let mut scanner = Some(File::options().read(true).share_mode(0).open(&from).unwrap());
        let attempt = || rename_once(&from, &to).inspect_err(|_| scanner = None);
        retry_while(may_be_open, Duration::from_secs(60), attempt).unwrap();
        assert!(scanner.is_none(), "the first attempt fails");
        assert_eq!(fs::read(&to).unwrap(), b"x");
    }
}
