//! One datacenter as one caller sees it: its catalog for reads, and the methods that change it. Request handlers get a
//! catalog only from here, so that none reads this datacenter where the request names another.

use std::{fs::File, sync::Arc};

use futures_util::{FutureExt, future::BoxFuture};
use tokio::{
    sync::MutexGuard,
    time::{Instant, timeout_at},
};
use usher_catalog::{
    Catalog, CatalogState, CoordinateEntry, PinnedState, RemoteDatacenters as _, SubscriptionKey,
    authz::Authorizer,
    command::{Command, CommandOutcome, CommandRefusal, Registration},
    proposal::{AppliedCommand, ClusterError},
    session::Session,
};
use usher_gossip::event::{EventError, NewEvent, UserEvent};
use usher_model::Check;
use usher_raft::{RaftPeer, RenamedServer};
use usher_rpc::{SnapshotStream, subscription::SubscriberAcl};
use uuid::Uuid;

use super::{Agent, PeerName, RestoreOptions, RestoreReport, SnapshotError, SnapshotRestoreError, snapshot_service};
use crate::role::{AgentRole, LeaderForwarder, ServerRole};

/// The reason why a server was not removed or accepted, or why leadership was not transferred.
#[derive(Debug, thiserror::Error)]
pub enum PeerChangeError {
    #[error(transparent)]
    Cluster(#[from] ClusterError),
    /// With the address or the ID that was asked for.
    #[error("{0} was not found in the Raft configuration")]
    UnknownPeer(String),
    #[error(transparent)]
    Configuration(#[from] usher_raft::ConfigurationChangeError),
    #[error(transparent)]
    Renaming(#[from] usher_raft::RenamingError),
    #[error("there is no other voter")]
    NoOtherVoter,
    #[error("there is no other voter with the id {0:?}")]
    UnknownVoter(String),
    #[error("no other server took over")]
    NotTakenOver,
}

/// A datacenter with the permissions of one caller.
#[derive(Clone)]
pub struct Datacenter {
    pub(super) agent: Agent,
    authorizer: Authorizer,
    /// The program that calls, if rate limits apply to its writes.
    client: Option<Arc<str>>,
    /// Sees each command before it is proposed.
    observer: Option<CommandObserver>,
}

/// A function that is shown commands.
pub type CommandObserver = Arc<dyn Fn(&Command) + Send + Sync>;

impl Agent {
    /// The datacenter `name` for this caller; empty means the agent's own. Only that one has its catalog here; others
    /// are an error.
    pub fn datacenter(&self, name: &str, authorizer: &Authorizer) -> Result<Datacenter, ClusterError> {
        if !self.inner.node.router.is_local(name) {
            return Err(ClusterError::UnknownDatacenter);
        }
        Ok(Datacenter { agent: self.clone(), authorizer: authorizer.clone(), client: None, observer: None })
    }

    /// Name of the agent's own datacenter.
    pub fn own_datacenter(&self) -> &str {
        self.inner.node.router.local()
    }

    /// Whether `name` is another datacenter that this agent knows. A client agent accepts any other name, as its
    /// servers know better.
    pub fn is_remote_datacenter(&self, name: &str) -> bool {
        let router = &self.inner.node.router;
        !router.is_local(name) && (!self.is_server() || router.names_by_distance().iter().any(|other| other == name))
    }

    /// Names of all known datacenters: the agent's own first, then by distance.
    pub fn datacenters(&self) -> BoxFuture<'_, Vec<String>> {
        self.inner.node.router.discovered_datacenters().boxed()
    }
}

impl Datacenter {
    /// The same for a program whose writes count towards the servers' rate limits under this name.
    #[must_use]
    pub fn for_client(self, client: &str) -> Self {
        Self { client: Some(client.into()), ..self }
    }

    /// The same for a caller whose commands are recorded.
    #[must_use]
    pub fn observed_by(self, observer: CommandObserver) -> Self {
        Self { observer: Some(observer), ..self }
    }

    pub(super) fn observe(&self, command: &Command) {
        self.observer.iter().for_each(|observer| observer(command));
    }

    /// Whether `name` is this datacenter, or empty.
    pub fn matches_name(&self, name: &str) -> bool {
        self.agent.inner.node.router.is_local(name)
    }

    /// The current state of a service in another datacenter, with all that `reader` may see of it.
    pub fn remote_service<'a>(
        &'a self,
        datacenter: &'a str,
        service: &'a str,
        reader: &'a Authorizer,
    ) -> BoxFuture<'a, Result<PinnedState, ClusterError>> {
        Box::pin(async move {
            let node = &self.agent.inner.node;
            let acl =
                SubscriberAcl::in_datacenter(&node.acl_resolver, &node.catalog, &[reader.secret().into()], datacenter);
            let catalog =
                node.router.catalog_for(datacenter, &acl, &node.catalog).ok_or(ClusterError::UnknownDatacenter)?;
            let state = catalog.fetch_current(SubscriptionKey::service(service)).await;
            let text = || format!("datacenter {datacenter:?} does not return the service");
            state.map_err(|_| ClusterError::Unreachable(text()))
        })
    }

