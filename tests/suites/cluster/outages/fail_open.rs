//! `usher services fail-open`, and its effect on every agent.

use hickory_proto::op::ResponseCode::{NXDomain, NoError};
use serde_json::json;
use usher_tests::{cluster::TestCluster, poll::eventually};

use super::{WEB, fail_check, wait_for_reply, with_web};

#[test]
fn failing_instances_are_returned_while_a_rule_asks_for_it() {
    let mut cluster = with_web(TestCluster::loopback().servers(1).clients(3));
    let everywhere = |cluster: &TestCluster, expected, reason| {
        ["s1", "c1"].iter().for_each(|name| wait_for_reply(&cluster[*name], WEB, expected, reason));
    };
    ["c1", "c2", "c3"].iter().for_each(|name| fail_check(&cluster[*name], "web"));
    everywhere(&cluster, (NXDomain, 0), "");
    cluster["c1"].cli_ok(&["services", "fail-open", "we*", "-below=50"]);
    everywhere(&cluster, (NoError, 3), "fails open: 0 of 3 instances are healthy, fewer than 50 %");
    let listed = cluster["c2"].cli_ok(&["services", "fail-open"]);
    assert_eq!(listed.lines().nth(1).unwrap().split_whitespace().collect::<Vec<_>>(), ["we*", "50", "%", "-", "web"]);

    cluster["c2"].cli_ok(&["maint", "-enable", "-service=web"]);
    cluster["c3"].kill();
    everywhere(&cluster, (NoError, 1), "fails open");

    let snapshot = cluster["s1"].directory().join("with-rule.snap");
    cluster["s1"].cli_ok(&["snapshot", "save", snapshot.to_str().unwrap()]);
    cluster["s1"].cli_ok(&["services", "fail-open", "we*", "-off"]);
    everywhere(&cluster, (NXDomain, 0), "");
    cluster["s1"].cli_ok(&["snapshot", "restore", snapshot.to_str().unwrap()]);
    everywhere(&cluster, (NoError, 1), "fails open");

    cluster["s1"].cli_ok(&["services", "fail-open", "we*", "-below=50", "-for=1s"]);
    everywhere(&cluster, (NXDomain, 0), "");
    assert_eq!(cluster["s1"].cli_ok(&["services", "fail-open"]), "No service fails open.\n");
}

#[test]
fn a_returned_instance_is_deregistered_only_when_the_rule_ends() {
    let cluster = TestCluster::loopback().servers(1).clients(1);
    cluster.wait_until_formed();
    let client = &cluster["c1"];
    client.cli_ok(&["services", "fail-open", "web", "-below=50"]);
    let register_failing = |name: &str, after: &str| {
        let check = json!({"TTL": "1h", "Status": "critical", "DeregisterCriticalServiceAfter": after});
        client.put("/v1/agent/service/register", &json!({"Name": name, "Port": 80, "Check": check}));
    };
    register_failing("web", "2s");
    wait_for_reply(client, WEB, (NoError, 1), "fails open");
    register_failing("plain", "3s");
    client.wait_for_output("deregistered service: service=plain");
    assert!(client.json("/v1/agent/services").get("web").is_some());
    client.cli_ok(&["services", "fail-open", "web", "-off"]);
    client.wait_for_output("deregistered service: service=web");
}

#[test]
fn a_rule_needs_the_right_to_write_all_its_services() {
    let root = "11111111-1111-4111-8111-111111111111";
    let acl = json!({"acl": {"enabled": true, "default_policy": "deny", "tokens": {"master": root}}});
    let cluster = TestCluster::loopback().with(acl).servers(1);
    let (server, as_root) = (&cluster["s1"], format!("-token={root}"));
    let secret = "22222222-2222-4222-8222-222222222222";
    eventually("a token for web", || {
        let created = server.cli(&["acl", "token", "create", &as_root, "-service-identity=web", "-secret", secret]);
        (created.code == 0).ok_or_else(|| created.err())
    });
    for (pattern, is_allowed) in [("web", true), ("web*", false), ("database", false)] {
        for (kind, setting) in [("fail-open", "-below=50"), ("traffic", "v2=10")] {
            let set = server.cli(&["services", kind, "-token", secret, pattern, setting]);
            assert_eq!(
                (set.code == 0, set.err().contains("403")),
                (is_allowed, !is_allowed),
                "{pattern}: {}",
                set.err()
            );
        }
    }
}
