//! Maintenance mode: a service or a whole node is taken out of service until it is put back.

use serde_json::json;
use usher_tests::{
    agent::{AgentBuilder, TestAgent},
    binary::is_ours,
    http::Request,
    poll::eventually,
};

use crate::health::checks::{answered, check, not_answered};

#[test]
fn a_service_is_taken_out_over_a_restart() {
    let data = tempfile::tempdir().unwrap();
    let builder = AgentBuilder::server(data.path());
    let mut agent = builder.start();
    for name in ["web", "db"] {
        agent.put_ok("/v1/agent/service/register", &json!({"Name": name, "Port": 80}));
        answered(&agent, name);
    }
    agent.put_ok("/v1/agent/service/maintenance/web?enable=true&reason=new+disk", &json!({}));
    let said = check(&agent, "_service_maintenance:web");
    assert_eq!((&said["Status"], &said["Notes"]), (&json!("critical"), &json!("new disk")), "{said}");
    not_answered(&agent, "web");
    answered(&agent, "db");

    agent.kill();
    let agent = builder.start();
    not_answered(&agent, "web");
    answered(&agent, "db");
    agent.put_ok("/v1/agent/service/maintenance/web?enable=false", &json!({}));
    answered(&agent, "web");
    let unknown = agent.put("/v1/agent/service/maintenance/nosuch?enable=true", &json!({}));
    assert_eq!(unknown.status, 404, "{}", unknown.text());
    for target in ["/v1/agent/service/maintenance/web", "/v1/agent/service/maintenance/web?enable=perhaps"] {
        let response = agent.http().send(&Request::new("PUT", target)).unwrap();
        assert_eq!(response.status, 400, "{target}: {}", response.text());
    }
}

/// Changes made over the API to a service that a file defines are stored as well.
#[test]
fn a_service_of_a_file_is_taken_out_over_a_restart() {
    let data = tempfile::tempdir().unwrap();
    let file =
        json!({"service": {"name": "web", "port": 80, "check": {"id": "own", "ttl": "1h", "status": "passing"}}});
    let builder = AgentBuilder::server(data.path()).config(file);
    let mut agent = builder.start();
    answered(&agent, "web");
    let extra = json!({"Name": "extra", "TTL": "1h", "Status": "passing", "ServiceID": "web"});
    agent.put_ok("/v1/agent/check/register", &extra);
    agent.put_ok("/v1/agent/service/maintenance/web?enable=true", &json!({}));
    not_answered(&agent, "web");
    let checks = |agent: &TestAgent| -> Vec<String> {
        let checks = agent.get("/v1/agent/checks").json();
        checks.as_object().into_iter().flatten().map(|(id, _)| id.clone()).collect()
    };
    let before = checks(&agent);
    assert_eq!(before.len(), 3, "{before:?}");
    for _ in 0..2 {
        agent.kill();
        agent = builder.start();
        assert_eq!(checks(&agent), before);
        not_answered(&agent, "web");
    }
}

#[test]
fn a_node_is_taken_out_by_command() {
    let agent = AgentBuilder::dev().start();
    for name in ["web", "db"] {
        agent.put_ok("/v1/agent/service/register", &json!({"Name": name, "Port": 80}));
        answered(&agent, name);
    }
    let run = |words: &[&str]| {
        let ended = agent.cli(words);
        assert_eq!(ended.code, 0, "{words:?}: {}{}", ended.out(), ended.err());
        ended.out()
    };
    run(&["maint", "-enable", "-reason=moving"]);
    not_answered(&agent, "web");
    not_answered(&agent, "db");
    let told = run(&["maint"]);
    assert!(told.contains("moving"), "{told}");
    run(&["maint", "-disable"]);
    answered(&agent, "web");
    run(&["maint", "-enable", "-service=db"]);
    not_answered(&agent, "db");
    answered(&agent, "web");
    run(&["maint", "-disable", "-service=db"]);
    answered(&agent, "db");
    let told = run(&["maint"]);
    assert!(!told.contains("_maintenance"), "{told}");
    if is_ours() {
        assert_ne!(agent.cli(&["maint", "-enable", "-service=nosuch"]).code, 0);
    }
}

#[test]
fn maintenance_outlasts_an_instance_with_a_lease() {
    let data = tempfile::tempdir().unwrap();
    let builder = AgentBuilder::server(data.path());
    let agent = builder.start();
    let run = |agent: &TestAgent, line: &str| {
        let ended = agent.cli(&Vec::from_iter(line.split(' ')));
        assert_eq!(ended.code, 0, "{line}: {}", ended.err());
        ended.out()
    };
    let leases = [("ends", "-lease=1h"), ("expires", "-lease=1h"), ("repaired", "-lease=1h"), ("plain", "-port=1")];
    for (name, flag) in leases {
        run(&agent, &format!("services register -name={name} {flag}"));
        run(&agent, &format!("maint -enable -service={name} -reason=corrupt-{name}"));
    }
    run(&agent, "services register -name=expires -lease=1s -lease-deregister-after=1s");
    for name in ["ends", "repaired", "plain"] {
        run(&agent, &format!("services deregister -id={name}"));
    }
    eventually("the lease's end", || (agent.get("/v1/agent/services").json() == json!({})).ok_or(()));
    run(&agent, "maint -disable -service=repaired");
    drop(agent);

    let agent = builder.start();
    run(&agent, "reload");
    let listed = run(&agent, "maint");
    assert_eq!(leases.map(|(name, _)| listed.contains(&format!("corrupt-{name}"))), [true, true, false, false]);
    assert_eq!(agent.get("/v1/agent/checks").json(), json!({}));
    for (name, flag) in leases {
        run(&agent, &format!("services register -name={name} {flag}"));
    }
    let is_returned = |name: &str| !agent.dns_answers(&format!("{name}.service.consul A")).is_empty();
    assert_eq!(leases.map(|(name, _)| is_returned(name)), [false, false, true, true]);
    run(&agent, "maint -disable -service=ends");
    assert!(is_returned("ends"));
}
