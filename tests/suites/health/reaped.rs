//! Services that return after `DeregisterCriticalServiceAfter` has removed them.

use serde_json::{Value, json};
use usher_tests::{agent::AgentBuilder, backends::http::HttpBackend};

use crate::health::checks::{answered, is_gone, register, report};

#[test]
fn a_service_returns_as_it_was_when_its_check_passes() {
    let directory = tempfile::tempdir().unwrap();
    let mut agent = AgentBuilder::server(directory.path()).start();
    let backend = HttpBackend::start();
    let check = json!({"HTTP": backend.url("/"), "Interval": "100ms", "DeregisterCriticalServiceAfter": "1s"});
    register(&agent, "web", check);
    agent.put_ok("/v1/agent/service/drain/web?enable=true", &Value::Null);
    let before = agent.get("/v1/agent/service/web").json();
    backend.status(503);
    is_gone(&agent, "web");
    backend.status(200);
    answered(&agent, "web");
    agent.kill();
    let agent = AgentBuilder::server(directory.path()).start();
    assert_eq!(agent.get("/v1/agent/service/web").json(), before);
}

#[test]
fn a_return_needs_permission_and_a_deregistration_is_final() {
    let root = "11111111-1111-4111-8111-111111111111";
    let tokens = json!({"initial_management": root, "default": root});
    let acl = json!({"enabled": true, "default_policy": "deny", "tokens": tokens});
    let agent = AgentBuilder::dev().config(json!({"acl": acl})).start();
    let status_of = |path: &str| agent.put(&format!("/v1/agent/{path}"), &Value::Null).status;
    for name in ["web", "db"] {
        register(&agent, name, json!({"TTL": "1h", "DeregisterCriticalServiceAfter": "1s"}));
    }
    agent.put_ok("/v1/agent/service/register", &json!({"Name": "job", "Lease": "1s"}));
    ["web", "db", "job"].iter().for_each(|name| is_gone(&agent, name));

    assert_eq!(status_of("check/pass/web-check?token=anonymous"), 403);
    assert_eq!(status_of("service/deregister/web?token=anonymous"), 403);
    report(&agent, "web", "pass", "");
    answered(&agent, "web");

    assert_eq!(status_of("service/deregister/db"), 200);
    assert_eq!(["check/pass/db-check", "check/pass/lease:job", "service/renew/job"].map(status_of), [500, 500, 404]);
}
