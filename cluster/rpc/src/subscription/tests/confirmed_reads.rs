//! Reads of a subscribed service that must not be stale, and the room that programs have for subscriptions.

use futures_util::future::join_all;

use super::*;

/// A client whose subscription to `web` is at the first server, and whose requests go to the second. Both have one instance.
async fn client_between_servers() -> (Client, [Arc<Server>; 2]) {
    let cluster = Cluster::default();
    let servers = [1, 2].map(|number| cluster.add(number));
    servers.iter().for_each(|server| _ = server.register("n1", "web"));
    let client = Client::of(cluster);
    client.subscribe_to("web").await.unwrap();
    client.cluster.prefer(address(2));
    (client, servers)
}

async fn confirm(client: &Client) -> bool {
    client.cache.confirm(&"web".into(), Secret::default()).await
}

#[tokio::test(start_paused = true)]
async fn a_read_waits_for_the_changes_of_its_service_and_for_no_others() {
    let (client, [lagging, current]) = client_between_servers().await;
    current.register("n2", "db");
    assert!(confirm(&client).await);
    current.register("n2", "web");
    assert!(!confirm(&client).await);
    let catch_up = async {
        tokio::time::sleep(Duration::from_secs(2)).await;
        lagging.register("n2", "db");
        lagging.register("n2", "web");
        lagging.register("n3", "web");
    };
    assert!(tokio::join!(confirm(&client), catch_up).0);
    assert!(client.instances("web") >= Some(2));
    client.end().await;
}

#[tokio::test(start_paused = true)]
async fn readers_share_only_a_confirmation_that_was_requested_after_they_arrived() {
    let (client, [_, current]) = client_between_servers().await;
    let after_a_write = async {
        tokio::time::sleep(Duration::from_millis(5)).await;
        current.register("n2", "web");
        join_all((0..100).map(|_| confirm(&client))).await
    };
    assert_eq!(tokio::join!(confirm(&client), after_a_write), (true, vec![false; 100]));
    assert_eq!(current.fetches.load(Ordering::SeqCst), 2);
    client.end().await;
}

#[tokio::test(start_paused = true)]
async fn programs_evict_no_name_and_get_their_room_back() {
    let (client, _servers) = client_between_servers().await;
    let key = |number: usize| SubscriptionKey::service(&format!("s{number}"));
    let started = (0..6000).filter(|number| client.cache.start_for_program(&key(*number), 5000).is_ok());
    assert_eq!(started.count(), 5000);
    client.subscribe_to("db").await.unwrap();
    assert_eq!(client.instances("web"), Some(1));
    assert!(client.cache.subscription_count() > 5001);
    tokio::time::sleep(Duration::from_mins(5)).await;
    assert!(client.cache.start_for_program(&key(5999), 1).is_ok());
    client.end().await;
}
