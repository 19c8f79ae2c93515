//! User events: all servers and client agents receive them once and in order; agents that join later do not.

use serde_json::{Value, json};
use usher_tests::{
    cluster::{ClusterHost, HostRole, TestCluster},
    poll::eventually,
};

fn names(host: &ClusterHost) -> Vec<String> {
    let events = host.json("/v1/event/list");
    events.as_array().into_iter().flatten().filter_map(|it| it["Name"].as_str().map(str::to_owned)).collect()
}

fn told(cluster: &TestCluster, expected: &[&str]) {
    for host in cluster.hosts() {
        eventually(&format!("{expected:?} at {}", host.name), || {
            let names = names(host);
            (names == expected).ok_or(names)
        });
    }
}

#[test]
fn everybody_is_told_once_and_whoever_comes_later_is_not() {
    let mut cluster = TestCluster::loopback().servers(3).clients(2);
    cluster.wait_until_formed();
    assert!(cluster["c1"].cli_ok(&["event", "-name=first", "payload"]).starts_with("Event ID: "));
    told(&cluster, &["first"]);
    cluster["s2"].put("/v1/event/fire/second", &Value::Null);
    cluster["s2"].put("/v1/event/fire/third", &Value::Null);
    told(&cluster, &["first", "second", "third"]);
    cluster.add("late", HostRole::Client, json!({}));
    cluster["s3"].kill();
    cluster["s3"].start();
    cluster.wait_until_formed();
    cluster["late"].put("/v1/event/fire/fourth", &Value::Null);
    for name in ["late", "s3"] {
        eventually(&format!("the fourth at {name}"), || match names(&cluster[name]) {
            names if names == ["fourth"] => Ok(()),
            names => Err(names),
        });
    }
    eventually("the fourth at c1", || match names(&cluster["c1"]) {
        names if names == ["first", "second", "third", "fourth"] => Ok(()),
        names => Err(names),
    });
    let found = cluster["s1"].json("/v1/event/list?name=first");
    assert_eq!(found[0]["Payload"], "cGF5bG9hZA==", "{found}");
}
