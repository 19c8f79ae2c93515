//! Handles the RPCs that other agents send to a server.

use std::{
    sync::{Arc, atomic::Ordering},
    time::Duration,
};

use futures_util::{FutureExt, future::BoxFuture, stream::BoxStream};
use usher_catalog::{
    RemoteDatacenters as _,
    acl::Secret,
    authz::{Authorizer, EntryPoint},
    command::{Command, Registration},
    proposal::ClusterError,
    transaction::TxnOp,
};
use usher_gossip::{AWAITS_RESTORE, event::EventError};
use usher_model::{
    ServiceName,
    permission::{Permission, Resource},
};
use usher_platform::net::TcpListener;
use usher_raft::LeaderProof;
use usher_rpc::{
    RpcHandler, SnapshotStream,
    admission::HostAdmission,
    message::{ApiRequest, CONFIRMATION_DEADLINE, Identity, RpcRequest, RpcResponse},
    released,
    subscription::{self, SharedFilters, SubscriberAcl, SubscriptionKey, SubscriptionUpdate, UpdateFeed},
};

use super::{
    ApiHandler, Inner, backups, freshness, identity, key_gate::KeyGate, replacement, snapshot_service,
    snapshot_service::SnapshotError,
};
use crate::{
    context::NodeContext,
    role::{AgentRole, CommandCaller, ServerRole},
    secure::host_admission::ServerAdmission,
};

/// Minimum leader silence reported while no leader is known: 0 means that there is one.
const MIN_LEADER_SILENCE: Duration = Duration::from_millis(1);
/// Longest time a caller may have this server wait for a leader.
const MAX_HOLD: Duration = Duration::from_secs(30);

/// The port at which a server gets the calls of other agents. It is open, and they wait until it is served.
#[must_use = "other agents cannot reach this server until its port is served"]
pub struct ServerPort {
    pub(super) agent: Arc<Inner>,
    /// `None` on a client agent.
    pub(super) listener: Option<TcpListener>,
}

impl ServerPort {
    /// Serves other agents until the agent stops. `api` gets the requests that they forward for their clients.
    ///
    /// This is the last port of an agent to be served, so health checks begin here.
    pub fn serve(self, api: Arc<dyn ApiHandler>) {
        let Self { agent, listener } = self;
        agent.registrations.health.allow_runs();
        let (AgentRole::Server(server), Some(listener)) = (agent.role.clone(), listener) else { return };
        let node = server.node.clone();
        let consensus = server.consensus.clone();
        let subscribers = server.subscribers.clone();
        let leader = consensus.clone();
        let feed = UpdateFeed::start(node.catalog.clone(), move || leader.leadership(), &node.tasks, &node.stop);
        let keyring = agent.pools.lan.keyring().clone();
        let admitting = tokio::sync::Mutex::default();
        let admission = ServerAdmission { server: server.clone(), keyring, api: api.clone(), admitting };
        let handler = Arc::new(ServerRpcHandler {
            agent,
            server,
            feed,
            filters: Arc::default(),
            api,
            admission,
            key_gate: KeyGate::default(),
        });
        usher_rpc::serve(
            listener,
            node.transport.clone(),
            handler,
            consensus,
            subscribers,
            &node.tasks,
            node.stop.clone(),
        );
    }
}

/// Handles RPCs on a server.
struct ServerRpcHandler {
    agent: Arc<Inner>,
    server: Arc<ServerRole>,
    feed: UpdateFeed,
    filters: Arc<SharedFilters>,
    api: Arc<dyn ApiHandler>,
    admission: ServerAdmission,
    key_gate: KeyGate,
}

