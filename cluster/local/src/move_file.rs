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
        let (mut moves, stored) = (moves.clone(), self.stored.lock().clone());
        // The loss of an address behind NAT cannot be told from a change of the settings.
        moves.node_address.take_if(|address| stored.node_address.as_ref() != Some(address) && !is_on_host(address));
        if moves == stored {
            return;
        }
        for (id, former) in moves.instances.iter().filter(|(id, former)| stored.instances.get(*id) != Some(former)) {
            tracing::info!(target: "agent", service = %id, former, "A registration follows the node to its new address");
        }
        self.stored.lock().clone_from(&moves);
        if let Err(error) = self.file.set(Some(serde_json::json!(moves).to_string())).await {
            tracing::warn!(target: "agent", file = FILE, %error, "Cannot store the node's address");
        }
    }
}

/// Whether nothing on this host can be at the `former` address of its node any more. Loopback is no place that others reach.
fn has_left(former: &str, present: &str) -> bool {
    let is_loopback = |address: &str| address.parse::<IpAddr>().is_ok_and(|address| address.is_loopback());
    former != present && !is_loopback(former) && !is_loopback(present) && !is_on_host(former)
}

fn is_on_host(address: &str) -> bool {
    interfaces().iter().any(|interface| address.parse() == Ok(interface.address.addr()))
}

impl FromStr for AddressMoves {
    type Err = serde_json::Error;

    fn from_str(text: &str) -> Result<Self, Self::Err> {
        serde_json::from_str(text)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn nothing_follows_from_an_address_that_the_host_has_or_never_had() {
        let directory = tempfile::tempdir().unwrap();
        let instances = [("back".into(), "127.0.0.1".to_owned()), ("moved".into(), "192.0.2.1".to_owned())];
        let behind_nat =
            AddressMoves { node_address: Some("192.0.2.2".to_owned()), instances: instances.clone().into() };
        MoveFile::open(Some(directory.path()), "192.0.2.2").await.0.update(&behind_nat).await;
        let (_, moves) = MoveFile::open(Some(directory.path()), "192.0.2.3").await;
        assert_eq!(moves, AddressMoves { node_address: None, instances: [instances[1].clone()].into() });
    }
}
