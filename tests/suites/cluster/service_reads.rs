//! Reads of a service at a client agent, which answers them from its subscription without being stale.

use std::sync::atomic::{AtomicU32, Ordering};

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

/// Whether the client agent has forwarded one of the requests that `send` makes with the parameter that it is given.
fn is_forwarded(cluster: &TestCluster, send: impl FnOnce(&str)) -> bool {
    static NEXT_MARK: AtomicU32 = AtomicU32::new(0);
    let mark = format!("{:06}", NEXT_MARK.fetch_add(1, Ordering::Relaxed));
    send(&format!("read{mark}"));
    cluster["s1"].json(&format!("/v1/status/leader?end{mark}"));
    cluster["s1"].wait_for_output(&format!("end{mark}"));
    cluster["s1"].log().contains(&format!("read{mark}"))
}

/// Waits until the client agent answers a read itself. It does not while its subscription moves, as after an election.
fn wait_until_answered_locally(cluster: &TestCluster, target: &str) {
    let send = |mark: &str| _ = cluster["c1"].json(&format!("{target}&{mark}"));
    eventually(target, || (!is_forwarded(cluster, send)).ok_or("it is forwarded"));
}

#[test]
fn readers_get_every_acknowledged_write_from_the_subscription() {
    let cluster = cluster_with(json!({}));
    let (server, client) = (&cluster["s1"], &cluster["c1"]);
    register(server, "a", "web", 1);
    let mut ports = 2..;
    let mut change_and_read = |mark: &str| {
        for port in ports.by_ref().take(20) {
            let watches = [(); 3].map(|()| watch(client, &format!("{WEB}?{mark}")));
            register(server, "a", "web", port);
            for path in [WEB, "/v1/catalog/service/WEB"] {
                assert_eq!(read(client, &format!("{path}?{mark}")), read(server, path));
            }
            for watch in watches {
                assert_eq!(watch.response().unwrap().json()[0]["Service"]["Port"], port);
            }
        }
    };
    eventually("changes without a forwarded read", || (!is_forwarded(&cluster, &mut change_and_read)).ok_or(()));
    assert!(is_forwarded(&cluster, |mark| _ = read(client, &format!("{WEB}?consistent&{mark}"))));

    let last = watch(client, &format!("{WEB}?passing"));
    server.put("/v1/catalog/deregister", &json!({"Node": "a"}));
    assert_eq!(last.response().unwrap().json(), json!([]));
    let first = watch(client, &format!("{WEB}?passing"));
    register(server, "b", "web", 80);
    assert_eq!(first.response().unwrap().json()[0]["Node"]["Node"], "b");
}

#[test]
fn a_restore_of_a_longer_history_does_not_delay_reads() {
    let old = TestCluster::loopback().servers(1);
    old.wait_until_formed();
    (1..100).for_each(|port| register(&old["s1"], "a", "web", port));
    let snapshot = old["s1"].http().get("/v1/snapshot").unwrap().body;
    let cluster = cluster_with(json!({}));
    let (server, client) = (&cluster["s1"], &cluster["c1"]);
    register(server, "a", "web", 1);
    read(client, WEB);
    let restored = server.http().send(&Request::new("PUT", "/v1/snapshot?force").body(snapshot)).unwrap();
    assert_eq!((restored.status, restored.text().contains(".snap")), (200, false), "{}", restored.text());
    for key in ["a", "b"] {
        server.put(&format!("/v1/kv/{key}"), &json!(1));
        assert_eq!(client.json(WEB)[0]["Service"]["Port"], 99);
    }
    wait_until_answered_locally(&cluster, &format!("{WEB}?passing"));
}

#[test]
#[ignore = "needs time"]
fn a_watch_ends_when_the_servers_are_gone() {
    let mut cluster = cluster_with(json!({}));
    register(&cluster["s1"], "a", "web", 1);
    wait_until_answered_locally(&cluster, &format!("{WEB}?passing"));
    let waiting = watch(&cluster["c1"], &format!("{WEB}?passing"));
    cluster["s1"].kill();
    assert_eq!(waiting.response().unwrap().status, 500);
}

#[test]
#[ignore = "needs time"]
fn a_watch_that_no_server_can_confirm_says_so() {
    let mut cluster = TestCluster::loopback().servers(3);
    cluster.wait_until_formed();
    cluster.add("c1", HostRole::Client, json!({}));
    cluster.wait_until_formed();
    register(&cluster["s1"], "a", "web", 1);
    let target = format!("{WEB}?wait=20s&index={}", read(&cluster["c1"], WEB).1.unwrap());
    let waiting = cluster["c1"].http().open(&Request::new("GET", &target).timeout(MAX_WAIT)).unwrap();
    read(&cluster["c1"], WEB);
    ["s2", "s3"].into_iter().for_each(|server| cluster[server].kill());
    let response = waiting.response().unwrap();
    assert_eq!((response.status, response.header("X-Consul-KnownLeader")), (200, Some("false")));
}

#[test]
fn a_sweep_subscribes_to_few_services_and_leaves_room_for_watches() {
    let cluster = cluster_with(json!({}));
    let (server, client) = (&cluster["s1"], &cluster["c1"]);
    for number in 0..100 {
        register(server, "a", &format!("s{number}"), 80);
        assert_eq!(client.json(&format!("/v1/health/service/s{number}"))[0]["Service"]["Port"], 80);
    }
    for target in ["s0?passing", "s99?index=1", "s99?passing"] {
        wait_until_answered_locally(&cluster, &format!("/v1/health/service/{target}"));
    }
    assert!(is_forwarded(&cluster, |mark| _ = read(client, &format!("/v1/health/service/s98?{mark}"))));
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
    wait_until_answered_locally(&cluster, &format!("{WEB}?token={wide}"));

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
