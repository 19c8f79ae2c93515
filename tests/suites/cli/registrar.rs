//! `usher registrar docker` with containers that crash or move to another network.

use std::sync::{Arc, Mutex};

use serde_json::{Value, json};
use usher_tests::{
    agent::{AgentBuilder, TestAgent},
    backends::{
        http::{HttpBackend, HttpBehavior},
        response_body::ChunkSource,
    },
    binary::usher,
    environment::clean_command,
    poll::eventually,
    process::ChildProcess,
};

/// A container engine with one container. Its responses follow the reference of Docker's API.
struct FakeEngine {
    state: Arc<Mutex<EngineState>>,
    _server: HttpBackend,
}

struct EngineState {
    container: Value,
    /// One on each line.
    events: String,
}

impl FakeEngine {
    fn start(container: Value) -> (Self, String) {
        let state = Arc::new(Mutex::new(EngineState { container, events: String::new() }));
        let (server, shared) = (HttpBackend::start(), state.clone());
        server.set_script(move |request| {
            let container = shared.lock().unwrap().container.clone();
            match request.target.split('?').next() {
                Some("/events") => HttpBehavior::Stream(new_events(shared.clone())),
                Some("/containers/json") => HttpBehavior::Status(200, json!([{"Id": container["Id"]}]).to_string()),
                _ => HttpBehavior::Status(200, container.to_string()),
            }
        });
        let address = format!("tcp://{}", server.acceptor().address());
        (Self { state, _server: server }, address)
    }

    fn change(&self, container: Value, event: Value) {
        let mut state = self.state.lock().unwrap();
        state.container = container;
        state.events += &format!("{event}\n");
    }
}

fn new_events(state: Arc<Mutex<EngineState>>) -> ChunkSource {
    let mut sent = state.lock().unwrap().events.len();
    ChunkSource::new(move || {
        let new = state.lock().unwrap().events[sent..].to_owned();
        sent += new.len();
        Some(new)
    })
}

fn container(network: &str, address: &str, is_restarting: bool) -> Value {
    json!({
        "Id": "c1", "Name": "/web", "State": {"Running": true, "Restarting": is_restarting},
        "HostConfig": {"NetworkMode": "bridge"},
        "Config": {"Image": "nginx", "Env": [], "Labels": {}, "ExposedPorts": {"80/tcp": {}}},
        "NetworkSettings": {"Ports": {"80/tcp": null}, "Networks": {network: {"IPAddress": address}}},
    })
}

fn registrar(agent: &TestAgent, engine: &str, flags: &[&str]) -> ChildProcess {
    let mut command = clean_command(usher());
    command.args(["registrar", "docker", "-docker", engine]).args(flags);
    command.arg(format!("-http-addr=127.0.0.1:{}", agent.ports.http));
    ChildProcess::spawn(&mut command, &agent.directory().join("registrar")).unwrap()
}

#[test]
fn a_container_that_crashes_or_moves_is_answered_rightly() {
    let agent = AgentBuilder::dev().start();
    let (engine, address) = FakeEngine::start(container("bridge", "172.17.0.2", false));
    let registrar = registrar(&agent, &address, &["-internal"]);
    let answered = |expected: &[&str]| {
        eventually("the container's address", || {
            let found = agent.dns_answers("nginx.service.consul A");
            let found: Vec<&str> = found.iter().filter_map(|line| line.rsplit(' ').next()).collect();
            if found == expected { Ok(()) } else { Err(format!("{found:?}: {}", registrar.output())) }
        });
    };
    answered(&["172.17.0.2"]);
    let network = json!({
        "Type": "network", "Action": "connect", "Actor": {"ID": "n1", "Attributes": {"container": "c1", "name": "shop"}},
    });
    engine.change(container("shop", "10.9.0.5", false), network);
    answered(&["10.9.0.5"]);
    let crash = |action: &str| json!({"Type": "container", "Action": action, "Actor": {"ID": "c1", "Attributes": {}}});
    engine.change(container("shop", "10.9.0.5", true), crash("die"));
    answered(&[]);
    engine.change(container("shop", "10.9.0.5", false), crash("start"));
    answered(&["10.9.0.5"]);
}

#[test]
fn a_container_that_nobody_reaches_is_reported() {
    let agent = AgentBuilder::dev().start();
    let (_engine, address) = FakeEngine::start(container("bridge", "172.17.0.2", false));
    let registrar = registrar(&agent, &address, &[]);
    eventually("the reason", || {
        let output = registrar.output();
        if output.contains("web is not registered: it has no published port") { Ok(()) } else { Err(output) }
    });
}
