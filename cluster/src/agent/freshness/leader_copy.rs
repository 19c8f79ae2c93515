//! The leader's data for the DNS of a follower that catches up. The follower subscribes to the queried parts of the leader's
//! catalog, as a client agent does, so its answers keep its own settings and the permissions of its clients.

use std::{net::SocketAddr, sync::Arc};

use futures_util::{
    StreamExt as _,
    stream::{self, BoxStream},
};
use tokio_util::sync::DropGuard;
use usher_catalog::{Catalog, RemoteCatalog, knowledge::Backlog};
use usher_model::STALL_TIME;
use usher_raft::{Consensus, Leadership};
use usher_rpc::subscription::{LocalCacheOptions, SubscriptionCache, server_selector::ServerSelector};

use crate::context::NodeContext;

/// A partial copy of the leader's catalog. Its subscriptions end when it is dropped.
pub(super) struct LeaderCopy {
    catalog: Arc<Catalog>,
    cache: Arc<SubscriptionCache>,
    _subscriptions: DropGuard,
}

impl LeaderCopy {
    /// Whether a server needs a copy. `is_copy_ahead` if it has one that is newer than its own catalog: an answer must not
    /// go back to older data when the backlog becomes short.
    pub(super) fn is_needed(leadership: &Leadership, is_copy_ahead: bool) -> bool {
        match leadership.backlog {
            Backlog::Short => is_copy_ahead && leadership.has_leader() && !leadership.is_leader,
            Backlog::CatchingUp => true,
            // What keeps the log from arriving is likely to hold up the subscriptions, and each query with them.
            Backlog::Stuck => false,
        }
    }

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

    pub(super) fn is_ahead_of(&self, own: &Catalog) -> bool {
        self.catalog.load().applied_index() > own.load().applied_index()
    }

    /// The copy, unless a part of it has lost the leader for longer than an election takes.
    pub(super) fn if_current(&self) -> Option<RemoteCatalog> {
        let copy = || RemoteCatalog { catalog: self.catalog.clone(), source: self.cache.clone() };
        (self.cache.max_age() < STALL_TIME).then(copy)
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

#[cfg(test)]
mod tests {
    use usher_raft::StallCause;

    use super::*;

    #[test]
    fn a_copy_stays_until_the_server_has_caught_up_with_it() {
        let lagging = |backlog| Leadership { stall: Some(StallCause::Lagging), backlog, ..Leadership::default() };
        let working = Leadership { is_known: true, ..Leadership::default() };
        for (leadership, is_copy_ahead, expected) in [
            (lagging(Backlog::Short), false, false),
            (lagging(Backlog::CatchingUp), false, true),
            (lagging(Backlog::Stuck), true, false),
            (lagging(Backlog::Short), true, true),
            (working, true, true),
            (working, false, false),
            (Leadership { is_leader: true, ..working }, true, false),
            (Leadership::default(), true, false),
        ] {
            assert_eq!(LeaderCopy::is_needed(&leadership, is_copy_ahead), expected, "{leadership:?} {is_copy_ahead}");
        }
    }
}
