//! Services that do not exist, and the list of all names.

use std::{
    sync::{Arc, atomic::Ordering},
    time::Duration,
};

use futures_util::future::try_join_all;
use tokio::time::sleep;
use usher_catalog::{SubscriptionKey, SubscriptionSource as _};

use super::{Client, Cluster, Server, address};
use crate::subscription::{partial_catalog::MAX_ABSENT_SERVICES, subscription_cache::SMALL_DATACENTER};

/// Longer than any subscription stays unused.
const IDLE: Duration = Duration::from_secs(900);

async fn client_among(agents: usize) -> (Client, Arc<Server>) {
    let cluster = Cluster { other_agents: agents - 1, ..Cluster::default() };
    let server = cluster.add(1);
    cluster.alive.send_replace(vec![address(1)]);
    server.register("n1", "web");
    let client = Client::of(cluster);
    client.tasks.spawn_until(&client.stop, client.cache.clone().keep_names_while_small());
    sleep(IDLE).await;
    (client, server)
}

#[tokio::test(start_paused = true)]
async fn in_a_small_datacenter_every_agent_denies_names_by_itself() {
    let (client, server) = client_among(SMALL_DATACENTER).await;
    assert_eq!((client.instances("typo"), server.subscriptions.load(Ordering::SeqCst)), (Some(0), 1));
    client.end().await;
}

#[tokio::test(start_paused = true)]
async fn in_a_large_datacenter_a_new_name_reaches_only_those_that_asked() {
    let (client, server) = client_among(SMALL_DATACENTER + 1).await;
    client.subscribe_to("awaited").await.unwrap();
    server.register("n1", "other");
    server.register("n1", "awaited");
    client.wait_for_instances("awaited", Some(1)).await;
    assert_eq!((client.instances("other"), client.cache.context.catalog.update_count()), (None, 2));
    client.end().await;
}

#[tokio::test(start_paused = true)]
async fn a_flood_of_names_takes_the_list_and_a_single_name_does_not_keep_it() {
    let (client, server) = client_among(SMALL_DATACENTER + 1).await;
    let names = (0..1000).map(|number| format!("random-{number}")).chain(["web".to_owned()]);
    try_join_all(names.map(|name| client.cache.load(SubscriptionKey::service(&name)))).await.unwrap();
    assert_eq!((client.instances("typo"), client.instances("web")), (Some(0), Some(1)));
    assert_eq!(server.subscriptions.load(Ordering::SeqCst), MAX_ABSENT_SERVICES + 2);
    for _ in 0..IDLE.as_secs() {
        client.instances("typo");
        sleep(Duration::from_secs(1)).await;
    }
    assert_eq!(client.cache.subscription_count(), 0);
    client.end().await;
}