    /// This agent, which belongs to it.
    pub fn agent(&self) -> &Agent {
        &self.agent
    }

    /// Its name.
    pub fn name(&self) -> &str {
        self.agent.inner.node.router.local()
    }

    /// Names of the other datacenters, nearest first.
    pub fn other_datacenters(&self) -> Vec<String> {
        self.agent.inner.node.router.names_by_distance()
    }

    /// Its catalog: complete on a server, only the subscribed parts on a client agent.
    pub fn catalog(&self) -> &Arc<Catalog> {
        &self.agent.inner.node.catalog
    }

    /// Commits a command with the caller's permissions, if it is within the limits. Waits up to `rpc_hold` for a leader.
    pub fn write(&self, command: Command) -> BoxFuture<'_, Result<AppliedCommand, ClusterError>> {
        self.observe(&command);
        let forwarder = self.forwarder().for_client(self.client.clone());
        async move { forwarder.propose_input(command, self.agent.inner.node.options.rpc_hold).await }.boxed()
    }

    /// [`Datacenter::write`] on a server that reads the result from its own catalog: waits until that has it. A
    /// follower, or a leader that has just been replaced, applies a command after its acknowledgement.
    pub fn write_and_apply(&self, command: Command) -> BoxFuture<'_, Result<AppliedCommand, ClusterError>> {
        Box::pin(async move {
            let applied = self.write(command).await?;
            let visible =
                tokio::time::timeout(self.agent.options().rpc_hold, self.catalog().wait_for_index(applied.index));
            visible.await.map(|()| applied).map_err(|_| ClusterError::OutcomeUnknown)
        })
    }

    /// Keeps other changes of traffic rules waiting, so that the caller can change a part of one. Only the leader can.
    pub async fn lock_traffic_rules(&self) -> Result<MutexGuard<'_, ()>, ClusterError> {
        let lock = self.agent.inner.node.traffic_rule_lock.lock();
        tokio::time::timeout(self.agent.options().rpc_hold, lock).await.map_err(|_| ClusterError::NoLeader)
    }

    fn server(&self) -> Result<&ServerRole, ClusterError> {
        self.agent.server().ok_or(ClusterError::NoLeader)
    }

    /// Forwards commands with the caller's token.
    fn forwarder(&self) -> LeaderForwarder {
        self.agent.inner.role.forwarder().on_behalf(self.authorizer.secret())
    }

    /// Has the catalog updated with a node's coordinate within seconds.
    pub fn update_coordinate(&self, entry: CoordinateEntry) -> BoxFuture<'_, Result<(), ClusterError>> {
        self.agent.inner.update_coordinate(entry, 0.0, self.authorizer.secret()).boxed()
    }

    /// Sends a user event to every agent of the datacenter.
    pub fn fire(&self, event: NewEvent) -> BoxFuture<'_, Result<UserEvent, EventError>> {
        Box::pin(async move { self.agent.inner.pools.events.fire(event, self.authorizer.secret()).await })
    }

    /// Takes a snapshot of the whole catalog as an archive. With `stale` any server's state will do.
    pub fn save_snapshot(&self, stale: bool) -> BoxFuture<'_, Result<SnapshotStream, SnapshotError>> {
        async move {
            match &self.agent.inner.role {
                AgentRole::Server(server) => snapshot_service::save(server, stale).await,
                AgentRole::Client(servers) => Ok(servers.fetch_snapshot(self.authorizer.secret(), stale).await?),
            }
        }
        .boxed()
    }

    /// Replaces the catalog by that of a snapshot, on every server or on none. Agents then register their services
    /// again. Once begun it runs to its end, even if the caller stops waiting.
    pub fn restore_snapshot(
        &self,
        file: File,
        options: RestoreOptions,
    ) -> BoxFuture<'_, Result<RestoreReport, SnapshotRestoreError>> {
        async move {
            // On a server the request is authorized already, and the restore replaces the tokens, perhaps the caller's,
            // too.
            let forwarder = if self.agent.is_server() { self.agent.inner.role.forwarder() } else { self.forwarder() };
            let stop = self.agent.inner.node.stop.clone();
            let (agent, token) = (self.agent.inner.clone(), self.authorizer.secret().into());
            let restoring = async move { snapshot_service::restore(&agent, &forwarder, token, file, options).await };
            match self.agent.inner.node.tasks.spawn_until(&stop, restoring).await {
                Ok(Some(restored)) => restored,
                Ok(None) => {
                    Err(SnapshotRestoreError::Propose(ClusterError::Stopped("the agent is stopping".to_owned())))
                }
                Err(error) => Err(SnapshotRestoreError::Propose(ClusterError::Stopped(error.to_string()))),
            }
        }
        .boxed()
    }

    /// Gives up the former cluster, whose client agents then change to this one.
    pub async fn start_over(&self) -> std::io::Result<()> {
        super::replacement::decide(&self.agent.inner.node).await
    }

    /// Removes a server from the Raft configuration that can no longer leave by itself. Only the leader can.
    pub fn remove_peer<'a>(&'a self, peer: PeerName<'a>) -> BoxFuture<'a, Result<(), PeerChangeError>> {
        async move {
            let consensus = &self.server()?.consensus;
            let peers = consensus.status().peers;
            let (found, description) = match peer {
                PeerName::Address(address) => {
                    (peers.iter().find(|it| it.address == address), format!("address {address:?}"))
                }
                PeerName::Id(id) => (peers.iter().find(|it| it.node_id.is_spelled(id)), format!("id {id:?}")),
            };
            let found = found.ok_or(PeerChangeError::UnknownPeer(description))?;
            Ok(consensus.remove_server(found.raft_id).await?)
        }
        .boxed()
    }

    /// Transfers leadership to the server with node id `to`, or to the one with the newest log. Only the leader can.
    pub fn transfer_leadership<'a>(&'a self, to: Option<&'a str>) -> BoxFuture<'a, Result<(), PeerChangeError>> {
        async move {
            let consensus = &self.server()?.consensus;
            let peers = consensus.status().peers;
            let may_lead =
                |peer: &&RaftPeer| peer.voter && !peer.leader && to.is_none_or(|id| peer.node_id.is_spelled(id));
            let candidates: Vec<u64> = peers.iter().filter(may_lead).map(|peer| peer.raft_id).collect();
            if candidates.is_empty() {
                return Err(to.map_or(PeerChangeError::NoOtherVoter, |id| PeerChangeError::UnknownVoter(id.to_owned())));
            }
            consensus.transfer_leadership_to(&candidates).await;
            if consensus.status().is_leader { Err(PeerChangeError::NotTakenOver) } else { Ok(()) }
        }
        .boxed()
    }

    /// Lets the voters that have new names vote, although no quorum has accepted them. Any server can.
    pub fn accept_renamed_servers(&self) -> BoxFuture<'_, Result<Vec<RenamedServer>, PeerChangeError>> {
        async move { Ok(self.server()?.consensus.accept_renamed().await?) }.boxed()
    }

    /// Creates a node for instances without an agent, if it is missing. Permission to write the instance is enough, as
    /// the node is merely its container.
    pub fn ensure_node<'a>(&'a self, name: &'a str, address: &'a str) -> BoxFuture<'a, Result<(), ClusterError>> {
        async move {
            if self.agent.inner.node.catalog.load().node_entry(name).is_found() {
                return Ok(());
            }
            let node = name.to_owned();
            let address = address.to_owned();
            let datacenter = self.name().to_owned();
            let registration = Registration { node: node.into(), address, datacenter, ..Registration::default() };
            let command = Command::Register(registration);
            self.agent
                .inner
                .role
                .forwarder()
                .propose_within(command, self.agent.inner.node.options.rpc_hold)
                .await
                .map(drop)
        }
        .boxed()
    }

    /// Renews the lease of an instance without an agent, and returns its lease check; `None` if there is none. Only the
    /// leader can.
    pub async fn renew_lease(&self, node: &str, service_id: &str) -> Result<Option<Arc<Check>>, ClusterError> {
        let renewed = self.server()?.renewals.renew_lease(node, service_id, &self.agent.inner.node.catalog).await;
        renewed.map_err(|_| ClusterError::NoLeader)
    }

    /// Restarts a session's TTL; `None` if there is no such session. Only the leader can.
    pub async fn renew_session(&self, id: &Uuid) -> Result<Option<Arc<Session>>, ClusterError> {
        self.server()?
            .renewals
            .renew_session(id, &self.agent.inner.node.catalog)
            .await
            .map_err(|_| ClusterError::NoLeader)
    }

    /// Commits the command that `derive` makes from the catalog by [`CatalogState::conditional`], with the caller's
    /// permissions, and returns its outcome. If something that it rests on has changed before it is applied, it is derived
    /// again from the newer catalog, for up to `rpc_hold`. Servers only: the catalog has to be complete.
    ///
    /// `derive` may also return an error, or `None` if there is nothing to write. Either counts only if the catalog was
    /// current, because no leader checks it.
    pub fn write_derived<'a, E: From<ClusterError> + Send + 'a>(
        &'a self,
        mut derive: impl FnMut(&CatalogState) -> Result<Option<Command>, E> + Send + 'a,
    ) -> BoxFuture<'a, Result<CommandOutcome, E>> {
        async move {
            let deadline = Instant::now() + self.agent.options().rpc_hold;
            let mut is_current = false;
            loop {
                let derived = derive(&self.catalog().state());
                let command = match derived {
                    Ok(Some(command)) => command,
                    Ok(None) if is_current => return Ok(Ok(Vec::new())),
                    Err(error) if is_current => return Err(error),
                    Ok(None) | Err(_) => {
                        self.agent.linearize().await?;
                        is_current = true;
                        continue;
                    }
                };
                let applied = self.write(command).await?;
                match applied.outcome {
                    Err(refusal) if refusal.is_stale() => {}
                    outcome => return Ok(outcome.map_err(first_reason)),
                }
                let newer = self.catalog().wait_for_index(applied.index);
                if timeout_at(deadline, newer).await.is_err() || Instant::now() >= deadline {
                    return Ok(Err(CommandRefusal::Conflict(
                        "too many concurrent changes of the same data".to_owned(),
                    )));
                }
                is_current = true;
            }
        }
        .boxed()
    }
}

/// The refusal of the operation that failed: callers do not know of the transaction around it.
fn first_reason(refusal: CommandRefusal) -> CommandRefusal {
    match refusal {
        CommandRefusal::Transaction(failed) => {
            let reason = failed.into_iter().next().map(|operation| operation.reason);
            CommandRefusal::Invalid(reason.unwrap_or_default())
        }
        refusal => refusal,
    }
}
