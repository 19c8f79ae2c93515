//! Forwards of UDP ports, in the agent and in `usher forward`.

use std::{net::UdpSocket, time::Duration};

use serde_json::{Value, json};
use usher_tests::{
    agent::{AgentBuilder, TestAgent},
    backends::udp::UdpBackend,
    binary, dns,
    environment::clean_command,
    poll::eventually,
    ports::free_port,
    process::ChildProcess,
};

use super::{register, wait_for_instances};

/// An instance of `log` that replies with its name.
fn instance(agent: &TestAgent, name: &'static str, priority: u16) -> UdpBackend {
    let backend = UdpBackend::start(move |_| Some(name.into()));
    register(agent, "log", name, backend.address().port(), json!({"Priority": priority}));
    backend
}

/// A socket that takes replies from `forward` alone.
fn client(address: &str, forward: &str) -> UdpSocket {
    let socket = UdpSocket::bind((address, 0)).unwrap();
    socket.connect(forward).unwrap();
    socket.set_read_timeout(Some(Duration::from_millis(500))).unwrap();
    socket
}

fn becomes(client: &UdpSocket, name: &str) {
    eventually("the instance that replies", || {
        let mut reply = [0; 16];
        let length = client.send(b"?").and_then(|_| client.recv(&mut reply)).map_err(|error| error.to_string())?;
        let reply = String::from_utf8_lossy(&reply[..length]).into_owned();
        (reply == name).ok_or(reply)
    });
}

#[test]
#[ignore = "needs IPv6"]
fn sessions_of_both_families_follow_health_and_refusals() {
    let port = free_port();
    let forwards = json!({format!("udp://[::]:{port}"): "log", port.to_string(): "log"});
    let agent = AgentBuilder::dev().config(json!({"forward": forwards})).start();
    let (_one, other) = (instance(&agent, "one", 1), instance(&agent, "other", 2));
    let clients = [client("127.0.0.1", &format!("127.0.0.2:{port}")), client("::1", &format!("[::1]:{port}"))];
    let all_become = |name| clients.iter().for_each(|client| becomes(client, name));
    all_become("one");
    agent.put_ok("/v1/agent/check/fail/one", &Value::Null);
    all_become("other");
    agent.put_ok("/v1/agent/check/pass/one", &Value::Null);
    other.down();
    all_become("one");
}

#[test]
fn dns_passes_through_the_command() {
    let agent = AgentBuilder::dev().config(json!({"forward": {free_port().to_string(): "resolver"}})).start();
    register(&agent, "resolver", "resolver", agent.ports.dns, json!({}));
    wait_for_instances(&agent, 1);
    let port = free_port();
    let mut command = clean_command(binary::usher());
    command.args(["forward", &format!("-http-addr=127.0.0.1:{}", agent.ports.http), &format!("udp://{port}=resolver")]);
    let process = ChildProcess::spawn(&mut command, &agent.directory().join("forward.log")).unwrap();
    let reply = eventually("a reply", || dns::ask(port, "resolver.service.consul A").map_err(|_| process.output()));
    assert_eq!(dns::lines(&reply.answers), agent.dns_answers("resolver.service.consul A"));
}
