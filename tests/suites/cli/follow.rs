//! `usher follow` between two agents. Usher has Consul's API, so one of them stands in for Consul.

use std::path::Path;

use serde_json::{Value, json};
use usher_tests::{
    agent::{AgentBuilder, TestAgent},
    binary::usher,
    environment::clean_command,
    poll::eventually,
    process::ChildProcess,
};

fn follow(consul: &TestAgent, agent: &TestAgent, flags: &[&str], log: &Path) -> ChildProcess {
    let mut command = clean_command(usher());
    command.arg("follow").args(flags).arg(format!("http://127.0.0.1:{}", consul.ports.http));
    command.env("USHER_HTTP_ADDR", format!("127.0.0.1:{}", agent.ports.http));
    ChildProcess::spawn(&mut command, log).unwrap()
}

fn ids(agent: &TestAgent, service: &str) -> Vec<String> {
    let found = agent.get(&format!("/v1/catalog/service/{service}")).json();
    let mut ids: Vec<String> =
        found.as_array().unwrap().iter().map(|it| it["ServiceID"].as_str().unwrap().to_owned()).collect();
    ids.sort();
    ids
}

fn start(node: &str) -> TestAgent {
    AgentBuilder::dev().config(json!({ "node_name": node })).start()
}

#[test]
fn a_removed_service_goes_while_its_node_stays() {
    let (consul, agent) = (start("consul"), start("usher"));
    for id in ["web1", "web2"] {
        consul.put_ok("/v1/agent/service/register", &json!({"ID": id, "Name": "web", "Check": {"TTL": "1h"}}));
    }
    let following = follow(&consul, &agent, &[], &agent.directory().join("follow"));
    let has = |expected: &[&str]| {
        eventually("the services of the other side", || {
            let found = ids(&agent, "web");
            (found == expected).ok_or_else(|| format!("{found:?}: {}", following.output()))
        });
    };
    has(&["web1", "web2"]);
    consul.put_ok("/v1/agent/service/deregister/web1", &Value::Null);
    has(&["web2"]);
}

/// The other side may refuse a change because of its own state, so it is retried although nothing has changed here.
#[test]
fn what_was_refused_for_a_while_comes_over() {
    let large = json!({"limits": {"kv_max_value_size": 4_000_000, "txn_max_req_len": 4_000_000}});
    let consul = AgentBuilder::dev().config(large.clone()).config(json!({"node_name": "consul"})).start();
    let settings = json!({"node_name": "usher", "limits": {"kv_max_value_size": 1000, "txn_max_req_len": 2000}});
    let agent = AgentBuilder::dev().config(settings).start();
    let value = "x".repeat(3000);
    consul.put_ok("/v1/kv/app/small", &json!("a"));
    consul.put_ok("/v1/kv/app/large", &json!(value));
    let following = follow(&consul, &agent, &["-keys=app/"], &agent.directory().join("follow"));
    eventually("the refusal is reported", || {
        let output = following.output();
        output.contains("refused").ok_or(output)
    });
    assert_eq!(agent.get("/v1/kv/app/small?raw").status, 200, "the others are there");
    assert_eq!(agent.get("/v1/kv/app/large?raw").status, 404);

    let mut settings: Value = serde_json::from_slice(&std::fs::read(&agent.config).unwrap()).unwrap();
    settings["limits"] = large["limits"].clone();
    std::fs::write(&agent.config, settings.to_string()).unwrap();
    assert_eq!(agent.cli(&["reload"]).code, 0);
    eventually("it comes over", || {
        let found = agent.get("/v1/kv/app/large?raw");
        (found.status == 200).ok_or_else(|| following.output())
    });
}
