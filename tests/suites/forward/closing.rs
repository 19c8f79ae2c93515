//! The connections that a forward closes when their instance changes, and those that it keeps.

use serde_json::{Value, json};
use usher_tests::{
    agent::{AgentBuilder, TestAgent},
    http::Request,
    poll::eventually,
    ports::free_port,
};

use super::{HeldConnection, hold, listen, register, wait_for_state};

/// An agent with a forward to `target` and this time of grace, and the port of the forward.
fn start(target: &str, grace: &str) -> (TestAgent, u16) {
    let port = free_port();
    let settings = json!({"forward": {port.to_string(): target}, "forward_config": {"close_failed_after": grace}});
    (AgentBuilder::dev().config(settings).start(), port)
}

#[test]
fn an_instance_that_leaves_the_name_loses_its_connections_without_grace() {
    let ((agent, port), (listener, instance)) = (start("primary.db.service.consul", "1h"), listen());
    let tag = |tag: &str| register(&agent, "db", "a", instance, json!({"Tags": [tag]}));
    tag("primary");
    let held = hold(&agent, port, &listener);
    tag("replica");
    held.assert_reset();

    tag("primary");
    let mut held = hold(&agent, port, &listener);
    let other = listen();
    register(&agent, "db", "b", other.1, json!({"Tags": ["primary"]}));
    agent.put_ok("/v1/agent/check/fail/a", &Value::Null);
    wait_for_state(&agent.http(), instance, "gone");
    held.assert_open();
    agent.put_ok("/v1/agent/service/maintenance/a?enable=true", &Value::Null);
    held.assert_reset();
}

#[test]
fn a_changed_query_closes_connections_but_its_limit_does_not() {
    let ((agent, port), (first, second)) = (start("q.query.consul", "1h"), (listen(), listen()));
    register(&agent, "db", "a", first.1, json!({"Tags": ["a"], "Priority": 2}));
    register(&agent, "db", "b", second.1, json!({"Tags": ["b"], "Priority": 1}));
    let query = json!({"Name": "q", "Service": {"Service": "db", "Tags": ["a"]}});
    let request = Request::new("POST", "/v1/query").body(query.to_string());
    let path = format!("/v1/query/{}", agent.http().send(&request).unwrap().json()["ID"].as_str().unwrap());
    let change = |service: Value| agent.put_ok(&path, &json!({"Name": "q", "Service": service}));
    let mut held = hold(&agent, port, &first.0);
    change(json!({"Service": "db", "Limit": 1}));
    wait_for_state(&agent.http(), first.1, "gone");
    held.assert_open();
    change(json!({"Service": "db", "Tags": ["b"]}));
    held.assert_reset();

    let held = hold(&agent, port, &second.0);
    register(&agent, "other", "c", first.1, json!({}));
    change(json!({"Service": "other"}));
    held.assert_reset();
}

#[test]
fn a_failing_instance_loses_its_connections_after_the_grace_if_there_is_another() {
    let ((agent, port), (listener, instance), other) = (start("db", "200ms"), listen(), listen());
    register(&agent, "db", "a", instance, json!({}));
    let held = hold(&agent, port, &listener);
    register(&agent, "db", "b", other.1, json!({}));
    agent.put_ok("/v1/agent/check/fail/a", &Value::Null);
    held.assert_reset();
}

#[test]
fn connections_stay_without_a_reason_or_a_better_instance() {
    let ((agent, port), (listener, instance), other) = (start("db", "0s"), listen(), listen());
    register(&agent, "db", "a", instance, json!({}));
    let mut held = hold(&agent, port, &listener);
    let mut stays_when = |state: &str, path: &str, body: Value| {
        agent.put_ok(&format!("/v1/agent/{path}"), &body);
        wait_for_state(&agent.http(), instance, state);
        held.assert_open();
    };
    let service =
        |id: &str, port: u16, draining: bool| json!({"Name": "db", "ID": id, "Port": port, "Draining": draining});
    stays_when("gone", "check/fail/a", Value::Null);
    stays_when("ready", "check/pass/a", Value::Null);
    stays_when("ready", "service/register", service("b", other.1, false));
    stays_when("gone", "service/deregister/a", Value::Null);
    stays_when("draining", "service/register", service("a", instance, true));
    stays_when("gone", "check/register", json!({"Name": "new", "ServiceID": "a", "TTL": "1h"}));
    agent.put_ok("/v1/agent/check/fail/new?note=down", &Value::Null);
    held.assert_reset();
}

#[test]
fn connections_follow_a_failover_and_its_end() {
    let port = free_port();
    let here = listen();
    let there = listen();
    let settings = json!({
        "node_name": "s1", "dns_config": {"failover": {"db": ["dc2"]}},
        "forward": {port.to_string(): "db"}, "forward_config": {"close_failed_after": "1h"},
    });
    let local = AgentBuilder::dev().config(settings).start();
    let address = format!("127.0.0.1:{}", local.ports.serf_wan);
    let remote = AgentBuilder::dev()
        .config(json!({"node_name": "t1", "datacenter": "dc2", "retry_join_wan": [address]}))
        .start();
    for (agent, port) in [(&local, here.1), (&remote, there.1)] {
        let check = json!({"CheckID": "db", "TTL": "1h", "Status": "passing"});
        let db = json!({"Name": "db", "Address": "127.0.0.1", "Port": port, "Check": check});
        agent.put_ok("/v1/agent/service/register", &db);
    }
    eventually("the other datacenter answers", || match local.dns_answers("db.service.dc2.consul A") {
        answers if answers == ["db.service.dc2.consul. 0 A 127.0.0.1"] => Ok(()),
        other => Err(other),
    });
    for (instance, change) in [(&here, "fail"), (&there, "pass")] {
        wait_for_state(&local.http(), instance.1, "ready");
        let held = HeldConnection::open(([127, 0, 0, 1], port), &instance.0);
        local.put_ok(&format!("/v1/agent/check/{change}/db"), &Value::Null);
        held.assert_reset();
    }
}
