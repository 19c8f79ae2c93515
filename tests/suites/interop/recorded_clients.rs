//! Replays `testdata/clients`: what the applications of `tests/clients` have sent as the service `orders` at `app1:8080`.

use std::{assert_matches, collections::BTreeMap, fs};

use regex::Regex;
use serde::Deserialize;
use serde_json::{Value, json};
use usher_tests::{
    agent::{AgentBuilder, TestAgent},
    backends::http::HttpBackend,
    http::{Request, Response},
    poll::eventually,
    workspace,
};

/// The only key. Spring also reads prefixes without keys.
const KEY: &str = "/v1/kv/config/orders/greeting";

#[derive(Debug, PartialEq, Eq, Deserialize)]
#[serde(rename_all = "lowercase")]
enum Phase {
    Running,
    /// After SIGTERM.
    Stopping,
}

#[derive(Debug, Deserialize)]
struct RecordedRequest {
    phase: Phase,
    method: String,
    target: String,
    headers: BTreeMap<String, String>,
    body: String,
}

impl RecordedRequest {
    fn path(&self) -> String {
        self.target.split('?').next().unwrap().replace("%2F", "/")
    }

    fn expected_status(&self) -> u16 {
        match self.path() {
            path if path.starts_with("/v1/kv/") && !KEY.starts_with(&path) => 404,
            path if path.starts_with("/eureka/") && self.method == "POST" => 204,
            _ => 200,
        }
    }

    fn replay(&self, agent: &TestAgent) -> Response {
        let mut request = Request::new(&self.method, &self.target).body(self.body.as_str());
        request.headers.extend(self.headers.clone());
        // The client of the tests does not decompress.
        request.headers.retain(|(name, _)| !name.eq_ignore_ascii_case("Accept-Encoding"));
        let response = agent.http().send(&request).unwrap();
        assert_eq!(response.status, self.expected_status(), "{self:?}: {}", response.text());
        response
    }
}

/// The requests of a client, with short blocking queries, and `backend` as the target of health checks.
fn recording(client: &str, backend: &HttpBackend) -> Vec<RecordedRequest> {
    let text = fs::read_to_string(workspace().join(format!("testdata/clients/{client}.jsonl"))).unwrap();
    let text = Regex::new(r"http://\w+:8080/").unwrap().replace_all(&text, backend.url("/"));
    let text = Regex::new(r"wait=\d+s").unwrap().replace_all(&text, "wait=10ms");
    text.lines().map(|line| serde_json::from_str(line).unwrap()).collect()
}

fn wait_for_addresses(agent: &TestAgent, expected: &[&str]) {
    eventually("the addresses in DNS", || {
        let records = agent.dns_answers("orders.service.consul A");
        let data = records.iter().filter_map(|record| record.rsplit(' ').next());
        data.eq(expected.iter().copied()).ok_or(records)
    });
}

/// Replays the life of a client, which must be in DNS with `address`. Returns the response to its request for
/// `lookup_path` while it is registered.
fn replay_life(client: &str, address: &str, lookup_path: &str) -> Value {
    let agent = AgentBuilder::dev().flag("-node=app1").start();
    agent.put_ok(KEY, &json!("hello"));
    let backend = HttpBackend::start();
    let requests = recording(client, &backend);
    let replay_phase = |phase| {
        for request in requests.iter().filter(|request| request.phase == phase) {
            request.replay(&agent);
        }
    };

    replay_phase(Phase::Running);
    wait_for_addresses(&agent, &[address]);
    let records = agent.dns_answers("orders.service.consul SRV");
    assert_matches!(&records[..], [record] if record.contains(" 8080 "), "{records:?}");
    assert_eq!(agent.get("/v1/catalog/service/orders").json()[0]["ServicePort"], 8080);
    assert_eq!(agent.get("/eureka/apps/ORDERS").status, 200);
    let lookup = requests.iter().find(|request| request.path() == lookup_path).expect("the lookup is recorded");
    let listed = lookup.replay(&agent).json();

    replay_phase(Phase::Stopping);
    wait_for_addresses(&agent, &[]);
    eventually("it is deregistered", || match agent.get("/v1/catalog/service/orders").json() {
        instances if instances == json!([]) => Ok(()),
        instances => Err(instances),
    });
    listed
}

#[test]
fn the_go_library_registers_finds_and_deregisters() {
    let listed = replay_life("go-consul", "127.0.0.1", "/v1/health/service/orders");
    assert_eq!(listed[0]["Node"]["Address"], "127.0.0.1");
    assert_eq!(listed[0]["Service"]["Port"], 8080);
}

#[test]
fn spring_cloud_consul_registers_finds_and_deregisters() {
    let listed = replay_life("spring-consul", "127.0.0.1", "/v1/health/service/orders");
    assert_eq!(listed[0]["Service"]["Address"], "app1");
    assert_eq!(listed[0]["Service"]["Port"], 8080);
}

#[test]
fn spring_cloud_netflix_registers_finds_and_deregisters() {
    let listed = replay_life("spring-eureka", "10.0.0.7", "/eureka/apps/");
    let applications = listed["applications"]["application"].as_array().unwrap();
    let orders = applications.iter().find(|application| application["name"] == "ORDERS").expect("it is listed");
    let instance = &orders["instance"][0];
    assert_eq!(instance["status"], "UP");
    assert_eq!(instance["hostName"], "app1");
    assert_eq!(instance["port"]["$"], 8080);
}
