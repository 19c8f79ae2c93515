//! Agents find their pool again after any outage, and never link it to that of another cluster.

use std::{collections::BTreeMap, fs};

use serde_json::{Value, json};
use usher_tests::{
    cluster::{ClusterHost, HostRole, TestCluster},
    poll::eventually,
    process::Signal,
};

const ALONE: HostRole = HostRole::Server { bootstrap_expect: 1 };

fn joining(cluster: &TestCluster, hosts: &[&str]) -> Value {
    json!({"retry_join": hosts.iter().map(|host| cluster.address(host).to_string()).collect::<Vec<_>>()})
}

/// Two clusters with one datacenter name: the servers `a` and `b`, and the client agent `host` of the first.
fn two_clusters() -> TestCluster {
    let mut cluster = TestCluster::loopback();
    cluster.add("a", ALONE, json!({"retry_join": null}));
    cluster.add("b", ALONE, json!({"retry_join": null}));
    cluster.add("host", HostRole::Client, joining(&cluster, &["a"]));
    cluster["a"].wait_for_service("consul", &["a"]);
    cluster["b"].wait_for_service("consul", &["b"]);
    eventually("a registration", || cluster["host"].try_put("/v1/agent/service/register", &json!({"Name": "web"})));
    cluster["a"].wait_for_service("web", &["host"]);
    eventually("the host has stored its peers", || {
        let stored = fs::read_to_string(cluster["host"].data_dir().join("serf/local.snapshot")).unwrap_or_default();
        stored.contains(&cluster.address("a").to_string()).ok_or(stored)
    });
    cluster
}

fn member_names(host: &ClusterHost) -> Vec<String> {
    eventually("the members", || host.try_members()).into_keys().collect()
}

/// The host takes its former cluster for lost, and waits for the operator.
fn take_over(server: &ClusterHost) {
    server.conditions().wait_until_raised("awaiting-restore");
    server.cli_ok(&["operator", "start-over"]);
    server.wait_for_service("web", &["host"]);
}

/// The new cluster responds late, and the former one still looks for the host unless it has left.
fn a_host_is_moved(signal: Signal) {
    let mut cluster = two_clusters();
    cluster["host"].stop(signal);
    cluster["b"].kill();
    let settings = joining(&cluster, &["b"]);
    cluster["host"].change_settings(settings);
    cluster["host"].start();
    eventually("seven attempts, which take longer than the former cluster needs for a probe", || {
        let attempts = cluster["host"].log().matches("Join cluster failed").count();
        (attempts >= 7).ok_or(attempts)
    });
    assert_eq!(member_names(&cluster["host"]), ["host"]);
    cluster["b"].start();
    if signal == Signal::KILL {
        take_over(&cluster["b"]);
    }
    cluster["b"].wait_for_service("web", &["host"]);
    assert_eq!(member_names(&cluster["b"]), ["b", "host"]);
    assert_eq!(member_names(&cluster["a"]), ["a", "host"]);
    cluster["a"].wait_for_answer("web.service.consul A", &[]);
}

#[test]
#[ignore = "needs time"]
fn a_host_that_has_left_joins_only_the_cluster_of_its_new_configuration() {
    a_host_is_moved(Signal::TERM);
}

#[test]
#[ignore = "needs time"]
fn a_host_that_was_killed_joins_only_the_cluster_of_its_new_configuration() {
    a_host_is_moved(Signal::KILL);
}

/// The new cluster does not know the agent's token, so it never accepts the agent.
#[test]
#[ignore = "needs time"]
fn a_host_that_an_operator_has_moved_keeps_no_permission_of_its_former_cluster() {
    let [former, new] = ["11111111-1111-1111-1111-111111111111", "22222222-2222-2222-2222-222222222222"];
    let acl = |token| {
        let tokens = json!({"initial_management": token, "agent": token});
        json!({"enabled": true, "default_policy": "deny", "tokens": tokens})
    };
    let mut cluster = TestCluster::loopback();
    cluster.add("a", ALONE, json!({"retry_join": null, "acl": acl(former)}));
    cluster.add("b", ALONE, json!({"retry_join": null, "acl": acl(new)}));
    cluster.add("host", HostRole::Client, json!({"retry_join": [cluster.address("a")], "acl": acl(former)}));
    let register = |host: &ClusterHost, token: &str| {
        host.try_put(&format!("/v1/agent/service/register?token={token}"), &json!({"Name": "web"}))
    };
    eventually("a registration", || register(&cluster["host"], former));
    cluster["host"].cli_ok(&["leave", &format!("-token={former}")]);
    cluster["host"].wait();

    let settings = joining(&cluster, &["b"]);
    cluster["host"].change_settings(settings);
    cluster["host"].start();
    eventually("the new cluster's token is accepted", || register(&cluster["host"], new));
    eventually("the former one is refused", || match register(&cluster["host"], former) {
        Err(error) if error.contains("403") => Ok(()),
        other => Err(format!("{other:?}")),
    });
}

