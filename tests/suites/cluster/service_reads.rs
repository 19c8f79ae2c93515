//! Reads of a service at a client agent, which answers them from its subscription without being stale.

use serde_json::{Value, json};
use usher_tests::{
    cluster::{ClusterHost, HostRole, TestCluster},
    http::{Connection, Request},
    poll::{MAX_WAIT, eventually},
};

const ROOT: &str = "11111111-1111-1111-1111-111111111111";
const WEB: &str = "/v1/health/service/web";

fn cluster_with(mut settings: Value) -> TestCluster {
    settings["log_level"] = json!("debug");
    let cluster = TestCluster::loopback().with(settings).servers(1).clients(1);
    cluster.wait_until_formed();
    cluster
}

fn register(server: &ClusterHost, node: &str, service: &str, port: u16) {
    let body = json!({"Node": node, "Address": "192.0.2.1", "Service": {"Service": service, "Port": port}});
    server.put(&format!("/v1/catalog/register?token={ROOT}"), &body);
}

/// The status, the index and the body.
fn read(host: &ClusterHost, target: &str) -> (u16, Option<u64>, String) {
    let response = host.http().get(target).unwrap();
    (response.status, response.index(), response.text())
}

/// Opens a blocking query for the next change.
fn watch(host: &ClusterHost, target: &str) -> Connection {
    let index = read(host, target).1.unwrap();
    host.http().open(&Request::new("GET", &format!("{target}&index={index}&wait=10m")).timeout(MAX_WAIT)).unwrap()
}

/// Whether a server has answered a request with this text in its URL.
fn was_forwarded(cluster: &TestCluster, text: &str) -> bool {
    cluster["s1"].json("/v1/status/leader?last");
    cluster["s1"].wait_for_output("leader?last");
    cluster["s1"].log().contains(text)
}

#[test]
fn readers_get_every_acknowledged_write_from_the_subscription() {
    let cluster = cluster_with(json!({}));
    let (server, client) = (&cluster["s1"], &cluster["c1"]);
    register(server, "a", "web", 1);
    for port in 2..40 {
        let watches = [(); 3].map(|()| watch(client, &format!("{WEB}?at-client")));
        register(server, "a", "web", port);
        for path in [WEB, "/v1/catalog/service/WEB"] {
            assert_eq!(read(client, &format!("{path}?at-client")), read(server, path));
        }
        for watch in watches {
            assert_eq!(watch.response().unwrap().json()[0]["Service"]["Port"], port);
        }
    }
    read(client, &format!("{WEB}?consistent&with-quorum"));
    assert!(!was_forwarded(&cluster, "at-client") && was_forwarded(&cluster, "with-quorum"));

    let last = watch(client, &format!("{WEB}?passing"));
    server.put("/v1/catalog/deregister", &json!({"Node": "a"}));
    assert_eq!(last.response().unwrap().json(), json!([]));
    let first = watch(client, &format!("{WEB}?passing"));
    register(server, "b", "web", 80);
    assert_eq!(first.response().unwrap().json()[0]["Node"]["Node"], "b");
}

#[test]
fn a_sweep_subscribes_to_few_services_and_leaves_room_for_watches() {
    let cluster = cluster_with(json!({}));
    let (server, client) = (&cluster["s1"], &cluster["c1"]);
    for number in 0..100 {
        register(server, "a", &format!("s{number}"), 80);
        assert_eq!(client.json(&format!("/v1/health/service/s{number}"))[0]["Service"]["Port"], 80);
    }
    client.json("/v1/health/service/s99?index=1");
    let is_cached = |name: &str| {
        client.http().get(&format!("/v1/health/service/{name}?cached")).unwrap().header("x-cache") == Some("HIT")
    };
    assert_eq!(["s0", "s98", "s99"].map(is_cached), [true, false, true]);
}

/// Sets the rules of a policy and a token with that name and number. Returns the token's secret.
fn grant(server: &ClusterHost, name: &str, number: u8, rules: &str) -> String {
    let secret = format!("22222222-2222-2222-2222-{number:012}");
    let policy = json!({"Name": name, "Rules": rules});
    if let Ok(known) = server.try_json(&format!("/v1/acl/policy/name/{name}?token={ROOT}")) {
        server.put(&format!("/v1/acl/policy/{}?token={ROOT}", known["ID"].as_str().unwrap()), &policy);
    } else {
        server.put(&format!("/v1/acl/policy?token={ROOT}"), &policy);
        server.put(&format!("/v1/acl/token?token={ROOT}"), &json!({"SecretID": secret, "Policies": [{"Name": name}]}));
    }
    secret
}

#[test]
fn each_token_sees_what_a_server_shows_it_whatever_the_agent_may_read() {
    const ALL_NODES: &str = r#"service "web" { policy = "read" } node_prefix "" { policy = "read" }"#;
    const ONE_NODE: &str = r#"service "web" { policy = "read" } node "a" { policy = "read" }"#;
    let tokens = json!({"initial_management": ROOT, "default": ROOT});
    let mut cluster = cluster_with(json!({"acl": {"enabled": true, "default_policy": "deny", "tokens": tokens}}));
    // By its own settings this agent would show everything to everybody.
    cluster.add("c2", HostRole::Client, json!({"acl": {"enabled": true, "default_policy": "allow", "tokens": tokens}}));
    eventually("a read at c2", || cluster["c2"].try_json(WEB));
    let (server, client) = (&cluster["s1"], &cluster["c1"]);
    ["a", "b"].into_iter().for_each(|node| register(server, node, "web", 80));
    let of_agent = grant(server, "agent", 1, ALL_NODES);
    client.put(&format!("/v1/agent/token/default?token={ROOT}"), &json!({"Token": of_agent}));
    let (wide, narrow) = (grant(server, "wide", 2, ALL_NODES), grant(server, "narrow", 3, ONE_NODE));
    let compare = || {
        for token in [ROOT, &wide, &narrow, "anonymous", "33333333-3333-3333-3333-333333333333"] {
            let target = format!("{WEB}?token={token}");
            for client in [client, &cluster["c2"]] {
                assert_eq!(read(client, &target), read(server, &target), "{token} at {}", client.name);
            }
        }
    };
    compare();
    assert_eq!(client.json(&format!("{WEB}?at-client&token={wide}")).as_array().unwrap().len(), 2);
    assert!(!was_forwarded(&cluster, "at-client"));

    let nodes_in = |watch: Connection| watch.response().unwrap().json().as_array().unwrap().len();
    let losing = watch(client, &format!("{WEB}?token={wide}"));
    grant(server, "wide", 2, ONE_NODE);
    register(server, "b", "web", 81);
    assert_eq!(nodes_in(losing), 1);
    compare();

    let keeping = watch(client, &format!("{WEB}?token={ROOT}"));
    grant(server, "agent", 1, ONE_NODE);
    register(server, "b", "web", 82);
    assert_eq!(nodes_in(keeping), 2);
    compare();
    let cached = || client.json(&format!("{WEB}?stale")).as_array().unwrap().len();
    eventually("a cache without the hidden node", || (cached() == 1).ok_or(()));
    compare();
}
