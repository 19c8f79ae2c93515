//! `usher apply` against a single agent without access control.

use std::fs;

use serde_json::{Value, json};
use usher_tests::{
    agent::{AgentBuilder, TestAgent},
    command::Finished,
    http::Request,
    poll::eventually,
};

use crate::agent::configuration::as_saved;

/// Writes a file below the directory in which the agent's commands run.
pub(crate) fn write(agent: &TestAgent, file: &str, content: impl AsRef<[u8]>) {
    let file = agent.directory().join(file);
    fs::create_dir_all(file.parent().unwrap()).unwrap();
    fs::write(file, content).unwrap();
}

/// Checks the exit status, and that the output has these texts.
#[track_caller]
pub(crate) fn expect(ended: &Finished, code: i32, texts: &[&str]) {
    let output = ended.out() + &ended.err();
    assert_eq!(ended.code, code, "{output}");
    texts.iter().for_each(|text| assert!(output.contains(text), "{text:?} in\n{output}"));
}

fn apply(agent: &TestAgent, flags: &[&str]) -> Finished {
    agent.cli(&[&["apply"], flags, &["files"]].concat())
}

fn stored(agent: &TestAgent) -> [Value; 4] {
    ["catalog/traffic", "catalog/fail-open", "query", "catalog/service/db"]
        .map(|it| agent.get(&format!("/v1/{it}")).json())
}

const FILE: &str = r#"
traffic_rule "Web" {
  shares    = [{ tag = "v2", percent = 0 }]
  addresses = 1
}
traffic_rule "web-admin" { addresses = 0 }
fail_open_rule "web*" { below = 50 }
prepared_query "" {
  template { type = "name_prefix_match" }
  service {
    service = "${name.full}"
    Limit   = 1
    failover { nearest_n = 0 }
  }
  dns { ttl = "10s" }
}
external_node "rack" { address = "10.0.5.9" }
external_service "db" { node = "RACK" }
external_service "db" {
  id       = "db-2"
  address  = "10.0.5.1"
  ports    = [{ name = "sql", port = 5432 }]
  priority = 0
  weights { passing = 1, warning = 1 }
  meta { b = "2", "a" = "1" }
}
"#;

#[test]
fn a_dry_run_reports_drift_and_a_second_run_writes_nothing() {
    let agent = AgentBuilder::dev().start();
    write(&agent, "files/all.hcl", FILE);
    let empty = stored(&agent);
    expect(
        &apply(&agent, &["-dry-run"]),
        2,
        &["Create fail_open_rule \"web*\" (files", "+   below = 50", "7 to create"],
    );
    assert_eq!(stored(&agent), empty);
    expect(&apply(&agent, &[]), 0, &["7 created, 0 updated, 0 deleted, 0 unchanged."]);
    let applied = stored(&agent);
    assert_eq!(applied[0][0]["Shares"], json!([{"Tag": "v2", "Percent": 0}]));
    assert_eq!(applied[0][1]["Addresses"], 65535);
    eventually("the best priority", || {
        let answers = agent.dns_answers("db.query.consul A");
        matches!(&answers[..], [only] if only.contains("10.0.5.1")).ok_or(answers)
    });
    for flags in [&[][..], &["-dry-run"], &["-prune"]] {
        assert_eq!(apply(&agent, flags).out(), "No changes: the cluster matches 7 objects.\n");
    }
    assert_eq!(stored(&agent), applied);

    write(&agent, "files/all.hcl", FILE.replace("50", "60").replace("Limit   = 1", "").replace("shares ", "# "));
    let diff = "  fail_open_rule \"web*\" {\n-   below = 50\n+   below = 60\n  }\n";
    expect(&apply(&agent, &[]), 0, &[diff, "-     limit = 1", "0 created, 3 updated"]);
    let updated = stored(&agent);
    assert_eq!((&updated[0][0]["Shares"], &updated[0][0]["Addresses"]), (&json!([]), &json!(1)));
    assert_eq!(updated[2][0]["ID"], applied[2][0]["ID"]);
    expect(&apply(&agent, &["-dry-run"]), 0, &["No changes"]);
}

#[test]
fn files_load_however_they_were_saved() {
    let agent = AgentBuilder::dev().start();
    let json = "{\n\"fail_open_rule\": {\"db\": {\"Below\": 10}}\n}\n";
    write(&agent, "files/all.hcl", FILE);
    write(&agent, "files/team/more.JSON", json);
    write(&agent, "files/.git/other.json", "[");
    write(&agent, "files/rules.yaml", "");
    expect(&apply(&agent, &[]), 0, &["8 created", "rules.yaml: its name does not end in .hcl or .json"]);
    for ((_, hcl), (_, json)) in as_saved(FILE).into_iter().zip(as_saved(json)) {
        write(&agent, "files/all.hcl", hcl);
        write(&agent, "files/team/more.JSON", json);
        expect(&apply(&agent, &["-dry-run"]), 0, &["matches 8 objects"]);
    }
}

