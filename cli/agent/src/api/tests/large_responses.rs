//! Tests that the large responses of all routes are queued, charged and shared, and that small ones pass them.

use serde_json::{Value, json};
use usher_http::{
    reply::Reply,
    response_memory::{MAX_BYTES, MIN_LARGE_BYTES},
    response_sizes::ExpectedSize,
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

/// Asserts that after `overload` exactly those routes refuse a reader whose responses are large.
async fn walk_routes<T>(overload: impl FnOnce(&AclServer) -> T) {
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
    for (is_large, path) in are_large {
        let head = server.head("GET", &path, KEY, "").await;
        // The first walk has added metrics.
        assert!((head.status == 429) == is_large || path == "/v1/agent/metrics", "{path}: {}", head.status);
    }
}

#[tokio::test]
async fn the_large_responses_of_all_routes_need_a_thread_that_no_small_one_needs() {
    walk_routes(|it| it.server.api.shared_replies.queue.permits(ExpectedSize::Large).close()).await;
}

#[tokio::test]
async fn the_large_responses_of_all_routes_need_memory_that_no_small_one_needs() {
    walk_routes(|it| it.server.api.shared_replies.admit(Reply::bytes("", vec![0; MAX_BYTES]), Vec::new, true)).await;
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
    server.server.api.shared_replies.queue.permits(ExpectedSize::LikelyLarge).close();
    assert_eq!(server.head("GET", "/v1/kv/?recurse", &of_keys[1], "").await.status, 200, "it needs no thread");
}

#[tokio::test]
async fn the_readers_of_a_eureka_application_share_a_rendering() {
    let mut server = start_full_server().await;
    let narrow = server.token(&["key"]).await;
    assert!(server.head("GET", "/eureka/apps/web", KEY, "").await.length >= MIN_LARGE_BYTES);
    assert_eq!(server.head("GET", "/eureka/apps/web", &narrow, "").await.status, 404);
    server.server.api.shared_replies.queue.permits(ExpectedSize::Large).close();
    assert_eq!(server.head("GET", "/eureka/apps/web", KEY, "").await.status, 200, "it needs no thread");
}
