//! Programs that checks and locks run. The program is `usher forward`, which every system has: it runs until it is ended,
//! and its port shows whether it lives.

use std::net::{Ipv4Addr, TcpStream};

use serde_json::{Value, json};
use usher_tests::{
    agent::{AgentBuilder, TestAgent},
    binary::usher,
    environment::clean_command,
    poll::eventually,
    ports::free_port,
    process::ChildProcess,
};

use super::system_of;

/// A line for the shell that starts the program as a child, and the program's port.
fn child_of_shell(agent: &TestAgent) -> (String, u16) {
    let command_line = agent.get("/debug/pprof/cmdline").text();
    // The shell of Windows needs the program's path there. Any other needs the script that has the emulator, if there is one.
    let own = match system_of(agent).as_str() {
        "windows" => command_line.split('\0').next().unwrap().to_owned(),
        _ => format!("'{}'", usher().display()),
    };
    let port = free_port();
    (format!("{own} forward -http-addr=127.0.0.1:{} {port}=web && exit 0", agent.ports.http), port)
}

fn wait_for_port(port: u16, is_open: bool) {
    let what = if is_open { "the program runs" } else { "the program has ended" };
    eventually(what, || (TcpStream::connect((Ipv4Addr::LOCALHOST, port)).is_ok() == is_open).ok_or(port));
}

fn check_after_its_run(agent: &TestAgent, mut check: Value) -> Value {
    (check["Name"], check["Interval"]) = ("asked".into(), "1s".into());
    agent.put_ok("/v1/agent/check/register", &check);
    let check = eventually("a result", || match agent.get("/v1/agent/checks").json()["asked"].take() {
        check if check["Output"] != "" => Ok(check),
        check => Err(check),
    });
    agent.put_ok("/v1/agent/check/deregister/asked", &json!({}));
    check
}

#[test]
fn a_script_has_its_result_and_ends_with_its_children() {
    let agent = AgentBuilder::dev().flag("-enable-script-checks").start();
    let shell = if system_of(&agent) == "windows" { ["cmd.exe", "/c"] } else { ["/bin/sh", "-c"] };
    let check = check_after_its_run(&agent, json!({"Args": [shell[0], shell[1], "echo low&& exit 1"]}));
    assert_eq!((check["Status"].as_str(), check["Output"].as_str().map(str::trim)), (Some("warning"), Some("low")));

    let (line, port) = child_of_shell(&agent);
    let check = json!({"Name": "long", "Args": [shell[0], shell[1], line], "Interval": "1s", "Timeout": "10m"});
    agent.put_ok("/v1/agent/check/register", &check);
    wait_for_port(port, true);
    agent.put_ok("/v1/agent/check/deregister/long", &json!({}));
    wait_for_port(port, false);
}

#[test]
fn a_service_that_the_manager_lacks_is_not_healthy() {
    let check = check_after_its_run(&AgentBuilder::dev().start(), json!({"OSService": "usher-no-such-service"}));
    assert_ne!(check["Status"], "passing", "{check}");
}

#[test]
fn the_program_of_a_killed_lock_ends() {
    let agent = AgentBuilder::dev().start();
    let (line, port) = child_of_shell(&agent);
    let mut command = clean_command(usher());
    command.args(["lock", &format!("-http-addr=127.0.0.1:{}", agent.ports.http), "job", &line]);
    let mut lock = ChildProcess::spawn(&mut command, &agent.directory().join("lock.log")).unwrap();
    wait_for_port(port, true);
    lock.kill();
    wait_for_port(port, false);
}
