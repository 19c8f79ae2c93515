//! The parts that only a server has, or only a client agent.

use std::{net::SocketAddr, sync::Arc};

use super::{acl_agreement::AclAgreement, base::AgentBase, catalog_readiness};
use crate::{
    agent::{
        AgentRole, AgentStartError, ServerRole,
        coordinate_updates::CoordinateBatch,
        events::EventService,
        host_admission::ServerAdmission,
        identity,
        leader_forwarder::{ClientForwarder, LeaderForwarder, PendingWrites, ServerForwarder},
        rpc_handler::{ApiHandlerSlot, ServerRpcHandler},
        snapshot_service::SnapshotService,
    },
    rpc::{self, SubscriberRegistry},
    subscription::{SubscriptionCache, UpdateFeed},
};
use usher_gossip::Keyring;
use usher_platform::net::TcpListener;
use usher_raft::Consensus;

impl AgentRole {
    /// Starts Raft on a server, and the subscriptions of a client agent.
    pub(super) async fn start(base: &AgentBase) -> Result<(Self, LeaderForwarder), AgentStartError> {
        let hold = base.options.rpc_hold;
        if base.options.server {
            let server = ServerRole::start(base).await?;
            let forwarder = LeaderForwarder::of_server(server.forwarder.clone(), hold);
            return Ok((Self::Server(server), forwarder));
        }
        let cache = SubscriptionCache::new(
            &base.options.node_name,
            base.catalog.clone(),
            base.connections.clone(),
            Arc::new(base.servers.clone()),
            base.acl_resolver.clone(),
            &base.tasks,
            base.stop.clone(),
        );
        let client = Arc::new(ClientForwarder {
            servers: base.servers.clone(),
            cache,
            catalog: base.catalog.clone(),
            connections: base.connections.clone(),
            hold,
            pending_writes: PendingWrites::default(),
        });
        Ok((Self::Client(client.clone()), LeaderForwarder::of_client(client, hold)))
    }

    /// The service for user events.
    pub(super) fn event_service(&self, base: &AgentBase) -> Arc<EventService> {
        let servers = match self {
            Self::Server(_) => None,
            Self::Client(servers) => Some(servers.clone()),
        };
        let (catalog, acl_resolver) = (base.catalog.clone(), base.acl_resolver.clone());
        let (name, members) = (&base.options.node_name, base.members.clone());
        Arc::new(EventService::new(name, catalog, acl_resolver, self.consensus(), servers, members))
    }
}

impl ServerRole {
    async fn start(base: &AgentBase) -> Result<Self, AgentStartError> {
        let AgentBase { options, catalog, acl_resolver, tasks, stop, .. } = base;
        catalog.withhold();
        let consensus = Consensus::start(consensus_options(base), catalog.clone()).await?;
        let agreement = AclAgreement::new(options.acl.settings.enabled, &base.node_id, &consensus, &base.members);
        catalog_readiness::reveal_when_ready(catalog, &consensus, agreement, base.failure.clone(), tasks, stop);
        let forwarder = Arc::new(ServerForwarder {
            consensus: consensus.clone(),
            servers: base.servers.clone(),
            catalog: catalog.clone(),
            connections: base.connections.clone(),
            acl_resolver: acl_resolver.clone(),
            hold: options.rpc_hold,
        });
        let snapshots = SnapshotService::new(catalog.clone(), consensus.clone(), forwarder.clone(), tasks.clone());
        Ok(Self { consensus, forwarder, snapshots })
    }

    /// Serves the port for other agents. Returns the registry of subscribers.
    pub(super) fn serve_rpc(
        &self,
        base: &AgentBase,
        listener: TcpListener,
        keyring: &Arc<Keyring>,
        (events, coordinates, api): (&Arc<EventService>, &Arc<CoordinateBatch>, &Arc<ApiHandlerSlot>),
    ) -> SubscriberRegistry {
        let AgentBase { options, catalog, tasks, stop, .. } = base;
        let consensus = self.consensus.clone();
        let feed = UpdateFeed::start(catalog.clone(), move || consensus.leadership(), tasks, stop);
        let handler = ServerRpcHandler {
            own: identity::own_server(options, &base.node_id, self.consensus.raft_id()),
            datacenter: options.datacenter.clone(),
            consensus: self.consensus.clone(),
            catalog: catalog.clone(),
            feed,
            forwarder: self.forwarder.clone(),
            snapshots: self.snapshots.clone(),
            acl_resolver: base.acl_resolver.clone(),
            api: api.clone(),
            coordinates: coordinates.clone(),
            events: events.clone(),
            router: base.router.clone(),
            admission: ServerAdmission {
                datacenter: options.datacenter.clone(),
                is_secondary: !["", options.datacenter.as_str()].contains(&options.acl.primary_datacenter.as_str()),
                catalog: catalog.clone(),
                acl_resolver: base.acl_resolver.clone(),
                forwarder: self.forwarder.clone(),
                keyring: keyring.clone(),
                members: base.members.clone(),
                admitting: tokio::sync::Mutex::default(),
            },
        };
        let consensus = self.consensus.clone();
        rpc::serve(listener, base.transport.clone(), Arc::new(handler), consensus, tasks, stop.clone())
    }
}

fn consensus_options(base: &AgentBase) -> usher_raft::Options {
    let options = &base.options;
    usher_raft::Options {
        directory: options.data_dir.as_ref().map(|path| path.join("raft")),
        address: SocketAddr::new(options.advertise, options.server_port),
        node_id: base.node_id.clone(),
        node_name: options.node_name.clone(),
        // With agents to join `bootstrap` joins them first, as they may know a cluster. Development mode stays alone.
        bootstrap: options.bootstrap_expect == 1 && (options.data_dir.is_none() || options.has_no_join_targets()),
        multiplier: options.raft_multiplier,
        snapshot_threshold: options.snapshot_threshold,
        trailing_logs: options.trailing_logs,
        transport: base.transport.clone(),
    }
}