impl RpcHandler for ServerRpcHandler {
    fn call(&self, request: RpcRequest) -> BoxFuture<'_, Result<RpcResponse, ClusterError>> {
        if !request.is_server_only() {
            self.server.node.received_calls.fetch_add(1, Ordering::Relaxed);
        }
        match request {
            // The leader sends this before it adds a server.
            RpcRequest::Identify if self.server.consensus.is_leaving() => {
                std::future::ready(Err(ClusterError::Refused("this server is leaving".to_owned()))).boxed()
            }
            RpcRequest::Identify if self.avoids_running_cluster() => {
                std::future::ready(Err(ClusterError::refused(AWAITS_RESTORE))).boxed()
            }
            RpcRequest::Identify => async { Ok(RpcResponse::Identity(self.identity())) }.boxed(),
            RpcRequest::VoteForBootstrap { initial_servers } => async move {
                self.server.node.refuse_open_cluster()?;
                self.server.consensus.vote_for_bootstrap(&initial_servers).await.map_err(ClusterError::refused)?;
                Ok(RpcResponse::Done)
            }
            .boxed(),
            RpcRequest::Propose { command, hold_ms, forwarded, token, client, .. } => async move {
                if !forwarded {
                    self.admit(&command, client.as_deref(), &token)?;
                }
                self.propose(*command, hold_ms, forwarded, token, client.is_some()).await
            }
            .boxed(),
            RpcRequest::ReadIndex => self.read_index(LeaderProof::Quorum).boxed(),
            RpcRequest::LeasedReadIndex => self.read_index(LeaderProof::Lease).boxed(),
            RpcRequest::Fetch { key, at_least, consistent, tokens, newer_than, .. } => {
                self.fetch(key, at_least, newer_than, consistent, tokens).boxed()
            }
            RpcRequest::ConfirmService { name, token, .. } => self.confirm_service(name, token).boxed(),
            RpcRequest::FetchRemote { datacenter, key, tokens } => async move {
                let catalog = self.server.node.router.catalog(&datacenter).ok_or(ClusterError::UnknownDatacenter)?;
                let found = subscription::relay_once(&catalog, key, self.relay_acl(&tokens, &datacenter)).await;
                found.map(RpcResponse::View).map_err(ClusterError::refused)
            }
            .boxed(),
            RpcRequest::Api { request, leader_only: leader, .. } => self.api(request, leader).boxed(),
            RpcRequest::UpdateCoordinate { entry, min_change, token } => async move {
                self.require(&token, &Permission::write(Resource::Node, &entry.node))?;
                if self.server.coordinates.add(entry, min_change) {
                    Ok(RpcResponse::Done)
                } else {
                    Err(ClusterError::Busy)
                }
            }
            .boxed(),
            RpcRequest::FireEvent { event, token } => async move {
                let fired = self.agent.pools.events.fire_for(event, &token).await;
                let fired = fired.map_err(|error| match error {
                    EventError::Denied(denied) => denied.into(),
                    error => ClusterError::refused(error),
                })?;
                Ok(RpcResponse::Event { id: fired.id, time: fired.time })
            }
            .boxed(),
            RpcRequest::ServerKey => async {
                match self.agent.pools.approval.key() {
                    Some(key) => Ok(RpcResponse::ServerKey(key.as_bytes().to_vec())),
                    // Without its catalog this server does not know whether the others sign.
                    None if !self.server.node.catalog.is_ready() => Err(ClusterError::Busy),
                    None => Ok(RpcResponse::ServerKey(Vec::new())),
                }
            }
            .boxed(),
            RpcRequest::ConfirmLeave { node, node_id, started, token } => async move {
                self.require(token.reveal(), &Permission::write(Resource::Node, &node))?;
                let signature =
                    self.agent.pools.approval.signer().and_then(|signer| signer.sign_leave(&node, &node_id, started));
                Ok(RpcResponse::Signature(signature.map_or_default(Vec::from)))
            }
            .boxed(),
            RpcRequest::DnsUpdate(message) => self.answer_signed_dns(message, false).boxed(),
            RpcRequest::DnsQuery { message, is_stream } => self.answer_signed_dns(message, is_stream).boxed(),
            RpcRequest::RemoveServer { raft_id, token } => self.remove_server(raft_id, token).boxed(),
            RpcRequest::BackUp { restore, token } => async move {
                self.require(token.reveal(), &Permission::write(Resource::Acl, ""))?;
                backups::save_before_restore(&self.server, restore).await.map(RpcResponse::Backup)
            }
            .boxed(),
            RpcRequest::ReportQueries(request) => async move {
                self.require(request.token.reveal(), &Permission::write(Resource::Node, &request.node))?;
                if !self.server.node.servers.has_member(&request.node, &request.node_id) {
                    let node = &request.node;
                    return Err(ClusterError::Refused(format!("the server does not know {node:?} as a live member")));
                }
                self.server.accept_query_report(request);
                Ok(RpcResponse::Done)
            }
            .boxed(),
        }
    }

    fn save_snapshot(&self, token: String, stale: bool) -> BoxFuture<'_, Result<SnapshotStream, ClusterError>> {
        async move {
            self.require(&token, &Permission::write(Resource::Acl, ""))?;
            snapshot_service::save(&self.server, stale).await.map_err(|error| match error {
                SnapshotError::NoLeader(error) => error,
                error => ClusterError::Refused(error.to_string()),
            })
        }
        .boxed()
    }

    fn check_cluster(&self, cluster_id: Option<&str>) -> Result<(), ClusterError> {
        if cluster_id.is_some() && cluster_id != self.server.node.cluster_id.borrow().as_deref() {
            return Err(ClusterError::OtherCluster);
        }
        Ok(())
    }

    fn requires_key(&self) -> bool {
        self.key_gate.is_closed(&self.agent.pools)
    }

    fn admission(&self) -> Option<&dyn HostAdmission> {
        Some(&self.admission)
    }

    fn subscribe(&self, key: SubscriptionKey, tokens: Vec<Secret>) -> BoxStream<'static, SubscriptionUpdate> {
        let node = &self.server.node;
        self.feed.subscribe(key, SubscriberAcl::sharing(&self.filters, &node.acl_resolver, &node.catalog, &tokens))
    }

    fn subscribe_remote(
        &self,
        datacenter: &str,
        key: SubscriptionKey,
        tokens: Vec<Secret>,
    ) -> BoxStream<'static, SubscriptionUpdate> {
        let node = self.server.node.clone();
        let name = datacenter.to_owned();
        let find_copy = move |acl: &SubscriberAcl| node.router.catalog_for(&name, acl, &node.catalog);
        let acl = self.relay_acl(&tokens, datacenter);
        subscription::relay_updates(find_copy, key, acl, self.server.node.catalog.clone())
    }
}

