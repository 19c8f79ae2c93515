//! Services that return after `DeregisterCriticalServiceAfter` has removed them.

use serde_json::{Value, json};
use usher_tests::{agent::AgentBuilder, backends::http::HttpBackend, poll::eventually};

use crate::health::checks::{answered, is_gone, register, report};

/// A service that is removed a second after its TTL check is critical, which it is at first.
fn short_lived(name: &str, address: &str, port: u16) -> Value {
    let check = json!({"CheckID": format!("{name}-check"), "TTL": "1h", "DeregisterCriticalServiceAfter": "1s"});
    json!({"Name": name, "Address": address, "Port": port, "Check": check})
}

/// The same with a check that passes at first, for a test that has more to do before the removal.
fn passing(name: &str, address: &str, port: u16) -> Value {
    let mut service = short_lived(name, address, port);
    service["Check"]["Status"] = json!("passing");
    service
}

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
    for (name, port) in [("web", 80), ("db", 81)] {
        agent.put_ok("/v1/agent/service/register", &short_lived(name, "", port));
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

#[test]
fn a_registration_of_the_same_address_and_port_ends_the_return() {
    let agent = AgentBuilder::dev().start();
    let take = |port: u16| {
        let body = json!({"Name": format!("new{port}"), "Address": "127.0.0.1", "Port": port});
        agent.put_ok("/v1/agent/service/register", &body);
    };
    let names = ["failing", "removed", "returned", "spared"];
    for (name, port) in names.iter().zip(1..) {
        agent.put_ok("/v1/agent/service/register", &passing(name, "", port));
    }
    report(&agent, "failing", "pass", "");
    take(1);
    names.iter().for_each(|name| report(&agent, name, "fail", ""));
    names.iter().for_each(|name| is_gone(&agent, name));
    take(2);
    report(&agent, "returned", "pass", "");
    answered(&agent, "returned");
    take(3);

    is_gone(&agent, "returned");
    let statuses = names.map(|name| agent.put(&format!("/v1/agent/check/pass/{name}-check"), &Value::Null).status);
    assert_eq!(statuses, [500, 500, 500, 200]);
    answered(&agent, "spared");
}

#[test]
fn a_restart_of_the_agent_does_not_end_the_probation() {
    let data = tempfile::tempdir().unwrap();
    let builder = AgentBuilder::server(data.path());
    let mut agent = builder.start();
    let names = ["web", "metrics"];
    names.iter().for_each(|name| agent.put_ok("/v1/agent/service/register", &passing(name, "", 80)));
    names.iter().for_each(|name| report(&agent, name, "fail", ""));
    names.iter().for_each(|name| is_gone(&agent, name));
    names.iter().for_each(|name| report(&agent, name, "pass", ""));
    eventually("both results are stored", || {
        let results = std::fs::read_to_string(data.path().join("check-results")).unwrap();
        (results.matches("probation_index").count() >= 2).ok_or(results)
    });

    agent.kill();
    let agent = builder.start();
    agent.put_ok("/v1/agent/service/register", &json!({"Name": "metrics", "ID": "second", "Port": 80}));
    answered(&agent, "web");
    agent.put_ok("/v1/agent/service/register", &json!({"Name": "stranger", "Port": 80}));
    is_gone(&agent, "web");
}

#[test]
#[cfg(target_os = "linux")]
fn a_companion_that_the_catalog_still_has_is_no_stranger() {
    let mut cluster = usher_tests::cluster::TestCluster::loopback().servers(1).clients(1);
    cluster.wait_until_formed();
    let host = &cluster["c1"];
    for name in ["web", "metrics"] {
        host.put("/v1/agent/service/register", &passing(name, "", 80));
    }
    for name in ["web", "metrics"] {
        host.put(&format!("/v1/agent/check/fail/{name}-check"), &Value::Null);
    }
    eventually("both are removed", || {
        let services = host.try_json("/v1/agent/services")?;
        (services == json!({})).ok_or_else(|| services.to_string())
    });
    for name in ["web", "metrics"] {
        host.put(&format!("/v1/agent/check/pass/{name}-check"), &Value::Null);
        host.wait_for_service(name, &["c1"]);
    }

    cluster["s1"].kill();
    // The response waits for a leader, while the agent reviews the return of the other one many times.
    cluster["c1"].put("/v1/agent/service/deregister/metrics", &Value::Null);
    assert!(cluster["c1"].try_json("/v1/agent/services").unwrap()["web"].is_object());
}

#[test]
fn services_of_one_port_survive_a_slow_start_and_a_restart() {
    let agent = AgentBuilder::dev().start();
    let names = ["web", "metrics"];
    let register = |name| agent.put_ok("/v1/agent/service/register", &passing(name, "", 80));
    let pass_all = || {
        names.iter().for_each(|name| report(&agent, name, "pass", ""));
        names.iter().for_each(|name| answered(&agent, name));
    };
    names.into_iter().for_each(register);
    names.iter().for_each(|name| report(&agent, name, "fail", ""));
    names.iter().for_each(|name| is_gone(&agent, name));
    pass_all();

    agent.put_ok("/v1/agent/service/deregister/web", &Value::Null);
    report(&agent, "metrics", "fail", "");
    is_gone(&agent, "metrics");
    register("web");
    pass_all();
}

#[test]
fn services_that_have_passed_at_one_port_return_together() {
    let agent = AgentBuilder::dev().start();
    let backend = HttpBackend::start();
    let names = ["web", "metrics"];
    for name in names {
        register(
            &agent,
            name,
            json!({"HTTP": backend.url("/"), "Interval": "100ms", "DeregisterCriticalServiceAfter": "1s"}),
        );
    }
    let requests = backend.count();
    eventually("both checks run again", || (backend.count() > requests + 10).ok_or(()));
    backend.status(503);
    names.iter().for_each(|name| is_gone(&agent, name));
    backend.status(200);
    names.iter().for_each(|name| answered(&agent, name));
}

#[test]
#[cfg(target_os = "linux")]
fn an_instance_of_another_node_at_the_same_address_and_port_ends_the_return() {
    let cluster = usher_tests::cluster::TestCluster::loopback().servers(1).clients(1);
    cluster.wait_until_formed();
    for (host, network) in [(&cluster["s1"], "10.0.1"), (&cluster["c1"], "10.0.2")] {
        let pass = |name: &str| host.try_put(&format!("/v1/agent/check/pass/{name}-check"), &Value::Null);
        let wait_until_registered = |name: &str, expected: bool| {
            eventually(&format!("{name} is registered at {}: {expected}", host.name), || {
                let services = host.try_json("/v1/agent/services")?;
                (services[name].is_object() == expected).ok_or_else(|| services.to_string())
            });
        };
        let (first, second) = (format!("{network}.1"), format!("{network}.2"));
        for (name, address) in [("removed", &first), ("returned", &second)] {
            host.put("/v1/agent/service/register", &short_lived(name, address, 80));
            wait_until_registered(name, false);
        }
        let service = json!({"Service": "new", "Port": 80});
        host.put("/v1/catalog/register", &json!({"Node": first, "Address": first, "Service": service}));
        eventually("the removal is final", || pass("removed").err().ok_or(()));
        assert!(!host.log().contains("registered service again"));

        pass("returned").unwrap();
        wait_until_registered("returned", true);
        let service = json!({"Service": "new", "Address": second, "Port": 80});
        host.put("/v1/catalog/register", &json!({"Node": second, "Address": "10.0.3.1", "Service": service}));
        wait_until_registered("returned", false);
    }
}

#[test]
fn a_token_that_may_only_read_changes_no_service_in_any_state() {
    let root = "11111111-1111-4111-8111-111111111111";
    let tokens = json!({"initial_management": root, "default": root});
    let acl = json!({"enabled": true, "default_policy": "deny", "tokens": tokens});
    let agent = AgentBuilder::dev().config(json!({"acl": acl})).start();
    let rules =
        ["service", "node", "agent"].map(|kind| format!("{kind}_prefix \"\" {{ policy = \"read\" }}\n")).concat();
    agent.put_ok("/v1/acl/policy", &json!({"Name": "reader", "Rules": rules}));
    let token = agent.put("/v1/acl/token", &json!({"Policies": [{"Name": "reader"}]})).json();
    let reader = token["SecretID"].as_str().unwrap();

    let lasting = json!({"Name": "live", "Lease": "1h", "Check": {"CheckID": "live-check", "TTL": "1h"}});
    agent.put_ok("/v1/agent/service/register", &lasting);
    agent.put_ok("/v1/agent/service/register", &short_lived("reaped", "", 80));
    is_gone(&agent, "reaped");
    for name in ["live", "reaped"] {
        let of_check =
            ["pass", "warn", "fail", "update", "deregister"].map(|verb| format!("check/{verb}/{name}-check"));
        let of_service = ["maintenance", "drain", "renew", "deregister"].map(|verb| format!("service/{verb}/{name}"));
        for path in of_check.iter().chain(&of_service) {
            let response =
                agent.put(&format!("/v1/agent/{path}?enable=true&token={reader}"), &json!({"Status": "passing"}));
            assert_eq!(response.status, 403, "{path}: {}", response.text());
        }
    }
}

#[test]
fn a_return_lasts_beside_instances_that_have_taken_nothing() {
    let agent = AgentBuilder::dev().start();
    let elsewhere = |node: &str, name: &str, address: &str| {
        let service = json!({"Service": name, "Address": address, "Port": 80});
        agent.put_ok("/v1/catalog/register", &json!({"Node": node, "Address": "10.0.3.1", "Service": service}));
    };
    let sibling = json!({"Name": "sibling", "Address": "10.0.1.1", "Port": 80});
    agent.put_ok("/v1/agent/service/register", &sibling);
    elsewhere("a", "earlier", "10.0.1.2");
    let services = [("shared", "10.0.1.1"), ("later", "10.0.1.2"), ("virtual", "10.0.1.3"), ("local", "127.0.0.1")];
    for (name, address) in services {
        agent.put_ok("/v1/agent/service/register", &passing(name, address, 80));
        report(&agent, name, "pass", "");
        report(&agent, name, "fail", "");
    }
    services.iter().for_each(|(name, _)| is_gone(&agent, name));
    agent.put_ok("/v1/agent/service/register", &sibling);
    elsewhere("b", "virtual", "10.0.1.3");
    elsewhere("c", "other", "127.0.0.1");
    for (name, _) in services {
        report(&agent, name, "pass", "");
        eventually(name, || agent.get("/v1/agent/services").json().get(name).map(drop).ok_or(()));
    }
}

#[test]
fn a_service_that_registers_again_after_its_return_stays() {
    let agent = AgentBuilder::dev().start();
    agent.put_ok("/v1/agent/service/register", &short_lived("web", "", 80));
    is_gone(&agent, "web");
    report(&agent, "web", "pass", "");
    answered(&agent, "web");
    for name in ["web", "metrics"] {
        agent.put_ok("/v1/agent/service/register", &json!({"Name": name, "Port": 80}));
    }
    assert!(agent.get("/v1/agent/services").json()["web"].is_object());
}
