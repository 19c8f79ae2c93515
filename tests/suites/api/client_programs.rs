//! Existing clients of the HTTP API: many concurrent watches, base64 with line breaks, Eureka clients, and the script
//! of the UI.

use std::io::{BufRead, BufReader};

use serde_json::{Value, json};
#[cfg(target_os = "linux")]
use usher_tests::cluster::TestCluster;
use usher_tests::{
    agent::{AgentBuilder, TestAgent},
    http::{Connection, Request, Response},
    poll::eventually,
};

/// Number of watched services. Clients of other hosts may have 200 connections by default, but those of this host more.
const WATCHES: usize = 250;

#[test]
fn one_program_on_the_host_watches_every_service() {
    let agent = AgentBuilder::dev().start();
    let watch = |number: usize| {
        let path = format!("/v1/health/service/web{number}?index=1&wait=170s");
        agent.http().open(&Request::new("GET", &path)).expect("the agent accepts it")
    };
    let watches: Vec<Connection> = (0..WATCHES).map(watch).collect();
    // The agent accepts connections in order, so it has all of them when it answers a later one.
    agent.get("/v1/status/leader");
    let refused = watches.iter().filter(|connection| connection.readable().unwrap_or(true)).count();
    assert_eq!(refused, 0, "all of them wait");
}

#[test]
fn a_transaction_takes_base64_in_lines() {
    let agent = AgentBuilder::dev().start();
    let set = |value: &str| agent.put("/v1/txn", &json!([{"KV": {"Verb": "set", "Key": "long", "Value": value}}]));
    assert_eq!(set("eHh4eHh4\neHh4\r\n").status, 200);
    assert_eq!(agent.get("/v1/kv/long?raw").text(), "xxxxxxxxx");
    assert_eq!(set("eHh4 ?").status, 400);
}

/// Registers an instance as Eureka clients do.
fn register(agent: &TestAgent, status: &str, changed: u64) {
    let instance = json!({
        "instanceId": "o1", "ipAddr": "10.0.0.7", "status": status, "port": {"$": 8080, "@enabled": "true"},
        "lastDirtyTimestamp": changed.to_string(),
    });
    assert_eq!(eureka(agent, "POST", "apps/ORDERS", &json!({ "instance": instance })).status, 204);
}

fn eureka(agent: &TestAgent, method: &str, path: &str, body: &Value) -> Response {
    let mut request = Request::new(method, &format!("/eureka/{path}")).body(body.to_string());
    request.headers.push(("Accept".to_owned(), "application/json".to_owned()));
    agent.http().send(&request).expect("the agent answers")
}

/// The status of the instance in Eureka's API, and whether DNS returns it.
fn seen(agent: &TestAgent) -> (String, bool) {
    let instance = eureka(agent, "GET", "apps/ORDERS/o1", &json!(null)).json();
    let status = instance["instance"]["status"].as_str().expect("a status").to_owned();
    (status, !agent.dns_answers("orders.service.consul SRV").is_empty())
}

#[test]
fn the_newest_registration_of_a_eureka_instance_counts() {
    let agent = AgentBuilder::dev().start();
    register(&agent, "UP", 30_000);
    register(&agent, "STARTING", 10_000);
    assert_eq!(seen(&agent), ("UP".to_owned(), true), "a registration from before arrives late");
    let renew = |changed: u64| {
        let path = format!("apps/ORDERS/o1?status=UP&lastDirtyTimestamp={changed}");
        eureka(&agent, "PUT", &path, &json!(null)).status
    };
    assert_eq!((renew(30_000), renew(40_000)), (200, 404), "what has changed since is registered again");
    register(&agent, "DOWN", 40_000);
    assert_eq!((seen(&agent), renew(40_000)), (("DOWN".to_owned(), false), 200));
}

#[test]
fn a_eureka_instance_that_is_down_is_not_answered_whatever_was_set_before() {
    let agent = AgentBuilder::dev().start();
    register(&agent, "UP", 1);
    for (status, expected) in [("OUT_OF_SERVICE", false), ("UP", true)] {
        eureka(&agent, "PUT", &format!("apps/ORDERS/o1/status?value={status}"), &json!(null));
        assert_eq!(seen(&agent), (status.to_owned(), expected));
    }
    register(&agent, "DOWN", 2);
    assert_eq!(seen(&agent), ("DOWN".to_owned(), false));
}

#[test]
#[ignore = "needs time"]
#[cfg(target_os = "linux")]
fn a_client_agent_keeps_the_page_of_a_large_service_current() {
    const INSTANCES: usize = 200;
    let cluster = TestCluster::loopback().with(json!({"ui": true})).servers(1).clients(1);
    cluster.wait_until_formed();
    for number in 0..INSTANCES {
        let meta = json!({"owner": "a-team-with-a-long-name@example.com", "version": "1.2.3"});
        let service = json!({"Service": "many", "ID": format!("many-{number}"), "Port": 80, "Meta": meta});
        let node = json!({"Node": format!("n{number}"), "Address": "10.0.0.1", "Service": service});
        cluster["s1"].put("/v1/catalog/register", &node);
    }
    eventually("the client agent's page", || match cluster["c1"].try_get("/ui/dc1/services/many") {
        Ok(page) if page.text().contains(&format!("{INSTANCES} instances")) => Ok(()),
        other => Err(format!("{:?}", other.map(|page| page.status))),
    });
    let request = Request::new("GET", "/ui/live?path=/ui/dc1/services/many");
    let mut page = BufReader::new(cluster["c1"].http().open(&request).expect("the agent answers"));
    let mut line = String::new();
    while !line.starts_with("data: ") {
        line.clear();
        assert_ne!(page.read_line(&mut line).expect("the page is kept current"), 0, "the stream ended");
    }
    assert!(line.contains("<h1>many") && line.contains("many-199"), "{}", line.chars().take(200).collect::<String>());
    let query = "/v1/internal/ui/answering?service=many&node=n7&id=many-7";
    let answering = cluster["c1"].json(query);
    assert_eq!((&answering["With"][0], &answering["Silent"]), (&json!("s1"), &json!([])), "{answering}");
}
