//! Several datacenters: requests between them, operation while the link is cut, and recovery after it.

use std::{net::Ipv4Addr, time::Duration};

use base64::{Engine as _, prelude::BASE64_STANDARD};
use serde_json::{Value, json};
use usher_tests::{
    cluster::{ClusterHost, HostRole, TestCluster},
    dns::{self, QuestionOptions, TIMEOUT},
    http::Request,
    poll::eventually,
};

/// Time limit until a request to an unreachable datacenter fails, plus a margin for a loaded machine.
const REFUSED_WITHIN: Duration = Duration::from_secs(7 + 5);

/// Settings of a host that joins only these servers.
fn joining(servers: &[String]) -> Value {
    json!({ "retry_join": if servers.is_empty() { Value::Null } else { json!(servers) } })
}

/// A server and a client agent here, and a server in another datacenter at a distance of 100 ms. The client agent
/// cannot reach the other datacenter.
fn two_datacenters(settings: Value) -> TestCluster {
    let mut cluster = TestCluster::namespaces().with(settings);
    cluster.add("s1", HostRole::Server { bootstrap_expect: 1 }, joining(&[]));
    let here = cluster.address("s1").to_string();
    cluster.add("c1", HostRole::Client, joining(std::slice::from_ref(&here)));
    let mut there = joining(&[]);
    there["datacenter"] = "dc2".into();
    there["retry_join_wan"] = json!([here]);
    cluster.add("t1", HostRole::Server { bootstrap_expect: 1 }, there);
    cluster.delay_host("t1", 50).unwrap();
    keep_away(&cluster);
    for host in ["s1", "c1"] {
        eventually("the other datacenter is known", || match cluster[host].try_json("/v1/catalog/datacenters")? {
            known if known == json!(["dc1", "dc2"]) => Ok(()),
            known => Err(known.to_string()),
        });
    }
    cluster
}

/// Cuts the client agent off from the other datacenter.
fn keep_away(cluster: &TestCluster) {
    cluster.network().cut(cluster.address("c1"), cluster.address("t1"));
}

fn cut(cluster: &TestCluster) {
    cluster.network().partition(&[cluster.address("t1")], &[cluster.address("s1"), cluster.address("c1")]);
}

fn instance(service: &str, address: &str) -> Value {
    json!({"Node": format!("node-{address}"), "Address": address, "Service": {"Service": service, "Port": 80}})
}

fn answered(host: &ClusterHost, question: &str, expected: &[&str]) {
    eventually(&format!("{} answers {question} with {expected:?}", host.name), || match host.answers(question)? {
        found if found.len() == expected.len() && found.iter().zip(expected).all(|(one, it)| one.ends_with(it)) => {
            Ok(())
        }
        found => Err(format!("{found:?}")),
    });
}

/// The number of answers, the code of the extended error (RFC 8914) and the highest TTL.
fn with_reason(host: &ClusterHost, question: &str) -> Result<(usize, u16, u32), String> {
    let options = QuestionOptions { edns: Some(1232), ..QuestionOptions::default() };
    let reply = dns::ask_at(host.dns_address(), question, &options, TIMEOUT).map_err(|error| error.to_string())?;
    let (code, _) = dns::extended_error(&reply).unwrap_or_default();
    Ok((reply.answers.len(), code, reply.answers.iter().map(|record| record.ttl).max().unwrap_or_default()))
}

#[test]
#[ignore = "needs root, ip, nft, vde_switch and wirefilter"]
fn a_cut_link_is_no_outage() {
    let settings = json!({"dns_config": {"service_ttl": {"*": "60s"}}});
    let cluster = two_datacenters(settings);
    cluster["s1"].put("/v1/catalog/register?dc=dc2", &instance("web", "10.2.0.1"));
    for host in ["s1", "c1"] {
        answered(&cluster[host], "web.service.dc2.consul A", &["10.2.0.1"]);
        answered(&cluster[host], "web.service.dc2.dc.consul SRV", &["node-10.2.0.1.node.dc2.consul."]);
        assert_eq!(cluster[host].json("/v1/catalog/services?dc=dc2")["web"], json!([]));
        let counted = cluster[host].cli_ok(&["operator", "usage", "instances", "-all-datacenters", "-billable"]);
        assert!(
            counted.contains("dc1 Billable Service Instances: 0\ndc2 Billable Service Instances: 1\n"),
            "{counted}"
        );
    }
    cut(&cluster);
    for host in ["s1", "c1"] {
        let host = &cluster[host];
        eventually("an old answer that says so", || match with_reason(host, "web.service.dc2.consul A")? {
            (1, 3, 0..=5) => Ok(()),
            other => Err(format!("{}: {other:?}", host.name)),
        });
        for path in ["/v1/catalog/services?dc=dc2", "/v1/operator/usage?global"] {
            let refused = host.http().send(&Request::new("GET", path).timeout(REFUSED_WITHIN)).unwrap();
            assert_eq!(refused.status, 500);
            assert!(refused.text().starts_with("datacenter \"dc2\" cannot be reached, for "), "{}", refused.text());
        }
        // The local datacenter continues to work.
        host.put("/v1/kv/here", &json!(host.name));
    }
    cluster["t1"].put("/v1/catalog/register", &instance("web", "10.2.0.2"));
    cluster["t1"].put("/v1/catalog/deregister", &json!({"Node": "node-10.2.0.1"}));
    cluster.network().heal();
    keep_away(&cluster);
    for host in ["s1", "c1"] {
        answered(&cluster[host], "web.service.dc2.consul A", &["10.2.0.2"]);
        eventually("a current answer", || match with_reason(&cluster[host], "web.service.dc2.consul A")? {
            (1, 0, 60) => Ok(()),
            other => Err(format!("{host}: {other:?}")),
        });
        assert_eq!(cluster[host].json("/v1/catalog/services?dc=dc2")["web"], json!([]));
    }
}

