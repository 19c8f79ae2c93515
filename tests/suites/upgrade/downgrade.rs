//! The two ways back to the release before, by the steps of `docs/production.md#downgrade`.

use std::fs;

use serde_json::json;
use usher_tests::{
    backends::dns::DnsBackend,
    cluster::{ClusterHost, HostRole, TestCluster},
    poll::eventually,
    process::Signal,
};

use super::rolling::{assert_reaches_all, closed, release_before, running, wait_for_states};

/// A cluster of this build that has the service and the key `kept`, and a snapshot at `s1`.
fn cluster_with_snapshot() -> TestCluster {
    let mut settings = closed();
    settings["leave_on_terminate"] = false.into();
    let cluster = TestCluster::loopback().with(settings).servers(3).clients(1);
    cluster.wait_until_formed();
    assert_reaches_all(&cluster, "c1", "kept");
    cluster["c1"].put("/v1/agent/service/drain/kept?enable=true&ttl=1h", &json!(null));
    cluster["s1"].cli_ok(&["snapshot", "save", "backup.snap"]);
    cluster
}

fn wait_for_output(host: &ClusterHost, command: &[&str], expected: &str) {
    eventually(expected, || {
        let output = host.cli(command).out().split_whitespace().collect::<Vec<_>>().join(" ");
        output.contains(expected).ok_or(output)
    });
}

fn assert_works(cluster: &TestCluster, new_name: &str) {
    wait_for_states(cluster, &running(cluster), &[]);
    wait_for_output(&cluster["s1"], &["operator", "autopilot", "state"], "Healthy: true Failure Tolerance: 1");
    wait_for_output(&cluster["c1"], &["kv", "get", "kept"], "kept");
    cluster.wait_for_answer_everywhere("kept.service.consul A", &[&cluster.address("c1").to_string()]);
    assert_reaches_all(cluster, "c1", new_name);
}

#[test]
#[ignore = "needs the release before in USHER_BEFORE"]
fn agents_go_back_one_by_one() {
    let mut cluster = cluster_with_snapshot();
    let leader = cluster.wait_for_leader();
    let mut order = ["c1", "s1", "s2", "s3"];
    order.sort_by_key(|name| *name == leader);
    for name in order {
        cluster[name].stop(Signal::TERM);
        cluster[name].run_binary(Some(release_before()));
        cluster[name].start();
        assert_works(&cluster, &format!("after-{name}"));
    }
}

/// Agents store that address unasked, so it must not close the way back.
#[test]
#[ignore = "needs the release before in USHER_BEFORE"]
fn a_server_goes_back_with_the_address_of_a_nodes_name_in_its_log() {
    let resolver = DnsBackend::start();
    resolver.set("app1.example.", &[[192, 0, 2, 1].into()]);
    let settings = json!({"recursors": [resolver.udp().address()], "leave_on_terminate": false});
    let mut cluster = TestCluster::loopback().with(settings).servers(1);
    let host = cluster.add("app1.example", HostRole::Client, json!({}));
    let service = json!({"Name": "web", "Address": "app1.example", "Port": 80});
    eventually("the registration", || host.try_put("/v1/agent/service/register", &service));
    cluster.wait_for_answer_everywhere("web.service.consul A", &["192.0.2.1"]);

    cluster["s1"].stop(Signal::TERM);
    cluster["s1"].run_binary(Some(release_before()));
    cluster["s1"].start();
    assert_reaches_all(&cluster, "app1.example", "after");
    cluster["s1"].wait_for_answer("web.service.consul A", &["192.0.2.1"]);
}

#[test]
#[ignore = "needs the release before in USHER_BEFORE"]
fn servers_go_back_by_a_snapshot_while_a_client_agent_answers() {
    let mut cluster = cluster_with_snapshot();
    let assert_answers =
        |cluster: &TestCluster| assert_eq!(cluster["c1"].answers("kept.service.consul A").unwrap().len(), 1);
    let servers = ["s1", "s2", "s3"];
    for name in servers {
        let server = &mut cluster[name];
        server.stop(Signal::TERM);
        fs::rename(server.data_dir().join("raft"), server.directory().join("raft.newer")).unwrap();
        server.change_settings(json!({"await_restore": true}));
        server.run_binary(Some(release_before()));
    }
    for name in servers {
        assert_answers(&cluster);
        cluster[name].start();
    }
    wait_for_output(&cluster["s1"], &["status"], "waiting for a snapshot");
    assert_answers(&cluster);
    cluster["s1"].cli_ok(&["snapshot", "restore", "backup.snap"]);
    assert_answers(&cluster);
    assert_works(&cluster, "afterwards");
}
