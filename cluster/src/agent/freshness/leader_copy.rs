//! The leader's data for the DNS of a follower that catches up. The follower subscribes to the queried parts of the leader's
//! catalog, as a client agent does, so its answers keep its own settings and the permissions of its clients.

use std::{net::SocketAddr, sync::Arc, time::Duration};

use futures_util::{
    StreamExt as _,
    stream::{self, BoxStream},
};
use tokio_util::sync::DropGuard;
use usher_catalog::{
    Catalog, RemoteCatalog,
    knowledge::{Backlog, CatalogStaleness, HostKnowledge},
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

    /// The copy, if it can take the place of the server's `own` catalog.
    pub(super) fn in_place_of(&self, own: &CatalogStaleness) -> Option<RemoteCatalog> {
        let staleness = staleness_of_copy(own, self.cache.max_age())?;
        let is_current = staleness.age.is_none() && !staleness.knowledge.is_held_back;
        self.catalog.set_staleness((!is_current).then_some(staleness));
        Some(RemoteCatalog { catalog: self.catalog.clone(), source: self.cache.clone() })
    }
}

/// The state of a copy that has lost the leader `age` ago; `None` if clients are better served by another server.
fn staleness_of_copy(own: &CatalogStaleness, age: Duration) -> Option<CatalogStaleness> {
    let (age, knowledge) = match own.backlog {
        // A fault that stops the log is likely to hold up the subscriptions, and each query with them.
        Backlog::Stuck => return None,
        Backlog::CatchingUp | Backlog::Short if age < STALL_TIME => {
            (None, Arc::new(HostKnowledge { is_held_back: own.knowledge.is_held_back, ..HostKnowledge::default() }))
        }
        Backlog::CatchingUp => return None,
        // No leader is heard: an outage, which this server bridges as a client agent does.
        Backlog::Short => (Some(age), own.knowledge.clone()),
    };
    Some(CatalogStaleness { age, knowledge, ..CatalogStaleness::default() })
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

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_copy_that_has_lost_the_leader_serves_only_in_an_outage() {
        let knowledge = Arc::new(HostKnowledge { is_held_back: true, is_old_file: true, ..HostKnowledge::default() });
        for (backlog, age, expected) in [
            (Backlog::CatchingUp, Duration::ZERO, Some(None)),
            (Backlog::Short, Duration::ZERO, Some(None)),
            (Backlog::Stuck, Duration::ZERO, None),
            (Backlog::CatchingUp, STALL_TIME, None),
            (Backlog::Short, STALL_TIME, Some(Some(STALL_TIME))),
        ] {
            let own = CatalogStaleness { backlog, knowledge: knowledge.clone(), ..CatalogStaleness::default() };
            let copy = staleness_of_copy(&own, age);
            assert_eq!(copy.as_ref().map(|copy| copy.age), expected, "{backlog:?} {age:?}");
            assert!(copy.is_none_or(|it| it.knowledge.is_held_back && it.knowledge.is_old_file == it.age.is_some()));
        }
    }
}
