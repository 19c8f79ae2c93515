//! Tests of a client agent's API: a server and a client in this process, with requests to the client over a socket.

use std::time::Duration;

use serde_json::json;
use usher_cluster::agent::{self, Agent, PoolOptions};
use usher_http::Options;

use super::{TestResponse, TestServer, agent_options, serve_agent, start_server};

/// Timeout of each step; no step should come near it.
const TIMEOUT: Duration = Duration::from_secs(30);

struct ServerAndClient {
    server: TestServer,
    client: TestServer,
}

impl ServerAndClient {
    async fn start(options: Options) -> Self {
        let server = start_server(Options::default(), None).await;
        let client = agent::Options {
            node_name: "c1".to_owned(),
            server: false,
            bootstrap_expect: 0,
            serf_wan_port: None,
            lan: PoolOptions::joining(
                vec![format!("127.0.0.1:{}", server.api.agent.options().serf_lan_port)],
                std::time::Duration::from_secs(30),
            ),
            rpc_hold: Duration::from_secs(1),
            ..agent_options()
        };
        let client = Agent::start(client).await.unwrap();
        let pair = Self { server, client: serve_agent(client, options, None).await };
        // The client learns of the server by gossip.
        pair.until("/v1/status/leader", |response| response.status == 200 && response.body.contains(':')).await;
        pair
    }

    async fn get(&self, path: &str) -> TestResponse {
        self.client.ask("GET", path, "").await
    }

    async fn until(&self, path: &str, done: impl Fn(&TestResponse) -> bool) -> TestResponse {
        let polling = async {
            loop {
                let response = self.get(path).await;
                if done(&response) {
                    return response;
                }
                tokio::time::sleep(Duration::from_millis(10)).await;
            }
        };
        tokio::time::timeout(TIMEOUT, polling).await.unwrap()
    }

    async fn end(self) {
        self.client.api.agent.shutdown().await;
        self.server.api.agent.shutdown().await;
    }
}

#[tokio::test]
async fn a_request_behind_the_blocking_query_of_a_half_closed_connection_is_forwarded() {
    use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};

    let pair = ServerAndClient::start(Options::default()).await;
    let index = pair.get("/v1/kv/a").await.header("X-Consul-Index").to_owned();
    let mut stream = pair.client.connect().await;
    let targets = [&format!("/v1/kv/a?index={index}"), "/v1/catalog/nodes"];
    let requests = targets.map(|target| format!("GET {target} HTTP/1.1\r\nHost: x\r\n\r\n")).concat();
    stream.write_all(requests.as_bytes()).await.unwrap();
    stream.shutdown().await.unwrap();
    let mut responses = String::new();
    tokio::time::timeout(TIMEOUT, stream.read_to_string(&mut responses)).await.unwrap().unwrap();
    assert!(responses.rsplit("HTTP/1.1 ").next().unwrap().starts_with("200"), "{responses}");
    pair.end().await;
}

