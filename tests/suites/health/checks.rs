//! Helpers of the health tests: they register services, read their checks and wait for statuses.

use serde_json::{Value, json};
use usher_tests::{agent::TestAgent, http::Request, poll::eventually};

/// Registers a service with one check, whose id is `<service>-check`.
pub(crate) fn register(agent: &TestAgent, service: &str, check: Value) {
    agent.put_ok("/v1/agent/service/register", &definition(service, check));
}

/// The definition of a service with one check, whose id is `<service>-check`.
pub(crate) fn definition(service: &str, mut check: Value) -> Value {
    check["CheckID"] = json!(id(service));
    json!({"Name": service, "Port": 80, "Check": check})
}

/// The id of a service's check, as set by [`definition`].
pub(crate) fn id(service: &str) -> String {
    format!("{service}-check")
}

/// A TTL check that does not expire during a test.
pub(crate) fn long_ttl() -> Value {
    json!({"TTL": "10m"})
}

/// Reports a check result: `pass`, `warn` or `fail`.
pub(crate) fn report(agent: &TestAgent, service: &str, verb: &str, note: &str) {
    let target = format!("/v1/agent/check/{verb}/{}?note={note}", id(service));
    let response = agent.http().send(&Request::new("PUT", &target)).unwrap();
    assert_eq!(response.status, 200, "{target}: {}", response.text());
}

/// A check as the agent's own API returns it.
pub(crate) fn check(agent: &TestAgent, id: &str) -> Value {
    agent.get("/v1/agent/checks").json()[id].clone()
}

/// A service's check as the catalog has it.
pub(crate) fn in_catalog(agent: &TestAgent, service: &str) -> Value {
    let checks = agent.get(&format!("/v1/health/checks/{service}")).json();
    let id = id(service);
    let found = checks.as_array().and_then(|checks| checks.iter().find(|check| check["CheckID"] == id.as_str()));
    found.cloned().unwrap_or(Value::Null)
}

/// The index of the last change of the check in the catalog. An equal index means that nothing has changed.
pub(crate) fn moved_by(agent: &TestAgent, service: &str) -> u64 {
    let check = in_catalog(agent, service);
    check["ModifyIndex"].as_u64().unwrap_or_else(|| panic!("{service} has a check in the catalog: {check}"))
}

/// Waits until the service's check has this status in the catalog, and returns the check.
pub(crate) fn becomes(agent: &TestAgent, service: &str, status: &str) -> Value {
    eventually(&format!("{service} {status}"), || match in_catalog(agent, service) {
        check if check["Status"] == status => Ok(check),
        other => Err(other),
    })
}

/// Waits until DNS returns the service and it counts as passing.
pub(crate) fn answered(agent: &TestAgent, service: &str) {
    sees(agent, service, 1);
}

/// Waits until DNS does not return the service and it does not count as passing.
pub(crate) fn not_answered(agent: &TestAgent, service: &str) {
    sees(agent, service, 0);
}

fn sees(agent: &TestAgent, service: &str, instances: usize) {
    eventually(&format!("{instances} instances of {service}"), || {
        let dns = agent.dns_answers(&format!("{service}.service.consul A"));
        let passing = agent.get(&format!("/v1/health/service/{service}?passing")).json();
        let counts = (dns.len(), passing.as_array().map_or(0, Vec::len));
        (counts == (instances, instances)).ok_or_else(|| format!("{counts:?} {}", in_catalog(agent, service)))
    });
}

/// Waits until neither the agent nor the catalog has the service.
pub(crate) fn is_gone(agent: &TestAgent, service: &str) {
    eventually(&format!("no {service}"), || {
        let here = agent.get("/v1/agent/services").json();
        let there = agent.get(&format!("/v1/catalog/service/{service}")).json();
        let is_here = here.as_object().is_none_or(|here| here.contains_key(service));
        if !is_here && there == json!([]) { Ok(()) } else { Err(format!("{here} {there}")) }
    });
}

/// The index of the last entry of the Raft log.
pub(crate) fn log_index(agent: &TestAgent) -> u64 {
    let told = agent.get("/v1/agent/self").json()["Stats"]["raft"]["last_log_index"].clone();
    told.as_str().and_then(|text| text.parse().ok()).unwrap_or_else(|| panic!("no index of the log: {told}"))
}
