//! A server's way to the leader: its own Raft node, or the leader that this node knows.

use std::{net::SocketAddr, sync::Arc, time::Duration};

use super::{
    CommandCaller,
    attempt::{AttemptError, COMMIT_TIME, RequestRoute, next_attempt, propose_at, retries},
};
use crate::{
    context::NodeContext,
    leader::node_takeover,
    rpc::{
        CallError,
        message::{RpcFailure, RpcRequest, RpcResponse},
    },
    server_member::check_servers_know,
};
use usher_catalog::{
    authz::{self, Authorizer, CommandRejection},
    command::{Command, CommandRefusal, Registration},
    proposal::{AppliedCommand, ProposeError},
};
use usher_raft::{Consensus, LeaderOnlyError};

/// Attempts to take over another agent's node, if it changes at the same time.
const MAX_TAKEOVERS: usize = 8;
/// Time limit for the leader's reply with its read index.
const READ_INDEX_TIME: Duration = Duration::from_secs(5);

/// A server: it commits commands on the leader, and makes reads linearizable.
pub(crate) struct ServerRole {
    pub(crate) node: Arc<NodeContext>,
    pub(crate) consensus: Consensus,
}

/// Reason a command is not committed for its caller.
enum Unauthorized {
    /// The refusal that the catalog itself would give.
    Refused(CommandRefusal),
    /// The caller lacks permission, or its permissions are not known.
    Failed(ProposeError),
}

impl RequestRoute for ServerRole {
    fn pick_server(&self) -> Option<SocketAddr> {
        self.consensus.leader().map(|(_, address)| address)
    }

    fn judge(&self, _: SocketAddr, error: CallError) -> AttemptError {
        error.into()
    }

    fn node(&self) -> &NodeContext {
        &self.node
    }
}

impl ServerRole {
    /// Commits and applies a command. Waits up to `hold` for a leader.
    pub(crate) async fn propose(
        &self,
        caller: &CommandCaller,
        command: Command,
        hold: Duration,
    ) -> Result<AppliedCommand, ProposeError> {
        let mut attempts = retries(hold);
        let authorizer = match self.authorize(caller, &command).await {
            Ok(authorizer) => authorizer,
            Err(Unauthorized::Refused(refusal)) => return Ok(refused(refusal)),
            Err(Unauthorized::Failed(error)) => return Err(error),
        };
        loop {
            match self.propose_once(caller, &command, attempts.time_left()).await {
                Ok(applied) => return Ok(readable(applied, authorizer.as_ref())),
                Err(AttemptError::Failed(error)) => return Err(error),
                Err(AttemptError::Again) => next_attempt(self, &mut attempts).await?,
            }
        }
    }

    /// Commits a forwarded command as the leader, or fails if this server does not lead.
    pub(crate) async fn propose_as_leader(
        &self,
        caller: &CommandCaller,
        command: Command,
    ) -> Result<AppliedCommand, RpcFailure> {
        let authorizer = match self.authorize(caller, &command).await {
            Ok(authorizer) => authorizer,
            Err(Unauthorized::Refused(refusal)) => return Ok(refused(refusal)),
            Err(Unauthorized::Failed(error)) => return Err(RpcFailure::Refused(error.to_string())),
        };
        match self.commit(command).await {
            Ok(applied) => Ok(readable(applied, authorizer.as_ref())),
            Err(LeaderOnlyError::NotLeader(_)) => Err(RpcFailure::NotLeader),
            Err(LeaderOnlyError::OutcomeUnknown) => Err(RpcFailure::OutcomeUnknown),
            Err(LeaderOnlyError::DiskFull(reason) | LeaderOnlyError::Stopped(reason)) => {
                Err(RpcFailure::Refused(reason))
            }
        }
    }

