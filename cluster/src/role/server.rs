//! The state that only a server has, and its routing of requests: to its own Raft node if it leads, else to the leader.

use std::{net::SocketAddr, sync::Arc, time::Duration};

use futures_util::{FutureExt as _, future::BoxFuture};
use tokio::sync::Semaphore;
use usher_archive::{Archive, BackupDirectory};
use usher_catalog::{
    SubscriptionKey, SubscriptionSnapshot,
    authz::{self, Authorizer, CommandRejection},
    command::{Command, CommandRefusal, Registration},
    prepared_query::QueryChange,
    proposal::{AppliedCommand, ClusterError},
    restore::RestoreStep,
};
use usher_gossip::membership::Member;
use usher_raft::{Consensus, LeaderProof};
use usher_rpc::{
    SubscriberRegistry,
    message::{RpcRequest, RpcResponse},
    query_reports::QueryReportTable,
};

use super::{
    CommandCaller,
    attempt::{COMMIT_TIME, NO_SERVER, RepetitionSafety, RequestAttempts, RequestRoute, call, propose_at},
    coordinate_batch::CoordinateBatch,
};
use crate::{
    context::NodeContext,
    history::History,
    leader::{AclReplicationReport, ClusterHealth, HealthReport, RenewalService, node_takeover},
    server_member::{ServerMember, check_servers_know},
};

/// Attempts to take over another agent's node, if it changes at the same time.
const MAX_TAKEOVERS: usize = 8;
/// Time limit for the leader's reply with its read index.
const READ_INDEX_TIME: Duration = Duration::from_secs(5);
/// Snapshots a server writes at the same time; more are refused.
const MAX_SNAPSHOTS: usize = 4;
/// Reports that a server passes on at a time. Further ones stay with this server.
const MAX_RELAYS: usize = 256;

/// A server: it commits commands on the leader, and makes reads linearizable.
pub struct ServerRole {
    pub(crate) node: Arc<NodeContext>,
    pub(crate) consensus: Consensus,
    pub(crate) health_report: HealthReport,
    pub(crate) renewals: RenewalService,
    pub(crate) acl_replication: AclReplicationReport,
    pub(crate) coordinates: CoordinateBatch,
    pub(crate) subscribers: SubscriberRegistry,
    history: Option<History>,
    pub(crate) query_reports: Option<QueryReportTable>,
    pub(crate) report_relays: Arc<Semaphore>,
    pub(crate) snapshot_permits: Arc<Semaphore>,
    /// `None` without a data directory.
    pub(crate) backups: Option<Arc<tokio::sync::Mutex<BackupDirectory>>>,
}

impl RequestRoute for ServerRole {
    fn pick_server(&self) -> Option<SocketAddr> {
        self.consensus.leader().map(|(_, address)| address)
    }

    fn wait_until_replaced(&self, server: SocketAddr) -> BoxFuture<'_, ()> {
        self.consensus.wait_for_other_leader(Some(server)).map(drop).boxed()
    }

    fn node(&self) -> &NodeContext {
        &self.node
    }
}

impl ServerRole {
    pub(crate) fn new(node: Arc<NodeContext>, consensus: Consensus) -> Self {
        Self {
            health_report: HealthReport::default(),
            renewals: RenewalService::default(),
            acl_replication: AclReplicationReport::default(),
            coordinates: CoordinateBatch::default(),
            subscribers: SubscriberRegistry::default(),
            history: node.options.history.then(History::new),
            query_reports: node.options.history.then(QueryReportTable::default),
            report_relays: Arc::new(Semaphore::new(MAX_RELAYS)),
            snapshot_permits: Arc::new(Semaphore::new(MAX_SNAPSHOTS)),
            backups: node.options.data_dir.as_deref().map(|path| Arc::new(BackupDirectory::in_data_dir(path).into())),
            node,
            consensus,
        }
    }

    /// This server's present state.
    pub(crate) fn archive(&self) -> Archive {
        let status = self.consensus.status();
        Archive::new(&self.node.catalog.state(), status.peers, status.term, usher_platform::clock::now())
    }

    /// Health of the servers; `None` except on the leader.
    pub fn cluster_health(&self) -> Option<ClusterHealth> {
        self.health_report.get()
    }

    /// Changes of services in the last hour, if they are recorded.
    pub fn history(&self) -> Option<&History> {
        self.history.as_ref()
    }

    /// The DNS queries that nodes have reported, if they are recorded.
    pub fn query_reports(&self) -> Option<&QueryReportTable> {
        self.query_reports.as_ref()
    }

