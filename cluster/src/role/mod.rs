//! The two roles of an agent, and how each routes writes and linearizable reads to the leader.
//!
//! ```text
//!   server that leads:    its own Raft node           ┐ server
//!   server that follows:  RPC to the leader it knows  ┘
//!   client agent:         RPC to a server, which does one of the above
//! ```
//!
//! A request that certainly had no effect is retried until the hold time ends: the leader is being elected, has moved,
//! or cannot be reached (`attempt`). A write that may have been committed is never retried, since a repeat could
//! overwrite a concurrent write: the caller gets an error that says so.

mod attempt;
mod client;
mod coordinate_batch;
mod server;

use std::{sync::Arc, time::Duration};

use futures_util::{FutureExt, future::BoxFuture};
use usher_catalog::{
    Catalog, SubscriptionSource,
    command::Command,
    proposal::{AppliedCommand, ClusterError},
};
use usher_local::Proposer;
use usher_raft::Consensus;
use usher_rpc::{
    message::{ApiRequest, ApiResponse},
    subscription::SubscriptionCache,
};

pub(crate) use self::client::{ClientRole, PendingWrites};
pub use self::server::ServerRole;
use crate::context::NodeContext;

/// The server that handles a forwarded request.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Destination {
    Any,
    Leader,
}

/// Role of an agent in its cluster, with the parts that only this role has.
#[derive(Clone)]
pub enum AgentRole {
    Server(Arc<ServerRole>),
    Client(Arc<ClientRole>),
}

impl AgentRole {
    pub(crate) fn node(&self) -> &Arc<NodeContext> {
        match self {
            Self::Server(server) => &server.node,
            Self::Client(client) => &client.node,
        }
    }

    pub(crate) fn server(&self) -> Option<&ServerRole> {
        match self {
            Self::Server(server) => Some(server),
            Self::Client(_) => None,
        }
    }

    /// The Raft node of a server.
    pub(crate) fn consensus(&self) -> Option<&Consensus> {
        self.server().map(|server| &server.consensus)
    }

    pub(crate) fn client(&self) -> Option<&Arc<ClientRole>> {
        match self {
            Self::Server(_) => None,
            Self::Client(client) => Some(client),
        }
    }

    /// Fetches what the catalog of a client agent lacks.
    pub fn subscription_source(&self) -> Option<Arc<dyn SubscriptionSource>> {
        self.client().map(|client| client.cache.clone() as _)
    }

    /// The subscriptions of a client agent.
    pub fn subscription_cache(&self) -> Option<&Arc<SubscriptionCache>> {
        self.client().map(|client| &client.cache)
    }

    /// Waits until a read of the local catalog is linearizable, which only a server's is.
    pub(crate) async fn linearize(&self) -> Result<(), ClusterError> {
        match self {
            Self::Server(server) => server.linearize().await,
            Self::Client(_) => Err(ClusterError::NoLeader),
        }
    }

    /// Forwards the commands of the agent itself.
    pub(crate) fn forwarder(&self) -> LeaderForwarder {
        LeaderForwarder { role: self.clone(), caller: CommandCaller::Agent, client: None }
    }

    /// Forwards the commands that change this agent's node. Only servers have the secret with which they write in their own
    /// right; a client agent uses its agent token.
    pub(crate) fn node_forwarder(&self) -> LeaderForwarder {
        match self {
            Self::Server(_) => self.forwarder(),
            Self::Client(_) => {
                self.forwarder().on_behalf(self.node().acl_resolver.agent_tokens().agent_token().reveal())
            }
        }
    }