impl ServerRpcHandler {
    fn subscriber_acl(&self, tokens: &[Secret]) -> SubscriberAcl {
        SubscriberAcl::for_tokens(&self.server.node.acl_resolver, &self.server.node.catalog, tokens)
    }

    fn relay_acl(&self, tokens: &[Secret], datacenter: &str) -> SubscriberAcl {
        SubscriberAcl::in_datacenter(&self.server.node.acl_resolver, &self.server.node.catalog, tokens, datacenter)
    }

    async fn answer_signed_dns(&self, message: Vec<u8>, is_stream: bool) -> Result<RpcResponse, ClusterError> {
        let response = self.api.answer_signed_dns(message, is_stream).await;
        let refusal = || ClusterError::Refused("this server does not answer DNS".to_owned());
        response.map(RpcResponse::DnsUpdated).ok_or_else(refusal)
    }

    /// Fails unless the token has the permission.
    fn require(&self, token: &str, permission: &Permission<'_>) -> Result<(), ClusterError> {
        let authorizer: Authorizer = self
            .server
            .node
            .acl_resolver
            .resolve_token(&self.server.node.catalog.load(), token, EntryPoint::Rpc)
            .map_err(|_| ClusterError::NoLeader)?;
        Ok(authorizer.require(permission)?)
    }

    /// Gossip keeps such a server out of the pool, unless an operator or an agent of 0.7.0 has let it in.
    fn avoids_running_cluster(&self) -> bool {
        replacement::stays_apart(&self.server.node)
            && self.server.consensus.is_pristine()
            && replacement::has_running_cluster(self.agent.pools.lan.members().servers())
    }

    fn identity(&self) -> Identity {
        let NodeContext { options, node_id, .. } = &*self.server.node;
        Identity {
            server: identity::own_server(options, node_id, self.server.consensus.raft_id()),
            datacenter: options.datacenter.clone(),
            pristine: self.server.consensus.is_pristine(),
            peers: self.server.consensus.status().peers.iter().map(|peer| peer.raft_id).collect(),
            is_disk_full: self.server.consensus.is_disk_full(),
            progress: Some(self.server.consensus.progress_report()),
        }
    }

