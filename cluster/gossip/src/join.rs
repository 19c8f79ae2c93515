//! Joins the pool of the member at an address.

use std::{net::SocketAddr, sync::Arc};

use futures_util::future::BoxFuture;
use usher_model::TagKey;

use crate::{
    Gossip, JoinReason, consul_detection,
    driver::{DriverCommand, GossipShared},
    exchange::{ExchangeReply, ExchangeRequest},
    stream::ExchangeError,
    table::MemberConflict,
};

/// Reason why a join failed.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum JoinError {
    #[error("Failed to join {address}: {reason}")]
    Unreachable { address: SocketAddr, reason: String },
    /// There is an agent that cannot be joined: it has another cluster, key or version, or is one of Consul.
    #[error("Failed to join {address}: {reason}")]
    Refused { address: SocketAddr, reason: String },
    /// A running member of that pool has this member's name or id. The text names both addresses.
    #[error("Failed to join {address}: {reason}")]
    IdentityInUse { address: SocketAddr, reason: String },
    /// See [`Gossip::join_own_cluster`].
    #[error("Failed to join {address}: it belongs to another cluster")]
    OtherCluster { address: SocketAddr },
}

impl JoinError {
    /// Whether an agent has responded.
    pub fn is_refusal(&self) -> bool {
        !matches!(self, Self::Unreachable { .. })
    }
}

/// An agent of any pool, as it names itself.
pub struct IdentifiedAgent {
    pub name: String,
    pub node_id: String,
}

