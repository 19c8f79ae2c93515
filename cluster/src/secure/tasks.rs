//! The tasks that keep an agent's secrets current.

use std::sync::Arc;

use tokio::sync::broadcast::Receiver;
use usher_gossip::event::UserEvent;
use usher_local::LocalRegistry;
use usher_platform::supervisor;

use super::{
    agent_secrets::AgentSecrets, certificate, gossip_key, host_secrets::HostSecrets, join_addresses,
    own_secrets::OwnSecrets, rotation, server_secrets,
};
use crate::{auto_join::JoinTargets, role::AgentRole};

impl AgentSecrets {
    pub(crate) fn start_tasks(
        &self,
        local: Arc<LocalRegistry>,
        events: Receiver<Arc<UserEvent>>,
        targets: JoinTargets,
    ) {
        let node = &self.node;
        let secrets = Arc::new(HostSecrets::new(node, local));
        if node.transport.uses_auto_encrypt() {
            node.spawn(supervisor::restarting("certificate", secrets.clone(), certificate::maintain));
        }
        if secrets.is_renewable() {
            let renewing = certificate::renew_when_told(secrets.clone(), events);
            node.spawn(supervisor::essential("certificate-rotation", renewing));
        }
        if self.lan.keyring().is_encrypting() {
            let recovering = gossip_key::recover(secrets, self.lan.clone(), targets);
            node.spawn(supervisor::essential("gossip-key-recovery", recovering));
        }
        if let Some(wan) = self.wan.as_ref().filter(|wan| wan.keyring().is_encrypting()) {
            let state = (node.clone(), self.lan.keyring().clone(), wan.keyring().clone());
            node.spawn(supervisor::restarting("wan-key", state, |(node, lan, wan)| {
                gossip_key::follow_wan_key(node, lan, wan)
            }));
        }
        if let Some(consensus) = self.role.consensus() {
            let state = (self.clone(), consensus.clone());
            node.spawn(supervisor::restarting("rotation", state, |(secrets, raft)| rotation::run(secrets, raft)));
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
