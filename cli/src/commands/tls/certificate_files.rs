//! The files that `usher tls` writes.

use std::{
    io::{self, Write as _},
    path::Path,
};

use usher_net::tls::issuing::{IssueError, IssuedCertificate};
use usher_platform::fs::{self, IfExists};

use crate::{commands::CommandError, output::Output};

/// File modes: everybody may read a certificate, but only the owner its key.
const CERTIFICATE_MODE: u32 = 0o644;
const KEY_MODE: u32 = 0o600;

/// Writes a certificate and its key, and reports both. It is an error if one of the files exists.
pub(super) fn save(
    issued: &IssuedCertificate,
    [certificate, key]: &[String; 2],
    out: &mut Output,
) -> Result<(), CommandError> {
    for path in [certificate, key] {
        if Path::new(path).exists() {
            return Err(CommandError::Other(format!("{path} already exists.")));
        }
    }
    for (path, text, mode) in [(certificate, &issued.certificate, CERTIFICATE_MODE), (key, &issued.key, KEY_MODE)] {
        write_new(path, text, mode).map_err(|error| CommandError::Other(format!("Error writing {path}: {error}")))?;
        out.step(format!("==> Saved {path}"))?;
    }
    Ok(())
}

fn write_new(path: &str, text: &str, mode: u32) -> io::Result<()> {
    let mut file = fs::create(path.as_ref(), IfExists::Fail, mode)?;
    file.write_all(text.as_bytes())?;
    fs::sync_all(&file)
}

impl From<IssueError> for CommandError {
    fn from(error: IssueError) -> Self {
        match error {
            IssueError::Validity(_) => Self::Usage(error.to_string()),
            IssueError::Unusable(_) => Self::Other(error.to_string()),
        }
    }
}