#[test]
#[ignore = "needs time"]
fn a_configuration_with_an_address_of_another_cluster_links_nothing() {
    let mut cluster = two_clusters();
    cluster["host"].kill();
    let settings = joining(&cluster, &["b", "a"]);
    cluster["host"].change_settings(settings);
    cluster["host"].start();
    cluster["host"].wait_for_output("it belongs to another cluster");
    assert_eq!(member_names(&cluster["host"]), ["a", "host"]);

    // Nor while its own server is down.
    cluster["a"].kill();
    cluster["host"].wait_for_output("No configured agent can be joined");
    assert_eq!(member_names(&cluster["b"]), ["b"]);
    cluster["a"].start();
    eventually("a write", || cluster["host"].try_put("/v1/kv/back", &json!("x")));

    cluster["b"].kill();
    let settings = joining(&cluster, &["a"]);
    cluster["b"].change_settings(settings);
    cluster["b"].start();
    eventually("the server reports it", || {
        let status = cluster["b"].cli(&["status"]).out();
        status.contains("'a' belongs to another cluster").ok_or(status)
    });
    assert_eq!(member_names(&cluster["a"]), ["a", "host"]);
}

/// The host still has the tag of its former cluster, whose agents look for their peers.
#[test]
#[ignore = "needs time"]
fn a_moved_host_links_nothing_while_both_clusters_are_without_servers() {
    let mut cluster = two_clusters();
    cluster.add("other", HostRole::Client, joining(&cluster, &["a"]));
    cluster.wait_for_members(&["other"], &[("a", "alive"), ("host", "alive"), ("other", "alive")]);
    cluster["host"].kill();
    let settings = joining(&cluster, &["b"]);
    cluster["host"].change_settings(settings);
    cluster["host"].start();
    cluster.wait_for_members(&["host"], &[("b", "alive"), ("host", "alive")]);
    cluster["b"].kill();
    cluster.wait_for_members(&["host"], &[("b", "failed"), ("host", "alive")]);
    cluster["a"].kill();
    cluster["other"].wait_for_output("'host' belongs to another cluster");
    assert_eq!(member_names(&cluster["host"]), ["b", "host"]);
}

/// The host has no `retry_join`, so it has only the address of its server.
#[test]
#[ignore = "needs time"]
fn the_address_of_a_lost_server_leads_only_to_one_with_its_name() {
    let mut cluster = two_clusters();
    cluster["host"].stop(Signal::TERM);
    cluster["host"].change_settings(json!({"retry_join": null}));
    ["a", "b"].into_iter().for_each(|server| cluster[server].kill());
    cluster["b"].address = cluster.address("a");
    cluster["b"].start();
    cluster["host"].start();
    cluster["host"].wait_for_output("'b' has taken the address");
    assert_eq!(member_names(&cluster["b"]), ["b"]);

    cluster["b"].kill();
    cluster["a"].wipe();
    cluster["a"].start();
    take_over(&cluster["a"]);
}

