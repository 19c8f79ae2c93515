//! User events of this agent, and changes of its gossip keys: both only with permission.
//!
//! ```text
//!   client agent ─► RPC ─┐
//!   server ──────────────┴─► may the token do this? ─► signed ─► gossip ─► each agent: did a server sign it?
//! ```
//!
//! Whoever knows the gossip key can send events and key operations to all agents. So with access control a server
//! judges each by the caller's token, and agents follow those alone that a server has signed. Whether there is access
//! control is the cluster's property: an agent without it does as its servers.

use std::{
    sync::{Arc, OnceLock},
    time::Duration,
};

use futures_util::FutureExt as _;
use tokio::{
    sync::{Mutex, broadcast, watch},
    time::{Instant, timeout},
};
use usher_catalog::{acl::Secret, authz::EntryPoint, proposal::ClusterError};
use usher_gossip::{
    Gossip, KeyringGuard, LeaveGuard, ServerKey, ServerSigner,
    event::{EventError, NewEvent, ServerSignature, SignedEvent, UserEvent},
    membership::MemberList,
};
use usher_model::permission::Permission;
use usher_raft::Consensus;

use crate::{
    context::NodeContext,
    role::{AgentRole, ClientRole},
    rpc::message::RpcRequest,
    server_member::ServerMember,
};

/// Events queued for a receiver. A slower one misses the oldest.
const MAX_QUEUED_EVENTS: usize = 256;
/// Time limit for a server's reply with the key of the signatures.
const KEY_DEADLINE: Duration = Duration::from_secs(2);
/// Shortest interval between two requests for the key.
const KEY_INTERVAL: Duration = Duration::from_secs(5);

/// Fires and delivers this agent's user events, and judges key operations of others.
pub(super) struct EventService {
    node: Arc<NodeContext>,
    /// The servers of a client agent, which judge what it does; `None` on a server.
    servers: Option<SigningServers>,
    /// On a server, whether its Raft state has access control. Known before the catalog is ready.
    is_closed: Option<watch::Receiver<bool>>,
    /// Set when gossip has started.
    gossip: OnceLock<Gossip>,
    delivered: broadcast::Sender<Arc<UserEvent>>,
}

/// The servers of a client agent.
struct SigningServers {
    forwarder: Arc<ClientRole>,
    /// Their signatures, and when they were last asked for.
    signatures: Mutex<(ServerSignatures, Option<Instant>)>,
}

/// A client agent's knowledge of its servers' signatures.
#[derive(Default)]
enum ServerSignatures {
    /// Its servers sign with this key.
    Key(ServerKey),
    /// They sign nothing: there is no access control, or they are of a version that does not sign.
    Unused,
    #[default]
    Unknown,
}

impl EventService {
    pub(super) fn new(role: &AgentRole) -> Self {
        Self {
            node: role.node().clone(),
            servers: role.client().cloned().map(|forwarder| SigningServers { forwarder, signatures: Mutex::default() }),
            is_closed: role.consensus().map(Consensus::watch_access_control),
            gossip: OnceLock::new(),
            delivered: broadcast::Sender::new(MAX_QUEUED_EVENTS),
        }
    }

    /// The guard of this agent's gossip keys.
    pub(super) fn keyring_guard(self: &Arc<Self>) -> KeyringGuard {
        let service = Arc::downgrade(self);
        KeyringGuard::new(move |operation, signature| {
            let service = service.upgrade();
            async move {
                let Some(service) = service else { return false };
                let has_signed = |key: &ServerKey| {
                    key.has_signed_key_operation(&service.node.options.node_name, &operation, signature.as_ref())
                };
                service.is_allowed(has_signed).await
            }
            .boxed()
        })
    }

    /// The guard of this server's gossip keys between datacenters: the servers of any of them may have signed.
    pub(super) fn wan_keyring_guard(self: &Arc<Self>, member: String) -> KeyringGuard {
        let service = Arc::downgrade(self);
        KeyringGuard::new(move |operation, signature| {
            let (service, member) = (service.upgrade(), member.clone());
            async move {
                let Some(service) = service else { return false };
                let Some(own) = service.key() else { return !service.node.acl_resolver.settings().enabled };
                let has_signed =
                    |key: &ServerKey| key.has_signed_key_operation(&member, &operation, signature.as_ref());
                has_signed(&own)
                    || signature.is_some() && service.node.router.server_keys().await.iter().any(has_signed)
            }
            .boxed()
        })
    }

    /// The guard that decides whether members have left. Servers alone act on that.
    pub(super) fn leave_guard(self: &Arc<Self>) -> LeaveGuard {
        if self.servers.is_some() {
            return LeaveGuard::default();
        }
        #[cfg(feature = "simulation")]
        if usher_platform::simulation::Bug::UnsignedLeaves.is_reintroduced() {
            return LeaveGuard::default();
        }
        let service = Arc::downgrade(self);
        LeaveGuard::new(move || service.upgrade()?.key())
    }

