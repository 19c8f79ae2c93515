//! Alias checks: they take the status of another service or node, of this agent or elsewhere.

use serde_json::json;
#[cfg(target_os = "linux")]
use usher_tests::cluster::{ClusterHost, TestCluster};
use usher_tests::{agent::AgentBuilder, poll::eventually};

use crate::health::checks::{answered, becomes, definition, id, long_ttl, not_answered, register, report};

#[test]
fn a_service_follows_another_of_its_agent() {
    let agent = AgentBuilder::dev().start();
    register(&agent, "db", long_ttl());
    register(&agent, "web", json!({"AliasService": "db"}));
    becomes(&agent, "web", "critical");
    report(&agent, "db", "pass", "");
    answered(&agent, "web");
    report(&agent, "db", "warn", "");
    becomes(&agent, "web", "warning");
    report(&agent, "db", "pass", "");
    answered(&agent, "web");
    // A missing service is not healthy.
    agent.put_ok("/v1/agent/service/deregister/db", &json!({}));
    not_answered(&agent, "web");
    register(&agent, "db", json!({"TTL": "10m", "Status": "passing"}));
    answered(&agent, "web");
}

#[cfg(target_os = "linux")]
fn status(host: &ClusterHost, service: &str, expected: &str) {
    eventually(&format!("{service} {expected}"), || {
        let checks = host.try_json(&format!("/v1/health/checks/{service}"))?;
        let found = checks.as_array().and_then(|checks| checks.iter().find(|it| it["CheckID"] == id(service).as_str()));
        found.is_some_and(|check| check["Status"] == expected).ok_or_else(|| checks.to_string())
    });
}

#[test]
#[cfg(target_os = "linux")]
fn a_service_follows_another_host() {
    let mut cluster = TestCluster::loopback().servers(1).clients(2);
    cluster.wait_until_formed();
    cluster["c2"].put("/v1/agent/service/register", &definition("db", long_ttl()));
    let one = json!({"AliasNode": "c2", "AliasService": "db"});
    cluster["c1"].put("/v1/agent/service/register", &definition("web", one));
    cluster["c1"].put("/v1/agent/service/register", &definition("node", json!({"AliasNode": "c2"})));
    status(&cluster["s1"], "web", "critical");
    // An alias of a node has the status of the node's own checks. Those of its services do not count.
    cluster["s1"].wait_for_service("node", &["c1"]);
    cluster["c2"].put("/v1/agent/check/pass/db-check", &json!({}));
    cluster["s1"].wait_for_service("web", &["c1"]);
    // The other host dies, and its node check fails.
    cluster["c2"].kill();
    status(&cluster["s1"], "node", "critical");
    status(&cluster["s1"], "web", "critical");
}
