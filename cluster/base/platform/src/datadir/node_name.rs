//! The name of a node whose configuration has none: the name that its host had when the node joined.
//!
//! A host's name may come late in a boot, or follow the network. So it is stored in `node-name`, which counts for as long as
//! the node keeps its ID.

use std::{fs, io, path::Path};

use super::{DataDirError, NODE_ID_FILE, data_dir_error, own_directory, remove_durably, write_atomically};
use crate::host;

pub(super) const FILE: &str = "node-name";

/// Whether a host with this name has not been given one yet.
pub fn is_unnamed(host_name: &str) -> bool {
    matches!(host_name.split('.').next(), Some("" | "localhost" | "(none)"))
}

/// The default name of the node with this data directory. Writes nothing.
pub fn default_node_name(data_dir: Option<&Path>, has_configured_id: bool) -> Result<String, DataDirError> {
    let directory = data_dir.map(own_directory).filter(|it| has_configured_id || it.join(NODE_ID_FILE).exists());
    let Some(path) = directory.map(|directory| directory.join(FILE)) else { return Ok(host::name()) };
    match fs::read_to_string(&path) {
        Ok(text) if text.trim().is_empty() => Err(data_dir_error(&path, "does not hold a name")),
        Ok(text) => Ok(text.trim().to_owned()),
        // Other users can validate the configuration.
        Err(error) if matches!(error.kind(), io::ErrorKind::NotFound | io::ErrorKind::PermissionDenied) => {
            Ok(host::name())
        }
        Err(error) => Err(data_dir_error(&path, error.to_string())),
    }
}

/// Stores the default name for later starts. `None` for a node whose configuration names it.
pub fn keep_node_name(data_dir: &Path, name: Option<&str>) -> io::Result<()> {
    let path = own_directory(data_dir).join(FILE);
    match name.filter(|name| !is_unnamed(name)) {
        Some(name) if fs::read(&path).is_ok_and(|stored| stored == name.as_bytes()) => Ok(()),
        Some(name) => write_atomically(&path, name.as_bytes()),
        None => remove_durably(&path),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_name_is_kept_with_the_id_unless_it_is_none() {
        let directory = tempfile::tempdir().unwrap();
        let name = |has_configured_id| default_node_name(Some(directory.path()), has_configured_id).unwrap();
        keep_node_name(directory.path(), Some("first")).unwrap();
        assert_eq!([name(false), name(true)], [host::name(), "first".to_owned()]);
        fs::write(directory.path().join(NODE_ID_FILE), "").unwrap();
        assert_eq!(name(false), "first");
        for none in [None, Some("localhost"), Some("localhost.localdomain")] {
            keep_node_name(directory.path(), Some("first")).unwrap();
            keep_node_name(directory.path(), none).unwrap();
            assert_eq!(name(false), host::name());
        }
    }

    #[test]
    fn a_new_id_ends_the_name() {
        let directory = tempfile::tempdir().unwrap();
        keep_node_name(directory.path(), Some("original")).unwrap();
        super::super::DataDir::open(directory.path()).unwrap().node_id(None, uuid::Uuid::nil()).unwrap();
        assert_eq!(default_node_name(Some(directory.path()), false).unwrap(), host::name());
    }

    #[test]
    fn a_damaged_name_is_refused() {
        let directory = tempfile::tempdir().unwrap();
        let path = directory.path().join(FILE);
        for bytes in [&b"\n"[..], b"\xff"] {
            fs::write(&path, bytes).unwrap();
            assert_eq!(default_node_name(Some(directory.path()), true).unwrap_err().path, path);
        }
    }
}
