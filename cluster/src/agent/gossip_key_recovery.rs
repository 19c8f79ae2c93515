//! Recovers the gossip key of an agent that missed a change of it: it was off, asleep or cut off meanwhile. Only others that
//! missed it, too, understand it then, but a server tells the key to an agent whose token belongs to the cluster.
//!
//! ```text
//!   no server is a member ─► a server, by RPC over TLS, with the agent's token ─► the current key ─► join again
//! ```

use std::{sync::Arc, time::Duration};

use usher_gossip::{
    Gossip, Keyring,
    membership::{Member, MemberList, MemberStatus},
};
use usher_net::transport::AgentTransport;
use usher_platform::backoff::Backoff;

use crate::rpc::{
    admission::{AgentIdentity, JoinReply, JoinRequest},
    certificate_rpc,
};

/// Time without servers after which a server is asked, and the longest pause between two attempts.
const CUT_OFF_FOR: Duration = Duration::from_secs(5);
const MAX_PAUSE: Duration = Duration::from_secs(60);

/// The parts of the agent that know its key and its servers.
pub(super) struct GossipKeyRecovery<I> {
    pub(super) gossip: Gossip,
    pub(super) keyring: Arc<Keyring>,
    pub(super) transport: AgentTransport,
    /// Gives the agent's current token.
    pub(super) identity: I,
}

impl<I: Fn() -> AgentIdentity> GossipKeyRecovery<I> {
    /// Asks for the key whenever this agent knows no living server, until the future is dropped.
    pub(super) async fn run(self) {
        let own = (self.identity)().node;
        let is_cut_off = |members: &MemberList| {
            let is_server = |it: &Member| it.status == MemberStatus::Alive && it.server_address().is_some();
            !members.servers().iter().any(|member| member.name != own && is_server(member))
        };
        let mut members = self.gossip.watch_members();
        let mut pauses = Backoff::new(CUT_OFF_FOR, MAX_PAUSE);
        while members.wait_for(|members| is_cut_off(members)).await.is_ok() {
            pauses.wait().await;
            if !is_cut_off(&members.borrow()) {
                pauses.reset();
            } else if let Some(reply) = self.ask_servers().await
                && self.keyring.offer(&reply.gossip_key)
            {
                self.join_again(&reply.join).await;
            }
        }
    }

    async fn ask_servers(&self) -> Option<JoinReply> {
        let AgentIdentity { node, token } = (self.identity)();
        let is_encrypted = self.transport.current().client().is_some();
        if !is_encrypted || token.is_empty() {
            return None;
        }
        let request = JoinRequest { node, ticket: token.clone(), token };
        for server in self.gossip.server_addresses() {
            match certificate_rpc::join(&self.transport, server, &request).await {
                Ok(Ok(reply)) => return Some(reply),
                Ok(Err(reason)) => {
                    tracing::warn!(target: "agent", "server {server} does not tell the gossip key: {reason}");
                }
                Err(error) => tracing::debug!(target: "agent", %error, "cannot ask server {server} for the gossip key"),
            }
        }
        None
    }

    /// Joins with the key that was offered, which is used once a member has accepted it.
    async fn join_again(&self, addresses: &[String]) {
        for address in addresses.iter().filter_map(|address| address.parse().ok()) {
            match self.gossip.join(address).await {
                Ok(()) => return,
                Err(error) => tracing::debug!(target: "agent", %error, "cannot join with the current gossip key"),
            }
        }
    }
}
