//! Forwards writes and linearizable reads to the leader.
//!
//! ```text
//!   server that leads:    its own Raft node           ┐ server
//!   server that follows:  RPC to the leader it knows  ┘
//!   client agent:         RPC to a server, which does one of the above
//! ```
//!
//! A request that certainly had no effect is retried until the hold time ends: the leader is being elected, has moved,
//! or cannot be reached (`attempt`). A write that may have been committed is never retried, since a second time could
//! undo what others wrote in between: the caller gets an error that says so.

mod attempt;
mod client;
mod pending_writes;
mod server;

use std::{sync::Arc, time::Duration};

use futures_util::{FutureExt, future::BoxFuture};

pub(super) use self::{client::ClientForwarder, pending_writes::PendingWrites, server::ServerForwarder};
use crate::rpc::message::{ApiRequest, ApiResponse};
use usher_catalog::{
    Catalog,
    command::Command,
    proposal::{AppliedCommand, ProposeError},
};
use usher_local::Proposer;

/// Identity a command is committed with.
#[derive(Clone)]
pub(super) enum CommandCaller {
    Agent,
    Token(Arc<str>),
}

impl CommandCaller {
    /// The secret that proves the identity to servers.
    fn secret(&self, catalog: &Catalog) -> String {
        match self {
            Self::Agent => catalog.load().server_secret().reveal().to_owned(),
            Self::Token(token) => token.to_string(),
        }
    }
}

/// Forwards the commands of one caller. Clones share connections.
#[derive(Clone)]
pub(crate) struct LeaderForwarder {
    role: ForwarderRole,
    caller: CommandCaller,
    /// The program that the commands come from, for the servers' rate limits.
    client: Option<Arc<str>>,
    /// Longest wait for a leader.
    hold: Duration,
}

#[derive(Clone)]
enum ForwarderRole {
    Server(Arc<ServerForwarder>),
    Client(Arc<ClientForwarder>),
}

impl LeaderForwarder {
    /// Forwards the commands of a server itself.
    pub(super) fn of_server(server: Arc<ServerForwarder>, hold: Duration) -> Self {
        Self { role: ForwarderRole::Server(server), caller: CommandCaller::Agent, client: None, hold }
    }

    /// Forwards the commands of a client agent itself.
    pub(super) fn of_client(client: Arc<ClientForwarder>, hold: Duration) -> Self {
        Self { role: ForwarderRole::Client(client), caller: CommandCaller::Agent, client: None, hold }
    }

    /// The same forwarder with a caller's token: a server checks its permissions.
    pub(super) fn on_behalf(&self, token: &str) -> Self {
        Self { caller: CommandCaller::Token(token.into()), ..self.clone() }
    }

    /// The same forwarder for the requests of a program, which the servers' rate limits count.
    pub(super) fn for_client(self, client: Option<Arc<str>>) -> Self {
        Self { client, ..self }
    }

    /// Commits and applies a command. Waits up to `hold` for a leader.
    pub(super) async fn propose_within(
        &self,
        command: Command,
        hold: Duration,
    ) -> Result<AppliedCommand, ProposeError> {
        match &self.role {
            ForwarderRole::Server(server) => server.propose(&self.caller, command, hold).await,
            ForwarderRole::Client(client) => client.propose(&self.caller, self.client.as_deref(), command, hold).await,
        }
    }

    /// Forwards a request of the HTTP API to the leader (`leader_only`), else to any server.
    pub(super) async fn forward_api(
        &self,
        request: ApiRequest,
        leader_only: bool,
    ) -> Result<ApiResponse, ProposeError> {
        match &self.role {
            ForwarderRole::Server(server) => attempt::forward_api(&**server, request, leader_only).await,
            ForwarderRole::Client(client) => attempt::forward_api(&**client, request, leader_only).await,
        }
    }
}

impl Proposer for LeaderForwarder {
    fn propose(&self, command: Command) -> BoxFuture<'_, Result<AppliedCommand, ProposeError>> {
        self.propose_within(command, self.hold).boxed()
    }

    fn propose_with_token(&self, token: &str, command: Command) -> BoxFuture<'_, Result<AppliedCommand, ProposeError>> {
        let forwarder = self.on_behalf(token);
        async move { forwarder.propose_within(command, forwarder.hold).await }.boxed()
    }

    fn try_propose_with_token(
        &self,
        token: &str,
        command: Command,
    ) -> BoxFuture<'_, Result<AppliedCommand, ProposeError>> {
        let forwarder = self.on_behalf(token);
        async move { forwarder.propose_within(command, Duration::ZERO).await }.boxed()
    }

    fn refresh_own_node(&self, at_least: u64) -> BoxFuture<'_, Result<(), ProposeError>> {
        match &self.role {
            ForwarderRole::Server(server) => server.wait_until_applied(at_least).boxed(),
            ForwarderRole::Client(client) => client.refresh_own_node(at_least).boxed(),
        }
    }
}
