//! The handles that all parts of a node share.

use std::sync::{Arc, atomic::AtomicU64};

use parking_lot::Mutex;
use tokio::sync::watch;
use tokio_util::sync::CancellationToken;
use usher_catalog::{Catalog, authz::AclResolver, proposal::ClusterError};
use usher_gossip::membership::MemberList;
use usher_model::NodeId;
use usher_net::transport::{AgentTransport, key_proof::ProofKeys};
use usher_platform::{conditions::ConditionRegistry, tasks::TaskSet};
use usher_rpc::{ServerConnections, admission::AgentIdentity};

use crate::{
    datacenter::{KnownServers, Router},
    exposure::OpenCluster,
    options::Options,
};

/// Everything that a node has before it has its role.
pub(crate) struct NodeContext {
    pub(crate) options: Options,
    pub(crate) node_id: NodeId,
    /// Complete on a server. On a client agent it has the subscribed parts.
    pub(crate) catalog: Arc<Catalog>,
    pub(crate) acl_resolver: Arc<AclResolver>,
    pub(crate) transport: AgentTransport,
    pub(crate) connections: ServerConnections,
    /// Number of calls that this server has received, without those that only servers make.
    pub(crate) received_calls: AtomicU64,
    /// ID of the node's cluster, once it is known.
    pub(crate) cluster_id: watch::Sender<Option<String>>,
    /// Whether an operator has given up the former cluster at this server.
    pub(crate) starts_over: watch::Sender<bool>,
    /// Members of the node's cluster; empty until gossip has started.
    pub(crate) members: watch::Receiver<Arc<MemberList>>,
    pub(crate) servers: KnownServers,
    pub(crate) router: Router,
    pub(crate) conditions: ConditionRegistry,
    /// The first fatal error outside of Raft.
    pub(crate) failure: watch::Sender<Option<String>>,
    /// Why this agent cannot get or use the secrets that it needs; empty if it can.
    pub(crate) secrets_problem: Arc<Mutex<String>>,
    /// Signals that the files in `secure/` have changed.
    pub(crate) secrets_changed: watch::Sender<()>,
    /// Held on the leader from the reading of a traffic rule to its replacement, because the log has only whole rules.
    pub(crate) traffic_rule_lock: tokio::sync::Mutex<()>,
    pub(crate) tasks: TaskSet,
    pub(crate) stop: CancellationToken,
}

impl NodeContext {
    pub(crate) fn new(
        options: Options,
        node_id: NodeId,
        acl_resolver: Arc<AclResolver>,
        members: watch::Receiver<Arc<MemberList>>,
        keys: ProofKeys,
    ) -> Arc<Self> {
        let datacenter = &options.datacenter;
        let tasks = TaskSet::default();
        let stop = CancellationToken::new();
        let transport = AgentTransport::new(options.tls.clone(), datacenter).with_keys(keys);
        let servers = KnownServers::new(members.clone(), datacenter);
        // A server calls particular servers, such as its leader.
        let alternatives = (!options.server).then(|| servers.clone());
        let connections = ServerConnections::for_node(&node_id, transport.clone())
            .with_failover(move |silent| alternatives.as_ref()?.any_other(silent));
        let catalog = Arc::new(if options.server { Catalog::default() } else { Catalog::partial() });
        let router = if options.server {
            Router::of_server(datacenter, catalog.clone(), transport.clone(), &acl_resolver, &tasks, &stop)
        } else {
            Router::of_client(datacenter, members.clone(), connections.clone(), &acl_resolver, &tasks, &stop)
        };
        let failure = watch::Sender::new(None);
        Arc::new(Self {
            options,
            node_id,
            catalog,
            acl_resolver,
            transport,
            connections,
            received_calls: AtomicU64::default(),
            cluster_id: watch::Sender::default(),
            starts_over: watch::Sender::default(),
            members,
            servers,
            router,
            conditions: ConditionRegistry::default(),
            failure,
            secrets_problem: Arc::default(),
            traffic_rule_lock: tokio::sync::Mutex::default(),
            secrets_changed: watch::Sender::default(),
            tasks,
            stop,
        })
    }

    /// Runs a task until the node stops.
    pub(crate) fn spawn(&self, task: impl Future<Output: Send + 'static> + Send + 'static) {
        self.tasks.spawn_until(&self.stop, task);
    }

    /// Ends the agent for this reason, unless there is an earlier one.
    pub(crate) fn fail(&self, reason: String) {
        self.failure.send_if_modified(|first| first.is_none() && first.replace(reason).is_none());
    }

    /// Ends the agent if the cluster that it is about to create would be open.
    pub(crate) fn refuse_open_cluster(&self) -> Result<(), ClusterError> {
        OpenCluster::check(&self.options.exposures).map_err(|refusal| {
            self.fail(refusal.to_string());
            ClusterError::refused("it does not create an open cluster: see its log")
        })
    }

    /// Whether only a token, and not gossip, can give a node another id or address.
    pub(crate) fn has_closed_catalog(&self) -> bool {
        self.acl_resolver.settings().enabled && !self.catalog.load().server_secret().is_empty()
    }

    /// The agent's node with its current token.
    pub(crate) fn identity(&self) -> AgentIdentity {
        let token = self.acl_resolver.agent_tokens().agent_token().clone();
        AgentIdentity { node: self.options.node_name.clone(), token, can_return: true }
    }
}
