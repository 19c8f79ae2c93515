//! `usher status`, `usher services list`, readiness and their metrics, on one agent.

use serde_json::{Value, json};
#[cfg(target_os = "linux")]
use usher_tests::cluster::{HostRole, TestCluster};
use usher_tests::{
    agent::{AgentBuilder, TestAgent},
    environment::clean_command,
    poll::eventually,
};

fn register(agent: &TestAgent, service: &str, id: &str) {
    let check = json!({"CheckID": id, "TTL": "1h", "Status": "passing"});
    let body = json!({"Name": service, "ID": id, "Address": "10.0.0.7", "Port": 80, "Check": check});
    agent.put_ok("/v1/agent/service/register", &body);
}

fn report(agent: &TestAgent, id: &str, status: &str, output: &str) {
    agent.put_ok(&format!("/v1/agent/check/update/{id}"), &json!({"Status": status, "Output": output}));
}

/// Waits until `usher status` ends with this code and has all these texts.
fn wait_for_status(agent: &TestAgent, code: i32, texts: &[&str]) {
    eventually(&format!("the status has {texts:?}"), || {
        let status = agent.cli(&["status"]);
        let is_expected = status.code == code && texts.iter().all(|text| status.out().contains(text));
        is_expected.ok_or_else(|| format!("{}: {}{}", status.code, status.out(), status.err()))
    });
}

#[test]
fn a_drain_is_a_notice_in_the_status_and_on_the_first_page() {
    let agent = AgentBuilder::dev().config(json!({"node_name": "n1"})).start();
    for id in ["s1", "s2", "s3"] {
        register(&agent, "shop", id);
    }
    assert_eq!(agent.cli(&["services", "drain", "-id=s1"]).code, 0);
    assert_eq!(agent.cli(&["services", "drain", "-id=s2"]).code, 0);
    wait_for_status(&agent, 0, &["all is well", "notice    2 instances of shop are draining\n          shop on n1\n"]);
    assert!(agent.get("/ui/dc1/services").text().contains("2 instances of shop are draining"));

    report(&agent, "s1", "warning", "slow");
    wait_for_status(&agent, 2, &["slow", "2 instances of shop are draining"]);
    report(&agent, "s1", "critical", "stopped");
    wait_for_status(&agent, 2, &["1 instance of shop is draining"]);
    assert_eq!(agent.cli(&["services", "drain", "-id=s2", "-off"]).code, 0);
    assert!(!agent.cli(&["status"]).out().contains("draining"));
}

#[test]
fn an_incident_is_shown_by_its_cause() {
    let agent = AgentBuilder::dev().config(json!({"node_name": "n1"})).start();
    let instances = [("orders", "o1"), ("orders", "o2"), ("shop", "s1")];
    instances.iter().for_each(|(service, id)| register(&agent, service, id));
    wait_for_status(&agent, 0, &["dc1: all is well", "leader n1", "Instances 4 passing"]);
    let ready = agent.cli(&["status", "-ready", "-current"]);
    assert_eq!((ready.code, ready.out(), ready.err()), (0, String::new(), String::new()));

    let output = r#"{"status":"DOWN","db":{"error":"db-main:5432 refused\u001b[2J"},"disk":{"status":"UP"}}"#;
    instances.iter().for_each(|(_, id)| report(&agent, id, "critical", output));
    agent.put_ok("/v1/catalog/fail-open/shop", &json!({"Below": 50}));
    let expected = [
        "critical  orders has no healthy instance, for ",
        "$ usher dns explain orders",
        "critical  shop fails open: 0 of 1 instance",
        "critical  3 instances of 2 services: db-main:5432 refused\\u001b[2J, for ",
    ];
    wait_for_status(&agent, 2, &expected);
    let json = agent.cli(&["status", "-format=json"]);
    let kind = serde_json::from_str::<Value>(&json.out()).unwrap()["Problems"][0]["Kind"].clone();
    assert_eq!((json.code, kind), (2, json!("no-healthy-instance")));

    let list = agent.cli(&["services", "list", "ORDERS"]).out();
    let rows: Vec<String> =
        list.lines().map(|row| row.split_whitespace().take(6).collect::<Vec<_>>().join(" ")).collect();
    assert_eq!(rows[1..], ["orders o1 n1 10.0.0.7 80 critical", "orders o2 n1 10.0.0.7 80 critical"]);
    assert!(list.contains("  db-main:5432 refused"), "{list}");
    assert_eq!(agent.cli(&["services", "list", "-failing"]).out().lines().count(), 4);
    assert_eq!(agent.cli(&["services", "list", "nothing"]).code, 1);

    let metrics = || agent.get("/v1/agent/metrics?format=prometheus").text();
    for series in [
        "services_down 2",
        "service_down{service=\"orders\"} 1",
        "agent_without_server 0",
        "problem_critical{kind=\"failing-checks\"} 1",
    ] {
        assert!(metrics().contains(&format!("\nconsul_usher_{series}\n")), "{series}: {}", metrics());
    }
    instances.iter().for_each(|(_, id)| report(&agent, id, "passing", ""));
    wait_for_status(&agent, 0, &["all is well"]);
    assert!(!metrics().contains("consul_usher_service_down"));
    assert!(!metrics().contains("consul_usher_problem_critical"));
}

