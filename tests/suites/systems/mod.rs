//! Tests for every system. The agent under test may be a build for another one (`USHER_BIN`, see CONTRIBUTING.md);
//! its partners in a cluster are always the workspace's own build.

mod cluster;
mod limits;
mod programs;

use serde_json::json;
use usher_tests::{
    agent::{AgentBuilder, TestAgent},
    poll::eventually,
};

/// The system of the agent's build, as Rust names it.
fn system_of(agent: &TestAgent) -> String {
    agent.get("/v1/agent/host").json()["Host"]["os"].as_str().unwrap().to_owned()
}

fn wait_for_answer(agent: &TestAgent, question: &str, expected: &[&str]) {
    eventually(question, || match agent.dns_answers(question) {
        found if found == expected => Ok(()),
        other => Err(other),
    });
}

#[test]
fn the_steps_of_the_readme() {
    let agent = AgentBuilder::dev().start();
    let registered = agent.cli(&["services", "register", "-name=web", "-port=80", "-address=10.0.0.1"]);
    assert_eq!((registered.code, registered.out().trim()), (0, "Registered service: web"), "{}", registered.err());
    wait_for_answer(&agent, "web.service.consul SRV", &["web.service.consul. 0 SRV 1 1 80 0a000001.addr.dc1.consul."]);
    assert_eq!(agent.dns_answers("web.service.consul A"), ["web.service.consul. 0 A 10.0.0.1"]);
    assert!(agent.get("/ui/dc1/services").text().contains("web"));
    assert!(agent.get("/v1/agent/metrics?format=prometheus").text().contains("process_cpu_seconds_total "));
}

#[test]
fn only_windows_rejoins_a_value_that_powershell_splits() {
    let agent = AgentBuilder::dev().start();
    let registered = agent.cli(&["services", "register", "-name=web", "-port=80", "-address=10", ".0.0.1"]);
    let address = agent.get("/v1/agent/services").json()["web"]["Address"].take();
    assert_eq!(address.as_str(), (system_of(&agent) == "windows").then_some("10.0.0.1"), "{registered:?}");
}

#[test]
fn a_killed_server_loses_nothing() {
    let data = tempfile::tempdir().unwrap();
    // With snapshots in between, so that files are replaced and removed, too.
    let server = AgentBuilder::server(&data.path().join("data"))
        .ports(usher_tests::ports::Ports::free())
        .config(json!({"raft_snapshot_threshold": 20, "raft_trailing_logs": 5}));
    for round in 0..3 {
        let mut agent = server.start();
        let keys = agent.get("/v1/kv/?keys");
        assert_eq!(if keys.status == 404 { 0 } else { keys.json().as_array().unwrap().len() }, round * 30);
        let port = &agent.get("/v1/agent/services").json()["web"]["Port"];
        assert_eq!(port.as_u64().unwrap_or_default(), round as u64);
        (0..30).for_each(|number| agent.put_ok(&format!("/v1/kv/{round}/{number}"), &json!(number)));
        agent.put_ok("/v1/agent/service/register", &json!({"Name": "web", "Port": round + 1}));
        agent.kill();
    }
}

/// Wine shows the access list of a file as its mode.
#[test]
#[cfg(unix)]
fn no_other_user_reads_the_data() {
    use std::{fs, os::unix::fs::MetadataExt as _};

    let directory = tempfile::tempdir().unwrap();
    let data = directory.path().join("data");
    let agent = AgentBuilder::server(&data).start();
    agent.put_ok("/v1/agent/service/register", &json!({"Name": "web"}));
    let (mut paths, mut count) = (vec![data], 0);
    while let Some(path) = paths.pop() {
        let mode = fs::metadata(&path).map_or(0, |it| it.mode());
        assert_eq!(mode & 0o007, 0, "{} has the mode {mode:o}", path.display());
        paths.extend(fs::read_dir(&path).into_iter().flatten().flatten().map(|entry| entry.path()));
        count += 1;
    }
    assert!(count > 8, "{count} files");
}

#[test]
#[cfg(unix)]
fn ctrl_c_stops_the_agent_in_order() {
    let mut agent = AgentBuilder::dev().start();
    agent.signal(usher_tests::process::Signal::INT);
    assert!(agent.wait().code().is_some());
    assert!(agent.output().contains("signal=interrupt") && agent.output().contains("shutdown complete"));
}
