//! Reads of a subscribed service that must not be stale, and the room that programs have for subscriptions.

use futures_util::future::join_all;

use super::*;
use crate::subscription::ProgramRoom;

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
    assert!(tokio::time::timeout(Duration::from_secs(30), confirm(&client)).await.is_err());
    let catch_up = async {
        tokio::time::sleep(Duration::from_secs(30)).await;
        lagging.register("n2", "db");
        lagging.register("n2", "web");
        lagging.register("n3", "web");
    };
    assert!(tokio::join!(confirm(&client), catch_up).0);
    assert!(client.instances("web") >= Some(2));

    current.advance_to(100);
    current.register("n4", "web");
    client.cluster.kill(1);
    client.cluster.mute.lock().insert(address(2));
    assert_eq!(tokio::time::timeout(Duration::from_secs(1), confirm(&client)).await, Ok(false));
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
async fn a_reader_waits_for_a_slow_first_update_but_not_for_a_silent_server() {
    let (client, [_, server]) = client_between_servers().await;
    *server.transfer_time.lock() = Duration::from_mins(1);
    for (name, is_sent) in [("db", true), ("cache", false)] {
        server.register("n1", name);
        let key = SubscriptionKey::service(name);
        client.cache.start_for_program(&key, ProgramRoom::Lookups).unwrap();
        let pinned = tokio::time::timeout(Duration::from_mins(2), client.cache.pin_whole(&key)).await;
        assert_eq!(pinned.unwrap().is_some(), is_sent);
        client.cluster.mute.lock().extend([1, 2].map(address));
    }
    client.end().await;
}

#[tokio::test(start_paused = true)]
async fn programs_evict_no_name_and_get_their_room_back() {
    let (client, _servers) = client_between_servers().await;
    let start = |numbers: std::ops::Range<usize>, room| {
        let key = |number| SubscriptionKey::service(&format!("s{number}"));
        numbers.filter(|number| client.cache.start_for_program(&key(*number), room).is_ok()).count()
    };
    assert_eq!(start(0..100, ProgramRoom::Lookups), 64);
    tokio::time::sleep(Duration::from_secs(1)).await;
    assert_eq!(start(100..200, ProgramRoom::Lookups), 64, "the others do not exist");
    assert_eq!(start(200..5000, ProgramRoom::StaleReads), 4096);
    client.subscribe_to("db").await.unwrap();
    assert_eq!(client.cache.subscription_count(), 4096 + 64 + 64 + 2);
    tokio::time::sleep(Duration::from_secs(1)).await;
    assert_eq!(start(5000..5100, ProgramRoom::StaleReads), 100);
    assert_eq!(client.cache.subscription_count(), 100 + 2, "missing ones have made room");
    client.end().await;
}

#[tokio::test(start_paused = true)]
async fn a_service_that_appears_counts_in_the_room_of_its_reader() {
    let (client, [_, server]) = client_between_servers().await;
    let start = |number: u32| {
        client.cache.start_for_program(&SubscriptionKey::service(&format!("s{number}")), ProgramRoom::Lookups)
    };
    (0..64).for_each(|number| start(number).unwrap());
    tokio::time::sleep(Duration::from_secs(1)).await;
    (0..64).for_each(|number| _ = server.register("n1", &format!("s{number}")));
    tokio::time::sleep(Duration::from_secs(1)).await;
    assert!(start(64).is_err());
    client.end().await;
}
