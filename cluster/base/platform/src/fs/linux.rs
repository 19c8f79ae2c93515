//! Calls for files that only Linux has.

use std::{fs::File, io, path::Path};

use rustix::{
    fs::{Advice, CWD, RenameFlags, fadvise, renameat_with},
    io::Errno,
};

/// Swaps two files; `path` is never missing meanwhile. `Unsupported` if the file system cannot do that.
pub(crate) fn exchange(temporary: &Path, path: &Path) -> io::Result<()> {
    match renameat_with(CWD, temporary, CWD, path, RenameFlags::EXCHANGE) {
        Err(Errno::INVAL | Errno::NOSYS | Errno::OPNOTSUPP) => Err(io::ErrorKind::Unsupported.into()),
        exchanged => Ok(exchanged?),
    }
}

/// Has the system begin to write a file to disk. Where it ignores the advice, the sync does the work.
pub(crate) fn start_write_back(file: &File) {
    let _ = fadvise(file, 0, None, Advice::DontNeed);
}