#[test]
fn a_flapping_check_is_shown_while_it_passes() {
    let agent = AgentBuilder::dev().start();
    register(&agent, "search", "s1");
    for status in ["passing", "critical", "passing", "critical", "passing", "critical", "passing"] {
        report(&agent, "s1", status, "timeout");
        eventually("the change is recorded", || {
            let history = agent.get("/v1/catalog/history/search").json();
            (history["Changes"][0]["After"] == status).ok_or(history)
        });
    }
    wait_for_status(&agent, 2, &["1 instance of search is flapping, with 3 failures", "$ usher dns history search"]);
}

#[test]
fn watching_prints_each_change() {
    let agent = AgentBuilder::dev().start();
    register(&agent, "web", "w1");
    let mut command = clean_command(usher_tests::binary::usher());
    command.args(["status", "-watch", &format!("-http-addr=127.0.0.1:{}", agent.ports.http)]);
    let watch = usher_tests::process::ChildProcess::spawn(&mut command, &agent.directory().join("watch")).unwrap();
    let wait_for = |text: &str| eventually(text, || watch.output().contains(text).ok_or_else(|| watch.output()));
    wait_for("all is well");
    report(&agent, "w1", "critical", "broken");
    wait_for("1 instance of web: broken");
}

#[test]
fn a_caller_without_rights_is_not_told_that_all_is_well() {
    let secret = "11111111-2222-4333-8444-555555555555";
    let tokens = json!({"initial_management": secret, "agent": secret});
    let acl = json!({"enabled": true, "default_policy": "deny", "tokens": tokens});
    let agent = AgentBuilder::dev().config(json!({"acl": acl})).spawn();
    eventually("it is ready without a token", || {
        Some(agent.cli(&["status", "-ready"])).filter(|it| it.code == 0).ok_or(())
    });
    let anonymous = agent.cli(&["status"]);
    assert!(anonymous.code == 1 && anonymous.err().contains("-token"), "{}{}", anonymous.out(), anonymous.err());
    assert_eq!(agent.cli(&["status", &format!("-token={secret}")]).code, 0);
}

#[test]
fn the_history_of_a_name_says_why_its_changes_are_missing() {
    let directory = tempfile::tempdir().unwrap();
    let client = AgentBuilder::server(directory.path()).flag("-server=false").flag("-bootstrap-expect=0").spawn();
    eventually("the reason", || match client.http().get("/v1/agent/dns/history?name=web") {
        Ok(response) if response.status == 200 && response.json()["ChangesError"].is_string() => Ok(()),
        other => Err(other),
    });
}

#[test]
fn every_interface_has_the_same_cause() {
    let agent = AgentBuilder::dev().config(json!({"node_name": "n1"})).start();
    register(&agent, "shop", "s1");
    let cause = "password rejected for user shop";
    let filler = "x".repeat(100);
    report(&agent, "s1", "critical", &json!({"a": filler, "db": {"error": cause}, "z": filler}).to_string());
    for words in [&["status"][..], &["services", "list"], &["dns", "explain", "shop"], &["dns", "history", "shop"]] {
        eventually(&words.join(" "), || {
            let shown = agent.cli(words).out();
            shown.contains(cause).ok_or(shown)
        });
    }
    agent.wait_for_output(&format!("reason={cause:?}"));
    for page in ["/ui/dc1/services/shop", "/ui/dc1/nodes/n1", "/ui/agent"] {
        assert!(agent.get(page).text().contains(&format!(">{cause}<")), "{page}");
    }
}

