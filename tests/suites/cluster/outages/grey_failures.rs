//! Servers that respond and do not work. The simulation `grey` has more faults, and checks the times.

use std::{net::Ipv4Addr, time::Duration};

use hickory_proto::op::ResponseCode::{NXDomain, NoError, ServFail};
use serde_json::{Value, json};
use usher_tests::{
    cluster::{HostRole, TestCluster},
    http::Request,
    poll::{eventually, within},
};

use super::{WEB, ask, fail_check, wait_for_reply, with_web};

fn other_servers(cluster: &TestCluster, server: &str) -> Vec<Ipv4Addr> {
    cluster.running_servers().iter().filter(|name| *name != server).map(|name| cluster.address(name)).collect()
}

/// Waits until all three client agents write large values, and omit an instance that has failed.
fn wait_until_clients_work(cluster: &TestCluster) {
    let clients = ["c1", "c2", "c3"].map(|name| &cluster[name]);
    for client in clients {
        eventually("a large write", || client.try_put("/v1/kv/large", &json!(client.name.repeat(2000))));
    }
    fail_check(clients[0], "web");
    clients.iter().for_each(|client| wait_for_reply(client, WEB, (NoError, 2), ""));
}

#[test]
#[ignore = "needs root, ip and nft"]
fn a_follower_that_gets_only_heartbeats_says_so_and_loses_its_agents() {
    let cluster = with_web(TestCluster::namespaces().servers(3).clients(3));
    let follower = &cluster[&cluster.wait_for_roles().1];
    let request = Request::new("GET", "/v1/health/service/none?stale&index=1&wait=10m");
    let watch = follower.http().open(&request).unwrap();
    cluster.network().drop_large_packets(&other_servers(&cluster, &follower.name), follower.address);
    wait_until_clients_work(&cluster);

    wait_for_reply(follower, WEB, (ServFail, 0), "");
    let response = watch.response().unwrap();
    assert_eq!(response.header("x-consul-knownleader"), Some("false"));
    assert!(response.header("x-consul-lastcontact").unwrap().parse::<u64>().unwrap() >= 5000);
    assert_eq!(follower.http().open(&request).unwrap().response().unwrap().status, 200);
    eventually("it is not ready", || match follower.http().get("/v1/status/ready").unwrap().status {
        503 => Ok(()),
        other => Err(other),
    });
    cluster.network().heal();
    wait_for_reply(follower, WEB, (NoError, 2), "");
}

#[test]
#[ignore = "needs root, ip and nft"]
fn a_leader_whose_entries_do_not_arrive_hands_over() {
    let cluster = with_web(TestCluster::namespaces().servers(3).clients(3));
    let leader = cluster.wait_for_leader();
    for follower in other_servers(&cluster, &leader) {
        cluster.network().drop_large_packets(&[cluster.address(&leader)], follower);
    }
    wait_until_clients_work(&cluster);
    cluster[&leader].conditions().wait_until_raised("leader-unreachable");
}

/// A follower misses 1.5 MB, and returns behind a link that needs more than 4 s for a batch of entries.
fn assert_catches_up_on_a_narrow_link(settings: Value) {
    let mut cluster = TestCluster::namespaces().with(settings).servers(3);
    cluster.wait_until_formed();
    let (leader, follower) = cluster.wait_for_roles();
    cluster[&follower].kill();
    for number in 0..30 {
        eventually("a write", || cluster[&leader].try_put(&format!("/v1/kv/{number}"), &json!("x".repeat(50_000))));
    }
    cluster.network().limit_rate(cluster.address(&follower), "2mbit");
    cluster[&follower].start();
    eventually("the last key", || cluster[&follower].try_json("/v1/kv/29?stale&keys"));
}

#[test]
#[ignore = "needs root, ip, tc and nft"]
fn a_follower_on_a_narrow_link_catches_up_by_the_log() {
    assert_catches_up_on_a_narrow_link(json!({}));
}

#[test]
#[ignore = "needs root, ip, tc and nft"]
fn a_follower_on_a_narrow_link_catches_up_by_a_snapshot() {
    assert_catches_up_on_a_narrow_link(json!({"raft_snapshot_threshold": 5, "raft_trailing_logs": 1}));
}

#[test]
#[ignore = "needs root, ip, tc and nft"]
fn a_follower_that_catches_up_keeps_working() {
    let cluster = TestCluster::namespaces().servers(3);
    cluster.wait_until_formed();
    let (leader, follower) = cluster.wait_for_roles();
    let (leader, follower) = (&cluster[&leader], &cluster[&follower]);
    leader.register_external("web");
    follower.wait_for_answer(WEB, &["10.9.9.9"]);
    cluster.network().limit_rate(follower.address, "4mbit");
    // Half a minute at that rate.
    for number in 0..150 {
        eventually("a write", || leader.try_put(&format!("/v1/kv/import/{number}"), &json!("x".repeat(100_000))));
    }
    leader.put("/v1/kv/last", &json!(1));
    for path in ["/v1/kv/last?raw", "/v1/kv/last?raw&consistent", "/v1/kv/last?raw&index=1&wait=1s"] {
        assert_eq!(follower.json(path), 1, "{path}");
    }
    let read = follower.send("PUT", "/v1/txn", &json!([{"KV": {"Verb": "get", "Key": "last"}}]));
    assert_eq!(read["Results"][0]["KV"]["Key"], "last");
    assert_eq!(follower.cli(&["lock", "job", "true"]).code, 0);
    assert!(follower.cli(&["services", "traffic", "web", "typo=10"]).err().contains("typo"));

    eventually("a long backlog", || {
        let response = follower.try_get("/v1/kv/last?stale")?;
        let lag: u64 = response.header("x-consul-lastcontact").unwrap().parse().unwrap();
        (lag >= 7000).ok_or_else(|| format!("{lag} ms"))
    });
    assert_eq!(ask(follower, WEB).unwrap().code, NoError);
    assert_eq!(follower.try_get("/v1/status/ready").unwrap().status, 503);
}

