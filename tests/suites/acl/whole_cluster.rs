//! Access control applies to the whole cluster: an agent without it, which has only the gossip key, cannot change
//! anything.

use serde_json::{Value, json};
use usher_tests::{
    cluster::{ClusterHost, HostRole, TestCluster},
    http::Request,
    poll::eventually,
};

const ROOT: &str = "11111111-1111-1111-1111-111111111111";

/// Settings with access control in which requests without a token use the initial management token, so that the test
/// helpers have all permissions.
fn closed() -> Value {
    let tokens = json!({"initial_management": ROOT, "default": ROOT, "agent": ROOT});
    json!({"acl": {"enabled": true, "default_policy": "deny", "tokens": tokens}})
}

/// Sends a request with a token and returns the status and text.
fn ask(host: &ClusterHost, method: &str, target: &str, token: &str) -> (u16, String) {
    let headers = vec![("X-Consul-Token".to_owned(), token.to_owned())];
    let request = Request { headers, ..Request::new(method, target) };
    eventually("an answer", || {
        let response = host.http().send(&request).map_err(|error| error.to_string())?;
        Ok::<_, String>((response.status, response.text()))
    })
}

/// Creates a management token.
fn new_administrator(host: &ClusterHost) -> Value {
    let body = json!({"Policies": [{"Name": "global-management"}]});
    eventually("another administrator", || host.try_send("PUT", "/v1/acl/token", &body).map(|response| response.json()))
}

#[test]
#[ignore = "needs time"]
fn a_server_without_access_control_is_not_taken_in() {
    let mut cluster = TestCluster::loopback().with(closed()).servers(1);
    cluster.wait_until_formed();
    cluster["s1"].put("/v1/kv/payroll", &json!("top-secret"));
    cluster.add("open", HostRole::Server { bootstrap_expect: 0 }, json!({"acl": null}));
    cluster["s1"].wait_for_output("server open at");
    cluster["open"].wait_for_output("This server has no access control, but s1 has");
    assert!(cluster["open"].try_json("/v1/kv/payroll?stale").is_err());
    let servers = cluster["s1"].json("/v1/operator/raft/configuration")["Servers"].as_array().map(Vec::len);
    assert_eq!(servers, Some(1));

    // The default policy is "allow".
    cluster["open"].kill();
    cluster["open"].change_settings(json!({"acl": {"enabled": true, "default_policy": "allow"}}));
    cluster["open"].start();
    cluster["s1"].wait_for_output("allows requests without a token, but this cluster does not");
    assert_eq!(cluster["s1"].json("/v1/operator/raft/configuration")["Servers"].as_array().map(Vec::len), Some(1));

    // With access control the server joins. After a restart without it, it ends and says why.
    cluster["open"].kill();
    cluster["open"].change_settings(closed());
    cluster["open"].start();
    cluster.wait_for_voters(2);
    cluster["open"].kill();
    cluster["open"].change_settings(json!({"acl": null}));
    cluster["open"].start();
    assert!(!cluster["open"].wait().success());
    let log = cluster["open"].log();
    assert!(log.contains("this server has no access control, but its cluster has, according to s1"), "{log}");
}

#[test]
fn an_agent_without_access_control_gives_no_orders() {
    let mut cluster = TestCluster::loopback().with(closed()).servers(1).clients(1);
    cluster.wait_until_formed();
    cluster["c1"].register("web", 80);
    cluster.add("stranger", HostRole::Client, json!({"acl": null}));
    cluster.wait_until_formed();
    let order = |node: &str, action: &str| json!({"Node": node, "ServiceID": "web", "Do": action, "Reason": "x"});
    for (target, body) in [
        ("/v1/internal/ui/order", order("c1", "maintain")),
        ("/v1/internal/ui/order", order("c1", "drain")),
        ("/v1/internal/ui/order", order("c1", "remove")),
        ("/v1/event/fire/deploy", json!("x")),
    ] {
        let refused = cluster["stranger"].try_put(target, &body).unwrap_err();
        assert!(refused.contains("Permission denied"), "{target}: {refused}");
    }
    // Callers with the permission succeed, and every agent receives events.
    cluster["c1"].put("/v1/event/fire/allowed", &json!("x"));
    cluster["s1"].put("/v1/event/fire/too", &json!("x"));
    for name in ["s1", "c1", "stranger"] {
        eventually("the events", || {
            let events = cluster[name].try_json("/v1/event/list")?;
            let names: Vec<&str> =
                events.as_array().into_iter().flatten().filter_map(|it| it["Name"].as_str()).collect();
            (names.len() == 2).ok_or_else(|| format!("{name}: {names:?}"))
        });
    }
    cluster["s1"].wait_for_service("web", &["c1"]);
    cluster["s1"].put("/v1/internal/ui/order", &order("c1", "remove"));
    cluster["s1"].wait_for_service("web", &[]);
}

