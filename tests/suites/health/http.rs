//! HTTP checks: the request, the meaning of responses, and misbehaving servers.

use serde_json::json;
use usher_tests::{
    agent::AgentBuilder,
    backends::{
        http::{HttpBackend, HttpBehavior},
        tls::TestCa,
    },
    binary::is_ours,
    poll::eventually,
};

use crate::health::checks::{answered, becomes, check, id, register};

#[test]
fn statuses_are_judged() {
    let agent = AgentBuilder::dev().start();
    let server = HttpBackend::start();
    let table = [
        ("s200", 200, "passing"),
        ("s204", 204, "passing"),
        ("s299", 299, "passing"),
        ("s304", 304, "critical"),
        ("s400", 400, "critical"),
        ("s429", 429, "warning"),
        ("s503", 503, "critical"),
    ];
    for (name, status, _) in table {
        server.set_at(&format!("/{status}"), HttpBehavior::Status(status, String::new()));
        register(
            &agent,
            name,
            json!({"HTTP": server.url(&format!("/{status}")), "Interval": "1s", "Status": "passing"}),
        );
    }
    for (name, status, expected) in table {
        let said = status.to_string();
        eventually(name, || match check(&agent, &id(name)) {
            check if check["Status"] == expected && check["Output"].as_str().is_some_and(|it| it.contains(&said)) => {
                Ok(())
            }
            other => Err(other),
        });
    }
}

#[test]
fn method_headers_and_body_are_sent() {
    let agent = AgentBuilder::dev().start();
    let server = HttpBackend::start();
    server.set(HttpBehavior::Echo);
    let method = json!({
        "HTTP": server.url("/x?y=z"), "Method": "POST", "Header": {"X-Own": ["one"], "Host": ["other.test"]},
        "Body": "are you well?", "Interval": "1s",
    });
    register(&agent, "web", method);
    answered(&agent, "web");
    let seen = server.requests()[0].clone();
    assert_eq!((seen.method.as_str(), seen.target.as_str()), ("POST", "/x?y=z"));
    assert_eq!(seen.headers.get("x-own").map(String::as_str), Some("one"));
    assert_eq!(seen.headers.get("host").map(String::as_str), Some("other.test"));
    assert!(seen.headers.get("user-agent").is_some_and(|agent| !agent.is_empty()), "{seen}");
    if is_ours() {
        // Consul 1.8 has no request body in checks.
        assert_eq!(seen.body, b"are you well?", "{seen}");
    }
    let output = becomes(&agent, "web", "passing")["Output"].clone();
    assert!(output.as_str().is_some_and(|output| output.contains("POST /x?y=z")), "{output}");
}

#[test]
fn redirects_are_followed_unless_told_otherwise() {
    let agent = AgentBuilder::dev().start();
    let (front, back) = (HttpBackend::start(), HttpBackend::start());
    front.set(HttpBehavior::Redirect(back.url("/deep")));
    register(&agent, "web", json!({"HTTP": front.url("/"), "Interval": "1s"}));
    answered(&agent, "web");
    assert_eq!(back.requests()[0].target, "/deep");
    if is_ours() {
        register(&agent, "strict", json!({"HTTP": front.url("/"), "DisableRedirects": true, "Interval": "1s"}));
        eventually("a redirect is no success", || match check(&agent, &id("strict")) {
            check if check["Output"].as_str().is_some_and(|output| output.contains("302")) => Ok(()),
            other => Err(other),
        });
    }
    // A redirect loop ends.
    front.set(HttpBehavior::Redirect(front.url("/")));
    becomes(&agent, "web", "critical");
}

#[test]
fn hosts_are_written_as_consuls_clients_write_them() {
    let agent = AgentBuilder::dev().start();
    let server = HttpBackend::start();
    let url = server.url("/health");
    for (name, host) in [("bracketed", "[127.0.0.1]"), ("none", "")] {
        register(&agent, name, json!({"HTTP": url.replace("127.0.0.1", host), "Interval": "1s"}));
        answered(&agent, name);
    }
}

#[test]
fn proxies_of_the_environment_are_used() {
    let (proxy, server) = (HttpBackend::start(), HttpBackend::start());
    let address = proxy.url("").replace("http://", "http://us:pw@");
    let agent = AgentBuilder::dev().env("HTTP_PROXY", &address).env("https_proxy", &proxy.url("")).start();
    register(&agent, "far", json!({"HTTP": "http://web.test:8080/a?b=c", "Interval": "1s"}));
    register(&agent, "secret", json!({"HTTP": "https://web.test/", "Interval": "1s"}));
    register(&agent, "near", json!({"HTTP": server.url("/near"), "Interval": "1s"}));
    answered(&agent, "far");
    answered(&agent, "near");
    let seen = eventually("both ways", || {
        let seen = proxy.requests();
        let of = |method: &str| seen.iter().find(|request| request.method == method).cloned();
        of("GET").zip(of("CONNECT")).ok_or(seen.len())
    });
    assert_eq!(seen.0.target, "http://web.test:8080/a?b=c");
    assert_eq!(seen.0.headers.get("host").map(String::as_str), Some("web.test:8080"));
    assert_eq!(seen.0.headers.get("proxy-authorization").map(String::as_str), Some("Basic dXM6cHc="));
    assert_eq!(seen.1.target, "web.test:443");
    assert!(proxy.requests().iter().all(|request| !request.target.contains("near")), "this host is asked directly");
}

