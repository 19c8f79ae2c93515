//! The flag `-token-sink-file`: a file with a token, which only its owner can read.

use std::{
    fs,
    io::{self, Write},
    path::Path,
};

use tempfile::NamedTempFile;
use usher_net::error_text;
use usher_platform::fs::{IfExists, PRIVATE, create, sync_all};

use super::CommandError;

fn unwritten(path: &Path, error: &io::Error) -> CommandError {
    CommandError::Other(format!(
        "Error writing token to file sink '{}': {}",
        path.display(),
        error_text::io_error(error)
    ))
}

/// Size of a file with a token, in any encoding. A larger one is not replaced.
const MAX_SINK_BYTES: u64 = 80;

/// A file that replaces another one once it is complete.
pub(super) struct TokenSink<'a> {
    path: &'a Path,
    file: NamedTempFile,
}

impl<'a> TokenSink<'a> {
    /// Call it before the token exists: one that cannot be written would remain valid.
    pub(super) fn open(path: &'a Path) -> Result<Self, CommandError> {
        Self::beside(path).map_err(|error| unwritten(path, &error))
    }

    pub(super) fn write(self, secret: &str) -> Result<(), CommandError> {
        let path = self.path;
        self.persist(secret).map_err(|error| unwritten(path, &error))
    }

    fn beside(path: &'a Path) -> io::Result<Self> {
        // A pipe or a device, such as /dev/stdout, would be replaced by a file.
        if fs::metadata(path).is_ok_and(|known| !known.is_file()) {
            return Err(io::Error::other("it exists and is not a file"));
        }
        if fs::metadata(path).is_ok_and(|known| known.len() > MAX_SINK_BYTES) {
            return Err(io::Error::other("it exists and has other content than a token"));
        }
        let directory = path.parent().filter(|directory| !directory.is_empty()).unwrap_or(Path::new("."));
        fs::create_dir_all(directory)?;
        Ok(Self {
            path,
            file: tempfile::Builder::new().make_in(directory, |path| create(path, IfExists::Fail, PRIVATE))?,
        })
    }

    fn persist(mut self, secret: &str) -> io::Result<()> {
        self.file.write_all(secret.as_bytes())?;
        sync_all(self.file.as_file())?;
        self.file.persist(self.path).map_err(|error| error.error)?;
        Ok(())
    }
}

#[cfg(test)]
#[cfg(unix)]
mod tests {
    use std::os::unix::fs::PermissionsExt;

    use super::*;

    #[test]
    fn a_sink_is_its_owners_alone() {
        let directory = tempfile::tempdir().unwrap();
        let path = directory.path().join("new/token");
        TokenSink::beside(&path).unwrap().persist("first").unwrap();
        fs::set_permissions(&path, fs::Permissions::from_mode(0o644)).unwrap();
        let sink = TokenSink::beside(&path).unwrap();
        assert_eq!(fs::read_to_string(&path).unwrap(), "first", "it is as it was until there is another");
        sink.persist("second").unwrap();
        assert_eq!(fs::read_to_string(&path).unwrap(), "second");
        assert_eq!(fs::metadata(&path).unwrap().permissions().mode() & 0o777, 0o600);
        drop(TokenSink::beside(&path).unwrap());
        assert_eq!(fs::read_dir(path.parent().unwrap()).unwrap().count(), 1, "nothing is left beside it");
        fs::write(&path, "key".repeat(30)).unwrap();
        assert!(TokenSink::beside(&path).is_err());
        assert!(TokenSink::beside(directory.path()).is_err() && TokenSink::beside(Path::new("/dev/null")).is_err());
    }
}
