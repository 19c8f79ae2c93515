//! The settings and the systemd unit of the Debian package: services survive a restart, and leaving is permanent.

use std::fs;

use serde_json::json;
use usher_tests::{agent::AgentBuilder, poll::eventually, process::Signal, workspace};

#[test]
fn a_packaged_client_agent_leaves_only_when_it_is_told_to() {
    let directory = tempfile::tempdir().unwrap();
    let server = AgentBuilder::server(&directory.path().join("server")).config(json!({"node_name": "server"})).start();
    let packaged = workspace().join("packages/usher.hcl");
    let join = json!({"node_name": "client", "retry_join": [format!("127.0.0.1:{}", server.ports.serf_lan)]});
    let client = AgentBuilder::server(&directory.path().join("client"))
        .flag("-server=false")
        .flag("-bootstrap-expect=0")
        .flag(&format!("-config-file={}", packaged.display()))
        .config(join);
    let start = || {
        let agent = client.spawn();
        eventually("its service is in the catalog", || {
            let web = json!({"Name": "web", "Port": 80});
            agent.http().put("/v1/agent/service/register", &web).map_err(|error| error.to_string())?;
            let found = server.get("/v1/catalog/service/web").text();
            found.contains("client").ok_or(found)
        });
        agent
    };

    // A restart as systemd does it. An agent that leaves exits with 0.
    let mut agent = start();
    agent.signal(Signal::TERM);
    assert_eq!(agent.wait().code(), Some(1), "{}", agent.output());
    let mut agent = start();
    assert_eq!(agent.cli(&["leave"]).code, 0);
    let left = agent.wait().code().unwrap();
    let unit = fs::read_to_string(workspace().join("packages/usher.service")).unwrap();
    assert!(unit.lines().any(|line| line == format!("RestartPreventExitStatus={left}")), "{unit}");
}