#[test]
fn a_service_without_a_usable_address_is_down() {
    let agent = AgentBuilder::dev().start();
    agent.put_ok("/v1/agent/service/register", &json!({"Name": "shop", "Address": "10.0.0.7:80"}));
    wait_for_status(&agent, 2, &["critical  shop has no healthy instance", "its address \"10.0.0.7:80\" is neither"]);
    assert!(agent.get("/v1/agent/metrics?format=prometheus").text().contains("service_down{service=\"shop\"} 1"));
    assert!(agent.get("/ui/dc1/services/shop").text().contains(">down<"));
    assert!(agent.get("/ui/dc1/nodes").text().contains("1 critical"));
    assert_eq!(agent.get("/v1/health/service/shop?passing").json().as_array().unwrap().len(), 1);

    agent.put_ok("/v1/agent/service/register", &json!({"Name": "shop", "ID": "usable", "Tags": ["old"]}));
    agent.cli(&["services", "traffic", "shop", "old=0"]);
    assert!(agent.get("/v1/health/service/shop?passing").text().contains("usable"));
}

#[test]
fn a_rule_that_overloads_an_instance_is_a_warning() {
    let agent = AgentBuilder::dev().start();
    register(&agent, "shop", "old");
    for id in ["a", "b", "c", "d"] {
        agent.put_ok("/v1/agent/service/register", &json!({"Name": "shop", "ID": id, "Tags": ["v2"]}));
    }
    for (share, code, text) in [
        ("v2=10", 2, "warning   The traffic of shop is uneven: v2=10 sends 90 % to 1 of 5 instances"),
        ("v2=50", 0, "all is well"),
        ("v3=100", 0, "all is well"),
        ("v2=0", 2, "100 % to 1 of 5 instances"),
    ] {
        agent.cli(&["services", "traffic", "shop", share]);
        wait_for_status(&agent, code, &[text]);
    }
    report(&agent, "old", "warning", "busy");
    wait_for_status(&agent, 2, &["requests with ?passing get the others"]);
    agent.cli(&["services", "drain", "-id=old"]);
    wait_for_status(&agent, 2, &["v2=0 sends 100 % to 4 instances with a share of 0"]);
}

