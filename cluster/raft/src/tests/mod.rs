//! Raft as a whole: acknowledged writes survive crashes and damaged files.

mod cluster;
mod crash;
mod damage;
mod life;
mod lost_quorum;
#[cfg(target_os = "linux")]
mod power_loss;
mod released_messages;
mod straggler;
mod suite;
mod unacknowledged;

use std::{path::Path, time::Duration};

use tokio::time::Instant;
use usher_catalog::{
    command::{Command, Registration},
    proposal::AppliedCommand,
};

use super::*;

/// Deadline that a starved machine meets, too; no test should need it.
pub(super) const HOLD: Duration = Duration::from_secs(30);

impl Options {
    pub(crate) fn for_tests(directory: Option<&Path>) -> Self {
        Self {
            directory: directory.map(Path::to_owned),
            address: ([127, 0, 0, 1], 8300).into(),
            node_id: "9a1d6e0c-6f0e-4c7c-9f0d-6d1f0c6e7a10".into(),
            node_name: "n1".to_owned(),
            tuning: crate::RaftTuning { multiplier: 1, ..Default::default() },
            transport: AgentTransport::default(),
            threads: Default::default(),
        }
    }
}

/// A server with its catalog.
pub(super) struct Server {
    pub(super) consensus: Consensus,
    pub(super) catalog: Arc<Catalog>,
}

impl Server {
    /// Starts a server that bootstraps alone.
    pub(super) async fn start(options: Options) -> Result<Self, RaftStartError> {
        let server = Self::start_waiting(options).await?;
        server.consensus.bootstrap_alone().await?;
        Ok(server)
    }

    /// Starts a server that waits for others if its log is pristine.
    pub(super) async fn start_waiting(options: Options) -> Result<Self, RaftStartError> {
        let catalog = Arc::new(Catalog::default());
        let consensus = Consensus::start(options, catalog.clone()).await?;
        Ok(Self { consensus, catalog })
    }

    pub(super) async fn register(&self, number: u64) -> AppliedCommand {
        self.consensus.try_propose(registration(number)).await.unwrap()
    }

    pub(super) async fn register_all(&self, numbers: std::ops::Range<u64>) {
        for number in numbers {
            assert_eq!(self.register(number).await.outcome, Ok(Vec::new()));
        }
    }

    /// Numbers of the registered nodes, in order.
    pub(super) fn registered(&self) -> Vec<u64> {
        registered(&self.catalog.load())
    }
}

/// Registers the node with that number.
pub(super) fn registration(number: u64) -> Command {
    Command::Register(Registration {
        node: format!("node-{number:08}").into(),
        address: "10.0.0.1".to_owned(),
        datacenter: "dc1".to_owned(),
        ..Registration::default()
    })
}

pub(super) fn registered(state: &usher_catalog::CatalogState) -> Vec<u64> {
    state.nodes().value.iter().map(|node| node.name.trim_start_matches("node-").parse().unwrap()).collect()
}
