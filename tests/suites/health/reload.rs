//! Service definitions in files: a reload adds, changes and removes those that differ, and does not touch the others.

use std::path::Path;

use serde_json::{Value, json};
use usher_tests::{
    agent::{AgentBuilder, TestAgent},
    backends::http::HttpBackend,
    poll::eventually,
};

use crate::health::checks::{
    answered, check, definition, id, is_gone, long_ttl, moved_by, not_answered, register, report,
};

pub(super) fn write(directory: &Path, services: &[Value]) {
    let text = json!({ "services": services }).to_string();
    let new = directory.join("new");
    std::fs::write(&new, text).unwrap();
    std::fs::rename(new, directory.join("services.json")).unwrap();
}

fn service(name: &str, mut check: Value) -> Value {
    check["id"] = json!(id(name));
    json!({"name": name, "port": 80, "check": check})
}

pub(super) fn reload(agent: &TestAgent) {
    let reloaded = agent.cli(&["reload"]);
    assert_eq!(reloaded.code, 0, "{}", reloaded.err());
}

#[test]
fn a_reload_changes_what_differs_and_keeps_the_rest() {
    let (directory, data) = (tempfile::tempdir().unwrap(), tempfile::tempdir().unwrap());
    let (old, new) = (HttpBackend::start(), HttpBackend::start());
    new.status(500);
    let http = |server: &HttpBackend| json!({"http": server.url("/"), "interval": "1s"});
    let ttl = json!({"ttl": "10m"});
    write(
        directory.path(),
        &[service("kept", ttl.clone()), service("moved", http(&old)), service("dropped", ttl.clone())],
    );
    let agent = AgentBuilder::server(data.path()).flag(&format!("-config-dir={}", directory.path().display())).start();
    for name in ["kept", "dropped"] {
        report(&agent, name, "pass", "well");
        answered(&agent, name);
    }
    register(&agent, "by-api", long_ttl());
    report(&agent, "by-api", "pass", "well");
    answered(&agent, "by-api");
    answered(&agent, "moved");
    let before = ["kept", "by-api"].map(|name| moved_by(&agent, name));

    write(directory.path(), &[service("kept", ttl.clone()), service("moved", http(&new)), service("added", ttl)]);
    reload(&agent);
    is_gone(&agent, "dropped");
    not_answered(&agent, "moved");
    assert!(new.count() > 0, "the new address is asked");
    let asked = old.count();
    report(&agent, "added", "pass", "");
    answered(&agent, "added");
    assert_eq!(["kept", "by-api"].map(|name| moved_by(&agent, name)), before);
    assert_eq!(check(&agent, &id("kept"))["Output"], "well");
    let runs = new.count();
    eventually("more runs", || (new.count() > runs + 1).ok_or(()));
    assert!(old.count() <= asked + 1, "the old address is left alone");
}

#[test]
fn checks_are_replaced_only_when_asked_for() {
    let agent = AgentBuilder::dev().start();
    let checks = |names: &[&str]| {
        let checks: Vec<Value> =
            names.iter().map(|name| json!({"CheckID": name, "Name": name, "TTL": "10m"})).collect();
        json!({"Name": "web", "Port": 80, "Checks": checks})
    };
    let there = || {
        let checks = agent.get("/v1/agent/checks").json();
        let mut names: Vec<String> = checks.as_object().map_or_default(|it| it.keys().cloned().collect());
        names.sort();
        names
    };
    agent.put_ok("/v1/agent/service/register", &checks(&["a", "b"]));
    agent.put_ok("/v1/agent/check/pass/a", &json!({}));
    agent.put_ok("/v1/agent/service/register", &checks(&["a", "c"]));
    assert_eq!(there(), ["a", "b", "c"]);
    assert_eq!(check(&agent, "a")["Status"], "passing", "a check that stays keeps its status");
    agent.put_ok("/v1/agent/service/register?replace-existing-checks=true", &checks(&["a"]));
    assert_eq!(there(), ["a"]);
    assert_eq!(check(&agent, "a")["Status"], "passing");
    agent.put_ok("/v1/agent/service/register?replace-existing-checks=true", &definition("web", long_ttl()));
    assert_eq!(there(), [id("web")]);
}