#[test]
#[cfg(target_os = "linux")]
#[ignore = "needs time"]
fn a_failed_host_does_not_hide_a_failed_server() {
    let mut cluster = TestCluster::loopback().servers(3).clients(1);
    cluster.wait_until_formed();
    cluster.wait_for_voters(3);
    for (host, severity) in [("c1", "warning "), ("s3", "critical")] {
        cluster[host].kill();
        eventually(host, || {
            let status = cluster["s1"].cli(&["status"]).out();
            status.contains(&format!("{severity}  Host {host} does not respond")).ok_or(status)
        });
    }
    eventually("the metric of the server", || {
        let metrics = cluster["s1"].try_get("/v1/agent/metrics?format=prometheus")?.text();
        metrics.contains(r#"node_critical{kind="failed-servers",node="s3"} 1"#).ok_or(metrics)
    });
}

#[test]
#[cfg(target_os = "linux")]
fn the_report_follows_only_passing_of_the_agent_that_is_asked() {
    let mut cluster = TestCluster::loopback().servers(1);
    cluster.add("c1", HostRole::Client, json!({"dns_config": {"only_passing": true}}));
    cluster.wait_until_formed();
    cluster["s1"]
        .put("/v1/agent/service/register", &json!({"Name": "web", "Check": {"TTL": "1h", "Status": "warning"}}));
    for (host, text) in [("c1", "critical  web has no healthy"), ("s1", "warning   web has no instance that passes")] {
        eventually(text, || {
            let status = cluster[host].cli(&["status"]).out();
            status.contains(text).ok_or(status)
        });
    }
}

#[test]
#[ignore = "needs time"]
fn a_failed_tag_is_critical_while_clients_query_it() {
    let agent = AgentBuilder::dev().start();
    register(&agent, "db", "replica");
    agent.put_ok(
        "/v1/agent/service/register",
        &json!({"Name": "db", "Tags": ["Primary", "v1"], "Check": {"TTL": "1h"}}),
    );
    let metrics = || agent.get("/v1/agent/metrics?format=prometheus").text();
    assert!(!metrics().contains("problem_critical"));
    eventually("clients have kept asking", || {
        assert!(agent.dns_answers("primary.db.service.consul A").is_empty());
        Some(metrics()).filter(|metrics| metrics.contains("problem_critical{kind=\"failed-tag\"} 1")).ok_or(())
    });
    wait_for_status(
        &agent,
        2,
        &["critical  db has no healthy instance for a name that clients use: primary.db.service.consul\n"],
    );
    report(&agent, "service:db", "passing", "");
    wait_for_status(&agent, 0, &["all is well"]);
}

#[test]
fn a_selection_in_use_that_has_lost_its_last_instance_is_critical() {
    let forward = format!("127.0.0.1:{}", usher_tests::ports::free_port());
    let agent = AgentBuilder::dev().config(json!({"forward": {forward: "primary.cache.service.consul"}})).start();
    for service in ["cache", "db", "mail", "web"] {
        register(&agent, service, &format!("{service}-replica"));
        let check = json!({"CheckID": service, "TTL": "1h", "Status": "passing"});
        agent.put_ok(
            "/v1/agent/service/register",
            &json!({"Name": service, "Tags": ["primary"], "Port": 80, "Check": check}),
        );
    }
    for service in ["db", "mail"] {
        let query = json!({"Name": format!("main-{service}"), "Service": {"Service": service, "Tags": ["primary"]}});
        let request = usher_tests::http::Request::new("POST", "/v1/query").body(query.to_string());
        assert_eq!(agent.http().send(&request).unwrap().status, 200);
    }
    assert_eq!(agent.dns_answers("primary.web.service.consul A").len(), 1);
    ["cache", "db", "mail"].iter().for_each(|id| report(&agent, id, "critical", ""));
    agent.put_ok("/v1/agent/service/deregister/web", &Value::Null);
    for service in ["alone", "retired"] {
        agent.put_ok("/v1/agent/service/register", &json!({"Name": service, "Port": 80}));
        assert_eq!(agent.dns_answers(&format!("{service}.service.consul A")).len(), 1);
        agent.put_ok(&format!("/v1/agent/service/deregister/{service}"), &Value::Null);
    }
    // One query is no use of a name.
    assert!(agent.dns_answers("retired.service.consul A").is_empty());

    let expected =
        ["alone.service", "main-db.query", "main-mail.query", "primary.cache.service", "primary.web.service"];
    eventually("each selection is a problem", || {
        for name in ["main-db.query", "primary.web.service", "typo.web.service", "alone.service", "typo.service"] {
            agent.dns(&format!("{name}.consul A"));
        }
        agent.get("/v1/query/main-mail/execute");
        let report = agent.get("/v1/status/problems").json();
        let critical = report["Problems"].as_array().unwrap().iter().filter(|it| it["Severity"] == "critical");
        let mut causes: Vec<_> = critical.map(|it| it["Cause"].as_str().unwrap().replace(".consul", "")).collect();
        causes.sort();
        (causes == expected).ok_or(causes)
    });
}

#[test]
fn metrics_name_only_the_nodes_that_the_token_may_read() {
    let secret = "11111111-2222-4333-8444-555555555555";
    let tokens = json!({"initial_management": secret, "default": secret});
    let agent = AgentBuilder::dev()
        .config(json!({"acl": {"enabled": true, "default_policy": "deny", "tokens": tokens}}))
        .start();
    for node in ["shown", "hidden"] {
        let check = json!({"Name": "up", "ServiceID": "web", "Status": "critical"});
        let body = json!({"Node": node, "Address": "10.0.0.1", "Service": {"Service": "web"}, "Check": check});
        agent.put_ok("/v1/catalog/register", &body);
    }
    let rules = r#"agent_prefix "" { policy = "read" } node "shown" { policy = "read" }"#;
    agent.put_ok("/v1/acl/policy", &json!({"Name": "metrics", "Rules": rules}));
    let token = agent.put("/v1/acl/token", &json!({"Policies": [{"Name": "metrics"}]})).json();
    let metrics =
        agent.get(&format!("/v1/agent/metrics?format=prometheus&token={}", token["SecretID"].as_str().unwrap())).text();
    assert!(metrics.contains("node=\"shown\"") && !metrics.contains("node=\"hidden\""), "{metrics}");
}

#[test]
fn a_check_of_an_external_service_is_a_problem_until_something_runs_it() {
    let agent = usher_tests::agent::AgentBuilder::dev().start();
    for (output, is_named) in [("", true), ("TCP connect 10.0.0.5:5432: Success", false)] {
        let definition = serde_json::json!({"TCP": "10.0.0.5:5432", "Interval": "10s"});
        let check = serde_json::json!({"Name": "tcp", "ServiceID": "db", "Status": "passing", "Output": output, "Definition": definition});
        let node =
            serde_json::json!({"Node": "rds", "Address": "10.0.0.5", "Service": {"Service": "db"}, "Check": check});
        agent.put_ok("/v1/catalog/register", &node);
        let status = agent.cli(&["status"]);
        let is_shown = status.out().contains("1 instance of db has a check that nothing runs");
        assert_eq!((is_shown, status.code == 2), (is_named, is_named), "{}", status.out());
    }
}
