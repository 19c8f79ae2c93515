//! Duties of the leader: keeps the catalog in line with the members, and the Raft configuration with the servers, and
//! removes expired records.
//!
//! ```text
//!   members ─► catalog_maintenance: the verdicts on hosts, and their sessions ─► commands ─► catalog
//!   members, progress ─► autopilot (pure) ─► steps ─► Raft configuration
//!   sessions, leases, lock delays ─► expiration_timers, lease_timers (pure) ─► commands ─► catalog
//!   the health of all voters ─► succession (pure) ─► handover ─► another leader
//!   rules for services that have ended ─► leader_loop ─► command ─► catalog
//!   a restore that stands still ─► leader_loop ─► command ─► catalog
//!   DNSSEC keys, here and in other datacenters ─► dnssec_rollover (pure) ─► commands ─► catalog
//!   configuration, expired tokens, the primary datacenter ─► acl ─► commands ─► catalog
//!   hosts that are gone ─► departed_hosts ─► commands ─► catalog
//!   instances of failed hosts whose addresses are taken ─► displaced_instances ─► commands ─► catalog
//!   Kubernetes clusters without a registrar ─► lost_sources ─► commands ─► catalog
//! ```
//!
//! Every duty only writes differences, so a new leader in a stable cluster writes nothing.

mod absent_nodes;
mod acl;
pub(crate) mod autopilot;
mod autopilot_loop;
mod catalog_maintenance;
mod departed_hosts;
mod displaced_instances;
mod dnssec_keys;
mod dnssec_rollover;
mod duty_error;
mod expiration_timers;
mod handover;
mod health_report;
mod host_census;
mod host_sessions;
mod host_survey;
mod leader_loop;
mod lease_timers;
mod lost_sources;
pub(crate) mod node_takeover;
pub(crate) mod reconcile;
mod review_scope;
mod serf_health;
mod sessions;
mod succession;
mod unreported_instances;

use std::{sync::Arc, time::Duration};

use parking_lot::Mutex;
use usher_gossip::Gossip;
use usher_local::{LocalRegistry, Proposer};
use usher_platform::backoff::Backoff;
use usher_raft::Consensus;

pub(crate) use self::{
    acl::AclReplicationReport, health_report::HealthReport, leader_loop::run, sessions::RenewalService,
};
pub use self::{
    acl::AclReplicationStatus,
    health_report::{ClusterHealth, ServerHealth},
    serf_health::is_only_restored,
};
use crate::context::NodeContext;

/// Pauses of a duty between failed attempts.
pub(crate) const RETRY_PAUSES: Backoff = Backoff::new(Duration::from_millis(250), Duration::from_secs(2));

/// The node, and what only the leader's duties need.
pub(crate) struct LeaderContext {
    pub(crate) node: Arc<NodeContext>,
    pub(crate) local_server: reconcile::LocalServer,
    pub(crate) consensus: Consensus,
    pub(crate) proposer: Arc<dyn Proposer>,
    pub(crate) local: Arc<LocalRegistry>,
    pub(crate) gossip: Gossip,
    pub(crate) absent_nodes: Mutex<absent_nodes::AbsentNodes>,
    pub(crate) health_report: HealthReport,
    pub(crate) renewals: RenewalService,
    /// Status of the ACL replication from the primary datacenter.
    pub(crate) acl_replication: AclReplicationReport,
}
