//! The queries of a whole cluster: agents report them, and every server and agent shows who asks for what.

use serde_json::{Value, json};
use usher_tests::{
    cluster::{ClusterHost, HostRole, TestCluster},
    poll::eventually,
};

const ROOT: &str = "11111111-1111-1111-1111-111111111111";

/// Waits until a view has these clients, each as its node and the number of its failed queries.
fn wait_for_clients(host: &ClusterHost, target: &str, expected: &Value) -> Value {
    eventually(&format!("the clients {expected} at {target}"), || {
        let view = host.try_json(target)?;
        let clients: Value =
            view["Askers"].as_array().unwrap().iter().map(|it| json!([it["Node"], it["Failed"]])).collect();
        if clients == *expected { Ok(view) } else { Err(view.to_string()) }
    })
}

#[test]
#[ignore = "needs time"]
fn every_server_knows_whom_an_outage_has_hit() {
    let mut cluster = TestCluster::loopback().servers(3).clients(2);
    cluster.wait_until_formed();
    let service = json!({"Name": "pay", "Port": 80, "Tags": ["v2"], "Check": {"TTL": "1h", "Status": "passing"}});
    cluster["c1"].put("/v1/agent/service/register", &service);
    cluster["c1"].wait_for_answer("v2.pay.service.consul A", &[&cluster.address("c1").to_string()]);
    // The history may miss a state that lasts less than 100 ms.
    for server in ["s1", "s2", "s3"] {
        eventually("the registration", || match cluster[server].try_json("/v1/agent/dns/history?name=pay")? {
            history if history["Changes"][0]["After"] == "passing" => Ok(()),
            history => Err(history.to_string()),
        });
    }
    cluster["c1"].put("/v1/agent/check/fail/service:pay", &json!(null));
    eventually("a failed query", || match cluster["c2"].answers("pay.service.consul A") {
        Ok(answers) if answers.is_empty() => Ok(()),
        other => Err(other),
    });
    // An agent that is asked shows its own newest queries.
    let top = cluster["c2"].cli_ok(&["dns", "top", "-node=c2"]);
    assert!(top.contains(" c2 (") && top.contains("1 (failing)") && !top.contains("v2.pay"), "{top}");

    let target = "/v1/catalog/dns/clients?service=pay";
    let has_both = |host: &ClusterHost| {
        let view = host.try_json(target)?;
        let nodes: Vec<_> = view["Askers"].as_array().unwrap().iter().map(|client| &client["Node"]).collect();
        let is_complete = nodes.contains(&&json!("c1")) && nodes.contains(&&json!("c2"));
        if is_complete && view["Failed"] != 0 { Ok(()) } else { Err(view.to_string()) }
    };
    for server in ["s1", "s2", "s3"] {
        eventually("both clients", || has_both(&cluster[server]));
    }

    // Neither the leader nor the client is needed to remember it.
    let leader = cluster.wait_for_leader();
    cluster["c2"].kill();
    cluster[leader.as_str()].kill();
    let history = eventually("the history at the other client", || {
        let history = cluster["c1"].cli_ok(&["dns", "history", "pay"]);
        if history.contains(" c2 ") && history.contains("passing > critical") { Ok(history) } else { Err(history) }
    });
    assert!(history.contains(" failed) for ") && history.contains("v2.pay.service.consul."), "{history}");

    // Without servers an agent shows its own queries, and counts those that it cannot answer.
    for server in cluster.running_servers() {
        cluster[server.as_str()].kill();
    }
    let top = cluster["c1"].cli_ok(&["dns", "top"]);
    assert!(top.contains("v2.pay.service.consul.") && top.contains("Counted only at this agent"), "{top}");
    eventually("SERVFAIL", || cluster["c1"].try_dns("db.service.consul A"));
    eventually("its count", || match cluster["c1"].json("/v1/agent/dns/history?name=db") {
        view if view["Failed"] != 0 => Ok(()),
        view => Err(view),
    });
}

