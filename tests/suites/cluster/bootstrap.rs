//! Bootstrap: it happens once, with the expected number of servers. Later servers join.

use std::{collections::BTreeSet, time::Duration};

use serde_json::json;
use usher_tests::{
    cluster::{HostRole, TestCluster},
    poll::eventually,
};

#[test]
fn three_servers_found_one_cluster() {
    let cluster = TestCluster::loopback().servers(3);
    cluster.wait_until_formed();
    let leader = cluster.wait_for_leader();
    cluster[&leader].register_external("web");
    cluster.wait_for_answer_everywhere("web.service.consul A", &["10.9.9.9"]);
    cluster.wait_for_answer_everywhere(
        "consul.service.consul A",
        &["s1", "s2", "s3"].map(|name| cluster.address(name).to_string()).each_ref().map(String::as_str),
    );
}

/// Two of three expected servers wait for the third. After the bootstrap, restarting all servers does not bootstrap
/// again.
#[test]
fn a_cluster_is_founded_once() {
    let mut cluster = TestCluster::loopback();
    for name in ["s1", "s2"] {
        cluster.add(name, HostRole::Server { bootstrap_expect: 3 }, json!({}));
    }
    cluster.wait_for_members(&["s1", "s2"], &[("s1", "alive"), ("s2", "alive")]);
    assert!(cluster.try_leader().is_err(), "two of three expected servers found nothing");
    cluster.add("s3", HostRole::Server { bootstrap_expect: 3 }, json!({}));
    cluster.wait_until_formed();
    let leader = cluster.wait_for_leader();
    cluster[&leader].register_external("web");

    // A new server with the same `bootstrap_expect` joins the existing cluster and does not bootstrap another.
    cluster.add("s4", HostRole::Server { bootstrap_expect: 3 }, json!({}));
    cluster.wait_for_voters(4);
    cluster["s4"].wait_for_answer("web.service.consul A", &["10.9.9.9"]);
    let leaders: BTreeSet<String> = cluster
        .hosts()
        .iter()
        .map(|host| host.json("/v1/status/leader").as_str().unwrap_or_default().to_owned())
        .collect();
    assert_eq!(leaders.len(), 1, "{leaders:?}");
}

/// Raft ids are random, so the smallest is usually that of a server which does not bootstrap.
#[test]
fn one_server_with_bootstrap_expect_is_enough() {
    let mut cluster = TestCluster::loopback();
    for (name, bootstrap_expect) in [("s1", 0), ("s2", 0), ("s3", 3)] {
        cluster.add(name, HostRole::Server { bootstrap_expect }, json!({}));
    }
    cluster.wait_until_formed();
}

#[test]
#[ignore = "needs time"]
fn more_servers_join_and_vote() {
    let mut cluster = TestCluster::loopback().servers(3);
    cluster.wait_until_formed();
    let leader = cluster.wait_for_leader();
    for number in 0..50 {
        cluster[&leader].register_external(&format!("before{number}"));
    }
    for name in ["s4", "s5"] {
        cluster.add(name, HostRole::Server { bootstrap_expect: 0 }, json!({}));
    }
    cluster.wait_until_formed();
    for name in ["s4", "s5"] {
        cluster[name].wait_for_answer("before49.service.consul A", &["10.9.9.9"]);
    }
    // Five servers tolerate the death of two.
    for name in ["s1", "s2"] {
        cluster[name].kill();
    }
    let leader = cluster.wait_for_leader();
    eventually("a write with three of five", || cluster[&leader].try_register_external("after"));
    cluster.wait_for_answer_everywhere("after.service.consul A", &["10.9.9.9"]);
}

#[test]
fn one_server_grows_to_three() {
    let mut cluster = TestCluster::loopback();
    cluster.add("s1", HostRole::Server { bootstrap_expect: 1 }, json!({}));
    cluster.wait_until_formed();
    cluster["s1"].register_external("web");
    for name in ["s2", "s3"] {
        cluster.add(name, HostRole::Server { bootstrap_expect: 0 }, json!({}));
    }
    cluster.wait_until_formed();
    cluster.wait_for_answer_everywhere("web.service.consul A", &["10.9.9.9"]);
    cluster["s1"].kill();
    let leader = cluster.wait_for_leader();
    eventually("a write without the server that bootstrapped", || cluster[&leader].try_register_external("after"));
}

/// The first server of a cluster keeps `bootstrap_expect = 1`, and comes back with an empty disk and a wrong key. The
/// server that it asks is slow to respond.
#[test]
fn a_server_whose_join_is_refused_does_not_found_another_cluster() {
    let mut cluster = TestCluster::loopback().servers(1);
    cluster.wait_until_formed();
    cluster["s1"].freeze();
    cluster.add("s2", HostRole::Server { bootstrap_expect: 1 }, json!({"encrypt": "AAECAwQFBgcICQoLDA0ODw=="}));
    eventually("it asks", || cluster["s2"].log().contains("whether there is a cluster").ok_or("not yet"));
    // The fault lasts longer than an ordinary call between servers, or its connection, may take.
    std::thread::sleep(Duration::from_millis(3200));
    cluster["s1"].thaw();
    let has_founded = eventually("a decision", || match cluster["s2"].log() {
        log if log.contains("bootstrapped the cluster") => Ok(true),
        log if log.contains("there is a cluster already") => Ok(false),
        log => Err(log),
    });
    assert!(!has_founded);
}
