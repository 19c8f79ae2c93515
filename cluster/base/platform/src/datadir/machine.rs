//! The machine to which a data directory belongs. A machine image copies the directory, and with it the node's identity.

use std::{fmt, io, path::Path, str::FromStr};

use super::{
    DataDirError, NODE_ID_FILE, data_dir_error, is_unnamed, lock, node_name, own_directory, read_optional,
    remove_durably, write_atomically,
};
use crate::host;

const FILE: &str = "machine";
/// The state of a client agent's own node. Registrations and the keys of the cluster are not part of it.
const FILES_OF_CLIENT: [&str; 8] = [
    NODE_ID_FILE,
    node_name::FILE,
    "bind-address",
    "advertise-address",
    "check-results",
    "catalog-copy",
    "outage.json",
    "recent-starts",
];

/// A machine, and the node that runs on it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct MachineRecord {
    /// Empty if the system has none.
    machine_id: String,
    pub host_name: String,
    pub node_name: String,
}

/// The machine that has written a data directory.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum DirectoryOwner {
    ThisMachine,
    /// Only the machine ID differs. A host may get a new one at each boot, and a copy may get its host name later.
    Undecided,
    OtherMachine,
}

impl MachineRecord {
    /// This machine. By default its node has the host's name.
    pub fn present(node_name: Option<&str>) -> Self {
        let host_name = host::name();
        Self { machine_id: host::machine_id(), node_name: node_name.unwrap_or(&host_name).to_owned(), host_name }
    }

    /// Compares this machine with the one in a data directory.
    pub fn owner_of(&self, data_dir: &Path) -> DirectoryOwner {
        read(data_dir).map_or(DirectoryOwner::ThisMachine, |stored| self.compare(&stored))
    }

    fn compare(&self, stored: &Self) -> DirectoryOwner {
        if self.machine_id.is_empty() || self.machine_id == stored.machine_id {
            DirectoryOwner::ThisMachine
        } else if self.host_name == stored.host_name || is_unnamed(&self.host_name) {
            DirectoryOwner::Undecided
        } else if self.node_name == stored.node_name {
            // The node has been moved here.
            DirectoryOwner::ThisMachine
        } else {
            DirectoryOwner::OtherMachine
        }
    }

    /// Stores it in a data directory that the agent has opened, unless that may belong to another machine.
    pub fn store(mut self, data_dir: &Path) -> io::Result<()> {
        let stored = read(data_dir);
        if let Some(stored) = &stored {
            if self.compare(stored) != DirectoryOwner::ThisMachine {
                return Ok(());
            }
            if is_unnamed(&self.host_name) {
                self.host_name.clone_from(&stored.host_name);
            }
        }
        if self.machine_id.is_empty() || stored.as_ref() == Some(&self) {
            return Ok(());
        }
        write_atomically(&own_directory(data_dir).join(FILE), self.to_string().as_bytes())
    }
}

fn read(data_dir: &Path) -> Option<MachineRecord> {
    read_optional(&own_directory(data_dir).join(FILE))
}

/// Removes the identity of another machine's node from a data directory, and runs `adopt` before that is final. After a crash
/// the next start repeats both. A server keeps its ID, by which its cluster tells a copy of it.
pub fn replace_identity<E: From<DataDirError>>(
    data_dir: &Path,
    is_server: bool,
    adopt: impl FnOnce() -> Result<(), E>,
) -> Result<(), E> {
    let directory = own_directory(data_dir);
    let _lock = lock(&directory)?;
    let remove = |name: &str| {
        let path = directory.join(name);
        remove_durably(&path).map_err(|error| data_dir_error(&path, error.to_string()))
    };
    for name in if is_server { &[node_name::FILE][..] } else { &FILES_OF_CLIENT } {
        remove(name)?;
    }
    adopt()?;
    Ok(remove(FILE)?)
}

impl fmt::Display for MachineRecord {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        writeln!(f, "{}\n{}\n{}", self.machine_id, self.host_name, self.node_name)
    }
}

impl FromStr for MachineRecord {
    type Err = &'static str;

    fn from_str(text: &str) -> Result<Self, Self::Err> {
        let lines = <[String; 3]>::try_from(Vec::from_iter(text.lines().map(str::to_owned)));
        let [machine_id, host_name, node_name] = lines.or(Err("expected a machine ID, a host name and a node name"))?;
        Ok(Self { machine_id, host_name, node_name })
    }
}

#[cfg(test)]
mod tests {
    use super::{DirectoryOwner::*, *};

    fn machine(words: &str) -> MachineRecord {
        words.replace(' ', "\n").parse().unwrap()
    }

    #[test]
    fn another_machine_has_another_id_and_other_names() {
        for (present, expected) in [
            ("1 a a", ThisMachine),
            ("1 b b", ThisMachine),
            (" b b", ThisMachine),
            ("2 b a", ThisMachine),
            ("2 a a", Undecided),
            ("2 a b", Undecided),
            ("2 localhost localhost", Undecided),
            ("2 b b", OtherMachine),
        ] {
            assert_eq!(machine(present).compare(&machine("1 a a")), expected, "{present}");
        }
    }

    #[test]
    fn only_the_owner_updates_the_record() {
        let directory = tempfile::tempdir().unwrap();
        for (present, stored) in
            [("1 a a", "1 a a"), ("1 localhost a", "1 a a"), ("1 b a", "1 b a"), ("2 b a", "1 b a"), ("2 c c", "1 b a")]
        {
            machine(present).store(directory.path()).unwrap();
            assert_eq!(read(directory.path()), Some(machine(stored)), "{present}");
        }
    }
}
