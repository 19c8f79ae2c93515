//! Gossip encryption: agents join only with the right key, and keys are rotated in a running cluster.

use serde_json::json;
use usher_tests::{
    cluster::{HostRole, TestCluster},
    poll::eventually,
};

const KEY: &str = "pUqJrVyVRj5jsiYEkM/tFQYfWyJIv4s3XkvDwy7Cu5s=";

fn new_key(cluster: &TestCluster) -> String {
    cluster["s1"].cli_ok(&["keygen"]).trim().to_owned()
}

#[test]
#[ignore = "needs time"]
fn a_wrong_key_or_none_is_refused() {
    let mut cluster = TestCluster::loopback().with(json!({"encrypt": KEY})).servers(1).clients(1);
    cluster.wait_until_formed();
    let other = new_key(&cluster);
    // They join through the server alone. An agent whose own address is in its list always reaches a member.
    let server = cluster.address("s1").to_string();
    cluster.add("wrong", HostRole::Client, json!({"encrypt": other, "retry_join": [server]}));
    cluster.add("none", HostRole::Client, json!({"encrypt": null, "retry_join": [server]}));
    for name in ["wrong", "none"] {
        // Each has tried at least once and logged the failure.
        cluster[name].wait_for_output("Join");
    }
    cluster.wait_for_members(&["s1", "c1"], &[("s1", "alive"), ("c1", "alive")]);
    for name in ["wrong", "none"] {
        cluster.wait_for_members(&[name], &[(name, "alive")]);
    }
    if usher_tests::binary::is_ours() {
        // Further refusals are not logged again: one message for each reason, for packets and for connections.
        for name in ["wrong", "none"] {
            eventually("several attempts", || {
                let count = cluster[name].log().lines().filter(|line| line.contains("Join cluster failed")).count();
                (count >= 5).ok_or(count)
            });
        }
        let log = cluster["s1"].log();
        let count = log.lines().filter(|line| line.contains("[WARN]") && line.contains("is refused")).count();
        assert!((1..=6).contains(&count), "it tells {count} times of what it refused");

        cluster["wrong"].conditions().wait_until_raised("join-refused");
        cluster["s1"].cli_ok(&["keyring", "-install", &other]);
        // From here on the server may list the agent, which cannot read a request under the former key.
        let used = cluster["s1"].cli(&["keyring", "-use", &other]);
        assert!(used.code == 0 || used.err().contains("'wrong' has another gossip key"), "{}", used.err());
        cluster["wrong"].conditions().wait_until_cleared("join-refused");
    }
}

#[test]
fn keys_change_without_losing_anybody() {
    let mut cluster = TestCluster::loopback().with(json!({"encrypt": KEY})).servers(3).clients(1);
    cluster.wait_until_formed();
    let alive = [("s1", "alive"), ("s2", "alive"), ("s3", "alive"), ("c1", "alive")];
    let new = new_key(&cluster);
    cluster["s1"].cli_ok(&["keyring", "-install", &new]);
    let listed = cluster["s2"].cli_ok(&["keyring", "-list"]);
    for key in [KEY, &new] {
        assert!(listed.contains(&format!("  {key} [4/4]")) && listed.contains(&format!("  {key} [3/3]")), "{listed}");
    }
    cluster["s2"].cli_ok(&["keyring", "-use", &new]);
    let refused = cluster["s1"].cli(&["keyring", "-remove", &new]);
    assert_eq!(refused.code, 1);
    assert!(refused.err().contains("Removing the primary key is not allowed"), "{}", refused.err());
    cluster["s3"].cli_ok(&["keyring", "-remove", KEY]);
    let listed = cluster["s1"].cli_ok(&["keyring", "-list"]);
    assert!(listed.contains(&new) && !listed.contains(KEY), "{listed}");
    let primary = cluster["s1"].cli_ok(&["keyring", "-list-primary"]);
    assert!(primary.contains(&format!("{new} [4/4]")), "{primary}");
    cluster.wait_for_members(&["s1", "s2", "s3", "c1"], &alive);

    // The keyring is stored: after a restart with the old key in its configuration the agent still joins.
    cluster["c1"].kill();
    cluster.wait_for_members(&["s1"], &[("s1", "alive"), ("s2", "alive"), ("s3", "alive"), ("c1", "failed")]);
    cluster["c1"].start();
    cluster.wait_for_members(&["s1", "s2", "s3", "c1"], &alive);
    // A new agent with the old key does not.
    cluster.add("late", HostRole::Client, json!({}));
    cluster["late"].wait_for_output("Join");
    cluster.wait_for_members(&["late"], &[("late", "alive")]);
    cluster.wait_for_members(&["s1"], &alive);

    let at_client = cluster["c1"].cli(&["keyring", "-list"]);
    assert!(at_client.err().contains("keyring operations must run against a server node"), "{}", at_client.err());
    let unknown = cluster["s1"].cli(&["keyring", "-use", KEY]);
    assert!(unknown.err().contains("Requested key is not in the keyring"), "{}", unknown.err());
}

/// Each stage reaches all agents before the next begins.
#[test]
#[ignore = "needs time"]
fn a_cluster_that_runs_gets_a_key() {
    let mut cluster = TestCluster::loopback().servers(1).clients(2);
    cluster.wait_until_formed();
    let names = ["s1", "c1", "c2"];
    let stages = [
        ("known", json!({"encrypt": KEY, "encrypt_verify_incoming": false, "encrypt_verify_outgoing": false})),
        ("used", json!({"encrypt_verify_outgoing": true})),
        ("needed", json!({"encrypt_verify_incoming": true})),
    ];
    for (stage, settings) in stages {
        for name in names {
            cluster[name].kill();
            cluster[name].change_settings(settings.clone());
            cluster[name].start();
            cluster.wait_for_members(&names, &names.map(|name| (name, "alive")));
            // All agents receive the events of each one.
            let event = format!("{stage}-by-{name}");
            cluster[name].cli_ok(&["event", "-name", &event]);
            for other in names {
                eventually(&format!("{other} hears of {event}"), || {
                    let heard = cluster[other].try_json(&format!("/v1/event/list?name={event}"))?;
                    heard.as_array().is_some_and(|list| !list.is_empty()).ok_or_else(|| heard.to_string())
                });
            }
        }
    }
    let listed = cluster["s1"].cli_ok(&["keyring", "-list"]);
    assert!(listed.contains(&format!("{KEY} [3/3]")), "{listed}");
}

#[test]
fn without_encryption_there_are_no_keys() {
    let cluster = TestCluster::loopback().servers(1);
    cluster.wait_until_formed();
    eventually("the keyring is empty", || {
        let response = cluster["s1"].try_get("/v1/operator/keyring")?;
        let text = response.text();
        let expected = "4 errors occurred:\n\t* WAN error: 1/1 nodes reported failure\n\t* s1.dc1: Keyring is empty \
                        (encryption not enabled)\n\t* dc1 (LAN) error: 1/1 nodes reported failure\n\t* s1: Keyring is \
                        empty (encryption not enabled)";
        if response.status == 500 && text.trim_end() == expected { Ok(()) } else { Err(text) }
    });
}
