//! Service definition files: an error in one does not affect the others, and every ignored definition is reported.

use std::{fs, path::Path};

use serde_json::json;
use tempfile::TempDir;
use usher_tests::{
    agent::AgentBuilder,
    binary::usher,
    command::{Finished, RunOptions, run},
    environment::clean_command,
};

fn directory(files: &[(&str, &str)]) -> TempDir {
    let directory = tempfile::tempdir().unwrap();
    for (name, text) in files {
        fs::write(directory.path().join(name), text).unwrap();
    }
    directory
}

fn validate(directory: &Path) -> Finished {
    run(clean_command(usher()).arg("validate").arg(directory), &RunOptions::default()).unwrap()
}

fn with(directory: &Path) -> AgentBuilder {
    AgentBuilder::dev().flag(&format!("-config-dir={}", directory.display()))
}

#[test]
fn an_invalid_definition_is_left_out_alone() {
    let directory = directory(&[
        ("a.json", r#"{"data_dir": "/nowhere", "bind_addr": "127.0.0.1", "service": {"name": "web", "port": 80}}"#),
        ("b.json", r#"{"services": [{"port": 81}, {"name": "mail", "port": 25}], "check": {"name": "none"}}"#),
    ]);
    let agent = with(directory.path()).start();
    let services = agent.get("/v1/agent/services").json();
    assert_eq!(services.as_object().unwrap().keys().collect::<Vec<_>>(), ["mail", "web"]);
    let validated = validate(directory.path());
    assert_eq!((validated.code, validated.out().trim()), (0, "Configuration is valid!"));
    for told in [agent.output(), validated.err()] {
        for reason in ["b.json: service number 1: Missing service name", "b.json: check \"none\": "] {
            assert!(told.contains(reason), "{reason}: {told}");
        }
    }
    // A running agent keeps its configuration.
    fs::write(directory.path().join("a.json"), r#"{"data_dir": "/nowhere"}"#).unwrap();
    assert_ne!(agent.cli(&["reload"]).code, 0);
    assert_eq!(agent.get("/v1/agent/services").json(), services);
}

#[test]
fn what_is_declared_twice_is_reported() {
    let directory = directory(&[
        ("base.json", r#"{"data_dir": "/nowhere", "bind_addr": "127.0.0.1"}"#),
        ("both.json", r#"{"service": {"name": "mail"}, "service": {"name": "news", "port": 1, "port": 2}}"#),
        ("web1.json", r#"{"service": {"name": "web", "port": 80}}"#),
        ("web2.json", r#"{"service": {"name": "web", "port": 81}}"#),
    ]);
    let (agent, validated) = (with(directory.path()).start(), validate(directory.path()));
    for told in [agent.output(), validated.err()] {
        for words in [["service \"web\" is declared twice", "web1.json"], ["both.json", "service.port more than once"]]
        {
            assert!(told.lines().any(|line| words.iter().all(|word| line.contains(word))), "{words:?}: {told}");
        }
    }
    let services = agent.get("/v1/agent/services").json();
    assert!(services["mail"].is_object() && services["news"].is_object(), "{services}");
    assert!(validated.err().contains("web2.json: service web\n"), "each file is listed: {}", validated.err());
}

#[test]
fn what_each_file_defines_is_counted() {
    let service =
        json!([{"name": "web", "check": {"ttl": "9s"}, "checks": [{"ttl": "8s"}]}, {"name": "db", "id": "db1"}]);
    let directory = directory(&[("corp.zone", "$TTL 60\nwww A 10.0.0.1\nmail A 10.0.0.2\n")]);
    let zones = json!({"corp.example": directory.path().join("corp.zone")});
    let settings = json!({"data_dir": "/nowhere", "bind_addr": "127.0.0.1", "zones": zones, "services": service,
        "check": {"id": "disk", "name": "free space", "ttl": "9s"}});
    fs::write(directory.path().join("all.json"), settings.to_string()).unwrap();
    let told = validate(directory.path()).err();
    for expected in [
        "all.json: 2 services: web, db1; 2 checks of services; check disk; 3 settings: data_dir, bind_addr, zones\n",
        "corp.zone: zone corp.example, 3 records\n",
    ] {
        assert!(told.contains(expected), "{expected}: {told}");
    }
}

#[test]
fn a_configuration_that_no_agent_starts_with_is_not_valid() {
    for (settings, reason) in [
        (json!({"cert_file": "/nowhere/cert.pem", "key_file": "/nowhere/key.pem"}), "/nowhere/cert.pem"),
        (json!({"zones": {"corp.example": "broken.zone"}}), "broken.zone"),
        (json!({"service": {"name": "a", "check": {"args": ["true"], "interval": "1s"}}}), "Scripts are disabled"),
        (json!({"primary_datacenter": "{{ dc }}"}), "primary_datacenter cannot be"),
    ] {
        let directory = directory(&[("broken.zone", "@ IN NONSENSE\n")]);
        let mut settings = settings;
        if settings.get("zones").is_some() {
            settings["zones"]["corp.example"] = json!(directory.path().join("broken.zone"));
        }
        (settings["data_dir"], settings["bind_addr"]) = (json!("/nowhere"), json!("127.0.0.1"));
        let file = directory.path().join("agent.json");
        fs::write(&file, settings.to_string()).unwrap();
        let validated = validate(&file);
        assert!(validated.code == 1 && validated.err().contains(reason), "{reason}: {validated:?}");
        fs::remove_file(directory.path().join("broken.zone")).ok();
        if reason != "broken.zone" {
            let refused = with(directory.path()).start_refused().err();
            assert!(refused.contains(reason), "{reason}: {refused}");
        }
    }
}