/// The server that is cut off still has the old instance. Each client agent asks one of the two servers at random.
#[test]
#[ignore = "needs root, ip and nft"]
fn client_agents_leave_a_server_that_is_cut_off_from_the_other_datacenter() {
    let mut cluster = TestCluster::namespaces();
    cluster.add("s1", HostRole::Server { bootstrap_expect: 2 }, joining(&[]));
    let here = [cluster.address("s1").to_string()];
    cluster.add("s2", HostRole::Server { bootstrap_expect: 2 }, joining(&here));
    let clients = ["c1", "c2", "c3", "c4"];
    clients.iter().for_each(|name| _ = cluster.add(name, HostRole::Client, joining(&here)));
    let mut there = joining(&[]);
    there["datacenter"] = "dc2".into();
    there["retry_join_wan"] = json!(here);
    cluster.add("t1", HostRole::Server { bootstrap_expect: 1 }, there);
    eventually("a leader there", || cluster["t1"].try_put("/v1/catalog/register", &instance("web", "10.2.0.1")));
    for host in ["s1", "s2"] {
        answered(&cluster[host], "web.service.dc2.consul A", &["10.2.0.1"]);
    }
    cluster.network().cut(cluster.address("s2"), cluster.address("t1"));
    cluster["t1"].put("/v1/catalog/register", &instance("web", "10.2.0.2"));
    cluster["t1"].put("/v1/catalog/deregister", &json!({"Node": "node-10.2.0.1"}));
    for host in clients {
        answered(&cluster[host], "web.service.dc2.consul A", &["10.2.0.2"]);
    }
}

/// Data replicated from the primary datacenter stays valid, and changes made meanwhile arrive later.
#[test]
#[ignore = "needs root, ip, nft, vde_switch and wirefilter"]
fn tokens_outlive_a_cut_link() {
    const MANAGEMENT: &str = "11111111-2222-4333-8444-555555555555";
    let tokens = json!({
        "initial_management": MANAGEMENT, "default": MANAGEMENT, "agent": MANAGEMENT, "replication": MANAGEMENT,
    });
    let access = json!({"enabled": true, "default_policy": "deny", "tokens": tokens});
    let cluster = two_datacenters(json!({"primary_datacenter": "dc1", "acl": access}));
    let made = |description: &str| {
        let token = cluster["s1"].send("PUT", "/v1/acl/token", &json!({"Description": description}));
        ["AccessorID", "SecretID"].map(|key| token[key].as_str().unwrap().to_owned())
    };
    let counts_there = |secret: &str| cluster["t1"].try_json(&format!("/v1/acl/token/self?token={secret}"));
    let [accessor, first] = made("first");
    eventually("the token there", || counts_there(&first));
    cut(&cluster);
    let [_, second] = made("second");
    cluster["s1"].send("DELETE", &format!("/v1/acl/token/{accessor}"), &Value::Null);
    assert_eq!(counts_there(&first).unwrap()["Description"], "first");
    assert!(counts_there(&second).is_err());
    cluster.network().heal();
    eventually("the newer token", || counts_there(&second));
    eventually("the end of the older one", || match counts_there(&first) {
        Ok(token) => Err(token.to_string()),
        Err(_) => Ok(()),
    });
}