    /// Forwards a request of the HTTP API to a server. Waits up to `rpc_hold` for one, or for a leader.
    pub fn forward(&self, request: ApiRequest, to: Destination) -> BoxFuture<'_, Result<ApiResponse, ClusterError>> {
        let leader_only = to == Destination::Leader;
        match self {
            Self::Server(server) => attempt::forward_api(&**server, request, leader_only).boxed(),
            Self::Client(client) => attempt::forward_api(&**client, request, leader_only).boxed(),
        }
    }

    /// The reason why this client agent reaches no server; `None` if it does, and on a server.
    pub fn server_outage(&self) -> Option<String> {
        let Self::Client(client) = self else { return None };
        self.node().catalog.freshness().is_cut_off().then(|| client.describe_outage())
    }

    /// The error of this agent's last call to a server, with the server's address, if that call got no response.
    pub fn last_call_error(&self) -> Option<String> {
        self.node().connections.outage().map(|outage| outage.error)
    }

    /// Forwards a request of the HTTP API to another datacenter. A client agent does so through its servers.
    pub fn forward_to_datacenter<'a>(
        &'a self,
        datacenter: &'a str,
        request: ApiRequest,
    ) -> BoxFuture<'a, Result<ApiResponse, ClusterError>> {
        async move {
            match self {
                Self::Server(_) => self.node().router.forward(datacenter, request).await,
                Self::Client(_) => self.forward(request, Destination::Any).await,
            }
        }
        .boxed()
    }

    /// Has a server respond to a signed DNS update (RFC 2136). `None` on a server, and if the servers' version does not
    /// do that.
    pub fn forward_dns_update(&self, message: Vec<u8>) -> BoxFuture<'_, Result<Option<Vec<u8>>, ClusterError>> {
        Box::pin(async move {
            match self {
                Self::Server(_) => Ok(None),
                Self::Client(client) => client.forward_dns_update(message).await,
            }
        })
    }

    /// The same for a signed query, which came over a stream or over UDP.
    pub fn forward_dns_query(
        &self,
        message: Vec<u8>,
        is_stream: bool,
    ) -> BoxFuture<'_, Result<Option<Vec<u8>>, ClusterError>> {
        Box::pin(async move {
            match self {
                Self::Server(_) => Ok(None),
                Self::Client(client) => client.forward_dns_query(message, is_stream).await,
            }
        })
    }
}

/// Identity a command is committed with.
#[derive(Clone)]
pub(crate) enum CommandCaller {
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
    role: AgentRole,
    caller: CommandCaller,
    /// The API client that the commands come from, for the servers' rate limits.
    client: Option<Arc<str>>,
}

impl LeaderForwarder {
    /// The same forwarder with a caller's token: a server checks its permissions.
    pub(crate) fn on_behalf(&self, token: &str) -> Self {
        Self { caller: CommandCaller::Token(token.into()), ..self.clone() }
    }

    /// The same forwarder for the requests of an API client, which count towards the servers' rate limits.
    pub(crate) fn for_client(self, client: Option<Arc<str>>) -> Self {
        Self { client, ..self }
    }

    /// Commits and applies a command. Waits up to `hold` for a leader.
    pub(crate) async fn propose_within(
        &self,
        command: Command,
        hold: Duration,
    ) -> Result<AppliedCommand, ClusterError> {
        match &self.role {
            AgentRole::Server(server) => server.propose(&self.caller, command, hold).await,
            AgentRole::Client(client) => client.propose(&self.caller, self.client.as_deref(), command, hold).await,
        }
    }

    /// The same for a command of an API client, which must be within the limits. A client agent leaves that to its server.
    pub(crate) async fn propose_input(&self, command: Command, hold: Duration) -> Result<AppliedCommand, ClusterError> {
        match &self.role {
            AgentRole::Server(server) => server.propose_input(&self.caller, command, hold).await,
            // Boxed, because it would enlarge the future of each write on a server.
            AgentRole::Client(client) => {
                Box::pin(client.propose(&self.caller, self.client.as_deref(), command, hold)).await
            }
        }
    }
}

impl Proposer for LeaderForwarder {
    fn propose(&self, command: Command) -> BoxFuture<'_, Result<AppliedCommand, ClusterError>> {
        self.propose_within(command, self.role.node().options.rpc_hold).boxed()
    }

    fn propose_with_token(&self, token: &str, command: Command) -> BoxFuture<'_, Result<AppliedCommand, ClusterError>> {
        let forwarder = self.on_behalf(token);
        async move { forwarder.propose(command).await }.boxed()
    }

    fn try_propose_with_token(
        &self,
        token: &str,
        command: Command,
    ) -> BoxFuture<'_, Result<AppliedCommand, ClusterError>> {
        let forwarder = self.on_behalf(token);
        async move { forwarder.propose_within(command, Duration::ZERO).await }.boxed()
    }

    fn refresh_own_node(&self, at_least: u64) -> BoxFuture<'_, Result<(), ClusterError>> {
        match &self.role {
            AgentRole::Server(server) => server.wait_until_applied(at_least).boxed(),
            AgentRole::Client(client) => client.refresh_own_node(at_least).boxed(),
        }
    }

    fn refresh_service<'a>(&'a self, name: &'a str, at_least: u64) -> BoxFuture<'a, Result<(), ClusterError>> {
        match &self.role {
            AgentRole::Server(_) => self.refresh_own_node(at_least),
            AgentRole::Client(client) => client.cache.refresh_service(name, at_least).boxed(),
        }
    }
}
