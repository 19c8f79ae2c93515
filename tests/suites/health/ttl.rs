//! TTL checks, to which programs report their status.

use serde_json::json;
use usher_tests::{
    agent::{AgentBuilder, TestAgent},
    http::Request,
    poll::eventually,
};

use crate::health::checks::{answered, becomes, check, id, long_ttl, moved_by, not_answered, register, report};

fn put(agent: &TestAgent, target: &str, body: &str) -> (u16, String) {
    let response = agent.http().send(&Request::new("PUT", target).body(body)).unwrap();
    (response.status, response.text())
}

#[test]
fn reports_decide_until_the_time_is_over() {
    let agent = AgentBuilder::dev().start();
    register(&agent, "web", json!({"TTL": "1500ms"}));
    assert_eq!(becomes(&agent, "web", "critical")["Output"], "");
    report(&agent, "web", "pass", "fine");
    answered(&agent, "web");
    let output = check(&agent, &id("web"))["Output"].clone();
    assert_eq!(output, "fine");
    // Without reports the check expires.
    let expired = becomes(&agent, "web", "critical");
    assert!(expired["Output"].as_str().is_some_and(|output| output.contains("TTL expired")), "{expired}");
    not_answered(&agent, "web");
    let body = json!({"Status": "warning", "Output": "not well"}).to_string();
    assert_eq!(put(&agent, &format!("/v1/agent/check/update/{}", id("web")), &body), (200, String::new()));
    assert_eq!(becomes(&agent, "web", "warning")["Output"], "not well");
    // DNS returns a service with a warning, but it does not count as passing.
    assert_eq!(agent.dns_answers("web.service.consul A").len(), 1);
    assert_eq!(agent.get("/v1/health/service/web?passing").json(), json!([]));
}

#[test]
fn reports_for_what_is_no_such_check_are_refused() {
    let agent = AgentBuilder::dev().start();
    register(&agent, "tcp", json!({"TCP": "127.0.0.1:1", "Interval": "10m"}));
    register(&agent, "web", long_ttl());
    for target in ["/v1/agent/check/pass/nosuch", "/v1/agent/check/fail/tcp-check"] {
        let (status, text) = put(&agent, target, "");
        assert!(status >= 400 && text.contains("does not have associated TTL"), "{target}: {status} {text}");
    }
    let (status, text) = put(&agent, "/v1/agent/check/update/web-check", r#"{"Status": "fine"}"#);
    assert_eq!((status, text.contains("Invalid check status: 'fine'")), (400, true), "{text}");
}

/// After a machine was suspended or overloaded, its TTL checks do not expire at once, since programs could not report.
#[test]
#[cfg(unix)]
fn an_agent_that_was_held_gives_everybody_time_to_report() {
    let (mut held, clock) = (AgentBuilder::dev().start(), AgentBuilder::dev().start());
    for agent in [&held, &clock] {
        register(agent, "web", json!({"TTL": "2s"}));
        report(agent, "web", "pass", "");
        becomes(agent, "web", "passing");
    }
    let before = moved_by(&held, "web");
    report(&held, "web", "pass", "");
    held.signal(usher_tests::process::Signal::STOP);
    // The same check on a running agent shows when the TTL has passed.
    report(&clock, "web", "pass", "");
    becomes(&clock, "web", "critical");
    held.signal(usher_tests::process::Signal::CONT);
    report(&held, "web", "pass", "");
    assert_eq!(moved_by(&held, "web"), before, "{}", becomes(&held, "web", "passing"));
    // The check still expires later.
    becomes(&held, "web", "critical");
}

/// Changes of the output alone reach the catalog at most once per `check_update_interval`, so that frequent reports do
/// not flood the log.
#[test]
fn output_alone_reaches_the_catalog_now_and_then() {
    let agent = AgentBuilder::dev().config(json!({"check_update_interval": "1h"})).start();
    register(&agent, "web", long_ttl());
    report(&agent, "web", "pass", "first");
    becomes(&agent, "web", "passing");
    let before = moved_by(&agent, "web");
    for count in 0..50 {
        report(&agent, "web", "pass", &format!("count-{count}"));
    }
    assert_eq!(check(&agent, &id("web"))["Output"], "count-49", "the agent knows the newest");
    assert_eq!(moved_by(&agent, "web"), before);
    report(&agent, "web", "warn", "now");
    assert_eq!(becomes(&agent, "web", "warning")["Output"], "now", "with the status it goes at once");
    report(&agent, "web", "warn", "another-reason");
    eventually("the second reason of a failure", || match becomes(&agent, "web", "warning")["Output"].as_str() {
        Some("another-reason") => Ok(()),
        other => Err(other.map(str::to_owned)),
    });
    let before = moved_by(&agent, "web");
    report(&agent, "web", "warn", "third");
    assert_eq!(moved_by(&agent, "web"), before);

    let agent = AgentBuilder::dev().config(json!({"check_update_interval": "1s"})).start();
    register(&agent, "web", long_ttl());
    report(&agent, "web", "pass", "first");
    becomes(&agent, "web", "passing");
    report(&agent, "web", "pass", "second");
    eventually("the output of the catalog", || match becomes(&agent, "web", "passing")["Output"].as_str() {
        Some("second") => Ok(()),
        other => Err(other.map(str::to_owned)),
    });
}

#[test]
fn the_log_says_why_a_check_fails() {
    let agent = AgentBuilder::dev().start();
    register(&agent, "web", json!({"TTL": "10m", "Status": "passing"}));
    report(&agent, "web", "fail", "disk+full");
    agent.wait_for_output("Check is now critical: check=web-check reason=\"disk full\"");
    // This one is critical from its start.
    let url = format!("http://127.0.0.1:{}/v1/kv/nothing", agent.ports.http);
    register(&agent, "db", json!({"HTTP": url, "Interval": "100ms"}));
    let line = agent.wait_for_output("Check is now critical: check=db-check");
    assert!(line.contains("reason=") && line.contains("404"), "{line}");
}
