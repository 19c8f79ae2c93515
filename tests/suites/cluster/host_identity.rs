//! Hosts that are renamed, and machines that start from the image of another.

use serde_json::{Value, json};
use usher_tests::{
    cluster::{ClusterHost, HostRole, TestCluster},
    file_tree::copy_tree,
    poll::eventually,
};

/// Restarts an agent on a machine, and returns the name and the ID of its node once a server knows it.
fn start_on(host: &mut ClusterHost, host_name: &str, machine_id: u128) -> (Value, Value) {
    if host.is_running() {
        host.kill();
    }
    host.use_machine(host_name, machine_id);
    host.start();
    let own = eventually("the agent runs", || host.try_json("/v1/agent/self"));
    eventually("its name is stored", || std::fs::metadata(host.data_dir().join("node-name")));
    (own["Config"]["NodeName"].clone(), own["Config"]["NodeID"].clone())
}

#[test]
#[ignore = "needs root, unshare and /etc/machine-id"]
fn a_node_keeps_its_identity_until_machine_id_and_host_name_are_new() {
    let mut cluster = TestCluster::loopback().servers(1);
    let original = start_on(cluster.prepare("c1", HostRole::Client, json!({})), "app1", 1);
    assert_eq!(original.0, "app1");
    cluster["c1"].register("web", 80);
    for (host_name, machine_id) in [("localhost", 1), ("app1", 2), ("renamed", 1)] {
        assert_eq!(start_on(&mut cluster["c1"], host_name, machine_id), original, "{host_name} {machine_id}");
    }
    cluster["c1"].kill();
    let image = cluster["c1"].data_dir();
    copy_tree(&image, &cluster.prepare("c2", HostRole::Client, json!({})).data_dir());
    cluster["c1"].start();
    let copy = start_on(&mut cluster["c2"], "app2", 3);
    assert!(copy.0 == "app2" && copy.1 != original.1, "{copy:?}");
    cluster["s1"].wait_for_service("web", &["app1", "app2"]);
    assert_eq!(start_on(&mut cluster["c2"], "app2", 3), copy);
}

#[test]
#[ignore = "needs root, unshare and /etc/machine-id"]
fn a_server_keeps_its_id_on_another_machine() {
    let mut cluster = TestCluster::loopback();
    let server = cluster.prepare("s1", HostRole::Server { bootstrap_expect: 1 }, json!({}));
    let (_, id) = start_on(server, "old", 1);
    assert_eq!(start_on(server, "new", 2), (json!("new"), id));
}