    /// Client agents that subscribe to a service at this server, and whether they have its newest state.
    pub fn subscribers(&self, service: &str, members: &[Member]) -> Vec<(String, bool)> {
        let key = SubscriptionKey::service(service);
        let SubscriptionSnapshot::Service { index, checks_index, .. } =
            self.node.catalog.load().subscription_snapshot(&key)
        else {
            return Vec::new();
        };

        let member_of = |caller| {
            let clients = members.iter().filter(|member| ServerMember::of(member).is_none());
            clients.into_iter().find(|member| usher_rpc::caller_id(member.id()) == caller)
        };
        let subscribers = self.subscribers.list(&key, index.max(checks_index));
        subscribers
            .into_iter()
            .filter_map(|(caller, is_current)| Some((member_of(caller)?.name.clone(), is_current)))
            .collect()
    }

    /// Commits and applies a command. Waits up to `hold` for a leader.
    pub(crate) async fn propose(
        &self,
        caller: &CommandCaller,
        command: Command,
        hold: Duration,
    ) -> Result<AppliedCommand, ClusterError> {
        let mut attempts = RequestAttempts::within(hold, RepetitionSafety::of(&command));
        let authorizer = match self.authorize(caller, &command).await? {
            Ok(authorizer) => authorizer,
            Err(refusal) => return Ok(refused(refusal)),
        };
        let command = Arc::new(command);
        loop {
            match self.propose_once(caller, &command, attempts.time_left()).await {
                Ok(applied) => return Ok(readable(applied, authorizer.as_ref())),
                Err(error) => attempts.after(error, self).await?,
            }
        }
    }

    /// [`Self::propose`] for a command of an API client, which must be within the limits.
    pub(crate) async fn propose_input(
        &self,
        caller: &CommandCaller,
        command: Command,
        hold: Duration,
    ) -> Result<AppliedCommand, ClusterError> {
        let checked = self.node.catalog.load().check_limits(&command);
        let Err(exceeded) = checked else { return self.propose(caller, command, hold).await };
        // Check permissions first, because the limit error reveals sizes in the catalog.
        Ok(refused(self.authorize(caller, &command).await?.err().unwrap_or(exceeded)))
    }

    /// Commits a forwarded command as the leader, or fails if this server does not lead.
    pub(crate) async fn propose_as_leader(
        &self,
        caller: &CommandCaller,
        command: Command,
    ) -> Result<AppliedCommand, ClusterError> {
        match self.authorize(caller, &command).await? {
            Ok(authorizer) => Ok(readable(self.commit(Arc::new(command)).await?, authorizer.as_ref())),
            Err(refusal) => Ok(refused(refusal)),
        }
    }

    /// Checks the permissions for a command. Returns those of a token, which filter the results, or the refusal that the
    /// catalog itself would give.
    async fn authorize(
        &self,
        caller: &CommandCaller,
        command: &Command,
    ) -> Result<Result<Option<Authorizer>, CommandRefusal>, ClusterError> {
        let NodeContext { catalog, acl_resolver, .. } = &*self.node;
        let is_enabled = acl_resolver.settings().enabled;
        let needs_catalog = match is_enabled {
            true => matches!(caller, CommandCaller::Token(_)),
            // Such a server may be elected before it knows whether the others have access control. Its catalog is ready
            // once it knows that they have none.
            false => *self.consensus.watch_access_control().borrow(),
        };
        if needs_catalog && !catalog.is_ready() {
            self.wait_until_applied(0).await?;
        }
        let (CommandCaller::Token(token), true) = (caller, is_enabled) else {
            return Ok(Ok(None));
        };
        let state = catalog.state();
        let authorizer = acl_resolver.resolve_token(&state, token, authz::EntryPoint::Rpc);
        let authorizer = authorizer.map_err(|_| ClusterError::NoLeader)?;
        match authorizer.authorize_command(command, &state) {
            Ok(()) => Ok(Ok(Some(authorizer))),
            Err(CommandRejection::Denied(denied)) => Err(denied.into()),
            Err(CommandRejection::Refused(refusal)) => Ok(Err(refusal)),
        }
    }

    /// Commits a command here, or at the leader that this server knows.
    async fn propose_once(
        &self,
        caller: &CommandCaller,
        command: &Arc<Command>,
        time_left: Duration,
    ) -> Result<AppliedCommand, ClusterError> {
        let leader = match self.commit(command.clone()).await {
            Err(ClusterError::NotLeader(Some(leader))) => leader,
            result => return result,
        };
        let token = caller.secret(&self.node.catalog);
        let request = RpcRequest::Propose {
            command: Box::new(Command::clone(command)),
            hold_ms: 0,
            forwarded: true,
            token,
            client: None,
            cluster_id: None,
        };
        Box::pin(propose_at(self, leader, &request, time_left)).await
    }

