//! The rights of a team's token, and of a host's administrator, in a secured cluster.

use std::{fs, os::unix::fs::PermissionsExt as _};

use serde_json::{Value, json};
use usher_tests::{agent::TestAgent, code_blocks::of_section, command::Finished, poll::eventually};

use super::closed_cluster::ClosedCluster;
use crate::cli::apply::{expect, write};

/// A server, and `host1` with the instances `shop-1` and `other-1` of the services `shop` and `other`.
struct Teams {
    cluster: ClosedCluster,
    host: TestAgent,
}

impl Teams {
    fn start() -> Self {
        let cluster = ClosedCluster::start();
        let host = cluster.join("host1", &cluster.ticket(&["-node=host1", "-service=shop"]));
        for name in ["shop", "other"] {
            let service = json!({"Name": name, "ID": format!("{name}-1"), "Port": 80});
            host.put_ok(&format!("/v1/agent/service/register?token={}", cluster.token()), &service);
            cluster.wait_for_instances(name, 1);
        }
        Self { cluster, host }
    }

    /// The accessor ID and the secret of a new token with these rules.
    fn token(&self, name: &str, rules: &str) -> [String; 2] {
        let target = |kind| format!("/v1/acl/{kind}?token={}", self.cluster.token());
        self.cluster.server.put_ok(&target("policy"), &json!({"Name": name, "Rules": rules}));
        let made = self.cluster.server.put(&target("token"), &json!({"Policies": [{"Name": name}]})).json();
        ["AccessorID", "SecretID"].map(|field| made[field].as_str().unwrap().to_owned())
    }

    fn is_draining(&self, id: &str) -> bool {
        self.host.get(&format!("/v1/agent/service/{id}?token={}", self.cluster.token())).json()["Draining"] == true
    }
}

fn run(agent: &TestAgent, token: &str, line: &str) -> Finished {
    let token = format!("-token={token}");
    agent.cli(&line.split_whitespace().chain([token.as_str()]).collect::<Vec<_>>())
}

fn order(agent: &TestAgent, token: &str, body: &Value) -> u16 {
    agent.put(&format!("/v1/internal/ui/order?token={token}"), body).status
}

const READ_ALL: &str = r#"node_prefix "" { policy = "read" } service_prefix "" { policy = "read" }"#;

#[test]
fn the_manual_takes_a_team_from_its_token_to_its_first_deploy() {
    let cluster = ClosedCluster::start();
    let host = cluster.join("host1", &cluster.ticket(&["-node=host1"]));
    let run_block = |agent: &TestAgent, token: &str, block: &str| -> String {
        let results = block.lines().map(|line| run(agent, token, line.strip_prefix("usher ").unwrap()));
        results.inspect(|ended| expect(ended, 0, &[])).map(|ended| ended.out()).collect()
    };
    let [policy, commands] = of_section("teams.md", "Create the token").try_into().unwrap();
    write(&cluster.server, "platform/shop.hcl", policy);
    let printed = run_block(&cluster.server, &cluster.token(), &commands);
    let sink = cluster.server.directory().join("shop.token");
    let token = fs::read_to_string(&sink).unwrap();
    assert!(!printed.contains(&token) && fs::metadata(sink).unwrap().permissions().mode() & 0o077 == 0);

    let [settings, command] = of_section("teams.md", "Files").try_into().unwrap();
    write(&host, "shop/usher.hcl", settings);
    run_block(&host, &token, &command);
    run_block(&host, &token, &of_section("teams.md", "Deploy").concat());
    ["shop", "shop-db"].into_iter().for_each(|service| cluster.wait_for_instances(service, 1));
    run_block(&cluster.server, &token, &of_section("teams.md", "Drain an instance").concat());
    let report = run_block(&host, &token, &of_section("teams.md", "Diagnose").concat());
    assert!(report.contains("shop-1") && report.contains("draining"), "{report}");
}

