//! Tests of a server that has fallen behind the others.

use std::time::Duration;

use super::*;
use crate::{
    Catalog,
    knowledge::{Backlog, CatalogStaleness},
};

#[test]
fn an_outdated_catalog_denies_nothing() {
    let mut log = TestLog::default();
    log.register(node("a", "10.0.0.1"));
    let catalog = Catalog::default();
    catalog.publish(log.state.clone(), ChangeSet::default());
    catalog.set_staleness(Some(CatalogStaleness { backlog: Backlog::Stuck, ..CatalogStaleness::default() }));
    assert!(!catalog.known(Duration::MAX).node_entry("a").is_loaded(), "DNS leaves the name to other servers");
    assert!(catalog.last_known().stored_node("a").is_some(), "the UI and stale reads show what it has");
}

#[test]
fn a_catalog_that_catches_up_answers_and_ends_blocking_queries() {
    let mut log = TestLog::default();
    log.register(node("a", "10.0.0.1"));
    let catalog = Catalog::default();
    catalog.publish(log.state.clone(), ChangeSet::default());
    let mut fell_behind = std::pin::pin!(catalog.next_long_backlog());
    catalog.set_staleness(Some(CatalogStaleness { backlog: Backlog::CatchingUp, ..CatalogStaleness::default() }));
    assert!(catalog.known(Duration::MAX).node_entry("a").is_found());
    assert!(fell_behind.as_mut().enable());
}
