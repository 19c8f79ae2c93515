//! The files of the data directory in which an agent remembers the addresses that it has selected.

use std::{
    fs, io,
    path::{Path, PathBuf},
};

use tracing::warn;
use usher_config::AddressRole;
use usher_platform::{blocking, datadir, net::own_address::RememberedAddress};

use crate::print_error;

const ROLES: [AddressRole; 2] = [AddressRole::Bind, AddressRole::Advertise];

pub(super) fn file_name(role: AddressRole) -> &'static str {
    match role {
        AddressRole::Bind => "bind-address",
        AddressRole::Advertise => "advertise-address",
    }
}

/// Reads the address of the last start. A damaged file is reported, and counts as missing.
pub(super) fn read(data_dir: &Path, role: AddressRole) -> Option<RememberedAddress> {
    let path = datadir::own_directory(data_dir).join(file_name(role));
    let error = match fs::read_to_string(&path).map(|text| text.parse()) {
        Ok(Ok(remembered)) => return Some(remembered),
        Ok(Err(error)) => error.to_string(),
        // The start reports a data directory that is none.
        Err(error) if matches!(error.kind(), io::ErrorKind::NotFound | io::ErrorKind::NotADirectory) => return None,
        Err(error) => error.to_string(),
    };
    print_error(&format!("Ignoring {}: {error}", path.display()));
    None
}

/// The files in a data directory that this agent has locked.
pub(super) struct AddressFiles {
    data_dir: Option<PathBuf>,
    /// The content of each role's file after the last successful write.
    written: Option<[Option<String>; 2]>,
}

impl AddressFiles {
    pub(super) fn new(data_dir: Option<PathBuf>) -> Self {
        Self { data_dir, written: None }
    }

    /// Makes the files say what is `remembered` for each role. After a failure, the next call tries again.
    pub(super) async fn store<'r>(&mut self, remembered: impl Fn(AddressRole) -> Option<&'r RememberedAddress>) {
        let texts = ROLES.map(|role| remembered(role).map(ToString::to_string));
        let Some(data_dir) = self.data_dir.clone().filter(|_| self.written.as_ref() != Some(&texts)) else { return };
        let mut files = ROLES.map(|role| data_dir.join(file_name(role))).into_iter().zip(texts.clone());
        match blocking::run(move || files.try_for_each(|(path, text)| write(&path, text))).await.flatten() {
            Ok(()) => self.written = Some(texts),
            Err(error) => {
                warn!(target: "agent", path = %data_dir.display(), %error, "Cannot store the agent's address");
            }
        }
    }
}

fn write(path: &Path, text: Option<String>) -> io::Result<()> {
    match text {
        Some(text) if fs::read(path).is_ok_and(|stored| stored == text.as_bytes()) => Ok(()),
        Some(text) => datadir::write_atomically(path, text.as_bytes()),
        None => datadir::remove_durably(path),
    }
}
