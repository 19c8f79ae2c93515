//! `usher secure check`: the agents that are secured differently from their cluster.

use serde_json::{Value, json};
use usher_tests::cluster::{HostRole, TestCluster};

const ROOT: &str = "11111111-1111-1111-1111-111111111111";
const KEY: &str = "MDEyMzQ1Njc4OWFiY2RlZg==";

/// Access control in which requests without a token have all permissions.
fn closed() -> Value {
    let tokens = json!({"initial_management": ROOT, "default": ROOT, "agent": ROOT});
    json!({"encrypt": KEY, "acl": {"enabled": true, "default_policy": "deny", "tokens": tokens}})
}

#[test]
fn agents_that_differ_are_named_with_what_to_do() {
    let mut cluster = TestCluster::loopback().with(closed()).servers(1).clients(1);
    cluster.wait_until_formed();
    let same = cluster["s1"].cli(&["secure", "check"]);
    let expected = "No differences (agents: 2): access control deny, TLS off, gossip encrypted";
    assert_eq!((same.code, same.out().trim()), (0, expected), "{same:?}");

    cluster.add("open", HostRole::Client, json!({"acl": null}));
    cluster.wait_until_formed();
    for asked in ["s1", "c1"] {
        let different = cluster[asked].cli(&["secure", "check"]);
        assert_eq!(different.code, 2, "{different:?}");
        let lines: Vec<String> = different.out().lines().skip(1).map(str::to_owned).collect();
        let [line] = lines.as_slice() else { panic!("{lines:?}") };
        assert!(line.starts_with("open  access control  off, in the cluster deny"), "{line}");
        assert!(line.contains("acl.enabled"), "{line}");
    }
    cluster["c1"].kill();
    cluster["s1"].kill();
    let nobody = cluster["s1"].cli(&["secure", "check"]);
    assert_eq!(nobody.code, 1, "{nobody:?}");
}
