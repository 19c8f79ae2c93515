//! Snapshot of the known members on disk, with which an agent rejoins its pool after a restart.
//!
//! Nothing depends on it: with a missing or damaged file the agent does not rejoin by itself, and the file is replaced.

use std::{fs, net::SocketAddr, path::Path};

use serde::{Deserialize, Serialize};
use tracing::warn;
use usher_platform::datadir;

use super::table::is_active;
use crate::membership::{Member, MemberStatus};

/// Members kept; any one of them is enough to rejoin.
const MAX_MEMBERS: usize = 256;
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
    /// Gossip addresses of the other members.
    pub(super) members: Vec<SocketAddr>,
    /// Addresses of the servers' RPC ports.
    pub(super) servers: Vec<SocketAddr>,
    /// Members whose leave needs a server's signature (see [`super::leave_guard`]).
    pub(super) signed_leaves: Vec<u64>,
}

impl MemberSnapshot {
    pub(super) fn of(started: u64, own: SocketAddr, members: &[Member]) -> Self {
        let address = |member: &Member| SocketAddr::new(member.address, member.port);
        Self {
            started,
            left: members.iter().any(|it| address(it) == own && it.status == MemberStatus::Left),
            members: members
                .iter()
                .filter(|it| is_active(it.status) || it.status == MemberStatus::Failed)
                .map(address)
                .filter(|it| *it != own)
                .take(MAX_MEMBERS)
                .collect(),
            ..Self::default()
        }
    }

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
    use crate::membership::MemberInfo;

    fn member(last: u8, status: MemberStatus) -> Member {
        let address = std::net::IpAddr::from([10, 0, 0, last]);
        Member::from(MemberInfo { name: format!("n{last}"), address, port: 8301, tags: Default::default(), status })
    }

    #[test]
    fn active_and_failed_members_are_kept() {
        let own = SocketAddr::from(([10, 0, 0, 1], 8301));
        let mut members = vec![
            member(1, MemberStatus::Alive),
            member(2, MemberStatus::Alive),
            member(3, MemberStatus::Failed),
            member(4, MemberStatus::Left),
        ];
        let snapshot = MemberSnapshot::of(5, own, &members);
        assert_eq!(snapshot.members.iter().map(|it| it.ip().to_string()).collect::<Vec<_>>(), ["10.0.0.2", "10.0.0.3"]);
        assert!(!snapshot.left);
        members[0] = member(1, MemberStatus::Left);
        assert!(MemberSnapshot::of(5, own, &members).left);
    }

    #[test]
    fn a_torn_file_is_replaced() {
        let folder = tempfile::tempdir().unwrap();
        let path = folder.path().join("serf/local.snapshot");
        assert_eq!(MemberSnapshot::read(&path), MemberSnapshot::default());
        let snapshot = MemberSnapshot {
            started: 7,
            left: true,
            returns: true,
            members: vec!["10.0.0.2:8301".parse().unwrap()],
            servers: vec!["10.0.0.2:8300".parse().unwrap()],
            signed_leaves: vec![u64::MAX],
        };
        snapshot.write(&path);
        assert_eq!(MemberSnapshot::read(&path), snapshot);
        fs::write(&path, &fs::read(&path).unwrap()[..10]).unwrap();
        assert_eq!(MemberSnapshot::read(&path), MemberSnapshot::default());
        snapshot.write(&path);
        assert_eq!(MemberSnapshot::read(&path), snapshot);
    }
}
