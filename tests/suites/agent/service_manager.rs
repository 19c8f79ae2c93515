//! The agent's side of the package's unit. The tests have systemd's part; `hosts::` has the real one.

use std::{assert_matches, fs, os::unix::net::UnixDatagram};

use serde_json::json;
use usher_tests::{
    agent::AgentBuilder,
    binary::usher,
    command::{RunOptions, run},
    environment::clean_command,
    poll::{MAX_WAIT, eventually},
    process::Signal,
};

#[test]
fn the_watchdog_is_fed_and_children_cannot_reach_the_manager() {
    let directory = tempfile::tempdir().unwrap();
    let path = directory.path().join("manager");
    let manager = UnixDatagram::bind(&path).unwrap();
    manager.set_read_timeout(Some(MAX_WAIT)).unwrap();
    let check = json!({"name": "env", "args": ["/usr/bin/env"], "interval": "1s"});
    let agent = AgentBuilder::dev()
        .config(json!({"enable_local_script_checks": true, "check": check}))
        .env("NOTIFY_SOCKET", path.to_str().unwrap())
        .env("WATCHDOG_USEC", "3000000")
        .env("LISTEN_FDS", "0")
        .env("INHERITED", "1")
        .spawn();
    let messages = std::iter::repeat_with(|| {
        let mut text = [0; 256];
        let length = manager.recv(&mut text).expect("the service manager is notified");
        String::from_utf8_lossy(&text[..length]).into_owned()
    });
    let after_start: Vec<String> = messages.skip_while(|message| message != "READY=1\n").skip(1).take(2).collect();
    assert_eq!(after_start, ["WATCHDOG=1\n"; 2]);
    let checks = eventually("the check has run", || {
        Some(agent.get("/v1/agent/checks").text()).filter(|checks| checks.contains("INHERITED=1")).ok_or(())
    });
    assert!(!["NOTIFY_", "WATCHDOG_", "LISTEN_"].iter().any(|name| checks.contains(name)), "{checks}");
}

#[test]
fn a_reload_through_the_socket_has_a_result() {
    let directory = tempfile::tempdir().unwrap();
    let [file, socket] = ["web.hcl", "reload"].map(|name| directory.path().join(name));
    fs::write(&file, "").unwrap();
    let reload = || {
        let mut command = clean_command(usher());
        let ended = run(command.arg("reload").env("USHER_RELOAD_SOCKET", &socket), &RunOptions::default()).unwrap();
        (ended.code, ended.err())
    };
    assert_matches!(reload(), (2, error) if error.contains("cannot reach the agent"));
    let agent = AgentBuilder::dev()
        .flag(&format!("-config-file={}", file.display()))
        .env("USHER_RELOAD_SOCKET", socket.to_str().unwrap())
        .start();
    fs::write(&file, r#"service { name = "web" }"#).unwrap();
    eventually("the reload succeeds", || Some(reload()).filter(|(code, _)| *code == 0).ok_or(()));
    fs::write(&file, "service {").unwrap();
    assert_matches!(reload(), (2, error) if error.contains("web.hcl"));
    assert!(agent.get("/v1/agent/services").text().contains("web"));
}

#[test]
fn under_the_unit_sigterm_is_a_restart_and_no_signal_keeps_the_agent_down() {
    let builder =
        AgentBuilder::dev().config(json!({"leave_on_terminate": true})).env("USHER_RESTART_ON_TERMINATE", "1");
    for (signal, leaves) in [(Signal::TERM, false), (Signal::QUIT, true)] {
        let mut agent = builder.start();
        agent.signal(signal);
        assert_eq!(agent.wait().code(), Some(1));
        assert_eq!(agent.output().contains("Gracefully shutting down"), leaves, "{}", agent.output());
    }
}
