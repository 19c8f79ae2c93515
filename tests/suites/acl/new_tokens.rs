//! A token works at once at the agent that has created it.

use serde_json::{Value, json};
use usher_tests::{
    cluster::{ClusterHost, HostRole, TestCluster},
    poll::eventually,
    size::small_or_full,
};

use super::jwt_issuers::IssuerKey;

const ROOT: &str = "11111111-1111-1111-1111-111111111111";

fn cluster() -> TestCluster {
    let tokens = json!({"initial_management": ROOT, "default": ROOT, "agent": ROOT, "replication": ROOT});
    let acl = json!({"enabled": true, "default_policy": "deny", "tokens": tokens});
    TestCluster::loopback().with(json!({"acl": acl, "primary_datacenter": "dc1"}))
}

/// The status of a request that the agent itself authorizes.
fn status_with(host: &ClusterHost, secret: &str) -> u16 {
    host.try_get(&format!("/v1/agent/services?token={secret}")).unwrap().status
}

fn assert_works(host: &ClusterHost, token: &Value, origin: &str) {
    assert_eq!(status_with(host, token["SecretID"].as_str().unwrap()), 200, "{origin} at {}", host.name);
}

fn assert_created_tokens_work(host: &ClusterHost) {
    for round in 0..small_or_full(5, 25) {
        let token = host.send("PUT", "/v1/acl/token", &json!({}));
        assert_works(host, &token, "a created token");
        let clone = format!("/v1/acl/token/{}/clone", token["AccessorID"].as_str().unwrap());
        assert_works(host, &host.send("PUT", &clone, &json!({})), "a clone");
        let secret = format!("{:08x}-2222-4222-8222-{round:012}", host.id());
        assert_eq!(status_with(host, &secret), 403);
        let token = host.send("PUT", "/v1/acl/token", &json!({"SecretID": secret}));
        assert_works(host, &token, "a secret that was unknown");
    }
}

#[test]
fn a_token_works_at_once_at_a_follower_and_at_a_client_agent() {
    let cluster = cluster().servers(3).clients(1);
    cluster.wait_until_formed();
    let key = IssuerKey::new("only");
    let config = json!({"JWTValidationPubKeys": [key.pair.public_key_pem()], "JWTSupportedAlgs": ["EdDSA"]});
    cluster["s1"].put("/v1/acl/auth-method", &json!({"Name": "ci", "Type": "jwt", "Config": config}));
    cluster["s1"].put("/v1/acl/binding-rule", &json!({"AuthMethod": "ci", "BindType": "service", "BindName": "web"}));
    let login = json!({"AuthMethod": "ci", "BearerToken": key.sign("issuer")});
    let (_, follower) = cluster.wait_for_roles();
    for host in [&cluster[follower.as_str()], &cluster["c1"]] {
        assert_created_tokens_work(host);
        for _ in 0..small_or_full(5, 25) {
            assert_works(host, &host.send("POST", "/v1/acl/login", &login), "a login");
        }
    }
}

#[test]
#[ignore = "needs time"]
fn a_global_token_works_at_once_in_a_secondary_datacenter() {
    let mut cluster = cluster();
    let server = HostRole::Server { bootstrap_expect: 1 };
    cluster.prepare("s1", server, json!({"retry_join": null}));
    let primary = cluster.address("s1").to_string();
    cluster.add("t1", server, json!({"retry_join": null, "datacenter": "dc2", "retry_join_wan": [primary]}));
    cluster["t1"].conditions().wait_until_raised("replication-failing");
    cluster["s1"].start();
    cluster["t1"].conditions().wait_until_cleared("replication-failing");
    let secondary = cluster.address("t1").to_string();
    cluster.add("c1", HostRole::Client, json!({"retry_join": [secondary], "datacenter": "dc2"}));
    eventually("the primary datacenter is reached", || cluster["c1"].try_put("/v1/acl/token", &json!({})));
    for host in ["t1", "c1"] {
        assert_created_tokens_work(&cluster[host]);
    }
}
