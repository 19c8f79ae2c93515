//! User events of this agent: fired and delivered only with [a server's approval](super::server_approval).

use std::sync::Arc;

use tokio::sync::broadcast;
use usher_catalog::{acl::Secret, authz::EntryPoint, proposal::ClusterError};
use usher_gossip::{
    Gossip,
    event::{EventError, NewEvent, SignedEvent, UserEvent},
};
use usher_model::permission::Permission;
use usher_platform::supervisor;

use super::server_approval::ServerApproval;
use crate::context::NodeContext;

/// Events queued for a receiver. A slower one misses the oldest.
const MAX_QUEUED_EVENTS: usize = 256;

pub(super) struct EventService {
    node: Arc<NodeContext>,
    approval: Arc<ServerApproval>,
    gossip: Gossip,
    delivered: broadcast::Sender<Arc<UserEvent>>,
}

impl EventService {
    /// Starts to deliver the events of `gossip`.
    pub(super) fn start(node: Arc<NodeContext>, approval: Arc<ServerApproval>, gossip: Gossip) -> Arc<Self> {
        let events = gossip.events();
        let service = Arc::new(Self { node, approval, gossip, delivered: broadcast::Sender::new(MAX_QUEUED_EVENTS) });
        service.node.spawn(supervisor::essential("user-events", service.clone().deliver_all(events)));
        service
    }

    async fn deliver_all(self: Arc<Self>, mut events: broadcast::Receiver<SignedEvent>) {
        loop {
            match events.recv().await {
                Ok(signed) => self.deliver(signed).await,
                Err(broadcast::error::RecvError::Lagged(missed)) => {
                    tracing::warn!(target: "agent", missed, "too many events at once: some were dropped");
                }
                Err(broadcast::error::RecvError::Closed) => return,
            }
        }
    }

    async fn deliver(&self, signed: SignedEvent) {
        if self.approval.is_allowed(Some(&self.gossip.members()), |key| key.has_signed_event(&signed)).await {
            // This fails if there are no subscribers, which is no error.
            let _ = self.delivered.send(signed.event);
            return;
        }
        let UserEvent { id, event, .. } = &*signed.event;
        tracing::warn!(
            target: "agent",
            event_name = event.name,
            event_id = %id,
            "An event is ignored, because no server has authorized it: it comes from an agent with the gossip key, but \
             with ACLs disabled"
        );
    }

    /// All events that are delivered from this call on.
    pub(super) fn subscribe(&self) -> broadcast::Receiver<Arc<UserEvent>> {
        self.delivered.subscribe()
    }

    /// Fires an event. On a server the caller is authorized already; a client agent has a server judge the token.
    pub(super) async fn fire(&self, event: NewEvent, token: &str) -> Result<UserEvent, EventError> {
        event.validate()?;
        if let Some(servers) = self.approval.judging_servers(&self.gossip.members()) {
            return servers.fire_event(event, token.into()).await.map_err(|error| match error {
                ClusterError::Denied(denied) => denied.into(),
                error => EventError::NotAllowed(error.to_string()),
            });
        }
        self.gossip.fire(event, self.approval.signer()).await
    }

    /// Fires an event of a client agent, if its token permits that.
    pub(super) async fn fire_for(&self, event: NewEvent, token: &Secret) -> Result<UserEvent, EventError> {
        let not_allowed = |reason: String| EventError::NotAllowed(reason);
        let (resource, name) = event.written_resource().map_err(|error| not_allowed(error.to_string()))?;
        let authorizer =
            self.node.acl_resolver.resolve_token(&self.node.catalog.load(), token.reveal(), EntryPoint::Rpc);
        let authorizer = authorizer.map_err(|_| not_allowed(ClusterError::NoLeader.to_string()))?;
        authorizer.require(&Permission::write(resource, &name))?;
        self.fire(event, token.reveal()).await
    }
}
