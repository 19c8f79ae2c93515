//! Queries in a large datacenter whose servers are slow, as they are while the agents of a lost one arrive.

use super::*;

/// A client whose servers take these times to accept a subscription, in milliseconds.
fn client_of_servers(delays: &[u64]) -> Client {
    let cluster = Cluster { other_agents: 10_000, ..Cluster::default() };
    for (number, delay) in (1..).zip(delays) {
        let server = cluster.add(number);
        *server.delay.lock() = Duration::from_millis(*delay);
        server.register("n1", "web");
    }
    Client::of(cluster)
}

#[tokio::test(start_paused = true)]
async fn a_late_response_answers_the_query() {
    for delays in [&[2100][..], &[2100, 2100], &[3900, 3900]] {
        let client = client_of_servers(delays);
        assert_eq!(client.subscribe_to("web").await, Ok(()), "{delays:?}");
        client.cluster.reach(address(1)).unwrap().register("n2", "web");
        client.wait_for_instances("web", Some(2)).await;
        client.end().await;
    }
}

#[tokio::test(start_paused = true)]
async fn a_late_response_answers_the_query_while_the_other_server_is_down() {
    let client = client_of_servers(&[3000, 0]);
    client.cluster.kill(2);
    assert_eq!(client.subscribe_to("web").await, Ok(()));
    client.end().await;
}

#[tokio::test(start_paused = true)]
async fn the_server_after_a_silent_one_has_the_rest_of_the_time() {
    let client = client_of_servers(&[60_000, 1500]);
    assert_eq!(client.subscribe_to("web").await, Ok(()));
    client.end().await;
}

#[tokio::test(start_paused = true)]
async fn a_query_does_not_wait_for_a_server_that_has_failed_in_gossip() {
    let client = client_of_servers(&[60_000, 2500]);
    client.cluster.alive.send_replace(vec![address(1), address(2)]);
    let failure = async {
        tokio::time::sleep(Duration::from_millis(500)).await;
        client.cluster.alive.send_replace(vec![address(2)]);
    };
    assert_eq!(tokio::join!(client.subscribe_to("web"), failure).0, Ok(()));
    client.end().await;
}

#[tokio::test(start_paused = true)]
async fn a_transfer_is_never_restarted_however_long_it_takes() {
    for delays in [[0, 0], [60_000, 60_000]] {
        let client = client_of_servers(&delays);
        let servers = [1, 2].map(|number| client.cluster.reach(address(number)).unwrap());
        servers.iter().for_each(|server| *server.transfer_time.lock() = Duration::from_hours(1));
        assert_eq!(client.subscribe_to("web").await, Err(NoServers));
        tokio::time::sleep(Duration::from_mins(62)).await;
        assert_eq!(client.cluster.reach(address(1)).unwrap().subscriptions.load(Ordering::SeqCst), 1, "{delays:?}");
        client.end().await;
    }
}

/// A client with its own node, whose first server has just died.
async fn client_that_lost_its_server() -> Client {
    let client = client_of_servers(&[0, 1500]);
    client.cache.subscribe(SubscriptionKey::node("own")).await.unwrap();
    assert!(!client.cache.is_moving());
    client.cluster.kill(1);
    tokio::time::sleep(Duration::from_secs(1)).await;
    client
}

#[tokio::test(start_paused = true)]
async fn an_agent_is_moving_until_the_next_server_responds_and_queries_do_not_wait_for_that() {
    let client = client_that_lost_its_server().await;
    assert_eq!(client.subscribe_to("web").await, Ok(()));
    assert!(client.cache.is_moving() && client.cache.copy_age() > Some(Duration::ZERO));
    tokio::time::sleep(Duration::from_secs(7)).await;
    assert!(!client.cache.is_moving() && client.cache.copy_age() == Some(Duration::ZERO));
    client.end().await;
}

#[tokio::test(start_paused = true)]
async fn an_agent_is_moving_until_the_next_server_fails() {
    let client = client_that_lost_its_server().await;
    client.cluster.kill(2);
    tokio::time::sleep(Duration::from_secs(7)).await;
    assert!(!client.cache.is_moving() && client.cache.copy_age() > Some(Duration::ZERO));
    client.end().await;
}

#[tokio::test(start_paused = true)]
async fn an_agent_is_moving_while_a_late_response_may_come() {
    let client = client_that_lost_its_server().await;
    client.cluster.mute.lock().insert(address(2));
    tokio::time::sleep(Duration::from_secs(10)).await;
    assert!(client.cache.is_moving(), "3.5 s after its turn");
    tokio::time::sleep(Duration::from_secs(6)).await;
    assert!(!client.cache.is_moving());
    client.end().await;
}

#[tokio::test(start_paused = true)]
async fn the_monitor_of_a_lost_server_waits_for_its_turn() {
    let client = client_of_servers(&[0, 0]);
    client.catalog.wait_for_index(1).await;
    client.cluster.kill(1);
    let before = client.cluster.requests.load(Ordering::SeqCst);
    tokio::time::sleep(Duration::from_secs(7)).await;
    assert_eq!(client.cluster.requests.load(Ordering::SeqCst), before + 1, "only the one that fails");
    client.end().await;
}
