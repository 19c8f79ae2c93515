//! Input above a limit is refused with words that name the limit, by servers and through client agents.

use serde_json::{Map, Value, json};
use usher_tests::{
    agent::{AgentBuilder, TestAgent},
    http::Request,
};

const AGENT: &str = "PUT /v1/agent/service/register";
const CATALOG: &str = "PUT /v1/catalog/register";
const TXN: &str = "PUT /v1/txn";
const QUERY: &str = "POST /v1/query";

fn list(count: usize, item: impl Fn(String) -> Value) -> Value {
    (0..count).map(|number| item(format!("n{number}"))).collect()
}

fn external(service: Value, checks: Value) -> Value {
    json!({"Node": "ext", "Address": "10.0.0.1", "Service": service, "Checks": checks})
}

fn template(service: &str, regexp: &str) -> Value {
    json!({"Name": "q-", "Service": {"Service": service}, "Template": {"Type": "name_prefix_match", "Regexp": regexp}})
}

/// Requests that are refused once `web` has 30 checks and `ext` 128 instances, each with a part of its refusal.
fn refused_requests() -> Vec<(&'static str, Value, &'static str)> {
    let (long, large_tag) = ("x".repeat(1025), json!(["x".repeat(100_000)]));
    let addresses: Map<_, _> = (0..1025).map(|number| (number.to_string(), json!("10.0.0.1"))).collect();
    let ports = list(1025, |name| json!({"Name": name, "Port": 80}));
    let headers = json!({"HTTP": "http://127.0.0.1:1", "Interval": "1h", "Header": {&long: vec![""; 1025]}});
    let tree = |key: &str| json!({"KV": {"Verb": "get-tree", "Key": key}});
    let set_web = json!({"Service": {"Verb": "set", "Node": "ext", "Service": {"Service": "web", "Tags": large_tag}}});
    vec![
        (AGENT, json!({"Name": long}), "has 1025 bytes in its name or ID, but the limit is 1024. Shorten it"),
        (AGENT, json!({"Name": "a", "Tags": vec![""; 8193]}), "service \"a\" has 8193 tags"),
        (AGENT, json!({"Name": "a", "Ports": ports}), "1025 named ports"),
        (AGENT, json!({"Name": "a", "Checks": list(1025, |_| json!({"TTL": "1h"}))}), "1025 checks"),
        (AGENT, json!({"Name": "a", "Check": headers}), "bytes of headers"),
        (AGENT, json!({"Name": "web", "Tags": large_tag}), "that its checks carry"),
        (CATALOG, external(json!({"Service": "web", "Tags": large_tag}), json!([])), "that its checks carry"),
        (CATALOG, external(json!(null), json!([{"Name": "c", "Notes": "x".repeat(600_000)}])), "its instances carry"),
        (CATALOG, json!({"Node": "a", "Address": "a", "TaggedAddresses": addresses}), "1025 tagged addresses"),
        (CATALOG, json!({"Node": long, "Address": "a"}), "1025 bytes in its name"),
        (TXN, json!([tree("a"), set_web]), r#"{"OpIndex":1,"What":"service \"web\" has 3000420 bytes"#),
        (TXN, json!(["a", "a", "a/", "a/b", "a/b/c"].map(tree)), "has 5 get-tree operations"),
        (QUERY, json!({"Name": "q", "Service": {"Service": "a", "Tags": vec!["a"; 257]}}), "257 tags"),
        (QUERY, template(&"${name.full}".repeat(257), ""), "257 expressions"),
        (QUERY, template("a", &"a".repeat(4097)), "4097 bytes in its regular expression"),
        (QUERY, template("a", "(a{1000}){1000}"), "expression too large"),
    ]
}

#[track_caller]
fn assert_refused(agent: &TestAgent, request: &Request, words: &str) {
    let response = agent.http().send(request).unwrap();
    assert!(response.status != 200 && response.text().contains(words), "{words}: {}", response.text());
}

#[test]
fn input_above_a_limit_is_refused() {
    let data = tempfile::tempdir().unwrap();
    let server = AgentBuilder::server(&data.path().join("s1")).flag("-node=s1").start();
    let settings = json!({"node_name": "c1", "retry_join": [format!("127.0.0.1:{}", server.ports.serf_lan)]});
    let client = AgentBuilder::server(&data.path().join("c1"))
        .flag("-server=false")
        .flag("-bootstrap-expect=0")
        .config(settings)
        .start();
    let checks = list(30, |name| json!({"Name": name, "ServiceID": "web"}));
    client.put_ok("/v1/catalog/register", &external(json!({"Service": "web"}), checks));
    let set = |name| json!({"Service": {"Verb": "set", "Node": "ext", "Service": {"ID": name, "Service": "db"}}});
    client.put_ok("/v1/txn", &list(127, set));
    for agent in [&server, &client] {
        agent.put_ok(
            "/v1/agent/service/register",
            &json!({"Name": "web", "Checks": list(30, |_| json!({"TTL": "1h"}))}),
        );
        for (line, body, words) in refused_requests() {
            assert_refused(agent, &Request::from_line(line).body(body.to_string()), words);
        }
    }

    // The limit is that of the product: twenty checks go with this tag, and one more does not.
    let twenty = list(20, |_| json!({"TTL": "1h"}));
    let tagged = json!({"Name": "web", "Tags": ["x".repeat(100_000)], "Checks": twenty});
    client.put_ok("/v1/agent/service/register?replace-existing-checks", &tagged);
    let more = json!({"Name": "more", "ServiceID": "web", "TTL": "1h"}).to_string();
    assert_refused(&client, &Request::new("PUT", "/v1/agent/check/register").body(more), "that its checks carry");

    // Repetitions are as cheap as in Go.
    let query = template("${match(1)}", r"^q-(\pL{1,63})-\w{0,1000}$").to_string();
    assert_eq!(client.http().send(&Request::from_line(QUERY).body(query)).unwrap().status, 200);
    assert_eq!(client.get("/v1/query/q-db-1/execute").json()["Service"], "db");
    let long_name = Request::new("GET", &format!("/v1/query/q-{}/execute", "x".repeat(1023)));
    assert_refused(&client, &long_name, "1025 bytes in its name");
}

#[test]
fn the_large_results_of_a_transaction_are_streamed_if_it_writes() {
    let agent = AgentBuilder::dev().start();
    agent.put_ok("/v1/kv/a", &json!("x".repeat(100_000)));
    let [get, delete] = ["get", "delete"].map(|verb| json!({"KV": {"Verb": verb, "Key": "a"}}));
    let [read, written] = [json!([get, get]), json!([get, get, delete])].map(|it| agent.put("/v1/txn", &it));
    assert!(read.header("content-length").is_some() && written.header("content-length").is_none());
    assert!(written.json() == json!({"Results": read.json()["Results"], "Errors": null}));
}
