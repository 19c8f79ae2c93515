//! A server creates no open cluster unless its configuration permits that. One that exists keeps running.

use serde_json::json;
use usher_tests::{
    agent::AgentBuilder,
    cluster::{HostRole, TestCluster},
    poll::eventually,
};

const KEY: &str = "AAECAwQFBgcICQoLDA0ODw==";
const ROOT: &str = "11111111-1111-1111-1111-111111111111";
const REFUSAL: &str = "This server does not create an open cluster";

#[test]
fn a_single_server_refuses_to_be_open_and_says_what_to_add() {
    let on_network = json!({"bind_addr": "0.0.0.0", "advertise_addr": "127.0.0.1"});
    for (open, more, advice, closed) in [
        (&on_network, json!({}), "set encrypt", json!({"encrypt": KEY})),
        (
            &on_network,
            json!({"encrypt": KEY, "encrypt_verify_incoming": false}),
            "set encrypt",
            json!({"encrypt": null, "encrypt_verify_incoming": true}),
        ),
        (&on_network, json!({"retry_join": ["127.0.0.1:1"]}), "set encrypt", json!({"secure": false})),
        (&json!({"client_addr": "0.0.0.0"}), json!({}), "only on 127.0.0.1", json!({"secure": false})),
        (&json!({"acl": {"enabled": true}}), json!({}), "default_policy", json!({"acl": {"default_policy": "allow"}})),
    ] {
        let data = tempfile::tempdir().unwrap();
        let server = AgentBuilder::server(data.path()).config(open.clone()).config(more);
        // A refusal creates nothing that the next start would take for a cluster.
        for _ in 0..2 {
            let error = server.start_refused().err();
            let positions =
                [REFUSAL, "secure = true", advice, "secure = false"].map(|text| error.rfind(text).expect(&error));
            assert!(positions.is_sorted(), "{error}");
        }
        let report = server.config(closed).start().cli(&["status"]).out();
        assert!(!report.contains("is open"), "{report}");
    }
}

#[test]
fn no_server_votes_for_an_open_cluster() {
    let mut cluster = TestCluster::loopback().with(json!({"acl": {"enabled": true}}));
    cluster.add("s1", HostRole::Server { bootstrap_expect: 2 }, json!({"secure": false}));
    cluster.add("s2", HostRole::Server { bootstrap_expect: 0 }, json!({}));
    assert_eq!(cluster["s2"].wait().code(), Some(1));
    assert!(cluster["s2"].log().contains(REFUSAL));
    assert_eq!(cluster["s1"].json("/v1/status/peers"), json!([]));
}

#[test]
fn an_open_cluster_restarts_and_grows_with_a_notice() {
    let mut cluster = TestCluster::loopback().with(json!({"acl": {"enabled": true}}));
    cluster.add("s1", HostRole::Server { bootstrap_expect: 1 }, json!({"secure": false}));
    cluster.wait_until_formed();
    cluster["s1"].kill();
    cluster["s1"].change_settings(json!({"secure": null}));
    cluster["s1"].start();
    eventually("the notice", || match cluster["s1"].cli(&["status"]) {
        status if status.code == 0 && status.out().contains("The cluster is open") => Ok(()),
        status => Err(status.out()),
    });
    cluster.add("s2", HostRole::Server { bootstrap_expect: 1 }, json!({}));
    cluster.wait_for_voters(2);
}

#[test]
fn a_snapshot_with_acls_is_restored_without_them_only_by_force() {
    let acl = json!({"default_policy": "deny", "tokens": {"initial_management": ROOT, "default": ROOT}});
    let (closed, open) = (AgentBuilder::dev().config(json!({"acl": acl})).start(), AgentBuilder::dev().start());
    closed.put_ok("/v1/kv/password", &json!(1));
    std::fs::write(open.directory().join("closed.snap"), closed.get("/v1/snapshot").body).unwrap();
    let refused = open.cli(&["snapshot", "restore", "closed.snap"]);
    assert!(refused.code == 1 && refused.err().contains("-force"), "{}", refused.err());
    assert_eq!(open.get("/v1/kv/password").status, 404);
    assert_eq!(open.cli(&["snapshot", "restore", "-force", "closed.snap"]).code, 0);
    assert_eq!(open.get("/v1/kv/password").status, 200);
}
