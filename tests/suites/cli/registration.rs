//! Registration from flags and files, and what the command says about it.

use serde_json::json;
use usher_tests::{agent::AgentBuilder, poll::eventually};

#[test]
fn a_single_server_starts_with_both_bootstrap_flags() {
    let directory = tempfile::tempdir().unwrap();
    let agent = AgentBuilder::server(directory.path()).flag("-bootstrap").flag("-bootstrap-expect=1").start();
    assert_eq!(agent.cli(&["services", "register", "-name=web"]).out(), "Registered service: web\n");
}

#[test]
fn repeated_blocks_merge_as_those_of_two_files() {
    let blocks = r#"-hcl=
        service { name = "web" check { ttl = "1h" status = "passing" } check { ttl = "2h" status = "passing" } }
        service { name = "db" meta { a = "1" } meta { b = "2" } }
        services { name = "cache" }
        dns_config { service_ttl { web = "1s" db = "7s" } }
        dns_config { service_ttl { web = "5s" cache = "9s" } }
    "#;
    let agent = AgentBuilder::dev().flag(blocks).start();
    for (service, ttl) in [("web", 5), ("db", 7), ("cache", 9)] {
        let first_ttl = || agent.dns(&format!("{service}.service.consul A")).answers.first().map(|record| record.ttl);
        assert_eq!(eventually(service, || first_ttl().ok_or("no answer")), ttl);
    }
    assert_eq!(agent.get("/v1/agent/checks").json().as_object().unwrap().len(), 2);
    assert_eq!(agent.get("/v1/agent/service/db").json()["Meta"], json!({"a": "1", "b": "2"}));
}
