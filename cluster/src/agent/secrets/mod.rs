//! An agent's work with the secrets of its cluster.
//!
//! | module | |
//! |---|---|
//! | `first_start` | creates `secure/`, for a new cluster or from a join string |
//! | `certificate`, `gossip_key`, `join_addresses` | keep an agent connected |
//! | `server_secrets`, `host_admission` | a server follows rotations, and admits hosts |
//! | `operator` | tickets, revocations and rotations, as operators ask for them |

mod certificate;
mod first_start;
mod gossip_key;
pub(super) mod host_admission;
mod join_addresses;
mod operator;
mod server_secrets;

use std::sync::Arc;

use usher_platform::supervisor;

pub use self::{
    first_start::FirstStart,
    operator::{RotationError, TicketsUnavailable},
};
use super::Inner;
use crate::{
    role::AgentRole,
    secure::{host_secrets::HostSecrets, own_secrets::OwnSecrets},
};

impl Inner {
    /// Starts the tasks that keep this agent's secrets current.
    pub(super) fn start_secrets_tasks(&self) {
        let node = &self.node;
        let secrets = Arc::new(HostSecrets::new(node, self.local.clone()));
        if node.transport.uses_auto_encrypt() {
            node.spawn(supervisor::restarting("certificate", secrets.clone(), certificate::maintain));
        }
        if secrets.is_renewable() {
            let renewing = certificate::renew_when_told(secrets.clone(), self.events.subscribe());
            node.spawn(supervisor::essential("certificate-rotation", renewing));
        }
        if self.lan.keyring().is_encrypting() {
            let recovering = gossip_key::recover(secrets, self.lan.clone(), self.join_targets());
            node.spawn(supervisor::essential("gossip-key-recovery", recovering));
        }
        if let Some(wan) = self.wan.as_ref().filter(|wan| wan.keyring().is_encrypting()) {
            let state = (node.clone(), self.lan.keyring().clone(), wan.keyring().clone());
            node.spawn(supervisor::restarting("wan-key", state, |(node, lan, wan)| {
                gossip_key::follow_wan_key(node, lan, wan)
            }));
        }
        let Some(own) = OwnSecrets::of(node) else { return };
        node.spawn(supervisor::restarting("join-addresses", own.clone(), join_addresses::keep_current));
        let state = (own.clone(), self.lan.keyring().clone());
        node.spawn(supervisor::restarting("gossip-key-files", state, |(own, keys)| {
            gossip_key::keep_in_files(own, keys)
        }));
        if let AgentRole::Server(server) = &self.role {
            let follow = |(server, own)| server_secrets::follow_rotations(server, own);
            node.spawn(supervisor::restarting("secret-rotation", (server.clone(), own), follow));
        }
    }
}
