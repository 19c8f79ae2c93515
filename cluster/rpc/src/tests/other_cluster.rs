//! Calls of an agent that belongs to another cluster than the server.

use super::*;

#[tokio::test]
async fn reads_and_writes_are_refused_so_that_the_agent_tries_another_server() {
    let served = Served::start().await;
    let other = || Some("other".to_owned());
    let key = SubscriptionKey::service("web");
    let command = Box::new(Command::Register(Registration::default()));
    for request in [
        RpcRequest::Fetch {
            key,
            at_least: 0,
            consistent: false,
            tokens: Vec::new(),
            newer_than: None,
            cluster_id: other(),
        },
        RpcRequest::Api { request: ApiRequest::default(), leader_only: false, cluster_id: other() },
        RpcRequest::Propose {
            command,
            hold_ms: 0,
            forwarded: false,
            token: String::new(),
            client: None,
            cluster_id: other(),
        },
    ] {
        let error = ServerConnections::default().call(served.address, &request, DEADLINE).await.unwrap_err();
        assert_eq!(error, ClusterError::OtherCluster, "{request:?}");
        assert!(error.is_transient() && error.is_unanswered() && !error.may_have_happened());
    }
    served.stop().await;
}
