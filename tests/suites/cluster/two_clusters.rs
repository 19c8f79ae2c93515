//! Two clusters in one gossip pool: no second one is bootstrapped by mistake, and where there are two, agents stay with
//! theirs.

use serde_json::json;
use usher_tests::{
    cluster::{ClusterHost, HostRole, TestCluster},
    poll::eventually,
};

/// The id of the cluster that an agent advertises, as this host sees it.
fn cluster_of(seen_by: &ClusterHost, name: &str) -> Result<String, String> {
    let members = seen_by.try_json("/v1/agent/members")?;
    let member = members.as_array().into_iter().flatten().find(|member| member["Name"] == name);
    let id = member.and_then(|member| member["Tags"]["cluster"].as_str());
    id.map(str::to_owned).ok_or_else(|| format!("{name} tells no cluster: {members}"))
}

/// Registers a service at a client agent and checks that `server` has it and `not` does not.
fn writes_to(cluster: &TestCluster, client: &str, service: &str, server: &str, not: &str) {
    eventually("a registration", || {
        cluster[client].try_put("/v1/agent/service/register", &json!({"Name": service, "Port": 80}))
    });
    cluster[server].wait_for_service(service, &[client]);
    assert_eq!(cluster[not].json(&format!("/v1/catalog/service/{service}")), json!([]));
}

/// The first server loses its disk. Its configuration still has `bootstrap_expect = 1`, from before there was a
/// cluster.
#[test]
#[ignore = "needs time"]
fn a_wiped_first_server_does_not_found_another_cluster() {
    let mut cluster = TestCluster::loopback();
    cluster.add("s1", HostRole::Server { bootstrap_expect: 1 }, json!({}));
    cluster.add("s2", HostRole::Server { bootstrap_expect: 0 }, json!({}));
    cluster.add("s3", HostRole::Server { bootstrap_expect: 0 }, json!({}));
    cluster.wait_until_formed();
    cluster["s2"].register_external("web");
    cluster["s1"].kill();
    eventually("another leader", || cluster.try_leader());
    cluster["s1"].wipe();
    cluster["s1"].start();
    cluster.wait_until_formed();
    cluster["s1"].wait_for_answer("web.service.consul A", &["10.9.9.9"]);
}

#[test]
fn agents_keep_to_their_cluster() {
    let alone = json!({"retry_join": null});
    let mut cluster = TestCluster::loopback().with(alone.clone());
    cluster.add("s1", HostRole::Server { bootstrap_expect: 1 }, alone.clone());
    cluster.add("s2", HostRole::Server { bootstrap_expect: 1 }, alone);
    for (client, server) in [("c1", "s1"), ("c2", "s2")] {
        let server = cluster.address(server).to_string();
        cluster.add(client, HostRole::Client, json!({ "retry_join": [server] }));
    }
    let ids = ["s1", "s2"].map(|name| eventually("a cluster", || cluster_of(&cluster[name], name)));
    assert_ne!(ids[0], ids[1]);
    for (client, id) in [("c1", &ids[0]), ("c2", &ids[1])] {
        eventually("a client's cluster", || match cluster_of(&cluster[client], client)? {
            told if told == *id => Ok(()),
            told => Err(told),
        });
    }
    assert!(!cluster["s1"].cli_ok(&["members"]).contains("Cluster"), "there is one");
    let other = cluster.address("s2").to_string();
    cluster["s1"].cli_ok(&["join", &other]);
    let all = ["s1", "s2", "c1", "c2"];
    cluster.wait_for_members(&all, &all.map(|name| (name, "alive")));
    // Reported in the log, by the command and as a metric.
    for name in all {
        cluster[name].wait_for_output("There is another cluster among the members");
        eventually("everybody's cluster", || {
            let members = cluster[name].cli_ok(&["members"]);
            let ends = |name: &str, end: &str| members.lines().any(|it| it.starts_with(name) && it.ends_with(end));
            match ends("Node", "  Cluster") && ends("c1", &ids[0]) && ends("s2", &ids[1]) {
                true => Ok(()),
                false => Err(members),
            }
        });
        let metrics = cluster[name].try_get("/v1/agent/metrics?format=prometheus").unwrap().text();
        assert!(metrics.lines().any(|line| line.ends_with("members_other_clusters 1")), "{metrics}");
    }
    // Also after a restart in which they join only the other cluster's server.
    let [first, second] = ["s1", "s2"].map(|name| cluster.address(name).to_string());
    for (client, other) in [("c1", second), ("c2", first)] {
        cluster[client].kill();
        cluster[client].change_settings(json!({ "retry_join": [other] }));
        cluster[client].start();
    }
    writes_to(&cluster, "c1", "one", "s1", "s2");
    writes_to(&cluster, "c2", "two", "s2", "s1");
    cluster["s1"].conditions().wait_until_raised("foreign-cluster");
    // Agents leave a lost cluster once its last server is removed from the members, and the other one takes them over.
    cluster["s2"].kill();
    cluster.wait_for_members(&["c2"], &[("s1", "alive"), ("s2", "failed"), ("c1", "alive"), ("c2", "alive")]);
    cluster["c2"].wait_for_output("No server of this agent's cluster");
    cluster["c2"].cli_ok(&["force-leave", "s2"]);
    cluster["s1"].conditions().wait_until_raised("awaiting-restore");
    cluster["s1"].cli_ok(&["operator", "start-over"]);
    cluster["s1"].wait_for_service("two", &["c2"]);
    cluster["s1"].conditions().wait_until_cleared("foreign-cluster");
}

/// All servers lost their disks and bootstrap a new cluster under the old names. With `await_restore = false`, agents
/// switch to it by themselves.
#[test]
#[ignore = "needs time"]
fn a_cluster_founded_anew_gets_its_agents_back() {
    let mut cluster = TestCluster::loopback().with(json!({"await_restore": false})).servers(3).clients(1);
    cluster.wait_until_formed();
    cluster["c1"].register("web", 80);
    eventually("its cluster", || cluster_of(&cluster["c1"], "c1"));
    for server in ["s1", "s2", "s3"] {
        cluster[server].kill();
        cluster[server].wipe();
    }
    for server in ["s1", "s2", "s3"] {
        cluster[server].start();
    }
    cluster["s1"].wait_for_service("web", &["c1"]);
    cluster["c1"].wait_for_output("This agent has changed to cluster");
    let address = cluster.address("c1").to_string();
    cluster["c1"].wait_for_answer("web.service.consul A", &[&address]);
}
