//! The files of the data directory in which an agent remembers the addresses that it has selected.

use std::{
    fs, io,
    path::{Path, PathBuf},
};

use tracing::warn;
use usher_config::AddressRole;
use usher_platform::{
    datadir::{self, StateFile},
    net::own_address::RememberedAddress,
};

use crate::print_error;

const ROLES: [AddressRole; 2] = [AddressRole::Bind, AddressRole::Advertise];

pub(super) fn file_name(role: AddressRole) -> &'static str {
    match role {
        AddressRole::Bind => "bind-address",
        AddressRole::Advertise => "advertise-address",
    }
}

/// Reads the address of the last start. A damaged file counts as missing. It is reported on standard error, since the
/// log does not exist yet.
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
        if self.written.as_ref() == Some(&texts) {
            return;
        }
        for (role, text) in ROLES.into_iter().zip(&texts) {
            let file = StateFile::synced(self.data_dir.as_deref(), file_name(role));
            let stored: Option<String> = file.read().await;
            let is_stored = stored.is_some() && stored.as_deref() == text.as_deref().map(str::trim);
            if !is_stored && let Err(error) = file.set(text.clone()).await {
                return warn!(target: "agent", file = file_name(role), %error, "Cannot store the agent's address");
            }
        }
        self.written = Some(texts);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn an_address_is_stored_replaced_and_removed() {
        let directory = tempfile::tempdir().unwrap();
        let mut files = AddressFiles::new(Some(directory.path().to_owned()));
        for address in [Some("10.0.0.1"), Some("10.0.0.2"), None] {
            let text = address.map(|address| format!("settings a\naddress {address}/24 eth0\n"));
            let remembered: Option<RememberedAddress> = text.map(|text| text.parse().unwrap());
            files.store(|_| remembered.as_ref()).await;
            assert_eq!(read(directory.path(), AddressRole::Bind), remembered);
        }
    }
}
