//! Failover of a service to another datacenter.

use serde_json::{Value, json};
use usher_tests::{
    cluster::{HostRole, TestCluster},
    dns,
    poll::eventually,
};

/// A negative answer for one type must not deny the name: resolvers keep a denial for every type (RFC 2308 5).
#[test]
fn a_type_that_is_missing_there_is_no_missing_name() {
    let mut cluster = TestCluster::loopback().with(json!({"dns_config": {"failover": {"*": ["dc2"]}}}));
    let server = HostRole::Server { bootstrap_expect: 1 };
    cluster.add("s1", server, json!({"retry_join": null}));
    let here = cluster.address("s1").to_string();
    cluster.add("t1", server, json!({"retry_join": null, "datacenter": "dc2", "retry_join_wan": [here]}));
    let web = json!({"Node": "n", "Address": "10.2.0.7", "Service": {"Service": "web", "Port": 80, "Tags": ["a.b"]}});
    eventually("a leader there", || cluster["t1"].try_put("/v1/catalog/register", &web));
    eventually("it answers", || match cluster["s1"].answers("web.service.consul A")? {
        found if found == ["web.service.consul. 0 A 10.2.0.7"] => Ok(()),
        found => Err(format!("{found:?}")),
    });
    for (question, code) in [
        ("web.service.consul AAAA", "NOERROR"),
        ("web.service.consul TXT", "NOERROR"),
        ("b.web.service.consul A", "NOERROR"),
        ("c.web.service.consul A", "NXDOMAIN"),
        ("nobody.service.consul AAAA", "NXDOMAIN"),
    ] {
        let reply = cluster["s1"].try_dns(question).unwrap();
        assert_eq!(
            (dns::code_text(reply.metadata.response_code).as_str(), reply.answers.len()),
            (code, 0),
            "{question}"
        );
    }
}

/// No agent has a token that may read the service.
#[test]
fn a_prepared_query_uses_its_own_token_in_both_datacenters() {
    let [root, reader] = ["11111111-1111-4111-8111-111111111111", "22222222-2222-4222-8222-222222222222"];
    let acl = |tokens| json!({"enabled": true, "default_policy": "deny", "tokens": tokens});
    let mut cluster = TestCluster::loopback().with(json!({"primary_datacenter": "dc1"}));
    let server = HostRole::Server { bootstrap_expect: 1 };
    cluster.add("s1", server, json!({"retry_join": null, "acl": acl(json!({"initial_management": root}))}));
    let here = [cluster.address("s1")];
    cluster.add("c1", HostRole::Client, json!({"retry_join": here, "acl": acl(json!({}))}));
    let acl = acl(json!({"replication": root}));
    cluster.add("t1", server, json!({"retry_join": null, "datacenter": "dc2", "retry_join_wan": here, "acl": acl}));
    let send = |host: &str, method, path: &str, body: Value| {
        eventually(path, || cluster[host].try_send(method, &format!("{path}?token={root}"), &body)).json()
    };
    let register = |host, address: &str, draining: bool| {
        let service = json!({"Service": "db", "Draining": draining});
        send(host, "PUT", "/v1/catalog/register", json!({"Node": "n", "Address": address, "Service": service}));
    };
    let wait_for =
        |host: &str, name, expected: &[&str]| cluster[host].wait_for_answer(&format!("{name}.consul A"), expected);
    let token =
        send("s1", "PUT", "/v1/acl/token", json!({"SecretID": reader, "ServiceIdentities": [{"ServiceName": "db"}]}));
    register("s1", "10.1.0.1", true);
    register("t1", "10.2.0.1", false);
    wait_for("s1", "db.service.dc2", &[]);
    for (host, name, token) in [("s1", "own", reader), ("s1", "plain", ""), ("t1", "far", reader), ("t1", "plain", "")]
    {
        let service = json!({"Service": "db", "Failover": {"Datacenters": ["dc2"]}});
        send(host, "POST", "/v1/query", json!({"Name": name, "Token": token, "Service": service}));
    }
    let with_token = [("s1", "own.query"), ("s1", "far.query.dc2"), ("c1", "far.query.dc2")];
    for address in ["10.2.0.1", "10.2.0.2"] {
        register("t1", address, false);
        with_token.iter().for_each(|(host, name)| wait_for(host, name, &[address]));
    }
    ["db.service.dc2", "plain.query", "plain.query.dc2"].iter().for_each(|name| wait_for("s1", name, &[]));
    let rules = r#"agent_prefix "" { policy = "read" } node_prefix "" { policy = "read" }"#;
    send("s1", "PUT", "/v1/acl/policy", json!({"Name": "hosts", "Rules": rules}));
    let without_services = send("s1", "PUT", "/v1/acl/token", json!({"Policies": [{"Name": "hosts"}]}));
    for (secret, shown) in [(root, 1), (without_services["SecretID"].as_str().unwrap(), 0)] {
        let explained = cluster["s1"].json(&format!("/v1/agent/dns/explain?name=db.service.dc2.consul&token={secret}"));
        assert_eq!(explained["Instances"].as_array().unwrap().len(), shown, "{explained}");
    }
    for (draining, datacenter) in [(true, "dc1"), (false, "dc2")] {
        register("t1", "10.2.0.2", draining);
        eventually(datacenter, || match cluster["s1"].json("/v1/query/own/execute") {
            result if result["Datacenter"] == datacenter => Ok(()),
            result => Err(result),
        });
    }
    send("s1", "PUT", &format!("/v1/acl/token/{}", token["AccessorID"].as_str().unwrap()), json!({}));
    with_token.iter().for_each(|(host, name)| wait_for(host, name, &[]));
}
