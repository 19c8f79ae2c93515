//! Hosts that return under the same name with an empty disk. Their acknowledged registrations are in the catalog, and
//! their failure is detected.

use serde_json::{Value, json};
use usher_tests::{
    cluster::{ClusterHost, HostRole, TestCluster},
    poll::eventually,
};

/// Registers a service as soon as the agent runs. An acknowledged registration is visible at once, without waiting.
fn registers_at_once(cluster: &TestCluster, host: &str, service: &str, seen_by: &str) {
    let body = json!({"Name": service, "Port": 80});
    eventually("a registration", || cluster[host].try_put("/v1/agent/service/register", &body));
    let found = cluster[seen_by].json(&format!("/v1/catalog/service/{service}"));
    let address = cluster.address(host).to_string();
    let nodes: Vec<&Value> = found.as_array().into_iter().flatten().map(|entry| &entry["Address"]).collect();
    assert_eq!(nodes, [&address], "acknowledged and not in the catalog: {found}");
    cluster[seen_by].wait_for_answer(&format!("{service}.service.consul A"), &[&address]);
}

fn is_told_to_be_dead(seen_by: &ClusterHost, node: &str, service: &str) {
    eventually("the dead host is critical", || {
        let checks = seen_by.try_json(&format!("/v1/health/node/{node}"))?;
        let health = checks.as_array().into_iter().flatten().find(|check| check["CheckID"] == "serfHealth");
        health.is_some_and(|check| check["Status"] == "critical").ok_or_else(|| checks.to_string())
    });
    seen_by.wait_for_answer(&format!("{service}.service.consul A"), &[]);
}

#[test]
#[ignore = "needs time"]
fn a_container_made_anew_is_who_it_was() {
    let mut cluster = TestCluster::loopback().servers(1).clients(1);
    cluster.wait_until_formed();
    cluster["c1"].register("old", 70);
    let session = cluster["c1"].send("PUT", "/v1/session/create", &json!({}))["ID"].clone();
    // The host returns before its failure is detected.
    cluster["c1"].kill();
    cluster["c1"].wipe();
    cluster["c1"].start();
    registers_at_once(&cluster, "c1", "new", "s1");
    // The services of the emptied host are gone.
    assert_eq!(cluster["s1"].json("/v1/catalog/service/old"), json!([]));
    let session = format!("/v1/session/info/{}", session.as_str().unwrap());
    assert_eq!(cluster["s1"].json(&session), json!([]));
    cluster["c1"].kill();
    is_told_to_be_dead(&cluster["s1"], "c1", "new");
    // Again, after its failure was detected.
    cluster["c1"].wipe();
    cluster["c1"].start();
    registers_at_once(&cluster, "c1", "newer", "s1");
    assert_eq!(cluster["s1"].json("/v1/catalog/service/new"), json!([]));
    assert_eq!(cluster["c1"].cli_ok(&["leave"]), "Graceful leave complete\n");
    eventually("who leaves is gone", || match cluster["s1"].try_json("/v1/catalog/node/c1")? {
        node if node.is_null() => Ok(()),
        node => Err(node.to_string()),
    });
}

#[test]
fn a_host_made_anew_elsewhere_is_who_it_was() {
    let mut cluster = TestCluster::loopback().servers(1).clients(1);
    cluster.wait_until_formed();
    cluster["c1"].register("old", 70);
    cluster["c1"].kill();
    cluster.add("elsewhere", HostRole::Client, json!({"node_name": "c1"}));
    registers_at_once(&cluster, "elsewhere", "new", "s1");
    assert_eq!(cluster["s1"].json("/v1/catalog/service/old"), json!([]));
    cluster["elsewhere"].kill();
    is_told_to_be_dead(&cluster["s1"], "c1", "new");
}

#[test]
#[ignore = "needs time"]
fn a_wiped_server_is_who_it_was() {
    let mut cluster = TestCluster::loopback().servers(3);
    cluster.wait_until_formed();
    let (leader, wiped) = cluster.wait_for_roles();
    cluster[&wiped].register("old", 70);
    cluster[&wiped].kill();
    cluster[&wiped].wipe();
    cluster[&wiped].start();
    cluster.wait_until_formed();
    registers_at_once(&cluster, &wiped, "new", &leader);
    assert_eq!(cluster[&leader].json("/v1/catalog/service/old"), json!([]));
    cluster[&wiped].kill();
    is_told_to_be_dead(&cluster[&leader], &wiped, "new");
}