#[test]
fn a_deleted_first_token_stays_deleted() {
    let mut cluster = TestCluster::loopback().with(closed()).servers(1);
    cluster.wait_until_formed();
    let other = new_administrator(&cluster["s1"]);
    let secret = other["SecretID"].as_str().unwrap().to_owned();
    let first = ask(&cluster["s1"], "GET", "/v1/acl/token/self", ROOT).1;
    let first: Value = serde_json::from_str(&first).unwrap();
    let target = format!("/v1/acl/token/{}", first["AccessorID"].as_str().unwrap());
    assert_eq!(ask(&cluster["s1"], "DELETE", &target, &secret).0, 200);
    cluster["s1"].kill();
    cluster["s1"].start();
    cluster["s1"].wait_for_output("was deleted, or the first token was another one");
    assert_eq!(ask(&cluster["s1"], "GET", "/v1/acl/tokens", ROOT).0, 403);
    assert_eq!(ask(&cluster["s1"], "GET", "/v1/acl/tokens", &secret).0, 200);
}

#[test]
fn a_stranger_does_not_keep_the_name_of_a_host_that_restarts() {
    let mut cluster = TestCluster::loopback().with(closed()).servers(1).clients(1);
    cluster.wait_until_formed();
    cluster["c1"].register("web", 80);
    cluster["s1"].wait_for_service("web", &["c1"]);
    cluster["c1"].kill();
    cluster.wait_for_members(&["s1"], &[("s1", "alive"), ("c1", "failed")]);
    let server = cluster.address("s1").to_string();
    cluster.add("stranger", HostRole::Client, json!({"acl": null, "node_name": "c1", "retry_join": [server]}));
    cluster.wait_for_members(&["s1"], &[("s1", "alive"), ("c1", "alive")]);
    cluster["c1"].start();
    cluster["s1"].wait_for_service("web", &["c1"]);
    let node = cluster["s1"].json("/v1/catalog/node/c1");
    assert_eq!(node["Node"]["Address"], cluster.address("c1").to_string());
}

/// A reinstalled host has another node id. Its agent's token may write the node.
#[test]
fn a_reinstalled_host_takes_its_name_over_with_its_token() {
    let mut cluster = TestCluster::loopback().with(closed()).servers(1).clients(1);
    cluster.wait_until_formed();
    cluster["c1"].register("old", 80);
    cluster["s1"].wait_for_service("old", &["c1"]);
    cluster["c1"].kill();
    cluster["c1"].wipe();
    cluster["c1"].start();
    cluster["c1"].wait_for_output("Usher agent running!");
    cluster["s1"].wait_for_service("old", &[]);
    cluster["c1"].register("new", 81);
    cluster["s1"].wait_for_service("new", &["c1"]);
    cluster.wait_until_formed();
}

/// A prepared query's own token counts where the query is, whichever datacenter answers by DNS.
#[test]
fn a_querys_token_has_the_rules_of_its_own_datacenter() {
    let mut cluster = TestCluster::loopback().with(closed());
    let server = HostRole::Server { bootstrap_expect: 1 };
    cluster.add("s1", server, json!({"retry_join": null}));
    let here = cluster.address("s1").to_string();
    cluster.add("t1", server, json!({"retry_join": null, "datacenter": "dc2", "retry_join_wan": [here]}));
    let there = &cluster["t1"];
    let web = json!({"Node": "n", "Address": "10.2.0.7", "Service": {"Service": "web", "Port": 80}});
    eventually("a leader there", || there.try_put("/v1/catalog/register", &web));
    let rules = "service \"web\" { policy = \"read\" } node_prefix \"\" { policy = \"read\" }";
    there.put("/v1/acl/policy", &json!({"Name": "web", "Rules": rules, "Datacenters": ["dc2"]}));
    let token = there.try_send("PUT", "/v1/acl/token", &json!({"Policies": [{"Name": "web"}]})).unwrap().json();
    let query = json!({"Name": "q", "Token": token["SecretID"], "Service": {"Service": "web"}});
    there.try_send("POST", "/v1/query", &query).unwrap();
    for host in ["t1", "s1"] {
        eventually("the query is answered", || match cluster[host].answers("q.query.dc2.consul A")? {
            found if found == ["q.query.dc2.consul. 0 A 10.2.0.7"] => Ok(()),
            found => Err(format!("{found:?}")),
        });
    }
}
