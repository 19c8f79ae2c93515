//! A rolling upgrade: agents of an earlier build are replaced one by one while the cluster works.
//!
//! `USHER_BEFORE` names the earlier binary. Without it the test says so and passes.

use std::path::PathBuf;

use serde_json::json;
use usher_tests::{cluster::TestCluster, poll::eventually};

/// The token with all permissions, in a cluster with access control.
const TOKEN: &str = "11111111-1111-1111-1111-111111111111";
const NAMES: [&str; 5] = ["s1", "s2", "s3", "c1", "c2"];

fn earlier_binary() -> Option<PathBuf> {
    let before = std::env::var_os("USHER_BEFORE").map(PathBuf::from);
    if before.is_none() {
        eprintln!("left out: USHER_BEFORE names no earlier build");
    }
    before
}

#[test]
fn agents_of_two_builds_work_in_one_cluster() {
    let Some(before) = earlier_binary() else { return };
    let mut cluster = TestCluster::loopback().with_binary(&before).servers(3).clients(2);
    cluster.wait_until_formed();
    // Any order works: meanwhile there are old servers and old client agents, and any server may lead.
    for name in ["c1", "s1", "s2", "s3", "c2"] {
        cluster[name].kill();
        cluster[name].run_binary(None);
        cluster[name].start();
        cluster.wait_for_members(&NAMES, &NAMES.map(|name| (name, "alive")));
        for host in NAMES {
            tells_all(&cluster, host, &format!("{host}-after-{name}"));
        }
    }
}

/// An agent of an earlier build leaves without a server's signature. It also stands for a stranger who knows the gossip
/// key: what it says of others has none either.
#[test]
fn agents_of_an_earlier_build_leave_a_cluster_with_access_control() {
    let Some(before) = earlier_binary() else { return };
    let tokens = json!({"initial_management": TOKEN, "agent": TOKEN, "default": TOKEN});
    let settings = json!({"acl": {"enabled": true, "default_policy": "deny", "tokens": tokens}});
    let mut cluster = TestCluster::loopback().with(settings).servers(3).clients(1).with_binary(&before).clients(2);
    cluster.wait_until_formed();
    for host in ["c1", "c2", "c3"] {
        cluster[host].register(&format!("of-{host}"), 80);
        cluster["s1"].wait_for_service(&format!("of-{host}"), &[host]);
    }
    cluster["c1"].kill();
    let servers = ["s1", "s2", "s3"];
    let members = |c1, c3| {
        let clients = [("c1", c1), ("c2", "alive"), ("c3", c3)];
        servers.map(|name| (name, "alive")).into_iter().chain(clients).collect::<Vec<_>>()
    };
    cluster.wait_for_members(&["s1", "s2", "s3", "c2"], &members("failed", "alive"));
    cluster["c2"].cli_ok(&["force-leave", "c1"]);
    cluster.wait_for_members(&["c2"], &members("left", "alive"));
    cluster["c3"].cli_ok(&["leave"]);
    cluster.wait_for_members(&servers, &members("failed", "left"));
    let nodes = || {
        let nodes = cluster["s1"].try_json("/v1/catalog/nodes")?;
        let names: Vec<&str> =
            nodes.as_array().into_iter().flatten().filter_map(|node| node["Node"].as_str()).collect();
        if names == ["c1", "c2", "s1", "s2", "s3"] { Ok(()) } else { Err(format!("{names:?}")) }
    };
    eventually("only the node of the agent that left is gone", nodes);

    // Servers remember which members need a signature.
    for server in servers {
        cluster[server].kill();
    }
    for server in servers {
        cluster[server].start();
    }
    cluster.wait_for_members(&servers, &members("failed", "left"));
}

/// Checks that data written at one agent reaches all: services by HTTP and DNS, checks, keys and events.
fn tells_all(cluster: &TestCluster, host: &str, what: &str) {
    let check = json!({"TTL": "1h", "Status": "passing"});
    let service = json!({"Name": what, "Port": 80, "Tags": ["a"], "Meta": {"k": "v"}, "Check": check});
    for (path, body) in [("/v1/agent/service/register".to_owned(), service), (format!("/v1/kv/{what}"), json!(what))] {
        // The replaced agent may have been the leader.
        eventually("a write", || cluster[host].try_put(&path, &body));
    }
    cluster[host].cli_ok(&["event", "-name", what]);
    for other in NAMES {
        cluster[other].wait_for_service(what, &[host]);
        cluster[other].wait_for_answer(&format!("a.{what}.service.consul A"), &[&cluster.address(host).to_string()]);
        eventually(&format!("{other} knows the key and the event {what}"), || {
            let value = cluster[other].try_json(&format!("/v1/kv/{what}?raw"))?;
            let heard = cluster[other].try_json(&format!("/v1/event/list?name={what}"))?;
            let all = value == what && heard.as_array().is_some_and(|list| !list.is_empty());
            if all { Ok(()) } else { Err(format!("{value} {heard}")) }
        });
    }
}