    /// The signature with which this agent leaves; `None` if there is no access control, or nobody signs. `started` is
    /// the start time of its process in gossip.
    pub(super) async fn leave_signature(&self, node_id: &str, started: u64) -> Option<ServerSignature> {
        let Some(servers) = &self.servers else {
            return self.signer()?.sign_leave(&self.node.options.node_name, node_id, started);
        };
        if !self.has_access_control() {
            return None;
        }
        let token = self.node.acl_resolver.agent_tokens().agent_token().clone();
        let (node, node_id) = (self.node.options.node_name.clone(), node_id.to_owned());
        let request = RpcRequest::ConfirmLeave { node, node_id, started, token };
        match timeout(KEY_DEADLINE, servers.forwarder.confirm_leave(&request)).await {
            Ok(Ok(signature)) => signature,
            Ok(Err(error)) => {
                tracing::warn!(target: "agent", %error, "The servers will take this agent for failed: it may not leave");
                None
            }
            Err(_) => None,
        }
    }

    /// Uses `gossip` from now on. The future delivers its events until gossip ends.
    pub(super) fn start(self: Arc<Self>, gossip: Gossip) -> impl Future<Output = ()> {
        let mut events = gossip.events();
        // Called once; a second pool would be ignored.
        let _ = self.gossip.set(gossip);
        async move {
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
    }

    async fn deliver(&self, signed: SignedEvent) {
        if self.is_allowed(|key| key.has_signed_event(&signed)).await {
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
             without access control"
        );
    }

    /// All events that are delivered from this call on.
    pub(super) fn subscribe(&self) -> broadcast::Receiver<Arc<UserEvent>> {
        self.delivered.subscribe()
    }

    /// Fires an event. On a server the caller is authorized already; a client agent has a server judge the token.
    pub(super) async fn fire(&self, event: NewEvent, token: &str) -> Result<UserEvent, EventError> {
        event.validate()?;
        if let Some(servers) = self.servers.as_ref().filter(|_| self.has_access_control()) {
            match servers.forwarder.fire_event(event.clone(), token.into()).await {
                Ok(Some(fired)) => return Ok(fired),
                // Servers older than 98b75a7 leave it to the agent.
                Ok(None) => {}
                Err(ClusterError::Denied(denied)) => return Err(denied.into()),
                Err(error) => return Err(EventError::NotAllowed(error.to_string())),
            }
        }
        self.gossip.get().ok_or(EventError::Left)?.fire(event, self.signer()).await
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

    /// The key that verifies this server's signatures; `None` if it signs nothing.
    pub(super) fn key(&self) -> Option<ServerKey> {
        self.signer().map(|signer| signer.key())
    }

    /// Signs what this server allows; `None` if it signs nothing.
    pub(super) fn signer(&self) -> Option<ServerSigner> {
        let signs = self.servers.is_none() && self.node.acl_resolver.settings().enabled;
        if signs { ServerSigner::from_secret(self.node.catalog.load().server_secret().reveal()) } else { None }
    }

    /// Whether this agent or one of its servers has access control.
    pub(super) fn has_access_control(&self) -> bool {
        self.node.acl_resolver.settings().enabled || has_closed_server(&self.node.members.borrow())
    }

    /// Whether a server has allowed something, which is signed if `has_signed` says so. A client agent asks a server
    /// for the key of the signatures, and again when one does not fit: the key changes when another cluster's snapshot
    /// is restored.
    async fn is_allowed(&self, has_signed: impl Fn(&ServerKey) -> bool) -> bool {
        let Some(servers) = &self.servers else {
            // A server that does not know its catalog yet has no key to verify with.
            // Gossip's own list has the members that came with the event; the published one follows a moment later.
            let may_be_closed = || {
                self.is_closed.as_ref().is_some_and(|is_closed| *is_closed.borrow())
                    || self.has_access_control()
                    || self.gossip.get().is_some_and(|it| has_closed_server(&it.members()))
            };
            let is_known = self.node.catalog.is_ready() || !may_be_closed();
            return is_known && self.key().is_none_or(|key| has_signed(&key));
        };
        if !self.has_access_control() {
            return true;
        }
        let mut known = servers.signatures.lock().await;
        let (signatures, asked_at) = &mut *known;
        // Servers that sign nothing may do so soon: after an update, or when access control has begun.
        let is_settled = matches!(signatures, ServerSignatures::Key(_)) && signatures.allow(&has_signed);
        if !is_settled && asked_at.is_none_or(|at| at.elapsed() >= KEY_INTERVAL) {
            *asked_at = Some(Instant::now());
            *signatures = match timeout(KEY_DEADLINE, servers.forwarder.server_key()).await {
                Ok(Ok(Some(key))) => ServerSignatures::Key(key),
                Ok(Ok(None)) => ServerSignatures::Unused,
                Ok(Err(_)) | Err(_) => ServerSignatures::Unknown,
            };
        }
        signatures.allow(&has_signed)
    }
}

fn has_closed_server(members: &MemberList) -> bool {
    members.servers().iter().filter_map(ServerMember::of).any(|server| server.has_acl)
}

impl ServerSignatures {
    fn allow(&self, has_signed: impl Fn(&ServerKey) -> bool) -> bool {
        match self {
            Self::Key(key) => has_signed(key),
            Self::Unused => true,
            Self::Unknown => false,
        }
    }
}
