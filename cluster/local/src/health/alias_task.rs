//! The task of an alias check. It follows a target on this node in the registrations, and any other in the catalog, which
//! subscribes to its node. While a target is unknown, the check keeps its status.

use std::{sync::Arc, time::Duration};

use tokio::time::sleep;
use usher_catalog::{SubscriptionKey, SubscriptionPin, Topic};
use usher_model::check::CheckSpec;

use super::{
    HealthShared,
    alias::{self, AliasResult},
    check_state::CheckEvent,
};
use crate::LocalRegistry;

/// Shortest interval between updates from the registrations, since many checks change at a time.
const PAUSE: Duration = Duration::from_millis(10);
/// Pause before a failed subscription is repeated.
const ASK_AGAIN: Duration = Duration::from_secs(1);

/// Runs until it is dropped.
pub(super) async fn run(shared: Arc<HealthShared>, spec: Arc<CheckSpec>) {
    let (local, own_name) = (&shared.local, shared.local.node_name());
    let publish = |AliasResult { status, output }| shared.apply(&spec, CheckEvent::Derived(status), output);
    if alias::is_local(&spec, &own_name) {
        loop {
            let registrations = local.registrations();
            publish(alias::evaluate_local(&registrations, &spec, &own_name));
            local.wait_for_change(registrations.state()).await;
            sleep(PAUSE).await;
        }
    }
    let _pin = subscribe_node(local, &spec.alias_node).await;
    let mut watch = local.catalog().watch(Topic::Node(spec.alias_node.folded()));
    loop {
        if let Ok(entry) = local.catalog().state().node_entry(&spec.alias_node).loaded() {
            publish(alias::evaluate_remote(entry.map(AsRef::as_ref), &spec));
        }
        watch.changed().await;
    }
}

/// Subscribes a partial catalog to this node. A full catalog needs no subscription, but may not be loaded yet.
async fn subscribe_node(local: &LocalRegistry, node: &str) -> Option<SubscriptionPin> {
    let Some(source) = &local.source else {
        local.catalog().wait_for_index(1).await;
        return None;
    };
    loop {
        match source.subscribe(SubscriptionKey::node(node)).await {
            Ok(pin) => return Some(pin),
            Err(_) => sleep(ASK_AGAIN).await,
        }
    }
}
