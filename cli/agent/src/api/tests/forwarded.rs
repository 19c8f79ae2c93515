//! Tests the requests that other agents forward.

use tokio_util::sync::CancellationToken;
use usher_cluster::agent::ApiHandler;
use usher_http::{Options, server::dispatch::ForwardedRequestHandler};
use usher_rpc::message::ApiRequest;

use super::start_server;

async fn receive(handler: &ForwardedRequestHandler, method: &str, uri: &str) -> (u16, String, Vec<(String, String)>) {
    let request = ApiRequest { method: method.to_owned(), uri: uri.to_owned(), ..ApiRequest::default() };
    let response = handler.handle(request).await.unwrap();
    (response.status, String::from_utf8(response.body).unwrap(), response.headers)
}

#[tokio::test]
async fn forwarded_requests_are_answered_like_direct_ones() {
    let response_headers = vec![("x-extra".to_owned(), "of this agent".to_owned())];
    let options = Options { response_headers, pretty: true, ..Options::default() };
    let server = start_server(options, None).await;
    let handler = ForwardedRequestHandler::new(&server.api, &CancellationToken::new());
    let (status, body, headers) = receive(&handler, "GET", "/v1/catalog/service/nosuch?stale").await;
    assert_eq!((status, body.as_str()), (200, "[]"));
    let header = |name: &str| headers.iter().find(|(key, _)| key == name).map(|(_, value)| value.as_str());
    assert_eq!(header("content-type"), Some("application/json"));
    assert_eq!(header("x-consul-effective-consistency"), Some("stale"));
    assert!(header("x-consul-index").is_some());
    assert_eq!(header("x-extra"), None, "what the agent puts on its own answers stays there");
    let (status, body, _) = receive(&handler, "GET", "/v1/catalog/nodes?index=x").await;
    assert_eq!((status, body.as_str()), (400, "Invalid index"));
    let (status, ..) = receive(&handler, "PUT", "/v1/catalog/nodes").await;
    assert_eq!(status, 405);
}

#[tokio::test]
async fn agent_routes_are_not_answered_for_other_agents() {
    let server = start_server(Options::default(), None).await;
    let handler = ForwardedRequestHandler::new(&server.api, &CancellationToken::new());
    for (method, uri) in [("GET", "/v1/agent/self"), ("PUT", "/v1/agent/leave"), ("PUT", "/v1/catalog/register")] {
        assert_eq!(receive(&handler, method, uri).await.0, 403, "{uri}");
    }
}

#[tokio::test]
async fn blocking_queries_end_when_the_server_stops() {
    let server = start_server(Options::default(), None).await;
    let stop = CancellationToken::new();
    let handler = ForwardedRequestHandler::new(&server.api, &stop);
    let waiting = receive(&handler, "GET", "/v1/catalog/service/nosuch?index=1&wait=10m");
    let (response, ()) = tokio::join!(waiting, async { stop.cancel() });
    assert_eq!(response.0, 200);
}

#[tokio::test]
async fn a_read_that_fails_while_the_server_stops_is_left_to_another_server() {
    let server = start_server(Options::default(), None).await;
    let stop = CancellationToken::new();
    let handler = ForwardedRequestHandler::new(&server.api, &stop);
    let (read, write) = ("/v1/catalog/nodes?dc=elsewhere", "/v1/kv/key?dc=elsewhere");
    assert_eq!(receive(&handler, "GET", read).await.0, 500);
    stop.cancel();
    let request = ApiRequest { method: "GET".to_owned(), uri: read.to_owned(), ..ApiRequest::default() };
    assert!(handler.handle(request).await.is_err_and(|error| error.is_transient()));
    assert_ne!(receive(&handler, "PUT", write).await.0, 200, "a write is never repeated");
}
