//! Tests of a server that has fallen behind the others.

use std::{sync::Arc, time::Duration};

use futures_util::{FutureExt as _, future::BoxFuture};

use super::*;
use crate::{
    Catalog, Freshness, NoServers, RemoteCatalog, SubscriptionKey, SubscriptionPin, SubscriptionSource, Topic,
    knowledge::{CatalogStaleness, LeaderData},
};

const AGE: Duration = Duration::from_secs(30);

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
    for is_stuck in [false, true] {
        let catalog = catalog_with("a");
        let mut fell_behind = Box::pin(catalog.wait_until(Freshness::is_behind));
        assert!(fell_behind.as_mut().now_or_never().is_none());
        let freshness = Freshness::Behind { age: AGE, is_stuck };
        catalog.set_staleness(Some(CatalogStaleness { freshness, ..CatalogStaleness::default() }));
        assert!(!catalog.known(Duration::MAX).node_entry("a").is_loaded(), "DNS leaves the name to other servers");
        assert!(catalog.last_known().stored_node("a").is_some(), "the UI and stale reads show what it has");
        assert!(fell_behind.now_or_never().is_some());
    }
}

#[test]
fn the_copy_of_the_leader_takes_the_place_of_the_own_data() {
    let catalog = catalog_with("old");
    let copy = RemoteCatalog { catalog: Arc::new(catalog_with("new")), source: Arc::new(NoSource) };
    let behind = Freshness::Behind { age: AGE, is_stuck: false };
    for freshness in [behind, behind, Freshness::Current] {
        let forwards = catalog.watch(Topic::Knowledge);
        let leader_data = Some(LeaderData::Followed(copy.clone()));
        catalog.set_staleness(Some(CatalogStaleness { freshness, leader_data, ..CatalogStaleness::default() }));
        let known = catalog.known(Duration::from_secs(1));
        assert!(known.node_entry("new").is_found() && known.age().is_none() && catalog.leader_source().is_some());
        assert!(catalog.last_known().stored_node("old").is_some() && forwards.has_changed());
    }
}

#[test]
fn without_a_leader_each_name_comes_from_the_newer_source() {
    let mut log = TestLog::default();
    let mut copy = CatalogState::new_subscribed();
    let mut follow = |log: &TestLog, key: SubscriptionKey| {
        let snapshot = log.state.subscription_snapshot(&key);
        copy.apply_subscription(&key, log.state.applied_index(), snapshot, false, &mut ChangeSet::default());
    };
    log.register(node("older", "10.0.0.1"));
    follow(&log, SubscriptionKey::node("older"));
    for name in ["older", "newer", "unqueried"] {
        log.register(node(name, "10.0.0.2"));
    }
    let catalog = Catalog::default();
    catalog.publish(log.state.clone(), ChangeSet::default());
    log.register(node("newer", "10.0.0.3"));
    follow(&log, SubscriptionKey::node("newer"));

    let leader_data = Some(LeaderData::Merged(Arc::new(catalog.load().with_newer_parts_of(&copy))));
    let freshness = Freshness::Interrupted { age: AGE };
    catalog.set_staleness(Some(CatalogStaleness { freshness, leader_data, ..CatalogStaleness::default() }));
    let known = catalog.known(Duration::MAX);
    let addresses = ["older", "newer", "unqueried"].map(|name| known.stored_node(name).unwrap().node.address.as_str());
    assert_eq!(addresses, ["10.0.0.2", "10.0.0.3", "10.0.0.2"]);
    assert!(catalog.leader_source().is_none(), "no query waits for a leader that is gone");
}
