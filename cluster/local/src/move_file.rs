//! The file in which an agent remembers its node's address, and the instances that have followed it from former ones.

use std::{net::IpAddr, path::Path, str::FromStr};

use parking_lot::Mutex;
use usher_platform::{datadir::StateFile, net::interfaces};

use super::registrations::AddressMoves;

const FILE: &str = "address-moves.json";

pub(crate) struct MoveFile {
    file: StateFile,
    stored: Mutex<AddressMoves>,
}

impl MoveFile {
    /// Returns it with the moves for a node that starts at `address`.
    pub(crate) async fn open(data_dir: Option<&Path>, address: &str) -> (Self, AddressMoves) {
        let file = StateFile::synced(data_dir, FILE);
        let stored: AddressMoves = file.read().await.unwrap_or_default();
        let mut moves = stored.clone();
        moves.node_address.take_if(|former| !has_left(former, address));
        moves.instances.retain(|_, former| has_left(former, address));
        (Self { file, stored: Mutex::new(stored) }, moves)
    }

    /// After a failure the next start finds the same moves again.
    pub(crate) async fn update(&self, moves: &AddressMoves) {
        if std::mem::replace(&mut *self.stored.lock(), moves.clone()) != *moves
            && let Err(error) = self.file.set(Some(serde_json::json!(moves).to_string())).await
        {
            tracing::warn!(target: "agent", file = FILE, %error, "Cannot store the node's address");
        }
    }
}

/// Whether nothing on this host can be at the `former` address of its node any more. Loopback is no place that others reach.
fn has_left(former: &str, present: &str) -> bool {
    let (Ok(former), Ok(present)) = (former.parse::<IpAddr>(), present.parse::<IpAddr>()) else { return false };
    former != present
        && !former.is_loopback()
        && !present.is_loopback()
        && interfaces().iter().all(|interface| interface.address.addr() != former)
}

impl FromStr for AddressMoves {
    type Err = serde_json::Error;

    fn from_str(text: &str) -> Result<Self, Self::Err> {
        serde_json::from_str(text)
    }
}