#[test]
#[ignore = "needs root, ip, tc and nft"]
fn a_follower_that_catches_up_answers_dns_with_the_leaders_data() {
    const ROOT: &str = "11111111-1111-4111-8111-111111111111";
    const DNS: &str = "22222222-2222-4222-8222-222222222222";
    let tokens = json!({"initial_management": ROOT, "agent": ROOT, "dns": DNS});
    let acl = json!({"enabled": true, "default_policy": "deny", "tokens": tokens});
    let cluster = TestCluster::namespaces().with(json!({"acl": acl})).servers(3);
    let (leader, follower) = cluster.wait_for_roles();
    let (leader, follower) = (&cluster[&leader], &cluster[&follower]);
    let put = |path: &str, body: Value| eventually(path, || leader.try_put(&format!("{path}?token={ROOT}"), &body));
    let place = |service: &str, address: &str| {
        put("/v1/catalog/register", json!({"Node": service, "Address": address, "Service": {"Service": service}}));
    };
    let rules = r#"node_prefix "" { policy = "read" } service "web" { policy = "read" }"#;
    put("/v1/acl/policy", json!({"Name": "dns", "Rules": rules}));
    put("/v1/acl/token", json!({"SecretID": DNS, "Policies": [{"Name": "dns"}]}));
    place("hidden", "10.9.0.9");
    place("web", "10.9.0.1");
    follower.wait_for_answer(WEB, &["10.9.0.1"]);

    // Longer than any wait of this test.
    cluster.network().limit_rate(follower.address, "1mbit");
    (0..100).for_each(|number| put(&format!("/v1/kv/import/{number}"), json!("x".repeat(400_000))));
    for address in ["10.9.0.2", "10.9.0.3"] {
        place("web", address);
        follower.wait_for_answer(WEB, &[address]);
    }
    assert_eq!(follower.json(&format!("/v1/catalog/service/web?stale&token={ROOT}"))[0]["Address"], "10.9.0.1");
    wait_for_reply(follower, "hidden.service.consul A", (NXDomain, 0), "");

    cluster.network().limit_rate(follower.address, "1gbit");
    eventually("the follower has caught up", || follower.try_json("/v1/status/ready?current"));
    place("web", "10.9.0.4");
    follower.wait_for_answer(WEB, &["10.9.0.4"]);
}

#[test]
#[ignore = "needs root, ip, tc and nft"]
fn a_follower_that_catches_up_does_not_go_back_to_its_own_data_without_a_leader() {
    let mut cluster = TestCluster::namespaces().servers(3);
    let (leader, follower) = cluster.wait_for_roles();
    let put = |path: &str, body: Value| eventually(path, || cluster[&leader].try_put(path, &body));
    let place = |address: &str| {
        put("/v1/catalog/register", json!({"Node": "app", "Address": address, "Service": {"Service": "web"}}));
        cluster[&follower].wait_for_answer(WEB, &[address]);
    };
    place("10.9.0.1");
    cluster.network().limit_rate(cluster.address(&follower), "1mbit");
    (0..100).for_each(|number| put(&format!("/v1/kv/import/{number}"), json!("x".repeat(400_000))));
    place("10.9.0.2");

    ["s1", "s2", "s3"].into_iter().filter(|name| *name != follower).for_each(|name| cluster[name].kill());
    let follower = &cluster[&follower];
    eventually("a stale answer", || match ask(follower, WEB)? {
        reply if reply.code == NoError && !reply.reason.is_empty() => Ok(()),
        reply => Err(format!("{reply:?}")),
    });
    assert_eq!(follower.answers(WEB).unwrap(), ["web.service.consul. 0 A 10.9.0.2"]);
    assert_eq!(follower.try_get("/v1/status/ready").unwrap().status, 503);
}

#[test]
#[ignore = "needs root, ip and nft"]
fn a_leader_ends_sessions_only_while_agents_reach_it() {
    let mut cluster = TestCluster::namespaces().with(json!({"session_ttl_min": "1s"})).servers(2);
    cluster.wait_until_formed();
    let (leader, follower) = cluster.wait_for_roles();
    cluster.network().close_port(cluster.address(&follower), cluster.address(&leader), 8300);
    cluster[&follower].conditions().wait_until_raised("leader-unreachable");
    eventually("a session", || cluster[&leader].try_put("/v1/session/create", &json!({"TTL": "3s"})));
    let has_ended = |cluster: &TestCluster| match cluster[&leader].try_json("/v1/session/list")? {
        sessions if sessions == json!([]) => Ok(()),
        sessions => Err(sessions.to_string()),
    };
    assert!(within(Duration::from_secs(9), || has_ended(&cluster)).is_err());

    cluster.add("c1", HostRole::Client, json!({}));
    eventually("the end of the session", || has_ended(&cluster));
}

#[test]
#[ignore = "needs time"]
fn heartbeats_of_a_leader_without_a_quorum_do_not_count() {
    let mut cluster = TestCluster::loopback().servers(4);
    cluster.wait_until_formed();
    let (leader, follower) = cluster.wait_for_roles();
    cluster
        .hosts_mut()
        .iter_mut()
        .filter(|host| host.name != leader && host.name != follower)
        .for_each(|host| host.kill());
    eventually("the follower has no leader", || match cluster[&follower].try_json("/v1/status/leader")? {
        leader if leader == "" => Ok(()),
        leader => Err(leader.to_string()),
    });
    let status = cluster[&follower].cli(&["status"]).out();
    assert!(status.contains("have no leader"), "{status}");
}