    /// Counts a write that a client agent passes on towards the rate limits. Keys count even if no program is named. The
    /// services that an agent registers count for its node; check results and deregistrations are never limited, since DNS
    /// would answer with failed instances.
    fn admit(&self, command: &Command, client: Option<&str>, token: &str) -> Result<(), ClusterError> {
        let writer = client.or_else(|| match command {
            Command::Key(_) => Some(""),
            Command::Register(registration) => node_of_service(registration),
            Command::Transaction(operations) => operations.iter().find_map(|operation| match operation {
                TxnOp::Register(registration) => node_of_service(registration),
                _ => None,
            }),
            _ => None,
        });
        writer.is_none_or(|writer| self.api.admit_write(writer, token)).ok_or(ClusterError::RateLimited)
    }

    async fn propose(
        &self,
        command: Command,
        hold_ms: u64,
        forwarded: bool,
        token: String,
        is_input: bool,
    ) -> Result<RpcResponse, ClusterError> {
        let caller = CommandCaller::Token(token.into());
        let hold = Duration::from_millis(hold_ms).min(MAX_HOLD);
        let applied = if forwarded {
            self.server.propose_as_leader(&caller, command).await?
        } else if is_input {
            self.server.propose_input(&caller, command, hold).await?
        } else {
            self.server.propose(&caller, command, hold).await?
        };
        Ok(released::applied_response(applied))
    }

    async fn fetch(
        &self,
        key: SubscriptionKey,
        at_least: u64,
        newer_than: Option<u64>,
        consistent: bool,
        tokens: Vec<Secret>,
    ) -> Result<RpcResponse, ClusterError> {
        if let Some(index) = newer_than {
            self.feed.wait_for_progress(index).await;
        }
        if consistent {
            self.server.linearize().await?;
        }
        let applied = tokio::time::timeout(MAX_HOLD, self.server.node.catalog.wait_for_index(at_least)).await;
        applied.map_err(|_| ClusterError::NoLeader)?;
        let leadership = freshness::with_true_age(self.server.consensus.leadership(), &self.server.node.catalog);
        let silence = if leadership.is_known {
            Duration::ZERO
        } else {
            leadership.last_contact.unwrap_or_default().max(MIN_LEADER_SILENCE)
        };
        let update = subscription::readable_update(&self.server.node.catalog, key, &mut self.subscriber_acl(&tokens));
        Ok(RpcResponse::View(SubscriptionUpdate { since_leader_contact: Some(silence), ..update }))
    }

    async fn read_index(&self, proof: LeaderProof) -> Result<RpcResponse, ClusterError> {
        let index = self.server.consensus.read_index(proof).await;
        index.map(RpcResponse::Index).map_err(|_| ClusterError::NotLeader(None))
    }

    async fn confirm_service(&self, name: ServiceName, token: Secret) -> Result<RpcResponse, ClusterError> {
        self.server.catch_up(LeaderProof::Lease, CONFIRMATION_DEADLINE).await?.ok_or(ClusterError::NoLeader)?;
        let NodeContext { catalog, acl_resolver, .. } = &*self.server.node;
        let state = catalog.load();
        let reader = acl_resolver.resolve_token(&state, token.reveal(), EntryPoint::Rpc);
        if !reader.is_ok_and(|reader| reader.may_read_whole_service(&name)) {
            return Err(ClusterError::refused("the token may not read the whole service"));
        }
        Ok(RpcResponse::View(subscription::service_version(&state, &name)))
    }

    async fn remove_server(&self, raft_id: u64, token: Secret) -> Result<RpcResponse, ClusterError> {
        self.require(token.reveal(), &Permission::write(Resource::Operator, ""))?;
        if !self.server.consensus.status().is_leader {
            return Err(ClusterError::NotLeader(None));
        }
        let removed = self.server.consensus.remove_server(raft_id).await;
        let is_member = || self.server.consensus.status().peers.iter().any(|peer| peer.raft_id == raft_id);
        match removed {
            Err(error) if is_member() => Err(ClusterError::Refused(error.to_string())),
            _ => Ok(RpcResponse::Done),
        }
    }

    async fn api(&self, request: ApiRequest, leader: bool) -> Result<RpcResponse, ClusterError> {
        if leader && !self.server.consensus.status().is_leader {
            return Err(ClusterError::NotLeader(None));
        }
        self.api.handle(request).await.map(RpcResponse::Api)
    }
}

/// The node of a registration that has a service.
fn node_of_service(registration: &Registration) -> Option<&str> {
    registration.service.as_ref().map(|_| registration.node.as_str())
}
