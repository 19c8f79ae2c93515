//! The parts of an agent that all others build on.

use std::sync::Arc;

use tokio::sync::watch;
use tokio_util::sync::CancellationToken;

use crate::{
    agent::{Options, identity},
    datacenter::{KnownServers, Router},
    rpc::{ServerConnections, admission::AgentIdentity},
};
use usher_catalog::{Catalog, authz::AclResolver};
use usher_gossip::membership::MemberList;
use usher_local::node::OwnNode;
use usher_net::transport::AgentTransport;
use usher_platform::tasks::Tasks;

/// The parts that exist before an agent has its role.
pub(super) struct AgentBase {
    pub(super) options: Options,
    pub(super) node_id: String,
    pub(super) catalog: Arc<Catalog>,
    pub(super) acl_resolver: Arc<AclResolver>,
    pub(super) transport: AgentTransport,
    pub(super) connections: ServerConnections,
    /// Members of the datacenter's gossip pool; empty until gossip has started.
    pub(super) members: watch::Receiver<Arc<MemberList>>,
    pub(super) servers: KnownServers,
    pub(super) router: Router,
    /// The first fatal error outside of Raft.
    pub(super) failure: watch::Sender<Option<String>>,
    pub(super) tasks: Tasks,
    pub(super) stop: CancellationToken,
}

impl AgentBase {
    pub(super) fn new(
        options: Options,
        node_id: String,
        acl_resolver: Arc<AclResolver>,
        members: watch::Receiver<Arc<MemberList>>,
    ) -> Self {
        let catalog = Arc::new(Catalog::default());
        let (datacenter, tasks, stop) = (&options.datacenter, Tasks::default(), CancellationToken::new());
        let transport = AgentTransport::new(options.tls.clone(), datacenter);
        let connections = ServerConnections::for_node(&node_id, transport.clone());
        let servers = KnownServers::new(members.clone(), datacenter);
        let router = if options.server {
            Router::of_server(datacenter, transport.clone(), &acl_resolver, &tasks, &stop)
        } else {
            Router::of_client(datacenter, members.clone(), connections.clone(), &acl_resolver, &tasks, &stop)
        };
        catalog.set_remote_datacenters(Arc::new(router.clone()));
        Self {
            options,
            node_id,
            catalog,
            acl_resolver,
            transport,
            connections,
            members,
            servers,
            router,
            failure: watch::Sender::new(None),
            tasks,
            stop,
        }
    }

    /// Gives the agent's node with its current token.
    pub(super) fn identity(&self) -> impl Fn() -> AgentIdentity + Send + Sync + use<> {
        let (node, resolver) = (self.options.node_name.clone(), self.acl_resolver.clone());
        move || AgentIdentity { node: node.clone(), token: resolver.agent_tokens().agent_token().clone() }
    }

    /// The agent's node in the catalog.
    pub(super) fn own_node(&self) -> OwnNode {
        identity::own_node(&self.options, &self.node_id)
    }
}
