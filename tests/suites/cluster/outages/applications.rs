//! Applications whose health endpoints, lookups and heartbeats depend on the agent.

use hickory_proto::op::ResponseCode::{NXDomain, NoError};
use serde_json::{Value, json};
use usher_tests::{
    backends::http::HttpBackend,
    cluster::{ClusterHost, TestCluster},
    poll::eventually,
    process::Signal,
};

use super::{WEB, fail_check, wait_for_reply, with_web};

const OLD: &str = "no leader or no reachable server";

/// Waits until a read lists these nodes. Returns the list.
fn wait_for_nodes(host: &ClusterHost, target: &str, expected: &[&str]) -> Vec<Value> {
    eventually(&format!("{target} at {} lists {expected:?}", host.name), || {
        let list = host.try_json(target)?.as_array().cloned().unwrap_or_default();
        let nodes: Vec<_> = list.iter().filter_map(|entry| entry["Node"]["Node"].as_str()).collect();
        if nodes == expected { Ok(list) } else { Err(format!("{nodes:?}")) }
    })
}

#[test]
fn checks_that_fail_in_an_outage_do_not_remove_the_last_instances() {
    let mut cluster = TestCluster::loopback().servers(1).clients(2);
    cluster.wait_until_formed();
    let clients = ["c1", "c2"];
    let [first, second] = clients.map(|name| {
        let backend = HttpBackend::start();
        let check = json!({"HTTP": backend.url("/"), "Interval": "200ms"});
        cluster[name].put("/v1/agent/service/register", &json!({"Name": "web", "Port": 80, "Check": check}));
        backend
    });
    let wait_for_instances = |cluster: &TestCluster, nodes: &[&str], reason| {
        for name in clients {
            wait_for_reply(&cluster[name], WEB, (NoError, nodes.len()), reason);
            for entry in wait_for_nodes(&cluster[name], "/v1/health/service/web?stale&passing", nodes) {
                assert!(entry["Checks"].as_array().unwrap().iter().all(|it| it["Status"] == "passing"), "{entry}");
            }
        }
    };
    wait_for_instances(&cluster, &clients, "");
    cluster["s1"].kill();
    wait_for_instances(&cluster, &clients, OLD);

    first.status(503);
    wait_for_instances(&cluster, &["c2"], OLD);
    second.status(503);
    wait_for_instances(&cluster, &clients, OLD);
    assert_eq!(cluster["c1"].json("/v1/agent/checks")["service:web"]["Status"], "critical");
    second.down();
    wait_for_instances(&cluster, &["c1"], OLD);

    cluster["s1"].start();
    cluster.hosts().iter().for_each(|host| wait_for_reply(host, WEB, (NXDomain, 0), ""));
}

#[test]
fn a_failure_in_an_outage_keeps_its_rank_through_a_restart() {
    let mut cluster = with_web(TestCluster::loopback().servers(1).clients(1));
    cluster["s1"].kill();
    let client = &mut cluster["c1"];
    wait_for_reply(client, WEB, (NoError, 1), OLD);
    fail_check(client, "web");
    client.stop(Signal::TERM);
    client.start();
    wait_for_reply(client, WEB, (NoError, 1), OLD);
    assert_eq!(client.json("/v1/agent/checks")["service:web"]["Status"], "critical");
}
