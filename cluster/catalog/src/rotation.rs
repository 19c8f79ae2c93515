//! The replacement of a cluster's secrets, as state of the cluster: whichever server leads goes on with it.
//!
//! ```text
//!   Begin ─► Servers ─► Hosts ─► Gossip ─► Ready ─► Finish
//!     └─ new tokens, valid beside the former ones      └─ former tokens end; hosts that are down get return tickets
//! ```
//!
//! A rotation of the gossip keys alone begins with the phase `Gossip`. Users' snapshots do not have this table.
//!
//! It has the new secrets, so a server that was down finds what it has missed. Every server has them on its disk anyway.

use serde::{Deserialize, Serialize};
use uuid::Uuid;

use crate::acl::Secret;

/// The secrets that the servers of a cluster share, with those that they replace.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct ClusterSecrets {
    /// Certificate of the new authority, in PEM.
    pub ca: String,
    pub ca_key: Secret,
    /// Certificates by which agents that know only a former authority accept the new one, the newest first.
    pub cross_certificate: String,
    pub former_ca: String,
    /// The token that may do everything.
    pub management: Secret,
    pub agents: Secret,
    /// The predecessors of `management` and `agents`, and any others that end with them.
    pub former_tokens: Vec<Secret>,
}

/// New keys of the gossip pools.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct GossipKeys {
    pub lan: Secret,
    /// Empty if the pool between datacenters keeps its key.
    pub wan: Secret,
}

/// The phases of a rotation, in their order.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub enum RotationPhase {
    /// Every server takes the new authority and tokens.
    #[default]
    Servers,
    /// Every client agent that is up gets a new token and a new certificate.
    Hosts,
    /// Every member that is up gets the new gossip key.
    Gossip,
    /// Nobody who is up needs the former secrets.
    Ready,
}

/// A rotation that is in progress.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct RunningRotation {
    pub id: Uuid,
    pub phase: RotationPhase,
    /// Its start, in milliseconds since 1970.
    pub started: u64,
    /// Tokens of hosts from before this index are former ones. Set on apply.
    pub begin_index: u64,
    /// Time in which hosts that are down at its end may return, in milliseconds.
    pub grace_ms: u64,
    /// `None` if only the gossip keys are replaced.
    pub secrets: Option<ClusterSecrets>,
    /// The next secret that servers authenticate to each other with.
    pub server_secret: Secret,
    /// `None` if the caller replaces them.
    pub gossip_keys: Option<GossipKeys>,
}

/// The last rotation of all secrets that has ended.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct FinishedRotation {
    /// Its end, in milliseconds since 1970.
    pub ended: u64,
    /// Verifies what servers have signed just before the end.
    pub former_server_secret: Secret,
}

/// All that the cluster knows about its rotations.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct RotationTable {
    pub current: Option<RunningRotation>,
    pub last: Option<FinishedRotation>,
    /// The gossip keys that rotations have left in force, for servers that were down when they changed.
    pub gossip_keys: GossipKeys,
    /// [Fingerprints](Secret::fingerprint) of the cluster's tokens that rotations replace or have replaced, oldest first.
    pub replaced: Vec<String>,
}

/// A step of a rotation. One that names another rotation than the current one is refused as stale.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum RotationChange {
    /// Begins a rotation. If one of all secrets is in progress, that goes on, with the shorter grace or the newer
    /// gossip keys.
    Begin(Box<RunningRotation>),
    Advance {
        id: Uuid,
        phase: RotationPhase,
    },
    Finish {
        id: Uuid,
        /// The time, in milliseconds since 1970.
        now: u64,
        /// Client agents that have failed. Those without a token of their own may return with the shared one.
        failed: Vec<String>,
    },
}