    /// Commits a command if this server leads.
    async fn commit(&self, mut command: Arc<Command>) -> Result<AppliedCommand, ClusterError> {
        if matches!(*command, Command::Restore(RestoreStep::Finish { .. }) | Command::Query(_)) {
            use_current_rules(Arc::make_mut(&mut command));
        }
        if let Err(refusal) = check_servers_know(&command, || self.node.servers.all()) {
            return Ok(refused(refusal));
        }
        let leads = || self.consensus.status().is_leader;
        let may_take_over = |registration: &Registration| {
            self.node.acl_resolver.settings().enabled
                && self.node.servers.has_member(&registration.node, &registration.node_id)
        };
        for _ in 0..MAX_TAKEOVERS {
            let original =
                node_takeover::await_name_takeover(&self.node.catalog, &mut command, leads, may_take_over).await;
            let result = tokio::time::timeout(COMMIT_TIME, self.consensus.try_propose(command)).await;
            match (result.unwrap_or(Err(ClusterError::OutcomeUnknown)), original) {
                // The node has changed since it was read: this agent has taken it over already, or the leader marked
                // it.
                (Ok(AppliedCommand { outcome: Err(CommandRefusal::Transaction(_)), .. }), Some(original)) => {
                    command = original;
                }
                (result, _) => return result,
            }
        }
        Ok(refused(CommandRefusal::Conflict("too many concurrent changes of this node".to_owned())))
    }

    /// Waits until a read of the local catalog is linearizable.
    pub(crate) async fn linearize(&self) -> Result<(), ClusterError> {
        self.wait_until_applied(self.read_index(LeaderProof::Quorum).await?).await
    }

    /// The same, except that a follower gives up, and returns `false`, once it is `max_lag` behind the leader.
    pub async fn catch_up(&self, proof: LeaderProof, max_lag: Duration) -> Result<bool, ClusterError> {
        let index = self.read_index(proof).await?;
        let catalog = &self.node.catalog;
        if catalog.is_ready() && catalog.load().applied_index() >= index {
            return Ok(true);
        }
        // Boxed, like all waits on this path: a read on the leader has none.
        Box::pin(self.wait_unless_lagging(index, max_lag)).await
    }

    async fn wait_unless_lagging(&self, index: u64, max_lag: Duration) -> Result<bool, ClusterError> {
        let leadership = self.consensus.leadership();
        if leadership.is_leader {
            return self.wait_until_applied(index).await.map(|()| true);
        }
        let time_left = max_lag.saturating_sub(leadership.last_contact.unwrap_or_default());
        Ok(tokio::time::timeout(time_left, self.node.catalog.wait_for_index(index)).await.is_ok())
    }

    /// An index that covers all acknowledged writes. Waits up to `rpc_hold` for a leader.
    async fn read_index(&self, proof: LeaderProof) -> Result<u64, ClusterError> {
        let mut attempts = RequestAttempts::within(self.node.options.rpc_hold, RepetitionSafety::Harmless);
        loop {
            let result = match self.consensus.read_index(proof).await {
                Err(ClusterError::NotLeader(Some(leader))) => Box::pin(self.request_read_index(leader, proof)).await,
                result => result,
            };
            match result {
                Ok(index) => return Ok(index),
                Err(error) => Box::pin(attempts.after(error, self)).await?,
            }
        }
    }

    async fn request_read_index(&self, leader: SocketAddr, proof: LeaderProof) -> Result<u64, ClusterError> {
        let mut response = Err(ClusterError::UnknownRequest);
        if proof == LeaderProof::Lease {
            response = call(self, leader, &RpcRequest::LeasedReadIndex, READ_INDEX_TIME).await;
        }
        if matches!(response, Err(ClusterError::UnknownRequest)) {
            response = call(self, leader, &RpcRequest::ReadIndex, READ_INDEX_TIME).await;
        }
        match response {
            Ok(RpcResponse::Index(index)) => Ok(index),
            _ => Err(NO_SERVER),
        }
    }

    /// Waits until a log entry has been applied to the local catalog.
    pub(crate) async fn wait_until_applied(&self, index: u64) -> Result<(), ClusterError> {
        tokio::time::timeout(self.node.options.rpc_hold, self.node.catalog.wait_for_index(index))
            .await
            .map_err(|_| ClusterError::NoLeader)
    }
}

/// A command that the catalog refuses, as it would be without an entry in the log.
fn refused(refusal: CommandRefusal) -> AppliedCommand {
    AppliedCommand { index: 0, outcome: Err(refusal) }
}

/// Removes the results that the caller may not read.
fn readable(mut applied: AppliedCommand, authorizer: Option<&Authorizer>) -> AppliedCommand {
    if let (Some(authorizer), Ok(results)) = (authorizer, &mut applied.outcome) {
        results.retain(|result| authorizer.may_read_result(result));
    }
    applied
}

/// Marks a command for the rules that apply now. Stored commands without these marks keep their former outcome.
fn use_current_rules(command: &mut Command) {
    match command {
        Command::Restore(RestoreStep::Finish { keeps_members, .. }) => *keeps_members = true,
        Command::Query(QueryChange::Create(query) | QueryChange::Update(query)) => {
            query.template.has_go_rules = !query.template.regexp.is_empty();
        }
        _ => {}
    }
}
