//! The name of a node whose configuration has none.
//!
//! It is the host's name. macOS derives that from the network, as `mac.local` or by reverse DNS, so there a node takes the
//! first label and keeps it in `<data_dir>/node-name`.

use std::{fs, io, path::Path};

use super::{DataDirError, create_directory, data_dir_error, write_atomically};
use crate::host;

const HOST_NAME_FOLLOWS_NETWORK: bool = cfg!(target_os = "macos");
const FILE: &str = "node-name";
/// A directory in which an agent of Usher or Consul has run has one of these.
const SIGNS_OF_USE: [&str; 3] = ["lock", "node-id", "serf"];

/// The default name of the node with this data directory. Writes nothing.
pub fn default_node_name(data_dir: Option<&Path>) -> Result<String, DataDirError> {
    if HOST_NAME_FOLLOWS_NETWORK { stable_name(&host::name(), data_dir) } else { Ok(host::name()) }
}

/// Stores the result of [`default_node_name`] for later starts, on systems that need it. Must be called before the
/// directory is opened.
pub fn keep_node_name(data_dir: &Path, name: &str) -> Result<(), DataDirError> {
    if HOST_NAME_FOLLOWS_NETWORK { store(data_dir, name) } else { Ok(()) }
}

fn stable_name(host_name: &str, data_dir: Option<&Path>) -> Result<String, DataDirError> {
    if let Some(data_dir) = data_dir {
        let path = data_dir.join(FILE);
        match read(&path) {
            Ok(Some(stored)) => return Ok(stored),
            // The node of a used directory is known by the whole host name.
            Ok(None) if SIGNS_OF_USE.iter().any(|name| data_dir.join(name).exists()) => return Ok(host_name.to_owned()),
            Ok(None) => {}
            // Other users can validate the configuration. An agent fails in `store`.
            Err(error) if error.kind() == io::ErrorKind::PermissionDenied => {}
            Err(error) => return Err(data_dir_error(&path, error.to_string())),
        }
    }
    Ok(host_name.split_once('.').map_or(host_name, |(label, _)| label).to_owned())
}

fn store(data_dir: &Path, name: &str) -> Result<(), DataDirError> {
    let path = data_dir.join(FILE);
    let stored = read(&path).and_then(|stored| match stored {
        Some(_) => Ok(()),
        None => create_directory(data_dir).and_then(|()| write_atomically(&path, name.as_bytes())),
    });
    stored.map_err(|error| data_dir_error(&path, error.to_string()))
}

fn read(path: &Path) -> io::Result<Option<String>> {
    match fs::read_to_string(path) {
        Ok(text) if text.trim().is_empty() => Err(io::Error::new(io::ErrorKind::InvalidData, "does not hold a name")),
        Ok(text) => Ok(Some(text.trim().to_owned())),
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(None),
        Err(error) => Err(error),
    }
}

#[cfg(test)]
mod tests {
    use super::{super::DataDir, *};

    /// Starts an agent on a host with this name, and returns the node's name.
    fn start(host_name: &str, data_dir: &Path) -> String {
        let name = stable_name(host_name, Some(data_dir)).unwrap();
        store(data_dir, &name).unwrap();
        DataDir::open(data_dir).unwrap();
        name
    }

    #[test]
    fn a_new_node_keeps_the_first_label_on_another_network() {
        let directory = tempfile::tempdir().unwrap();
        let path = directory.path().join("data");
        assert_eq!(stable_name("mac.local", None).unwrap(), "mac");
        assert_eq!(start("mac.local", &path), "mac");
        assert_eq!(start("dhcp-7.example.com", &path), "mac");
    }

    #[test]
    fn the_node_of_a_used_directory_keeps_its_whole_name() {
        let directory = tempfile::tempdir().unwrap();
        DataDir::open(directory.path()).unwrap();
        assert_eq!(start("mac.local", directory.path()), "mac.local");
        assert_eq!(start("dhcp-7.example.com", directory.path()), "mac.local");
    }

    #[test]
    fn a_damaged_name_is_refused_and_left_as_it_is() {
        let directory = tempfile::tempdir().unwrap();
        let path = directory.path().join(FILE);
        for bytes in [&b"\n"[..], b"\xff"] {
            fs::write(&path, bytes).unwrap();
            assert_eq!(stable_name("mac", Some(directory.path())).unwrap_err().path, path);
            assert_eq!(store(directory.path(), "mac").unwrap_err().path, path);
            assert_eq!(fs::read(&path).unwrap(), bytes);
        }
    }

    #[test]
    #[cfg(not(target_os = "macos"))]
    fn other_systems_use_the_host_name_and_store_nothing() {
        let directory = tempfile::tempdir().unwrap();
        keep_node_name(directory.path(), "other").unwrap();
        assert_eq!(fs::read_dir(directory.path()).unwrap().count(), 0);
        store(directory.path(), "other").unwrap();
        assert_eq!(default_node_name(Some(directory.path())).unwrap(), host::name());
    }
}
