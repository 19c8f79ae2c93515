//! A subscriber that has the data already, from another server or an earlier connection.

use super::{Served, service_on_port};
use crate::{ServerConnections, message::SubscribeRequest, subscription::SubscriptionKey};

#[tokio::test(flavor = "multi_thread")]
async fn an_agent_with_a_digest_gets_instances_again_only_if_they_differ() {
    let served = Served::start().await;
    let connections = ServerConnections::default();
    let subscribe = |held_digest| {
        let request = SubscribeRequest { takes_changes: true, held_digest, ..SubscriptionKey::service("web").into() };
        connections.subscribe(served.address, &request).unwrap()
    };
    let held = subscribe(None).next().await.unwrap().content;
    let digest = held.instance_digest();
    let without_data = subscribe(digest).next().await.unwrap_err();
    assert!(without_data.to_string().contains("changes of data that was not sent"), "{without_data}");
    let mut resumed = subscribe(digest).resuming(Some(held.clone()));
    assert_eq!(resumed.next().await.unwrap().content, held);

    // The indexes stay the same, as they may on servers with another history.
    served.echo.state.send_replace(80);
    assert_eq!(resumed.next().await.unwrap().content, service_on_port(80));
    assert_eq!(subscribe(digest).resuming(Some(held)).next().await.unwrap().content, service_on_port(80));
    served.stop().await;
}