impl Gossip {
    /// Joins the pool of the member at `address` for an operator, whichever cluster it has.
    pub fn join(&self, address: SocketAddr) -> BoxFuture<'_, Result<(), JoinError>> {
        self.join_for(JoinReason::Operator, address)
    }

    /// Joins the pool of the member at `address` by push/pull over TCP. When this returns, the members of that pool are
    /// known here.
    pub fn join_for(&self, reason: JoinReason, address: SocketAddr) -> BoxFuture<'_, Result<(), JoinError>> {
        Box::pin(async move { self.join_in_turn(reason, address, self.read_cluster_at(address).await?).await })
    }

    /// Joins a configured address, unless that would take this client agent out of its cluster.
    pub fn join_own_cluster(&self, address: SocketAddr) -> BoxFuture<'_, Result<(), JoinError>> {
        Box::pin(async move {
            let cluster = self.read_cluster_at(address).await?;
            if cluster.as_deref().is_some_and(|cluster| self.would_change_to(cluster)) {
                return Err(JoinError::OtherCluster { address });
            }
            self.join_in_turn(JoinReason::Configured, address, cluster).await
        })
    }

    fn would_change_to(&self, cluster: &str) -> bool {
        let members = self.members();
        let is_meant_to_move = self.has_new_join_entries && members.len() <= 1;
        let is_in_pool = members.servers().iter().any(|server| server.tags.get(TagKey::Cluster) == Some(cluster));
        let is_other = !cluster.is_empty() && self.tags.borrow().get(TagKey::Cluster).is_some_and(|own| own != cluster);
        is_other && !self.is_server && !is_meant_to_move && !is_in_pool
    }

    /// `cluster` is the result of [`Self::read_cluster_at`]. A member that tells none may hang, and gets no turn.
    async fn join_in_turn(
        &self,
        reason: JoinReason,
        address: SocketAddr,
        cluster: Option<String>,
    ) -> Result<(), JoinError> {
        let Some(cluster) = cluster else { return self.exchange_states(reason, address).await };
        // Each request has the servers that the one before has brought, or this member would link two clusters.
        let _turn = self.join_turn.lock().await;
        // Before this member announces itself, so that the pool hears of one record instead of two.
        if !self.is_server && !cluster.is_empty() {
            self.tags.send_if_modified(|tags| {
                !tags.contains_key(TagKey::Cluster) && tags.set(TagKey::Cluster, Some(&cluster))
            });
        }
        self.exchange_states(reason, address).await
    }

    /// Asks the agent at `address` who it is, without joining it.
    pub fn identify(&self, address: SocketAddr) -> BoxFuture<'_, Result<IdentifiedAgent, JoinError>> {
        Box::pin(async move {
            match self.shared.transport.exchange(address, &ExchangeRequest::Identify, self.timing.exchange).await {
                Ok(ExchangeReply::Identity { name, id }) => Ok(IdentifiedAgent { name, node_id: id }),
                Ok(_) => Err(mismatch(address)),
                Err(error) => Err(join_error(address, error)),
            }
        })
    }

    /// The cluster tag of the member at `address`, which is empty if it has none. `None` if it does not tell; the join
    /// reports why. Fails only if there is no connection.
    async fn read_cluster_at(&self, address: SocketAddr) -> Result<Option<String>, JoinError> {
        let request = ExchangeRequest::ReadTag(TagKey::Cluster.as_str().to_owned());
        match self.shared.transport.exchange(address, &request, self.timing.exchange).await {
            Ok(ExchangeReply::Tag(cluster)) => Ok(Some(cluster)),
            Err(error @ (ExchangeError::ConnectionRefused | ExchangeError::NoConnection(_))) => {
                Err(join_error(address, error))
            }
            Ok(_) | Err(_) => Ok(None),
        }
    }

    async fn exchange_states(&self, reason: JoinReason, address: SocketAddr) -> Result<(), JoinError> {
        let stopped = || JoinError::Unreachable { address, reason: "this agent has stopped".to_owned() };
        let request =
            self.ask(|request| DriverCommand::BuildJoinRequest(reason, address, request)).await.ok_or_else(stopped)?;
        let reply = match self.send_join(address, &request).await {
            Ok(reply @ ExchangeReply::PushPull(_)) => reply,
            Ok(_) => return Err(mismatch(address)),
            Err(error @ ExchangeError::ConnectionRefused) => return Err(join_error(address, error)),
            Err(_)
                if self.shared.transport.is_allowed(address.ip())
                    && consul_detection::is_consul_agent_at(address).await =>
            {
                let reason = "it is a Consul agent, which cannot join an Usher cluster".to_owned();
                return Err(JoinError::Refused { address, reason });
            }
            Err(error) => return Err(join_error(address, error)),
        };
        self.ask(|done| DriverCommand::HandleReply { from: address, reply, done: Some(done) }).await.ok_or_else(stopped)
    }

    /// Sends the request that joins a pool. If the member refuses it, the configured key is tried: the keys may have
    /// been changed while this agent was down.
    async fn send_join(&self, address: SocketAddr, request: &ExchangeRequest) -> Result<ExchangeReply, ExchangeError> {
        let GossipShared { transport, keyring, pool, .. } = &self.shared;
        let reply = transport.exchange(address, request, self.timing.exchange).await;
        let configured = match &reply {
            Err(ExchangeError::Refused(_) | ExchangeError::Unopened(_)) => keyring.configured_key(),
            _ => None,
        };
        let Some(configured) = configured else { return reply };
        let transport = transport.with_keyring(Arc::new(configured));
        let Ok(accepted) = transport.exchange(address, request, self.timing.exchange).await else { return reply };
        let keyring = keyring.clone();
        match usher_platform::blocking::run(move || keyring.adopt_configured_key()).await {
            Ok(Ok(())) => pool_log!(*pool, info, "the keys have changed: `encrypt` is now the primary key"),
            Ok(Err(error)) => {
                pool_log!(*pool, error, "`encrypt` is now the primary key, but cannot be stored: {error}")
            }
            Err(error) => pool_log!(*pool, error, "`encrypt` cannot be used: {error}"),
        }
        Ok(accepted)
    }
}

fn join_error(address: SocketAddr, error: ExchangeError) -> JoinError {
    match error {
        ExchangeError::Refused(reason) if MemberConflict::is_refusal(&reason) => {
            JoinError::IdentityInUse { address, reason }
        }
        ExchangeError::Refused(reason) | ExchangeError::Unopened(reason) => JoinError::Refused { address, reason },
        error => JoinError::Unreachable { address, reason: error.to_string() },
    }
}

fn mismatch(address: SocketAddr) -> JoinError {
    JoinError::Refused { address, reason: "the response does not match the request".to_owned() }
}
