//! `usher status` and readiness while hosts and servers fail.

use serde_json::json;
use usher_tests::cluster::{HostRole, TestCluster};

use super::{fail_check, wait_for_command, wait_for_gauge, with_web};

#[test]
#[ignore = "needs time"]
fn it_answers_whatever_is_left_of_the_cluster() {
    let mut cluster = with_web(TestCluster::loopback().servers(2).clients(2));
    let spare = "The quorum is lost if one more server fails";
    for host in ["s1", "s2", "c1"] {
        wait_for_command(&cluster[host], "status", 2, &["dc1: 1 problem", spare, "2 of 2 voters alive", "4 alive"]);
    }
    cluster["c2"].kill();
    wait_for_command(&cluster["c1"], "status", 2, &["Host c2 does not respond (1 instance of web), for "]);

    cluster["s2"].kill();
    let no_leader = "The servers have no leader: 1 of 2 voters is alive, and a leader needs 2";
    for host in ["s1", "c1"] {
        wait_for_command(&cluster[host], "status", 2, &[no_leader, "critical  Host s2 does not respond"]);
        wait_for_command(&cluster[host], "services list web", 0, &["its host does not respond", "last current"]);
        wait_for_command(&cluster[host], "status -ready -current", 1, &["no leader"]);
        wait_for_command(&cluster[host], "status -ready", 0, &[]);
    }

    cluster["s1"].kill();
    let client = &cluster["c1"];
    fail_check(client, "web");
    wait_for_command(client, "status", 2, &["no answer from a server", "web has no healthy instance", "only the part"]);
    wait_for_gauge(client, "usher.agent.without_server", 1.0);
    wait_for_command(client, "status -ready", 0, &[]);
    cluster["c1"].reload_with(json!({"dns_config": {"max_stale": "1s"}}));
    wait_for_command(&cluster["c1"], "status -ready", 1, &["max_stale"]);
}

#[test]
fn nobody_is_ready_before_the_first_leader() {
    let mut cluster = TestCluster::loopback();
    cluster.add("s1", HostRole::Server { bootstrap_expect: 2 }, json!({}));
    cluster.add("c1", HostRole::Client, json!({}));
    for host in ["s1", "c1"] {
        wait_for_command(&cluster[host], "status", 2, &["waits for 2 servers"]);
        wait_for_command(&cluster[host], "status -ready", 1, &["no catalog yet"]);
    }
    cluster.add("s2", HostRole::Server { bootstrap_expect: 2 }, json!({}));
    cluster.hosts().iter().for_each(|host| wait_for_command(host, "status -ready -current", 0, &[]));
}