#[test]
fn certificates_are_verified() {
    let authority = TestCa::new();
    // Consul expects the agent's own name in the certificate unless another is configured.
    let settings =
        json!({"ca_file": authority.file(), "enable_agent_tls_for_checks": true, "server_name": "localhost"});
    let (trusting, doubting) = (AgentBuilder::dev().config(settings).start(), AgentBuilder::dev().start());
    let server = HttpBackend::start_tls(&authority);
    let own = json!({"HTTP": server.url("/"), "Interval": "1s"});
    register(&trusting, "web", own.clone());
    register(&doubting, "web", own.clone());
    answered(&trusting, "web");
    eventually("an unknown authority", || match check(&doubting, &id("web"))["Output"].as_str() {
        Some(output) if output.to_lowercase().contains("certificate") => Ok(()),
        other => Err(other.map(str::to_owned)),
    });
    if is_ours() {
        // Consul 1.8 has no server name per check.
        let mut other = own;
        other["TLSServerName"] = json!("other.test");
        register(&trusting, "other", other);
        eventually("a certificate for another name", || match check(&trusting, &id("other"))["Output"].as_str() {
            Some(output) if output.contains("other.test") => Ok(()),
            other => Err(other.map(str::to_owned)),
        });
    }
}

#[test]
#[cfg(target_os = "linux")]
fn servers_that_misbehave_hold_nothing_up() {
    let agent = AgentBuilder::dev().start();
    let server = HttpBackend::start();
    for (path, mode) in [("/hang", HttpBehavior::Hang), ("/slow", HttpBehavior::Slow), ("/flood", HttpBehavior::Flood)]
    {
        server.set_at(path, mode);
        let check = json!({"HTTP": server.url(path), "Interval": "1s", "Timeout": "1s", "Status": "passing"});
        register(&agent, &path[1..], check);
    }
    register(&agent, "web", json!({"HTTP": server.url("/"), "Interval": "1s", "Timeout": "1s"}));
    becomes(&agent, "hang", "critical");
    answered(&agent, "web");
    for name in ["slow", "flood"] {
        let output = eventually("a result", || match check(&agent, &id(name))["Output"].as_str() {
            Some(output) if !output.is_empty() => Ok(output.to_owned()),
            other => Err(other.map(str::to_owned)),
        });
        assert!(output.len() < 5_000, "{name}: {} bytes", output.len());
    }
    let before = agent.resident_memory();
    let runs = server.count();
    eventually("more runs", || (server.count() > runs + 12).ok_or_else(|| server.count()));
    let grown = agent.resident_memory().saturating_sub(before);
    assert!(grown < 32 << 20, "{grown} bytes more");
}

#[test]
fn output_is_kept_to_its_limit() {
    let agent = AgentBuilder::dev().start();
    let server = HttpBackend::start();
    server.set(HttpBehavior::Status(200, "x".repeat(10_000)));
    let names = if is_ours() { &["usual", "small"][..] } else { &["usual"][..] };
    for name in names {
        let mut check = json!({"HTTP": server.url("/"), "Interval": "1s"});
        if *name == "small" {
            check["OutputMaxSize"] = json!(100);
        }
        register(&agent, name, check);
        let output = becomes(&agent, name, "passing")["Output"].clone();
        let kept = output.as_str().map_or(0, |output| output.matches('x').count());
        let limit = if *name == "small" { 100 } else { 4096 };
        assert!((limit / 2..=limit + 1).contains(&kept), "{name}: {kept} of the body in {output}");
    }
}

#[test]
fn runs_of_one_check_do_not_overlap() {
    let agent = AgentBuilder::dev().start();
    let server = HttpBackend::start();
    server.set(HttpBehavior::Hang);
    register(&agent, "web", json!({"HTTP": server.url("/"), "Interval": "1s", "Timeout": "10m"}));
    eventually("the first run", || (server.count() >= 1).ok_or("none"));
    // A second check counts the intervals.
    let clock = HttpBackend::start();
    register(&agent, "clock", json!({"HTTP": clock.url("/"), "Interval": "1s"}));
    eventually("several intervals", || (clock.count() >= 3).ok_or_else(|| clock.count()));
    assert_eq!(server.count(), 1);
}
