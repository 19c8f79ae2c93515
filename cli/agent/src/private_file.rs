//! Files with secrets.

use std::{io, io::Write as _, path::Path};

use usher_platform::{datadir::create_file, fs};

/// Writes a file that only its owner can read, and syncs it to disk. It replaces a former one at once: a reader never finds
/// half of it.
pub(crate) fn write(path: &Path, text: &str) -> io::Result<()> {
    let mut unfinished = path.as_os_str().to_owned();
    unfinished.push(".new");
    let mut file = create_file(unfinished.as_ref())?;
    file.write_all(text.as_bytes())?;
    file.sync_all()?;
    fs::rename(unfinished, path)
}
