//! Tests that the large responses of all routes are queued, charged and shared.

use serde_json::{Value, json};
use usher_http::{
    reply::Reply,
    response_memory::{MAX_BYTES, MIN_LARGE_BYTES},
};

use super::permissions::{AclServer, KEY, SAMPLES};

/// A server with so much data that most lists are large.
async fn start_full_server() -> AclServer {
    let server = AclServer::start().await;
    let text = |bytes| "x".repeat(bytes);
    let meta: Value = (0..10).map(|key| (format!("key{key}"), text(500))).collect();
    for number in 0..20 {
        let check = json!({"TTL": "1h", "Status": "passing", "Notes": text(4000)});
        let service = json!({"Name": "web", "ID": format!("web{number}"), "Port": 80, "Meta": meta, "Check": check});
        server.as_management("PUT", "/v1/agent/service/register", &service).await;
    }
    server.as_management("POST", "/v1/query", &json!({"Name": "q", "Service": {"Service": "web"}})).await;
    server.as_management("PUT", "/v1/kv/a", &json!(text(MIN_LARGE_BYTES))).await;
    server
}

/// Reads all routes after `overload`. Returns each path, whether its response is large, and whether it is refused.
async fn walk_routes<T>(overload: impl FnOnce(&AclServer) -> T) -> Vec<(String, bool, bool)> {
    let server = start_full_server().await;
    let samples = SAMPLES.iter().filter_map(|(route, tail, ..)| Some(format!("{}{tail}", route.strip_prefix("GET ")?)));
    let paths = samples.chain(["/v1/kv/?recurse", "/v1/query/q/execute", "/eureka/apps/web"].map(str::to_owned));
    let mut are_large = Vec::new();
    for path in paths {
        are_large.push((server.head("GET", &path, KEY, "").await.length >= MIN_LARGE_BYTES, path));
    }
    assert!(are_large.iter().filter(|(is_large, _)| *is_large).count() >= 15, "{are_large:?}");
    // This outdates the shared renderings.
    server.as_management("PUT", "/v1/agent/service/deregister/web0", &Value::Null).await;
    server.as_management("PUT", "/v1/kv/a", &json!("y".repeat(MIN_LARGE_BYTES))).await;
    let _overload = overload(&server);
    let mut walked = Vec::new();
    for (is_large, path) in are_large {
        let is_refused = server.head("GET", &path, KEY, "").await.status == 429;
        walked.push((path, is_large, is_refused));
    }
    walked
}

#[tokio::test]
async fn large_responses_wait_for_a_thread_and_those_needed_in_an_overload_do_not() {
    let mut walked = walk_routes(|it| it.server.api.shared_replies.queue.permits.close()).await;
    let is_urgent = |path: &str| {
        let urgent =
            ["/v1/status/problems", "/v1/status/ready", "/v1/agent/health/", "/v1/agent/metrics", "/v1/operator/"];
        urgent.iter().any(|start| path.starts_with(start))
    };
    walked.retain(|(path, is_large, is_refused)| if is_urgent(path) { *is_refused } else { *is_large && !is_refused });
    assert_eq!(walked, []);
}

#[tokio::test]
async fn small_services_nodes_and_keys_need_no_thread() {
    let server = start_full_server().await;
    let node = json!({"Node": "other", "Address": "10.0.0.1", "Service": {"Service": "db"}});
    server.as_management("PUT", "/v1/catalog/register", &node).await;
    server.as_management("POST", "/v1/query", &json!({"Name": "db", "Service": {"Service": "db"}})).await;
    server.as_management("PUT", "/v1/kv/small/a", &json!("a")).await;
    server.server.api.shared_replies.queue.permits.close();
    for path in ["/v1/health/service/db", "/v1/catalog/node/other", "/v1/query/db/execute", "/v1/kv/small?recurse"] {
        assert_eq!(server.head("GET", path, KEY, "").await.status, 200, "{path}");
    }
}

#[tokio::test]
async fn the_large_responses_of_all_routes_need_memory_that_no_small_one_needs() {
    let fill =
        |it: &AclServer| it.server.api.shared_replies.admit(Reply::bytes("", vec![0; MAX_BYTES]), Vec::new, true);
    for (path, is_large, is_refused) in walk_routes(fill).await {
        // The first walk has added metrics.
        assert!(is_refused == is_large || path == "/v1/agent/metrics", "{path}");
    }
}

#[tokio::test]
async fn a_large_transaction_that_only_reads_needs_memory() {
    let server = start_full_server().await;
    let _unread = server.server.api.shared_replies.admit(Reply::bytes("", vec![0; MAX_BYTES]), Vec::new, true);
    assert_eq!(server.head("PUT", "/v1/txn", KEY, r#"[{"KV": {"Verb": "get", "Key": "a"}}]"#).await.status, 429);
}

#[tokio::test]
async fn callers_share_a_rendering_only_if_they_may_read_the_same() {
    let mut server = start_full_server().await;
    server.as_management("PUT", "/v1/session/create", &json!({})).await;
    let rules = r#"acl = "read" key_prefix "" { policy = "read" } key "a" { policy = "deny" }
        node_prefix "" { policy = "write" } service_prefix "" { policy = "write" }"#;
    server.as_management("PUT", "/v1/acl/policy", &json!({"Name": "narrow", "Rules": rules})).await;
    let narrow = server.as_management("PUT", "/v1/acl/token", &json!({"Policies": [{"Name": "narrow"}]})).await;
    let of_keys = [KEY.to_owned(), server.token(&["key"]).await];
    for path in ["/v1/kv/?recurse", "/v1/kv/?keys", "/v1/session/list", "/v1/query", "/v1/acl/tokens"] {
        let whole = server.head("GET", path, KEY, "").await;
        let part = server.head("GET", path, narrow["SecretID"].as_str().unwrap(), "").await;
        assert!(part.status != 403 && part.length < whole.length, "{path}");
    }
    assert_eq!(server.head("GET", "/v1/kv/?recurse", &of_keys[0], "").await.status, 200);
    server.as_management("PUT", "/v1/catalog/register", &json!({"Node": "other", "Address": "10.0.0.1"})).await;
    server.server.api.shared_replies.queue.permits.close();
    assert_eq!(server.head("GET", "/v1/kv/?recurse", &of_keys[1], "").await.status, 200, "it needs no thread");
}

#[tokio::test]
async fn the_readers_of_a_eureka_application_share_a_rendering() {
    let mut server = start_full_server().await;
    let narrow = server.token(&["key"]).await;
    assert!(server.head("GET", "/eureka/apps/web", KEY, "").await.length >= MIN_LARGE_BYTES);
    assert_eq!(server.head("GET", "/eureka/apps/web", &narrow, "").await.status, 404);
    server.server.api.shared_replies.queue.permits.close();
    assert_eq!(server.head("GET", "/eureka/apps/web", KEY, "").await.status, 200, "it needs no thread");
}
