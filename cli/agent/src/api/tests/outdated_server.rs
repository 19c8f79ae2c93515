//! Tests a server that has fallen behind the others.

use serde_json::json;
use usher_catalog::{Freshness, knowledge::CatalogStaleness};
use usher_http::{Options, UiOptions};

use super::start_server;

#[tokio::test]
async fn pages_reports_and_stale_reads_show_the_services_that_it_has() {
    let ui = UiOptions { path: Some("/ui/".to_owned()), ..UiOptions::default() };
    let server = start_server(Options { ui, ..Options::default() }, None).await;
    let node = json!({"Node": "other", "Address": "10.0.0.1", "Service": {"ID": "web-1", "Service": "web"}});
    assert_eq!(server.ask("PUT", "/v1/catalog/register", &node.to_string()).await.status, 200);
    for path in ["/ui/dc1/services/web", "/v1/status/instances?service=web", "/v1/health/service/web?stale"] {
        // The agent corrects this at its next check.
        let freshness = Freshness::Behind { age: std::time::Duration::ZERO, is_stuck: true };
        let staleness = CatalogStaleness { freshness, ..CatalogStaleness::default() };
        server.api.agent.catalog().set_staleness(Some(staleness));
        let response = server.ask("GET", path, "").await;
        assert!(response.body.contains("web-1"), "{path}: {}", response.body);
    }
}