fn instances(response: &TestResponse) -> usize {
    response.json().as_array().unwrap().len()
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn lists_come_from_a_server_in_the_clients_format() {
    let response_headers = vec![("X-Extra".to_owned(), "of the client".to_owned())];
    let pair = ServerAndClient::start(Options { response_headers, ..Options::default() }).await;
    pair.server.register("web").await;
    let nodes = pair.get("/v1/catalog/nodes?pretty").await;
    assert_eq!(nodes.status, 200, "{nodes:?}");
    assert!(nodes.body.contains("\n    {\n"), "readable: {}", nodes.body);
    assert!(nodes.header("X-Consul-Index").parse::<u64>().unwrap() > 1);
    for (name, value) in [
        ("X-Consul-Knownleader", "true"),
        ("X-Consul-Lastcontact", "0"),
        ("X-Consul-Effective-Consistency", "leader"),
        ("Content-Type", "application/json"),
        ("X-Extra", "of the client"),
    ] {
        assert_eq!(nodes.header(name), value, "{name}");
    }
    assert!(pair.get("/v1/catalog/services").await.body.contains("\"web\":[]"));
    assert_eq!(instances(&pair.get("/v1/catalog/service/web").await), 1);
    assert_eq!(
        instances(&pair.get("/v1/health/state/any").await),
        instances(&pair.get("/v1/health/state/passing").await)
    );
    let refused = pair.get("/v1/catalog/nodes?index=x").await;
    assert_eq!((refused.status, refused.body.as_str()), (400, "Invalid index"));
    assert_eq!(pair.get("/v1/agent/self").await.json()["Config"]["NodeName"], "c1", "the agent's own stays there");
    pair.end().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn registrations_at_a_client_are_in_the_catalog_on_reply() {
    let pair = ServerAndClient::start(Options::default()).await;
    for port in [80, 81, 80] {
        let body = json!({"Name": "web", "Port": port}).to_string();
        assert_eq!(pair.client.ask("PUT", "/v1/agent/service/register", &body).await.status, 200);
        for agent in [&pair.server, &pair.client] {
            let response = agent.ask("GET", "/v1/catalog/service/web", "").await;
            assert_eq!(response.json()[0]["ServicePort"], port);
            assert_eq!(response.json()[0]["Node"], "c1");
        }
    }
    assert_eq!(pair.client.ask("PUT", "/v1/agent/service/deregister/web", "").await.status, 200);
    assert_eq!(instances(&pair.get("/v1/catalog/service/web").await), 0);
    let body = json!({"Node": "ext", "Address": "10.9.9.9", "Service": {"Service": "ext"}}).to_string();
    assert_eq!(pair.client.ask("PUT", "/v1/catalog/register", &body).await.status, 200);
    assert_eq!(instances(&pair.get("/v1/health/service/ext").await), 1);
    pair.end().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn stale_and_cached_reads_come_from_the_clients_subscription() {
    let pair = ServerAndClient::start(Options::default()).await;
    pair.server.register("web").await;
    let first = pair.get("/v1/health/service/web?cached").await;
    assert_eq!((instances(&first), first.header("X-Cache")), (1, "MISS"));
    let second = pair.get("/v1/health/service/web?cached&stale").await;
    assert_eq!((instances(&second), second.header("X-Cache"), second.header("Age")), (1, "HIT", "0"));
    assert_eq!(second.header("X-Consul-Effective-Consistency"), "stale");
    assert_eq!(first.header("X-Consul-Index"), second.header("X-Consul-Index"));
    for path in ["/v1/catalog/service/web", "/v1/catalog/node/x", "/v1/catalog/node-services/x", "/v1/health/node/x"] {
        let (own, from_server) = (pair.get(&format!("{path}?stale")).await, pair.get(path).await);
        assert_eq!((own.status, &own.body), (from_server.status, &from_server.body), "{path}");
        assert_eq!(own.header("X-Consul-Index"), from_server.header("X-Consul-Index"), "{path}");
    }
    assert_eq!(instances(&pair.get("/v1/catalog/service/nosuch?stale").await), 0);
    assert_eq!(pair.get("/v1/catalog/service/web?stale&dc=dc9").await.body, "No path to datacenter");
    pair.end().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn blocking_queries_end_on_a_change() {
    let pair = ServerAndClient::start(Options::default()).await;
    pair.server.register("web").await;
    for consistency in ["", "&stale"] {
        let first = pair.get(&format!("/v1/health/service/web?wait=1m{consistency}")).await;
        let index: u64 = first.header("X-Consul-Index").parse().unwrap();
        let path = format!("/v1/health/service/web?index={index}&wait=1m{consistency}");
        let body =
            json!({"Node": "x", "Address": "10.0.0.1", "Service": {"Service": "web", "Port": index}}).to_string();
        let (response, ()) = tokio::join!(tokio::time::timeout(TIMEOUT, pair.get(&path)), async {
            assert_eq!(pair.server.ask("PUT", "/v1/catalog/register", &body).await.status, 200);
        });
        let response = response.expect("answered by the change, not after a minute");
        assert_eq!(response.json()[0]["Service"]["Port"], index, "{path}");
        assert!(response.header("X-Consul-Index").parse::<u64>().unwrap() > index);
    }
    pair.end().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn without_a_server_a_client_answers_from_subscriptions_with_their_age() {
    let pair = ServerAndClient::start(Options::default()).await;
    pair.server.register("web").await;
    assert_eq!(instances(&pair.get("/v1/health/service/web?stale").await), 1);
    pair.server.api.agent.shutdown().await;
    let old = |response: &TestResponse| response.header("X-Consul-Lastcontact").parse::<u64>().unwrap() > 0;
    let response = pair.until("/v1/health/service/web?stale", old).await;
    assert_eq!((response.status, instances(&response), response.header("X-Consul-Knownleader")), (200, 1, "false"));
    for path in ["/v1/health/service/web", "/v1/catalog/nodes?stale", "/v1/health/service/web?max_stale=1ms"] {
        let response = pair.get(path).await;
        // The second is the reason once gossip has the server as failed.
        let has_reason =
            ["cannot reach server 127.0.0.1:", "No cluster leader"].iter().any(|it| response.body.contains(it));
        assert!(response.status == 500 && has_reason, "{path}: {}", response.body);
        assert_eq!(response.header("X-Consul-Knownleader"), "false", "{path}");
    }
    pair.end().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn filters_apply_on_clients_and_servers() {
    let pair = ServerAndClient::start(Options::default()).await;
    for (node, rack, port, status) in
        [("x", "r1", 80, "passing"), ("y", "r1", 81, "critical"), ("z", "r2", 80, "passing")]
    {
        let body = json!({
            "Node": node, "Address": "10.0.0.1", "NodeMeta": {"rack": rack},
            "Service": {"Service": "web", "Port": port, "Tags": ["a", node], "Meta": {"port": port.to_string()}},
            "Check": {"Name": "c", "ServiceID": "web", "Status": status},
        });
        assert_eq!(pair.client.ask("PUT", "/v1/catalog/register", &body.to_string()).await.status, 200);
    }
    for (path, count) in [
        ("/v1/catalog/service/web?filter=ServicePort==80", 2),
        ("/v1/catalog/service/web?tag=a&node-meta=rack:r1&filter=ServicePort==80", 1),
        ("/v1/catalog/service/web?tag=a&tag=y&filter=ServicePort==80", 0),
        ("/v1/health/service/web?passing&tag=a&filter=Node.Meta.rack!=r2", 1),
        ("/v1/health/service/web?filter=Checks.Status==critical", 1),
        ("/v1/health/checks/web?node-meta=rack:r1&filter=Status==passing", 1),
        ("/v1/health/state/any?filter=ServiceName==web+and+Node!=x", 2),
        ("/v1/health/node/x?filter=ServiceID==web", 1),
        ("/v1/catalog/nodes?filter=Meta.rack==r1", 2),
    ] {
        for consistency in ["", "&stale"] {
            let path = format!("{path}{consistency}");
            let whole = path.replace("filter=", "x=");
            // Members are still being written, so the list may change between two requests, but not forever.
            let (response, index) = loop {
                let before = pair.get(&whole).await.header("X-Consul-Index").to_owned();
                let response = pair.get(&path).await;
                if before == pair.get(&whole).await.header("X-Consul-Index") {
                    break (response, before);
                }
            };
            assert_eq!((response.status, instances(&response)), (200, count), "{path}: {}", response.body);
            assert_eq!(response.header("X-Consul-Index"), index, "{path}");
        }
    }
    for (path, expected) in
        [("/v1/catalog/node/x?filter=Port==99", json!({})), ("/v1/catalog/node-services/x?filter=Port==99", json!([]))]
    {
        assert_eq!(pair.get(path).await.json()["Services"], expected, "{path}");
    }
    for path in ["/v1/catalog/nodes", "/v1/health/service/web", "/v1/health/node/x?stale"] {
        let separator = if path.contains('?') { '&' } else { '?' };
        let response = pair.get(&format!("{path}{separator}index=1000000&filter=nosuch==1")).await;
        assert_eq!((response.status, response.header("X-Consul-Knownleader")), (500, "false"), "{path}");
        let expected = "Failed to create boolean expression evaluator: Selector \"nosuch\" is not valid (at 1:1;";
        assert!(response.body.starts_with(expected), "{path}: {}", response.body);
    }
    // Changes that the filter leaves out still advance the index, and a client continues from it.
    let path = "/v1/health/service/web?stale&filter=Service.Port==99";
    let index: u64 = pair.get(path).await.header("X-Consul-Index").parse().unwrap();
    let waiting = format!("{path}&index={index}&wait=1m");
    let (response, ()) = tokio::join!(tokio::time::timeout(TIMEOUT, pair.get(&waiting)), pair.server.register("web"));
    let response = response.expect("answered by the change, not after a minute");
    assert_eq!(response.body, "[]");
    assert!(response.header("X-Consul-Index").parse::<u64>().unwrap() > index);
    pair.end().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn an_agents_own_lists_are_filtered_there() {
    let pair = ServerAndClient::start(Options::default()).await;
    for (id, port) in [("w1", 80), ("w2", 81)] {
        let body =
            json!({"Name": "web", "ID": id, "Port": port, "Check": {"TTL": "1h", "Status": "passing"}}).to_string();
        assert_eq!(pair.client.ask("PUT", "/v1/agent/service/register", &body).await.status, 200);
    }
    let keys = |response: TestResponse| response.json().as_object().unwrap().keys().cloned().collect::<Vec<_>>();
    assert_eq!(keys(pair.get("/v1/agent/services?filter=Port==81").await), ["w2"]);
    assert_eq!(keys(pair.get("/v1/agent/checks?filter=ServiceID==w1+and+Type==ttl").await), ["service:w1"]);
    assert_eq!(pair.get("/v1/agent/services?filter=Port==82").await.body, "{}");
    let refused = pair.get("/v1/agent/checks?filter=Port==82").await;
    assert_eq!((refused.status, refused.header("X-Consul-Knownleader")), (500, ""));
    assert!(refused.body.contains("Selector \"Port\" is not valid"), "{}", refused.body);
    pair.end().await;
}