#[test]
fn an_edit_does_not_bring_back_a_failed_instance() {
    let (directory, data) = (tempfile::tempdir().unwrap(), tempfile::tempdir().unwrap());
    let agent = AgentBuilder::server(data.path()).flag(&format!("-config-dir={}", directory.path().display())).start();
    let define = |ttls: &[&str], status: Value| {
        let checks = Vec::from_iter(ttls.iter().map(|ttl| json!({"ttl": ttl, "status": status})));
        write(directory.path(), &[json!({"name": "job", "checks": checks})]);
        reload(&agent);
    };
    let statuses = || {
        let checks = agent.get("/v1/agent/checks").json();
        Vec::from_iter(checks.as_object().unwrap().values().map(|check| check["Status"].as_str().unwrap().to_owned()))
    };
    define(&["1h"], json!(null));
    agent.put_ok("/v1/agent/check/fail/service:job", &Value::Null);
    define(&["1h", "2h"], json!(null));
    assert_eq!(statuses(), ["critical", "critical"], "a check is added, which changes the id of the first");

    agent.put_ok("/v1/agent/check/pass/service:job:2", &Value::Null);
    define(&["2h", "1h"], json!(null));
    assert_eq!(statuses(), ["critical", "critical"], "the failed check has the id of one that has passed");

    define(&["3h", "2h", "1h"], json!("warning"));
    assert_eq!(statuses(), ["critical"; 3], "the initial status is for a new instance");
    define(&["3h"], json!("passing"));
    assert_eq!(statuses(), ["critical"]);

    agent.put_ok("/v1/agent/check/pass/service:job", &Value::Null);
    define(&["3h", "1h"], json!(null));
    assert_eq!(statuses(), ["passing", "passing"], "a healthy instance stays in");
}

#[test]
fn a_failed_check_stays_failed_when_it_moves_between_the_node_and_a_service() {
    let (directory, data) = (tempfile::tempdir().unwrap(), tempfile::tempdir().unwrap());
    let agent = AgentBuilder::server(data.path()).flag(&format!("-config-dir={}", directory.path().display())).start();
    for (step, (id, is_inside)) in
        [("a", true), ("a", false), ("b", false), ("b", true), ("b", false), ("c", true)].into_iter().enumerate()
    {
        let definition = json!({"id": id, "name": id, "ttl": "1h"});
        let file = match is_inside {
            true => json!({"service": {"name": "web", "check": definition}}),
            false => json!({"service": {"name": "web"}, "check": definition}),
        };
        std::fs::write(directory.path().join("web.json"), file.to_string()).unwrap();
        reload(&agent);
        assert_eq!(check(&agent, id)["Status"], "critical", "step {step}");
    }
}

#[test]
fn a_removed_definition_of_the_service_consul_takes_its_check_along() {
    let (directory, data) = (tempfile::tempdir().unwrap(), tempfile::tempdir().unwrap());
    write(directory.path(), &[service("consul", json!({"ttl": "10m"}))]);
    let agent = AgentBuilder::server(data.path()).flag(&format!("-config-dir={}", directory.path().display())).start();
    let wait_for_checks = |count: usize| {
        eventually("the catalog's checks", || {
            let checks = agent.get("/v1/health/checks/consul").json();
            (checks.as_array().map(Vec::len) == Some(count)).ok_or(checks)
        });
    };
    wait_for_checks(1);
    write(directory.path(), &[]);
    reload(&agent);
    wait_for_checks(0);
    eventually("the server is in DNS", || (agent.dns_answers("consul.service.consul A").len() == 1).ok_or(()));
}