#[test]
fn an_error_names_its_file_and_line_and_nothing_is_written() {
    let agent = AgentBuilder::dev().config(json!({"node_name": "host"})).start();
    eventually("the agent's node", || agent.get("/v1/health/node/host").text().contains("serfHealth").ok_or(()));
    write(&agent, "files/all.hcl", FILE);
    let empty = stored(&agent);
    let table = [
        ("\ntraffic_rule \"a\" {", "z.hcl:2:19: expected a key"),
        ("\ntrafic_rule \"a\" {}", "z.hcl:2: unknown kind of block \"trafic_rule\" (did you mean traffic_rule?)"),
        ("traffic_rule \"a\" {\n\n  adresses = 1 }", "z.hcl:3: traffic_rule \"a\": invalid config key adresses"),
        ("{\"fail_open_rule\": {\"a\": {\n\"below\": \"x\"}}}", "z.hcl:2: fail_open_rule \"a\": 'below' expected"),
        ("\ntraffic_rule \"WEB\" { addresses = 2 }", "all.hcl:2 declares the same object"),
        ("traffic_rule \"a\" { shares = [{ tag = \"v2\" }] }", "z.hcl:1: traffic_rule \"a\": set the percent"),
        ("traffic_rule \"a*b\" { addresses = 1 }", "has a * before its end"),
        ("fail_open_rule \"a\" { below = 0 }", "set below to a number from 1 to 100"),
        ("prepared_query \"a\" {}", "z.hcl:1: prepared_query \"a\": Invalid prepared query: Must provide a Service"),
        ("prepared_query \"a\" { template { type = \"x\" } service { service = \"a\" } }", "z.hcl:1: prepared_query"),
        ("external_service \"a\" { port = 1 }", "it needs an address"),
        ("external_service \"a\" { node = \"HOST\" }", "an agent manages this node"),
        ("external_node \"host\" { address = \"10.0.0.1\" }", "an agent manages this node"),
    ];
    for (text, message) in table {
        write(&agent, "files/z.hcl", text);
        expect(&apply(&agent, &[]), 1, &[message, "Nothing was changed"]);
        expect(&apply(&agent, &["-dry-run"]), 1, &[message]);
    }
    assert_eq!(stored(&agent), empty);
}

#[test]
fn only_pruning_deletes_and_only_what_belongs_in_the_files() {
    let agent = AgentBuilder::dev().start();
    write(&agent, "files/all.hcl", FILE);
    expect(&apply(&agent, &[]), 0, &[]);
    agent.put_ok("/v1/agent/service/register", &json!({"Name": "local"}));
    let session = agent.put("/v1/session/create", &json!({})).json()["ID"].clone();
    let query = json!({"Name": "held", "Session": session, "Service": {"Service": "db"}});
    assert_eq!(agent.http().send(&Request::new("POST", "/v1/query").body(query.to_string())).unwrap().status, 200);
    for (node, service, node_meta, meta) in [
        ("_eureka", "spring", json!({}), json!({})),
        ("copy", "copied", json!({"followed-from": "consul"}), json!({})),
        ("rack", "pod", json!({}), json!({"external-source": "kubernetes"})),
    ] {
        let service = json!({"Service": service, "Meta": meta});
        let body = json!({"Node": node, "Address": "10.0.5.9", "NodeMeta": node_meta, "Service": service});
        agent.put_ok("/v1/catalog/register", &body);
    }
    agent.put_ok("/v1/catalog/traffic/canary", &json!({"Shares": [{"Tag": "v2", "Percent": 5}], "For": "1h"}));
    agent.put_ok("/v1/catalog/traffic/canary", &json!({"Addresses": 1}));
    let before = stored(&agent);

    write(&agent, "files/all.hcl", "traffic_rule {}");
    expect(&apply(&agent, &["-prune"]), 1, &["has no .hcl or .json file that declares an object"]);
    write(&agent, "files/all.hcl", "traffic_rule {} prepared_query {} external_service \"x\" { address = \"::1\" }");
    expect(&apply(&agent, &[]), 0, &["1 created, 0 updated, 0 deleted"]);
    expect(&apply(&agent, &["-prune", "-dry-run"]), 2, &["Delete traffic_rule \"web\"", "5 to delete"]);
    assert_eq!(stored(&agent), before);
    expect(
        &apply(&agent, &["-prune"]),
        0,
        &["5 deleted", "Keep traffic_rule \"canary\": a rule with -for is in force until"],
    );
    let [traffic, fail_open, queries, db] = stored(&agent);
    let canary = json!([before[0][0]]);
    assert_eq!((traffic, &fail_open, db), (canary, &before[1], json!([])));
    assert_eq!((queries.as_array().unwrap().len(), &queries[0]["Name"]), (1, &json!("held")));
    assert_eq!(agent.cli(&["catalog", "services"]).out(), "consul\ncopied\nlocal\npod\nspring\nx\n");
    expect(&apply(&agent, &["-prune", "-dry-run"]), 0, &["No changes"]);

    write(&agent, "rollback/a.hcl", "traffic_rule \"canary\" { shares = [{ tag = \"v2\", percent = 100 }] }");
    expect(&agent.cli(&["apply", "rollback"]), 0, &["Keep traffic_rule", "No changes"]);

    expect(&apply(&agent, &["-export"]), 1, &["all.hcl exists"]);
    expect(&agent.cli(&["apply", "-export", "new"]), 0, &["Wrote 1 object to new"]);
    expect(&agent.cli(&["apply", "-prune", "new"]), 0, &["No changes: the cluster matches 4 objects"]);
}
