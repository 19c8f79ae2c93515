//! Network coordinates: measured by gossip, stored in the catalog, and used to sort by distance.

use serde_json::{Value, json};
use usher_tests::{
    cluster::{ClusterHost, TestCluster},
    poll::eventually,
};

fn nodes(answer: &Value) -> Vec<&str> {
    answer.as_array().into_iter().flatten().filter_map(|entry| entry["Node"].as_str()).collect()
}

/// Waits until every agent knows the coordinates of all nodes.
fn measured(cluster: &TestCluster) {
    let mut all: Vec<&str> = cluster.hosts().iter().map(|host| host.name.as_str()).collect();
    all.sort_unstable();
    for host in cluster.hosts() {
        eventually("coordinates of all nodes", || match host.try_json("/v1/coordinate/nodes")? {
            found if nodes(&found) == all => Ok(()),
            found => Err(found.to_string()),
        });
    }
}

/// Every node gets a coordinate without configuration, and all agents know it.
#[test]
#[ignore = "needs time"]
fn every_node_stands_somewhere() {
    let cluster = TestCluster::loopback().servers(3).clients(1);
    cluster.wait_until_formed();
    measured(&cluster);
    // Each agent is nearest to itself. On one machine the distances to the others are random.
    let first = |host: &ClusterHost, uri: &str| {
        let found = host.json(uri);
        nodes(&found).first().map(ToString::to_string)
    };
    for name in ["c1", "s2"] {
        assert_eq!(first(&cluster[name], "/v1/catalog/nodes?near=_agent").as_deref(), Some(name));
    }
    let datacenters = cluster["c1"].json("/v1/coordinate/datacenters");
    assert_eq!(nodes(&datacenters[0]["Coordinates"]), ["s1", "s2", "s3"], "{datacenters}");
}

/// A prepared query for one instance, the nearest to the queried agent: each host gets its own, from servers and client
/// agents. A template does the same for every service.
#[test]
#[ignore = "needs time"]
fn a_prepared_query_answers_each_host_with_what_is_nearest() {
    let cluster = TestCluster::loopback().servers(3).clients(2);
    cluster.wait_until_formed();
    let hosts = ["s1", "s2", "c1", "c2"];
    for name in hosts {
        cluster[name].register("web", 80);
    }
    measured(&cluster);
    let nearest = json!({"Service": "web", "Near": "_agent", "Limit": 1});
    cluster["c1"].send("POST", "/v1/query", &json!({"Name": "web", "Service": nearest}));
    let template = json!({"Type": "name_prefix_match"});
    let any = json!({"Service": "${name.suffix}", "Near": "_agent", "Limit": 1});
    cluster["c2"].send("POST", "/v1/query", &json!({"Name": "near-", "Template": template, "Service": any}));
    for name in hosts {
        let address = cluster.address(name).to_string();
        cluster[name].wait_for_answer("web.query.consul A", &[&address]);
        cluster[name].wait_for_answer("near-web.query.consul A", &[&address]);
        let found = cluster[name].json("/v1/query/web/execute");
        let nodes: Vec<_> =
            found["Nodes"].as_array().into_iter().flatten().map(|entry| &entry["Node"]["Node"]).collect();
        assert_eq!(nodes, [name], "{found}");
    }
    // If the nearest instance ends, the next one is returned.
    cluster["c1"].put("/v1/agent/service/deregister/web", &json!({}));
    eventually("another instance", || match cluster["c1"].answers("web.query.consul A")?.as_slice() {
        [line] if !line.contains(&cluster.address("c1").to_string()) => Ok(()),
        other => Err(format!("{other:?}")),
    });
}

/// A prepared query bound to a session is deleted with the session.
#[test]
fn a_prepared_query_ends_with_its_session() {
    let cluster = TestCluster::loopback().servers(1).clients(1);
    cluster.wait_until_formed();
    cluster["c1"].register("web", 80);
    let session = cluster["c1"].send("PUT", "/v1/session/create", &json!({"Node": "c1"}));
    let session = session["ID"].as_str().expect("an id").to_owned();
    cluster["c1"].send(
        "POST",
        "/v1/query",
        &json!({"Name": "mine", "Session": session, "Service": {"Service": "web"}}),
    );
    let address = cluster.address("c1").to_string();
    cluster.wait_for_answer_everywhere("mine.query.consul A", &[&address]);
    cluster["s1"].put(&format!("/v1/session/destroy/{session}"), &json!({}));
    cluster.wait_for_answer_everywhere("mine.query.consul A", &[]);
    assert_eq!(cluster["c1"].json("/v1/query"), json!([]));
}