/// Each side has a live server, no agent has `retry_join`, and both sides have forgotten the other's members.
#[test]
#[ignore = "needs root, ip and nft"]
fn a_partition_heals_however_long_it_was() {
    let mut cluster = TestCluster::namespaces().with(json!({"reconnect_timeout": "1s"}));
    let names = ["s1", "s2", "s3", "c1"];
    for name in names {
        let role = if name == "c1" { HostRole::Client } else { HostRole::Server { bootstrap_expect: 3 } };
        cluster.add(name, role, json!({"retry_join": null}));
        let first = cluster.address("s1").to_string();
        eventually("a join", || cluster[name].try_put(&format!("/v1/agent/join/{first}"), &Value::Null));
    }
    cluster.wait_until_formed();
    let [s1, s2, s3, c1] = names.map(|name| cluster.address(name));
    cluster.network().partition(&[s1, s2], &[s3, c1]);
    for name in names {
        eventually("the other side is reaped", || {
            let members = cluster[name].try_members()?;
            (members.len() == 2).ok_or_else(|| format!("{members:?}"))
        });
    }
    cluster.network().heal();
    cluster.wait_for_members(&names, &names.map(|name| (name, "alive")));
    cluster.wait_until_formed();
}

#[test]
#[ignore = "needs time"]
fn a_datacenter_that_was_forgotten_is_reported_and_joined_again() {
    let settings = json!({"reconnect_timeout_wan": "1s", "retry_interval_wan": "1s"});
    let mut cluster = TestCluster::loopback().with(settings);
    cluster.add("far", ALONE, json!({"datacenter": "dc2", "retry_join": null}));
    let far = cluster.address("far").to_string();
    let own = cluster.prepare("near", ALONE, json!({"retry_join": null})).address.to_string();
    cluster["near"].change_settings(json!({"retry_join_wan": [own, far]}));
    cluster["near"].start();
    let wait_for_wan = |near: &ClusterHost, expected: &[&str]| {
        eventually("the members between datacenters", || {
            let members = near.try_json("/v1/agent/members?wan=1")?;
            let all = members.as_array().into_iter().flatten();
            let statuses: BTreeMap<_, _> = all.map(|it| (it["Name"].as_str().unwrap(), it["Status"] == 1)).collect();
            let is_expected = statuses.keys().eq(expected) && statuses.values().all(|is_alive| *is_alive);
            is_expected.ok_or_else(|| members.to_string())
        });
    };
    wait_for_wan(&cluster["near"], &["far.dc2", "near.dc1"]);
    cluster["far"].kill();
    wait_for_wan(&cluster["near"], &["near.dc1"]);
    eventually("the status", || {
        let status = cluster["near"].cli(&["status"]).out();
        status.contains("retry_join_wan").ok_or(status)
    });
    cluster["near"].conditions().wait_until_raised("wan-join-failing");
    cluster["far"].wipe();
    cluster["far"].start();
    wait_for_wan(&cluster["near"], &["far.dc2", "near.dc1"]);
    cluster["near"].conditions().wait_until_cleared("wan-join-failing");
}

#[test]
#[ignore = "needs time"]
fn a_datacenter_that_was_removed_is_not_looked_for() {
    let mut cluster = TestCluster::loopback();
    cluster.add("near", ALONE, json!({"retry_join": null}));
    for (name, datacenter) in [("pruned", "dc2"), ("reaped", "dc3")] {
        let settings = json!({"datacenter": datacenter, "retry_join": null});
        let address = cluster.add(name, ALONE, settings).address;
        eventually("a join", || cluster["near"].try_put(&format!("/v1/agent/join/{address}?wan=1"), &Value::Null));
    }
    let wait_for_stored = |near: &ClusterHost, name: &str, expected: bool| {
        eventually("the stored peers", || {
            let stored = fs::read_to_string(near.data_dir().join("serf/remote.snapshot")).unwrap_or_default();
            (stored.contains(name) == expected).ok_or(stored)
        });
    };
    wait_for_stored(&cluster["near"], "reaped.dc3", true);
    cluster["pruned"].kill();
    eventually("the failure", || {
        let members = cluster["near"].cli(&["members", "-wan"]).out();
        members.contains("failed").ok_or(members)
    });
    eventually("a removal", || cluster["near"].try_put("/v1/agent/force-leave/pruned.dc2?wan=1&prune=1", &Value::Null));
    wait_for_stored(&cluster["near"], "pruned.dc2", false);

    // After a restart a server is known, but no member.
    ["reaped", "near"].into_iter().for_each(|name| cluster[name].kill());
    cluster["near"].start();
    eventually("a removal", || cluster["near"].try_put("/v1/agent/force-leave/reaped.dc3?wan=1", &Value::Null));
    cluster["near"].stop(Signal::TERM);
    wait_for_stored(&cluster["near"], "reaped.dc3", false);
}
