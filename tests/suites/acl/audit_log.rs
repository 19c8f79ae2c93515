//! The audit log and its settings: the file, its permissions, and changes by a reload.

use std::{fs, os::unix::fs::PermissionsExt as _, path::Path, process::Command};

use serde_json::{Value, json};
use usher_tests::{
    agent::{AgentBuilder, TestAgent},
    command::{self, RunOptions},
    http::Request,
    poll::eventually,
    programs::find_program,
};

/// An agent that writes its audit log to a file and accepts DNS updates from this host.
fn start(log: &Path) -> TestAgent {
    let audit = json!({"enabled": true, "sink": {"all": {"type": "file", "format": "json", "path": log}}});
    let config = json!({"audit": audit, "acl": {"enabled": true}, "dns_config": {"updates": ["127.0.0.0/8"]}});
    AgentBuilder::dev().config(config).start()
}

/// Waits for an event, given as `OPERATION ENDPOINT STATUS`, and returns its payload.
fn wait_for_event(log: &Path, expected: &str) -> Value {
    eventually(expected, || {
        let text = fs::read_to_string(log).unwrap_or_default();
        let payloads =
            text.lines().filter_map(|line| serde_json::from_str::<Value>(line).ok()?.get("payload").cloned());
        let is_expected = |payload: &Value| {
            let (request, response) = (&payload["request"], &payload["response"]);
            let words = [&request["operation"], &request["endpoint"], &response["status"]];
            words.map(|word| word.as_str().unwrap_or_default()).join(" ") == expected
        };
        payloads.into_iter().find(is_expected).ok_or_else(|| text.clone())
    })
}

#[test]
fn changes_and_refusals_are_in_the_file_of_the_settings() {
    let folder = tempfile::tempdir().unwrap();
    let [log, other] = ["audit.json", "other.json"].map(|name| folder.path().join(name));
    let agent = start(&log);
    assert_eq!(fs::metadata(&log).unwrap().permissions().mode() & 0o777, 0o600);
    agent.put_ok("/v1/kv/a", &json!("x"));
    wait_for_event(&log, "PUT /v1/kv/a 200");
    assert_eq!(agent.put("/v1/acl/policy", &json!({"Name": "p"})).status, 403);
    let refused = wait_for_event(&log, "PUT /v1/acl/policy 403");
    assert!(refused["response"]["error"].as_str().unwrap().contains("acl:write"), "{refused}");
    let login = Request::new("POST", "/ui/login").body("token=unknown");
    let status = agent.http().send(&login).unwrap().status;
    wait_for_event(&log, &format!("POST /ui/login {status}"));

    let mut config: Value = serde_json::from_str(&fs::read_to_string(&agent.config).unwrap()).unwrap();
    config["audit"]["sink"]["all"]["path"] = json!(other);
    fs::write(&agent.config, config.to_string()).unwrap();
    let reloaded = agent.cli(&["reload"]);
    assert_eq!(reloaded.code, 0, "{reloaded:?}");
    agent.put_ok("/v1/kv/b", &json!("x"));
    wait_for_event(&other, "PUT /v1/kv/b 200");
    assert!(!fs::read_to_string(&log).unwrap().contains("/v1/kv/b"));
}

#[test]
#[ignore = "needs nsupdate"]
fn dns_updates_are_recorded() {
    let nsupdate = find_program("nsupdate");
    let folder = tempfile::tempdir().unwrap();
    let log = folder.path().join("audit.json");
    let agent = start(&log);
    let update = "zone consul\nupdate add laptop.node.consul 60 A 10.77.0.20\nsend\n";
    let stdin = format!("server 127.0.0.1 {}\n{update}", agent.ports.dns).into_bytes();
    let ended =
        command::run(Command::new(&nsupdate).arg("-v"), &RunOptions { stdin: stdin.clone(), ..RunOptions::default() })
            .unwrap();
    assert_eq!(ended.code, 0, "{}", ended.err());
    let event = wait_for_event(&log, "UPDATE laptop NOERROR");
    assert_eq!((&event["type"], &event["request"]["remote_addr"]), (&json!("DNSUpdateEvent"), &json!("127.0.0.1")));

    // Over UDP only signed updates are taken.
    let unsigned = RunOptions { stdin: stdin.clone(), ..RunOptions::default() };
    let refused = command::run(&mut Command::new(&nsupdate), &unsigned).unwrap();
    assert_ne!(refused.code, 0, "{refused:?}");
    let event = wait_for_event(&log, "UPDATE laptop.node.consul. REFUSED");
    assert_eq!(event["request"]["remote_addr"], "127.0.0.1");
}

#[test]
fn an_agent_does_not_start_without_the_audit_log_that_it_should_write() {
    for (sink, expected) in [
        (json!({"path": "/dev/null/audit.json"}), "audit.sink \"all\": cannot write /dev/null/audit.json"),
        (json!({"path": "/nowhere", "type": "socket"}), "type cannot be \"socket\": there is only \"file\""),
    ] {
        let audit = json!({"enabled": true, "sink": {"all": sink}});
        let refused = AgentBuilder::dev().config(json!({"audit": audit})).start_refused();
        assert!(refused.err().contains(expected), "{}", refused.err());
    }
}