/// No local instance is left: another datacenter answers, by the settings or by a prepared query, unless it is cut off.
#[test]
#[ignore = "needs root, ip, nft, vde_switch and wirefilter"]
fn another_datacenter_answers_where_nobody_is_left() {
    let settings = json!({"dns_config": {"failover": {"web*": ["dc2"]}}});
    let cluster = two_datacenters(settings);
    let query = json!({"Name": "any", "Service": {"Service": "web-a", "Failover": {"NearestN": 1}}});
    cluster["s1"].try_send("POST", "/v1/query", &query).unwrap();
    cluster["s1"].put("/v1/catalog/register", &instance("web-a", "10.1.0.1"));
    cluster["t1"].put("/v1/catalog/register", &instance("web-a", "10.2.0.1"));
    let questions = ["web-a.service.consul A", "any.query.consul A"];
    for (host, question) in ["s1", "c1"].into_iter().flat_map(|host| questions.map(|question| (host, question))) {
        answered(&cluster[host], question, &["10.1.0.1"]);
    }
    cluster["s1"].put("/v1/catalog/deregister", &json!({"Node": "node-10.1.0.1"}));
    for (host, question) in ["s1", "c1"].into_iter().flat_map(|host| questions.map(|question| (host, question))) {
        answered(&cluster[host], question, &["10.2.0.1"]);
    }
    answered(&cluster["c1"], "web-a.service.consul SRV", &["node-10.2.0.1.node.dc2.consul."]);
    let explained = cluster["s1"].cli_ok(&["dns", "explain", "web-a.service.consul"]);
    assert!(explained.contains("datacenter \"dc2\" answers") && explained.contains("10.2.0.1"), "{explained}");
    cut(&cluster);
    for (host, question) in [("s1", "any.query.consul A"), ("c1", "web-a.service.consul A")] {
        eventually("the last known instance, marked as old", || match with_reason(&cluster[host], question)? {
            (1, 3, _) => Ok(()),
            other => Err(format!("{host}: {other:?}")),
        });
    }
}

/// A server whose bind address is not reachable from elsewhere is reached at its advertised address, and so are
/// instances.
#[test]
#[ignore = "needs root, ip and nft"]
fn a_server_behind_a_router_is_reached() {
    let mut cluster = TestCluster::namespaces();
    cluster.add("s1", HostRole::Server { bootstrap_expect: 1 }, joining(&[]));
    let here = cluster.address("s1");
    let [a, b, c, _] = here.octets();
    let outer = Ipv4Addr::new(a, b, c, 200);
    let mut there = joining(&[]);
    there["datacenter"] = "dc2".into();
    there["retry_join_wan"] = json!([here.to_string()]);
    there["advertise_addr_wan"] = outer.to_string().into();
    cluster.prepare("t1", HostRole::Server { bootstrap_expect: 1 }, there);
    cluster.network().translate(cluster.address("t1"), outer);
    cluster["t1"].start();
    eventually("a leader there", || cluster["t1"].try_put("/v1/kv/a", &json!(1)));
    let inner = cluster.address("t1").to_string();
    answered(&cluster["s1"], "t1.node.dc2.consul A", &[&inner]);
    cluster["s1"].change_settings(json!({"translate_wan_addrs": true}));
    cluster["s1"].kill();
    cluster["s1"].start();
    answered(&cluster["s1"], "t1.node.dc2.consul A", &[&outer.to_string()]);
    assert_eq!(cluster["s1"].json("/v1/catalog/nodes?dc=dc2")[0]["Address"], outer.to_string());
    answered(&cluster["t1"], "s1.node.dc1.consul A", &[&here.to_string()]);

    // An instance at its node's address is behind the same router. Of any other address that is not known.
    for (name, address, expected) in [("web", &*inner, &*outer.to_string()), ("db", "10.2.0.5", "10.2.0.5")] {
        cluster["t1"].put("/v1/agent/service/register", &json!({"Name": name, "Address": address, "Port": 80}));
        answered(&cluster["s1"], &format!("{name}.service.dc2.consul A"), &[expected]);
        answered(&cluster["t1"], &format!("{name}.service.consul A"), &[address]);
        for (path, pointer) in [
            (format!("catalog/service/{name}"), "/0/ServiceAddress".to_owned()),
            (format!("health/service/{name}"), "/0/Service/Address".to_owned()),
            ("catalog/node/t1".to_owned(), format!("/Services/{name}/Address")),
        ] {
            let found = cluster["s1"].json(&format!("/v1/{path}?dc=dc2"));
            assert_eq!(found.pointer(&pointer), Some(&json!(expected)), "{path}");
        }
    }
}

/// Each datacenter has its own gossip key, and the servers of all share another one.
#[test]
fn each_datacenter_has_its_own_key() {
    let [here, there, between] = [1_u8, 2, 3].map(|byte| BASE64_STANDARD.encode([byte; 16]));
    let mut cluster = TestCluster::loopback().with(json!({ "encrypt_wan": between }));
    let with = |key: &str, more: Value| {
        let mut settings = more;
        settings["encrypt"] = key.into();
        settings
    };
    cluster.add("s1", HostRole::Server { bootstrap_expect: 1 }, with(&here, joining(&[])));
    let first = cluster.address("s1").to_string();
    cluster.add("c1", HostRole::Client, with(&here, joining(std::slice::from_ref(&first))));
    let mut other = with(&there, joining(&[]));
    other["datacenter"] = "dc2".into();
    other["retry_join_wan"] = json!([first]);
    cluster.add("t1", HostRole::Server { bootstrap_expect: 1 }, other);
    eventually("a leader there", || cluster["t1"].try_put("/v1/catalog/register", &instance("web", "10.2.0.1")));
    answered(&cluster["c1"], "web.service.dc2.consul A", &["10.2.0.1"]);
}