#[test]
fn a_team_drains_and_maintains_its_own_instances_on_any_host() {
    let teams = Teams::start();
    let Teams { cluster, host } = &teams;
    let pipeline = cluster.join("host2", &cluster.ticket(&["-node=host2", "-service=shop"]));
    let rules = format!(r#"{READ_ALL} service "shop" {{ policy = "write" }} node "shop-db" {{ policy = "write" }}"#);
    let [_, token] = teams.token("shop", &rules);
    let [_, reader] = teams.token("reader", READ_ALL);
    for agent in [&cluster.server, &pipeline, host] {
        expect(&run(agent, &token, "services drain -node=host1 -id=shop-1"), 0, &[]);
        assert!(teams.is_draining("shop-1"));
        expect(&run(agent, &token, "services drain -node=host1 -id=shop-1 -off"), 0, &[]);
        expect(&run(agent, &token, "maint -enable -node=host1 -service=shop-1"), 0, &[]);
        cluster.wait_for_instances("shop", 0);
        expect(&run(agent, &token, "maint -disable -node=host1 -service=shop-1"), 0, &[]);
        cluster.wait_for_instances("shop", 1);

        let action = |id, kind| json!({"Node": "host1", "ServiceID": id, "Service": "shop", "Do": kind});
        for (id, kind) in [("other-1", "drain"), ("other-1", "maintain"), ("shop-1", "remove"), ("", "maintain")] {
            assert_eq!(order(agent, &token, &action(id, kind)), 403, "{kind} {id}");
        }
        for other in [&reader, ""] {
            assert_eq!(order(agent, other, &action("shop-1", "drain")), 403);
        }
    }
    let by_policy = ["node", "node_prefix"].map(|kind| {
        let rules =
            format!(r#"{READ_ALL} service "shop" {{ policy = "write" }} {kind} "host2" {{ policy = "write" }}"#);
        let [_, token] = teams.token(kind, &rules);
        token
    });
    for agent in [&cluster.server, &pipeline] {
        let action = json!({"Node": "host1", "ServiceID": "shop-1", "Do": "drain"});
        assert_eq!(order(agent, &cluster.host_token("host2"), &action), 403);
        assert_eq!(by_policy.each_ref().map(|token| order(agent, token, &action)), [403, 403]);
    }
    assert!(!teams.is_draining("shop-1") && !teams.is_draining("other-1"));

    // The instance's own agent does not believe a catalog entry that the team has written.
    let local = json!({"Name": "other", "ID": "unsynced", "Port": 80});
    host.put_ok(&format!("/v1/agent/service/register?token={}", cluster.token()), &local);
    let forged = json!({"Node": "host1", "SkipNodeUpdate": true, "Service": {"Service": "shop", "ID": "unsynced"}});
    cluster.server.put_ok(&format!("/v1/catalog/register?token={}", cluster.token()), &forged);
    order(&cluster.server, &token, &json!({"Node": "host1", "ServiceID": "unsynced", "Do": "drain"}));
    expect(&run(&cluster.server, &token, "services drain -node=host1 -id=shop-1"), 0, &[]);
    assert!(!teams.is_draining("unsynced"));
}

#[test]
fn reading_a_service_permits_its_diagnosis_and_shows_no_other() {
    let teams = Teams::start();
    let [_, token] = teams.token("shop", r#"node_prefix "" { policy = "read" } service "shop" { policy = "read" }"#);
    let [_, without_nodes] = teams.token("bare", r#"service "shop" { policy = "read" }"#);
    eventually("a hint that changes are left out", || {
        let history = run(&teams.host, &without_nodes, "dns history shop");
        (history.code == 0 && history.err().contains("token")).ok_or(history)
    });
    for agent in [&teams.host, &teams.cluster.server] {
        for name in ["shop.service.consul", "other.service.consul", "host1.node.consul"] {
            agent.dns(&format!("{name} A"));
        }
        expect(&run(agent, &token, "dns explain shop"), 0, &["shop-1"]);
        expect(&run(agent, &token, "dns history shop"), 0, &["shop-1"]);
        let top = eventually("the queries", || {
            let top = run(agent, &token, "dns top");
            if top.out().contains("shop") { Ok(top.out()) } else { Err(top) }
        });
        assert!(!top.contains("other.service") && !top.contains("host1.node"), "{top}");
        for line in ["dns explain other", "dns history other", "dns explain host1.node.consul"] {
            let refused = run(agent, &token, line);
            assert!(refused.code != 0 && !refused.out().contains("other-1"), "{line}: {refused:?}");
        }
    }
}

#[test]
fn the_administrator_of_a_host_diagnoses_it_without_a_token_or_a_server() {
    let Teams { mut cluster, host } = Teams::start();
    assert_eq!(host.dns_answers("other.service.consul A").len(), 1);
    let file = cluster.directory.path().join("host1/diagnosis-token");
    let token = fs::read_to_string(&file).unwrap();
    assert_eq!(fs::metadata(&file).unwrap().permissions().mode() & 0o077, 0);
    assert!(!host.get("/v1/internal/diagnosis-token").text().contains(token.trim()));
    let with_token = |path: &str| format!("{path}?token={}", token.trim());
    for path in ["agent/reload", "agent/leave", "agent/service/deregister/shop-1", "kv/key", "catalog/traffic/shop"] {
        assert_eq!(host.put(&with_token(&format!("/v1/{path}")), &json!({"Addresses": 1})).status, 403, "{path}");
    }
    for path in ["/v1/kv/key", "/v1/snapshot", "/v1/acl/token/self", "/v1/%61cl/token/self"] {
        assert_ne!(host.get(&with_token(path)).status, 200, "{path}");
    }
    expect(&host.cli(&["dns", "top"]), 0, &["other.service"]);
    assert_eq!(cluster.server.get(&with_token("/v1/agent/self")).status, 403);
    expect(&host.cli(&["dns", "explain", "other"]), 0, &["other-1"]);

    cluster.server.kill();
    eventually("the outage", || {
        let status = host.cli(&["status"]);
        status.out().contains("no answer from a server").ok_or(status)
    });
    expect(&host.cli(&["dns", "explain", "other"]), 0, &["other-1"]);
    fs::remove_file(file).unwrap();
    expect(&host.cli(&["dns", "explain", "other"]), 1, &["Permission denied"]);
}

#[test]
fn a_service_whose_token_is_deleted_is_a_problem_at_once() {
    let teams = Teams::start();
    let [accessor, token] = teams.token("shop", r#"service "shop" { policy = "write" }"#);
    let status = || run(&teams.host, &teams.cluster.token(), "status").out();
    let register = |token| expect(&run(&teams.host, token, "services register -name=shop -id=shop-1 -port=81"), 0, &[]);
    register(&token);
    expect(&run(&teams.cluster.server, &teams.cluster.token(), &format!("acl token delete -id={accessor}")), 0, &[]);
    eventually("the problem", || status().contains("services: shop").ok_or_else(status));
    let valid = teams.cluster.token();
    register(&valid);
    eventually("its end", || (!status().contains("services: shop")).ok_or_else(status));
}
