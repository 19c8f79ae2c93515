//! A token that is set by command stays until the configured one changes.

use std::fs;

use serde_json::json;
use usher_tests::{
    cluster::{ClusterHost, HostRole, TestCluster},
    poll::eventually,
};

const ROOT: &str = "11111111-1111-1111-1111-111111111111";

/// Whether requests without a token may write, once the server has a leader.
fn has_root_as_default(host: &ClusterHost) -> bool {
    eventually("a leader", || host.try_put(&format!("/v1/kv/a?token={ROOT}"), &json!(1)));
    host.try_put("/v1/kv/a", &json!(1)).is_ok()
}

#[test]
fn a_token_that_is_set_by_command_survives_restarts_and_yields_to_the_configuration() {
    let acl = json!({"enabled": true, "default_policy": "deny", "tokens": {"initial_management": ROOT}});
    let mut cluster = TestCluster::loopback().with(json!({"acl": acl})).servers(1);
    let host = &mut cluster["s1"];
    let configured = |token: &str| json!({"acl": {"tokens": {"default": token}}});
    let set = |host: &ClusterHost| host.cli_ok(&["acl", "set-agent-token", "-token", ROOT, "default", ROOT]);
    let restart = |host: &mut ClusterHost| {
        host.kill();
        host.start();
        has_root_as_default(host)
    };
    assert!(!has_root_as_default(host));
    set(host);
    assert!(restart(host));
    host.change_settings(configured("first"));
    assert!(!restart(host));

    set(host);
    host.reload_with(configured("second"));
    assert!(!has_root_as_default(host));
    set(host);
    assert!(restart(host), "it was set after the reload");
    host.reload_with(configured("third"));
    host.change_settings(configured("second"));
    assert!(!restart(host), "the reload has ended it");
}

/// Its owner may have turned `enable_token_persistence` off long ago, and configured other tokens.
#[test]
fn a_token_that_0_7_0_has_stored_counts_only_with_the_setting() {
    for persistence in [json!(null), json!(true)] {
        let mut acl = json!({"enabled": true, "default_policy": "deny", "tokens": {"initial_management": ROOT}});
        acl["enable_token_persistence"] = persistence.clone();
        let mut cluster = TestCluster::loopback().with(json!({"acl": acl}));
        let host = cluster.prepare("s1", HostRole::Server { bootstrap_expect: 1 }, json!({}));
        fs::create_dir(host.data_dir()).unwrap();
        fs::write(host.data_dir().join("acl-tokens.json"), json!({"default": ROOT}).to_string()).unwrap();
        host.start();
        assert_eq!(has_root_as_default(host), persistence == true);
    }
}