#[test]
fn a_file_may_name_the_address_on_which_its_program_listens() {
    let directory = tempfile::tempdir().unwrap();
    let cases = [("any", "0.0.0.0", "127.0.0.1"), ("any6", "[::]", "127.0.0.1"), ("spaced", " 10.0.0.1 ", "10.0.0.1")];
    write(directory.path(), &cases.map(|(name, address, _)| json!({"name": name, "address": address})));
    let agent = AgentBuilder::dev().flag(&format!("-config-dir={}", directory.path().display())).start();
    for (name, _, expected) in cases {
        let question = format!("{name}.service.consul A");
        let answer = eventually(name, || agent.dns_answers(&question).pop().ok_or(()));
        assert!(answer.ends_with(&format!(" {expected}")), "{answer}");
    }
}

#[test]
fn a_reload_reports_its_instances_and_fails_if_the_servers_refuse_one() {
    const ROOT: &str = "11111111-1111-1111-1111-111111111111";
    let (directory, data) = (tempfile::tempdir().unwrap(), tempfile::tempdir().unwrap());
    let tokens = json!({"initial_management": ROOT, "default": ROOT});
    let acl = json!({"enabled": true, "default_policy": "deny", "tokens": tokens});
    let set_token = |token: &str| {
        let setting = json!({"acl": {"tokens": {"config_file_service_registration": token}}});
        std::fs::write(directory.path().join("token.json"), setting.to_string()).unwrap();
    };
    set_token("anonymous");
    let builder = AgentBuilder::server(data.path()).config(json!({"acl": acl}));
    let agent = builder.flag(&format!("-config-dir={}", directory.path().display())).start();
    let reload_with = |services: &[Value]| {
        write(directory.path(), services);
        let ended = agent.cli(&["reload", &format!("-token={ROOT}")]);
        (ended.code, ended.err())
    };
    let is_returned = |name: &str| !agent.dns_answers(&format!("{name}.service.consul A")).is_empty();
    let web = |port: u32| json!({"name": "web", "port": port, "token": ROOT});
    let (old, db) = (json!({"name": "old", "token": ROOT}), json!({"name": "db"}));

    let (code, said) = reload_with(&[web(80800), old]);
    assert!(code == 0 && said.contains("Registered services: old, web\n"), "{said}");
    assert!(said.contains("warning: ") && said.contains("services.json: Service port is not 0 to 65535"), "{said}");

    let (code, said) = reload_with(&[web(80), db.clone()]);
    assert!(code == 1 && said.contains("Changed services: web\nDeregistered services: old\n"), "{said}");
    assert!(said.contains("refuse service \"db\": ") && said.contains("The rest is applied"), "{said}");
    assert_eq!(["web", "old", "db"].map(is_returned), [true, false, false]);

    let (code, said) = reload_with(&[web(80), db.clone()]);
    assert!(code == 0 && said.contains("warning: the servers still refuse service \"db\""), "{said}");

    set_token(ROOT);
    let (code, said) = reload_with(&[web(80), db.clone()]);
    assert!(code == 0 && !said.contains("refuse") && is_returned("db"), "{said}");

    agent.put_ok(&format!("/v1/agent/service/deregister/db?token={ROOT}"), &Value::Null);
    let (_, said) = reload_with(&[web(80), db.clone()]);
    assert!(said.contains("Registered services: db\n") && !said.contains("No setting"), "{said}");

    let (code, said) = reload_with(&[json!({"name": "web", "port": 81, "token": "anonymous"}), db]);
    assert!(code == 1 && said.contains("refuse service \"web\": "), "{said}");
}

#[test]
fn a_reload_without_a_leader_says_so_and_succeeds() {
    let (directory, data) = (tempfile::tempdir().unwrap(), tempfile::tempdir().unwrap());
    let builder = AgentBuilder::from_directory(directory.path()).flag("-bind=127.0.0.1");
    let agent = builder.flag(&format!("-data-dir={}", data.path().display())).spawn();
    agent.wait_for_output("Usher agent running!");
    write(directory.path(), &[json!({"name": "web"})]);
    let ended = agent.cli(&["reload"]);
    let said = ended.err();
    assert!(
        ended.code == 0 && said.contains("Registered services: web\n") && said.contains("there is no leader"),
        "{said}"
    );
}
