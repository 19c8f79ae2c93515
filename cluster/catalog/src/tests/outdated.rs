//! Tests of a server that has fallen behind the others.

use std::{sync::Arc, time::Duration};

use futures_util::future::BoxFuture;

use super::*;
use crate::{
    Catalog, NoServers, RemoteCatalog, SubscriptionKey, SubscriptionPin, SubscriptionSource, Topic,
    knowledge::{Backlog, CatalogStaleness},
};

struct NoSource;

impl SubscriptionSource for NoSource {
    fn subscribe(&self, _: SubscriptionKey) -> BoxFuture<'_, Result<SubscriptionPin, NoServers>> {
        Box::pin(async { Err(NoServers) })
    }

    fn age(&self, _: &SubscriptionKey) -> Option<Duration> {
        None
    }
}

fn catalog_with(name: &str) -> Catalog {
    let mut log = TestLog::default();
    log.register(node(name, "10.0.0.1"));
    let catalog = Catalog::default();
    catalog.publish(log.state.clone(), ChangeSet::default());
    catalog
}

#[test]
fn a_catalog_with_a_long_backlog_neither_answers_nor_denies_and_ends_blocking_queries() {
    for backlog in [Backlog::CatchingUp, Backlog::Stuck] {
        let catalog = catalog_with("a");
        let mut fell_behind = std::pin::pin!(catalog.next_long_backlog());
        catalog.set_staleness(Some(CatalogStaleness { backlog, ..CatalogStaleness::default() }));
        assert!(!catalog.known(Duration::MAX).node_entry("a").is_loaded(), "DNS leaves the name to other servers");
        assert!(catalog.last_known().stored_node("a").is_some(), "the UI and stale reads show what it has");
        assert!(fell_behind.as_mut().enable());
    }
}

#[test]
fn the_copy_of_the_leader_takes_the_place_of_the_own_data() {
    let catalog = catalog_with("old");
    let copy = RemoteCatalog { catalog: Arc::new(catalog_with("new")), source: Arc::new(NoSource) };
    for backlog in [Backlog::CatchingUp, Backlog::CatchingUp, Backlog::Short] {
        let forwards = catalog.watch(Topic::Knowledge);
        let knowledge = Arc::default();
        let age = Some(Duration::from_secs(30));
        catalog.set_staleness(Some(CatalogStaleness { age, backlog, knowledge, leader_copy: Some(copy.clone()) }));
        let known = catalog.known(Duration::from_secs(1));
        assert!(known.node_entry("new").is_found() && known.age().is_none() && catalog.leader_source().is_some());
        assert!(catalog.last_known().stored_node("old").is_some() && forwards.has_changed());
    }
    copy.set_staleness(Some(CatalogStaleness { age: Some(Duration::from_secs(3)), ..CatalogStaleness::default() }));
    assert!(catalog.leader_source().is_none(), "no query waits for a leader that is gone");
}