    /// Checks the permissions for a command. Returns those of a token, which filter the results.
    async fn authorize(&self, caller: &CommandCaller, command: &Command) -> Result<Option<Authorizer>, Unauthorized> {
        let no_leader = || Unauthorized::Failed(ProposeError::NoLeader);
        let (CommandCaller::Token(token), true) = (caller, self.node.acl_resolver.settings().enabled) else {
            return Ok(None);
        };
        if !self.node.catalog.is_ready() {
            let known = tokio::time::timeout(self.node.options.rpc_hold, self.node.catalog.wait_for_index(0));
            known.await.map_err(|_| no_leader())?;
        }
        let state = self.node.catalog.state();
        let authorizer = self.node.acl_resolver.resolve_token(&state, token, authz::EntryPoint::Rpc);
        let authorizer = authorizer.map_err(|_| no_leader())?;
        match authorizer.authorize_command(command, &state) {
            Ok(()) => Ok(Some(authorizer)),
            Err(CommandRejection::Denied(denied)) => Err(Unauthorized::Failed(denied.into())),
            Err(CommandRejection::Refused(refusal)) => Err(Unauthorized::Refused(refusal)),
        }
    }

    /// Commits a command here, or at the leader that this server knows.
    async fn propose_once(
        &self,
        caller: &CommandCaller,
        command: &Command,
        time_left: Duration,
    ) -> Result<AppliedCommand, AttemptError> {
        let leader = match self.commit(command.clone()).await {
            Ok(applied) => return Ok(applied),
            Err(LeaderOnlyError::NotLeader(leader)) => leader.ok_or(AttemptError::Again)?,
            Err(LeaderOnlyError::OutcomeUnknown) => return Err(AttemptError::Failed(ProposeError::OutcomeUnknown)),
            Err(LeaderOnlyError::DiskFull(reason)) => return Err(AttemptError::Failed(ProposeError::Refused(reason))),
            Err(LeaderOnlyError::Stopped(reason)) => return Err(AttemptError::Failed(ProposeError::Stopped(reason))),
        };
        let token = caller.secret(&self.node.catalog);
        let request = RpcRequest::Propose {
            command: Box::new(command.clone()),
            hold_ms: 0,
            forwarded: true,
            token,
            client: None,
        };
        propose_at(self, leader, &request, time_left).await
    }

    /// Commits a command if this server leads.
    async fn commit(&self, mut command: Command) -> Result<AppliedCommand, LeaderOnlyError> {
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
            match (result.unwrap_or(Err(LeaderOnlyError::OutcomeUnknown)), original) {
                // The node has changed since it was read: this agent has taken it over already, or the leader marked
                // it.
                (Ok(AppliedCommand { outcome: Err(CommandRefusal::Transaction(_)), .. }), Some(original)) => {
                    command = original;
                }
                (result, _) => return result,
            }
        }
        Ok(refused(CommandRefusal::Conflict("others keep changing this node".to_owned())))
    }

    /// Waits until a read of the local catalog is linearizable.
    pub(crate) async fn linearize(&self) -> Result<(), ProposeError> {
        let mut attempts = retries(self.node.options.rpc_hold);
        loop {
            match self.read_index().await {
                Ok(index) => return self.wait_until_applied(index).await,
                Err(AttemptError::Failed(error)) => return Err(error),
                Err(AttemptError::Again) => next_attempt(self, &mut attempts).await?,
            }
        }
    }

    async fn read_index(&self) -> Result<u64, AttemptError> {
        match self.consensus.read_index().await {
            Ok(index) => Ok(index),
            Err(LeaderOnlyError::Stopped(reason)) => Err(AttemptError::Failed(ProposeError::Stopped(reason))),
            Err(LeaderOnlyError::OutcomeUnknown | LeaderOnlyError::DiskFull(_) | LeaderOnlyError::NotLeader(None)) => {
                Err(AttemptError::Again)
            }
            Err(LeaderOnlyError::NotLeader(Some(leader))) => {
                match self.node.connections.call(leader, &RpcRequest::ReadIndex, READ_INDEX_TIME).await {
                    Ok(RpcResponse::Index(index)) => Ok(index),
                    // A read changes nothing, so it may always be retried.
                    _ => Err(AttemptError::Again),
                }
            }
        }
    }

    /// Waits until a log entry has been applied to the local catalog.
    pub(super) async fn wait_until_applied(&self, index: u64) -> Result<(), ProposeError> {
        tokio::time::timeout(self.node.options.rpc_hold, self.node.catalog.wait_for_index(index))
            .await
            .map_err(|_| ProposeError::NoLeader)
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
