//! Queries in a large datacenter whose servers are slow, as they are while the agents of a lost one arrive.

use super::*;

/// A client whose servers take these times to send a first update, in milliseconds.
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