#[test]
fn reports_need_the_permission_for_their_node() {
    let tokens = json!({"initial_management": ROOT, "default": ROOT, "agent": ROOT});
    let closed = json!({"acl": {"enabled": true, "default_policy": "deny", "tokens": tokens}});
    let mut cluster = TestCluster::loopback().with(closed).servers(2).clients(1);
    cluster.wait_until_formed();
    let token = |name: &str, rules: &str| {
        cluster["s1"].put("/v1/acl/policy", &json!({"Name": name, "Rules": rules}));
        let token = cluster["s1"].send("PUT", "/v1/acl/token", &json!({"Policies": [{"Name": name}]}));
        token["SecretID"].as_str().unwrap().to_owned()
    };
    let of_c1 = token("of-c1", r#"node "c1" { policy = "write" }"#);
    let web = r#"service "web" { policy = "read" } node_prefix "" { policy = "read" }"#;
    let reader = token("web", web);
    let reader_of_c1 = token("c1", r#"service "web" { policy = "read" } node "c1" { policy = "read" }"#);
    cluster.add("c2", HostRole::Client, json!({"acl": {"tokens": {"agent": of_c1}}}));
    cluster.wait_for_members(&["s1", "c2"], &[("s1", "alive"), ("s2", "alive"), ("c1", "alive"), ("c2", "alive")]);
    for host in ["s1", "c1", "c2"] {
        for question in ["web.service.consul A", "secret.service.consul A"] {
            eventually("a response", || cluster[host].try_dns(question));
        }
    }
    let top = cluster["c2"].cli_ok(&["dns", "top"]);
    assert!(top.contains("Counted only at this agent") && top.contains("node:write"), "{top}");

    let target = "/v1/catalog/dns/clients?service=web";
    let both = json!([["c1", 1], ["s1", 1]]);
    wait_for_clients(&cluster["s1"], target, &both);
    assert_eq!(wait_for_clients(&cluster["s2"], target, &both)["Coverage"]["Silent"], json!(["c2"]));
    wait_for_clients(&cluster["s1"], &format!("{target}&token={reader}"), &both);
    wait_for_clients(&cluster["s1"], &format!("{target}&token={reader_of_c1}"), &json!([["c1", 1]]));
    let top = cluster["c1"].cli_ok(&["dns", "top", &format!("-token={reader}")]);
    assert!(top.contains("web.service") && !top.contains("secret"), "{top}");
    let denied = cluster["c1"].try_get(&format!("/v1/catalog/dns/clients?service=secret&token={reader}")).unwrap();
    assert_eq!(denied.status, 403);
}

#[test]
#[cfg(target_os = "linux")]
fn the_clients_of_a_name_outlast_restarts_of_their_agent_and_of_the_server() {
    use usher_tests::{cluster::TestCluster, poll::eventually, process::Signal};

    let mut cluster =
        TestCluster::loopback().with(serde_json::json!({"leave_on_terminate": false})).servers(1).clients(1);
    cluster.wait_until_formed();
    cluster["s1"].register("db", 5432);
    for host in cluster.hosts() {
        host.wait_for_service("db", &["s1"]);
        host.answers("db.service.consul A").unwrap();
    }
    let wait_for_clients = |cluster: &TestCluster| {
        eventually("both hosts are clients", || {
            let history = cluster["s1"].try_json("/v1/catalog/dns/clients?service=db")?;
            let mut nodes: Vec<_> = (0..2).map(|at| history["Askers"][at]["Node"].to_string()).collect();
            nodes.sort();
            let is_new = history["Coverage"]["Silent"].as_array().is_none_or(Vec::is_empty);
            if nodes == ["\"c1\"", "\"s1\""] && is_new { Ok(()) } else { Err(history.to_string()) }
        })
    };
    wait_for_clients(&cluster);
    for name in ["c1", "s1"] {
        cluster[name].stop(Signal::TERM);
        cluster[name].start();
        cluster.wait_until_formed();
        // This sends the report of the new process.
        cluster["c1"].cli_ok(&["dns", "top"]);
        wait_for_clients(&cluster);
    }
    cluster["c1"].wait_for_service("db", &["s1"]);
    cluster["c1"].answers("last.service.consul A").unwrap();
    for name in ["c1", "s1"] {
        cluster[name].stop(Signal::TERM);
    }
    cluster["s1"].start();
    eventually("the last queries of a stopped host", || {
        let history = cluster["s1"].try_json("/v1/catalog/dns/clients?name=last.service.consul")?;
        (history["Askers"][0]["Node"] == "c1").ok_or_else(|| history.to_string())
    });

    cluster["c1"].start();
    cluster["c1"].wait_for_service("db", &["s1"]);
    cluster["s1"].stop(Signal::TERM);
    cluster["c1"].try_dns("any.db.service.consul A").unwrap();
    for _restart in 0..2 {
        cluster["c1"].stop(Signal::TERM);
        cluster["c1"].start();
    }
    cluster["s1"].start();
    eventually("the queries of a host that has restarted without a server", || {
        let history = cluster["s1"].try_json("/v1/catalog/dns/clients?name=any.db.service.consul")?;
        (history["Askers"][0]["Node"] == "c1").ok_or_else(|| history.to_string())
    });
}
