//! The leader's data for the DNS of a follower that catches up. The follower subscribes to the queried parts of the leader's
//! catalog, as a client agent does, so its answers keep its own settings and the permissions of its clients.

use std::{net::SocketAddr, sync::Arc};

use futures_util::{
    StreamExt as _,
    stream::{self, BoxStream},
};
use tokio_util::sync::DropGuard;
use usher_catalog::{
    Catalog, Freshness, RemoteCatalog,
    knowledge::{CatalogStaleness, HostKnowledge, LeaderData},
};
use usher_model::STALL_TIME;
use usher_raft::Consensus;
use usher_rpc::subscription::{LocalCacheOptions, SubscriptionCache, server_selector::ServerSelector};

use crate::context::NodeContext;

/// A partial copy of the leader's catalog. Its subscriptions end when it is dropped.
pub(super) struct LeaderCopy {
    catalog: Arc<Catalog>,
    cache: Arc<SubscriptionCache>,
    _subscriptions: DropGuard,
}

impl LeaderCopy {
    pub(super) fn start(node: &NodeContext, consensus: Consensus) -> Self {
        tracing::info!(target: "agent.server", "This server lags behind the leader: its DNS uses the leader's data");
        let catalog = Arc::new(Catalog::partial());
        let options = LocalCacheOptions {
            own_node: &node.options.node_name,
            cluster_id: node.cluster_id.subscribe(),
            catalog: catalog.clone(),
            connections: node.connections.clone(),
            servers: Arc::new(LeaderSelector(consensus)),
            acl_resolver: node.acl_resolver.clone(),
        };
        let stop = node.stop.child_token();
        Self { catalog, cache: SubscriptionCache::new(options, &node.tasks, &stop), _subscriptions: stop.drop_guard() }
    }

    /// Whether it is newer than the server's own catalog. It is needed until then, even without a leader: an answer must not
    /// go back to older data.
    pub(super) fn is_ahead_of(&self, own: &Catalog) -> bool {
        self.catalog.load().applied_index() > own.load().applied_index()
    }

    /// The data for a server whose `own` catalog is in this state; `None` if clients are better served by another server.
    pub(super) fn data_for(&self, own: &CatalogStaleness, catalog: &Catalog) -> Option<LeaderData> {
        match (own.freshness, self.cache.max_age() < STALL_TIME) {
            // A fault that stops the log is likely to hold up the subscriptions, and each query with them.
            (Freshness::Behind { is_stuck: true, .. }, _) | (Freshness::Behind { .. }, false) => None,
            (Freshness::Behind { .. } | Freshness::Current, true) => {
                let knowledge = Arc::new(HostKnowledge { is_held_back: true, ..HostKnowledge::default() });
                let held_back = CatalogStaleness { knowledge, ..CatalogStaleness::default() };
                self.catalog.set_staleness(own.knowledge.is_held_back.then_some(held_back));
                Some(LeaderData::Followed(RemoteCatalog { catalog: self.catalog.clone(), source: self.cache.clone() }))
            }
            _ => Some(LeaderData::Merged(Arc::new(catalog.load().with_newer_parts_of(&self.catalog.load())))),
        }
    }
}

/// Selects only the leader, since other followers may lag as well.
struct LeaderSelector(Consensus);

impl ServerSelector for LeaderSelector {
    fn pick(&self) -> Option<SocketAddr> {
        self.0.leader().map(|(_, address)| address)
    }

    fn has_alive(&self) -> bool {
        self.pick().is_some()
    }

    fn agent_count(&self) -> usize {
        1
    }

    fn notify_failed(&self, _server: SocketAddr) {}

    fn draw_next(&self) -> Option<SocketAddr> {
        None
    }

    fn prefer(&self, _server: SocketAddr) {}

    fn watch_alive(&self) -> BoxStream<'static, Vec<SocketAddr>> {
        let leaders = stream::unfold((self.0.clone(), None), async |(consensus, known)| {
            let leader = consensus.wait_for_other_leader(known).await;
            Some((vec![leader], (consensus, Some(leader))))
        });
        leaders.boxed()
    }
}
