//! The parts that only a server has, or only a client agent.

use std::{net::SocketAddr, sync::Arc};

use usher_platform::datadir::data_dir_error;
use usher_raft::Consensus;
use usher_rpc::subscription::{LocalCacheOptions, SubscriptionCache};

use super::{acl_agreement::AclAgreement, catalog_readiness};
use crate::{
    agent::{AgentStartError, cluster_id, replacement},
    context::NodeContext,
    exposure::OpenCluster,
    role::{AgentRole, ClientRole, PendingWrites, ServerRole},
};

/// Starts Raft on a server, and the subscriptions of a client agent.
pub(super) async fn start(node: Arc<NodeContext>) -> Result<AgentRole, AgentStartError> {
    if !node.options.server {
        let options = LocalCacheOptions {
            own_node: &node.options.node_name,
            cluster_id: node.cluster_id.subscribe(),
            catalog: node.catalog.clone(),
            connections: node.connections.clone(),
            servers: Arc::new(node.servers.clone()),
            acl_resolver: node.acl_resolver.clone(),
        };
        let cache = SubscriptionCache::new(options, &node.tasks, &node.stop);
        return Ok(AgentRole::Client(Arc::new(ClientRole { node, cache, pending_writes: PendingWrites::default() })));
    }
    node.catalog.withhold();
    let consensus = Consensus::start(consensus_options(&node), node.catalog.clone()).await?;
    if consensus.is_pristine()
        && let Err(error) = start_empty(&node, &consensus).await
    {
        consensus.shutdown().await;
        return Err(error);
    }
    replacement::recall_decision(&node).await;
    let server = Arc::new(ServerRole::new(node, consensus));
    catalog_readiness::reveal_when_ready(&server, AclAgreement(server.clone()));
    Ok(AgentRole::Server(server))
}

/// The first steps of a server with a new Raft log.
async fn start_empty(node: &NodeContext, consensus: &Consensus) -> Result<(), AgentStartError> {
    let options = &node.options;
    if let Some(path) = &options.data_dir {
        let forgotten = cluster_id::forget(Some(path)).await.and(replacement::forget_decision(node).await);
        forgotten
            .map_err(|error| data_dir_error(path, format!("cannot remove the files of a former cluster: {error}")))?;
    }
    // With agents to join `bootstrap` joins them first, as they may know a cluster. Development mode stays alone.
    if options.bootstrap_expect == 1 && (options.data_dir.is_none() || options.lan.retry_join.is_empty()) {
        OpenCluster::check(&options.exposures)?;
        consensus.bootstrap_alone().await?;
    }
    Ok(())
}

fn consensus_options(node: &NodeContext) -> usher_raft::Options {
    let options = &node.options;
    usher_raft::Options {
        directory: options.data_dir.as_ref().map(|path| path.join("raft")),
        address: SocketAddr::new(options.advertise, options.server_port),
        node_id: node.node_id.clone(),
        node_name: options.node_name.clone(),
        tuning: options.raft,
        transport: node.transport.clone(),
        threads: options.raft_threads.clone(),
    }
}
