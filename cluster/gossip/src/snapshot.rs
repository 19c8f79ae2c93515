//! Snapshot of the known members on disk, with which an agent rejoins its pool after a restart.
//!
//! Nothing depends on it: with a missing or damaged file the agent does not rejoin by itself, and the file is replaced.

use std::{fs, net::SocketAddr, path::Path};

use serde::{Deserialize, Serialize};
use sha2::{Digest as _, Sha256};
use tracing::warn;
use usher_platform::datadir;

use crate::{KnownPeers, KnownServer, Options};

const MAX_FILE_BYTES: u64 = 1024 * 1024;

/// Contents of the file.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub(super) struct MemberSnapshot {
    /// Start time of this process (see `MemberIdentity`). The next process has a later one, whatever its clock says.
    pub(super) started: u64,
    pub(super) left: bool,
    /// Whether it rejoins although it has left.
    pub(super) returns: bool,
    /// Whether its cluster had a leader when it planned that return, and so is not lost.
    pub(super) had_leader: bool,
    /// Gossip addresses of the known peers.
    pub(super) members: Vec<SocketAddr>,
    /// The servers among them.
    pub(super) named_servers: Vec<KnownServer>,
    /// Digests of the entries of `retry_join` with which this member was among them.
    pub(super) join_entries: Option<Vec<u64>>,
    /// Addresses of the servers' RPC ports.
    pub(super) servers: Vec<SocketAddr>,
}

/// The state that a member restores from its snapshot.
pub(super) struct Recollection {
    /// The contents of the next snapshot. Those of a former configuration stay until the new one has led into a pool.
    pub(super) stored: MemberSnapshot,
    join_entries: Vec<u64>,
    /// Whether `retry_join` has no entry in common with the one of the snapshot, so that it may name another cluster.
    pub(super) has_new_join_entries: bool,
}

impl Recollection {
    pub(super) fn new(mut stored: MemberSnapshot, options: &Options, has_cluster: bool) -> Self {
        let join_entries: Vec<u64> = options.admission.join_entries.iter().map(|entry| digest(entry)).collect();
        let is_new = match &stored.join_entries {
            Some(former) => !former.iter().any(|entry| join_entries.contains(entry)),
            None => stored.members.is_empty(),
        };
        if stored.left && !stored.returns && !options.settings.rejoin_after_leave {
            stored.members.clear();
            stored.named_servers.clear();
        }
        Self { has_new_join_entries: is_new && !join_entries.is_empty() && !has_cluster, stored, join_entries }
    }

    pub(super) fn was_moved(&self) -> bool {
        self.has_new_join_entries && self.stored.left && (!self.stored.returns || self.stored.had_leader)
    }

    /// The peers to join, for a member at the address `own`, which may have been another one's.
    pub(super) fn peers(&self, own: SocketAddr) -> KnownPeers {
        if self.has_new_join_entries {
            return KnownPeers::default();
        }
        let MemberSnapshot { members, named_servers, servers, .. } = &self.stored;
        let is_named = |address: &SocketAddr| named_servers.iter().any(|server| server.address == *address);
        let mut clients: Vec<SocketAddr> = members.iter().copied().filter(|it| *it != own && !is_named(it)).collect();
        // A file without `join_entries` has no names, and the first members by name, whether alive or not.
        if self.stored.join_entries.is_none() && !clients.is_empty() {
            let guessed = servers.iter().map(|server| SocketAddr::new(server.ip(), own.port()));
            clients.splice(..0, guessed.filter(|address| *address != own));
        }
        KnownPeers { servers: named_servers.iter().filter(|it| it.address != own).cloned().collect(), clients }
    }

    /// Addresses of the servers' RPC ports.
    pub(super) fn server_addresses(&self) -> &[SocketAddr] {
        if self.has_new_join_entries { &[] } else { &self.stored.servers }
    }

    /// Takes over the pool that this member is in.
    pub(super) fn record(&mut self, peers: &KnownPeers, server_addresses: Vec<SocketAddr>) {
        self.stored.members = peers.addresses().collect();
        self.stored.named_servers.clone_from(&peers.servers);
        self.stored.servers = server_addresses;
        self.stored.join_entries = Some(self.join_entries.clone());
    }
}

/// Entries may have credentials, so they are not stored.
fn digest(entry: &str) -> u64 {
    Sha256::digest(entry).iter().take(8).fold(0, |digest, byte| digest << 8 | u64::from(*byte))
}

impl MemberSnapshot {
    pub(super) fn read(path: &Path) -> Self {
        match fs::metadata(path) {
            Err(error) if error.kind() == std::io::ErrorKind::NotFound => return Self::default(),
            Ok(metadata) if metadata.len() > MAX_FILE_BYTES => {
                warn!(path = %path.display(), "ignoring the list of known members: it is too long");
                return Self::default();
            }
            _ => {}
        }
        let read = fs::read(path).and_then(|bytes| Ok(serde_json::from_slice(&bytes)?));
        read.unwrap_or_else(|error| {
            warn!(path = %path.display(), %error, "ignoring the list of known members: it cannot be read");
            Self::default()
        })
    }

    pub(super) fn write(&self, path: &Path) {
        let written = path.parent().map_or(Ok(()), datadir::create_private_directory).and_then(|()| {
            let bytes = serde_json::to_vec(self)?;
            datadir::write_atomically(path, &bytes)
        });
        if let Err(error) = written {
            warn!(path = %path.display(), %error, "cannot store the list of known members");
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_torn_file_is_replaced() {
        let directory = tempfile::tempdir().unwrap();
        let path = directory.path().join("serf/local.snapshot");
        assert_eq!(MemberSnapshot::read(&path), MemberSnapshot::default());
        let snapshot = MemberSnapshot {
            started: 7,
            left: true,
            returns: true,
            had_leader: true,
            members: vec!["10.0.0.2:8301".parse().unwrap()],
            servers: vec!["10.0.0.2:8300".parse().unwrap()],
            named_servers: vec![KnownServer { name: "s1".to_owned(), address: "10.0.0.2:8301".parse().unwrap() }],
            join_entries: Some(vec![digest("10.0.0.2")]),
        };
        snapshot.write(&path);
        assert_eq!(MemberSnapshot::read(&path), snapshot);
        fs::write(&path, &fs::read(&path).unwrap()[..10]).unwrap();
        assert_eq!(MemberSnapshot::read(&path), MemberSnapshot::default());
        snapshot.write(&path);
        assert_eq!(MemberSnapshot::read(&path), snapshot);
    }
}
