//! Every command, flag, setting, route and metric of the release before exists, by the lists in its `interface.json`.
//! Other suites test what they do.

use std::{collections::BTreeMap, fs};

use regex::Regex;
use serde::Deserialize;
use serde_json::json;
use usher_tests::{
    agent::AgentBuilder,
    binary::usher,
    command::{Finished, RunOptions, run},
    environment::clean_command,
    http::Request,
    poll::eventually,
    released,
};

/// Routes that no agent or command of the release before calls, so that this build may lack them.
const RETIRED_ROUTES: [&str; 2] = ["PUT /v1/internal/secrets", "PUT /v1/operator/secrets"];

#[derive(Deserialize)]
struct ReleasedInterface {
    /// Flags by command.
    commands: BTreeMap<String, Vec<String>>,
    /// Paths with dots.
    settings: Vec<String>,
    /// `METHOD PATH`; a path that ends in a slash is a prefix.
    routes: Vec<String>,
    /// Names for Prometheus.
    metrics: Vec<String>,
}

fn interface() -> ReleasedInterface {
    serde_json::from_slice(&fs::read(released::before().join("interface.json")).unwrap()).unwrap()
}

fn run_usher<'a>(words: impl IntoIterator<Item = &'a str>) -> Finished {
    run(clean_command(usher()).args(words), &RunOptions::default()).unwrap()
}

#[test]
fn commands_and_their_flags_stay() {
    let flag = Regex::new(r"(?m)^ {2,6}(?:-\w, )?--?([a-z][a-z0-9-]*)").unwrap();
    let mut missing = Vec::new();
    for (command, flags) in interface().commands {
        let ended = run_usher(command.split_whitespace().chain(["-help"]));
        let help = ended.out() + &ended.err();
        // The help of the parent is no proof.
        if !help.contains(format!("Usage: usher {command}").trim_end()) {
            missing.push(command.clone());
        }
        let listed: Vec<&str> = flag.captures_iter(&help).map(|found| found.get(1).unwrap().as_str()).collect();
        let gone = flags.iter().filter(|flag| !listed.contains(&flag.as_str()));
        missing.extend(gone.map(|flag| format!("{command} -{flag}")));
    }
    assert!(missing.is_empty(), "{missing:?}");
}

#[test]
fn settings_stay() {
    let directory = tempfile::tempdir().unwrap();
    let path = directory.path().join("agent.json");
    let mut config = json!({});
    // The list also has the name of a file.
    let settings: Vec<String> = interface().settings.into_iter().filter(|key| key != "server.pem").collect();
    for key in settings.iter().map(String::as_str).chain(["dns_config.no_such_key"]) {
        // Indexing adds the key, with the value null.
        key.split('.').fold(&mut config, |table, name| &mut table[name]);
    }
    fs::write(&path, config.to_string()).unwrap();
    // The error lists all unknown keys of a file.
    let ended = run_usher(["validate", path.to_str().unwrap()]);
    let error = ended.out() + &ended.err();
    assert!(error.contains("invalid config key dns_config.no_such_key"), "{error}");
    assert_eq!(error.matches("invalid config key").count(), 1, "{error}");
}

#[test]
fn routes_stay() {
    let agent = AgentBuilder::dev().start();
    // The response to OPTIONS lists the methods of a path, and no handler runs.
    let is_missing = |route: &str| {
        let (method, path) = route.split_once(' ').unwrap();
        let target = if path.ends_with('/') { format!("{path}x") } else { path.to_owned() };
        let response = agent.http().send(&Request::new("OPTIONS", &target)).unwrap();
        !response.header("Allow").unwrap_or_default().split(',').any(|allowed| allowed.trim() == method)
    };
    assert!(is_missing("GET /v1/no/such/route") && is_missing("DELETE /v1/status/leader"));
    let mut missing = interface().routes;
    missing.retain(|route| !RETIRED_ROUTES.contains(&route.as_str()) && is_missing(route));
    assert!(missing.is_empty(), "{missing:?}");
}

#[test]
fn metrics_stay() {
    let agent = AgentBuilder::dev().start();
    agent.put_ok("/v1/agent/service/register", &json!({"Name": "web", "Port": 80}));
    agent.put_ok("/v1/kv/key", &json!("value"));
    agent.dns("web.service.consul A");
    let mut missing = interface().metrics;
    if cfg!(feature = "portable") {
        // Linux and macOS each have a call of their own for these.
        missing.retain(|name| !name.ends_with("_memory_bytes") && name != "process_start_time_seconds");
    }
    eventually("all metrics", || {
        let text = agent.get("/v1/agent/metrics?format=prometheus").text();
        missing.retain(|name| !text.lines().any(|line| line.split([' ', '{']).next() == Some(name)));
        missing.is_empty().ok_or_else(|| missing.clone())
    });
}
