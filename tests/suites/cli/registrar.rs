//! `usher registrar docker` with engines that change at the test's command.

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
        let info = json!({"ID": format!("engine-{}", server.acceptor().address().port())});
        server.set_script(move |request| {
            let container = shared.lock().unwrap().container.clone();
            match request.target.split('?').next() {
                Some("/info") => HttpBehavior::Status(200, info.to_string()),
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

fn wait_for_addresses(agent: &TestAgent, expected: &[&str]) {
    eventually("the containers' addresses", || {
        let found = agent.dns_answers("nginx.service.consul A");
        let mut found: Vec<&str> = found.iter().filter_map(|line| line.rsplit(' ').next()).collect();
        found.sort_unstable();
        (found == expected).ok_or_else(|| format!("{found:?}"))
    });
}

#[test]
fn a_container_that_crashes_or_moves_is_answered_rightly() {
    let agent = AgentBuilder::dev().start();
    let (engine, address) = FakeEngine::start(container("bridge", "172.17.0.2", false));
    let _registrar = registrar(&agent, &address, &["-internal"]);
    let answered = |expected: &[&str]| wait_for_addresses(&agent, expected);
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
        output.contains("web is not registered: it has no published port").ok_or(output)
    });
}

#[test]
fn a_container_replaces_its_registration_by_the_release_before_and_keeps_its_secrets() {
    let agent = AgentBuilder::dev().start();
    let mut web = container("bridge", "172.17.0.2", false);
    web["Config"]["Env"] = json!(["SERVICE_ID=web", "SERVICE_PASSWORD=hunter2", "SERVICE_REGION=eu", "SERVICE_RACK=a"]);
    web["Config"]["Labels"] = json!({"SERVICE_RACK": "b"});
    let (_engine, address) = FakeEngine::start(web);
    let meta = json!({"registrar": format!("docker {address}")});
    agent.put_ok(
        "/v1/agent/service/register",
        &json!({"ID": "web", "Name": "nginx", "Meta": meta, "Check": {"TTL": "1h"}}),
    );
    let _registrar = registrar(&agent, &address, &["-internal", "-publish-meta=region"]);
    wait_for_addresses(&agent, &["172.17.0.2"]);
    let text = agent.dns_answers("nginx.service.consul TXT").concat();
    assert!(text.contains("region=eu") && !text.contains("rack"), "{text}");
    assert!(!agent.get("/v1/agent/service/web").text().contains("hunter2"));
    assert_eq!(agent.get("/v1/agent/service/web").json()["Meta"]["rack"], "b");
    assert_eq!(agent.get("/v1/agent/service/web").json()["Meta"]["dns-publish"], "region");
}

#[test]
fn a_registration_replaces_only_the_checks_of_the_registrar() {
    let agent = AgentBuilder::dev().start();
    let with_labels = |labels: Value| {
        let mut web = container("bridge", "172.17.0.2", false);
        web["Config"]["Env"] = json!(["SERVICE_ID=web"]);
        web["Config"]["Labels"] = labels;
        web
    };
    let (engine, address) = FakeEngine::start(with_labels(json!({})));
    let _registrar = registrar(&agent, &address, &["-internal"]);
    wait_for_addresses(&agent, &["172.17.0.2"]);
    agent.put_ok("/v1/agent/check/register", &json!({"Name": "added", "ServiceID": "web", "TTL": "1h"}));
    for (labels, own) in [
        (json!({"SERVICE_CHECK_TTL": "1h"}), "service:web"),
        (json!({"SERVICE_CHECK_TTL": "1h", "SERVICE_CHECK_ID": "named"}), "named"),
        (json!({}), "health:web"),
    ] {
        engine.change(with_labels(labels), json!({"Type": "container", "Action": "start", "Actor": {"ID": "c1"}}));
        eventually(own, || {
            let checks = agent.get("/v1/agent/checks").json();
            checks.as_object().unwrap().keys().eq(["added", own]).ok_or(checks)
        });
    }
}

#[test]
fn an_id_of_another_engine_is_reported_and_replaced_only_on_request() {
    let agent = AgentBuilder::dev().start();
    let [(_one, first), (_other, second)] =
        ["10.1.0.1", "10.2.0.1"].map(|it| FakeEngine::start(container("a", it, false)));
    let of_first = registrar(&agent, &first, &["-internal"]);
    wait_for_addresses(&agent, &["10.1.0.1"]);
    let of_second = registrar(&agent, &second, &["-internal"]);
    let flag = eventually("the conflict", || {
        let report = agent.get("/v1/status/problems").text();
        report.split(' ').find(|word| word.starts_with("-take-over=")).map(str::to_owned).ok_or(report.clone())
    });
    assert_eq!(agent.cli(&["status"]).code, 2);
    wait_for_addresses(&agent, &["10.1.0.1"]);
    drop((of_first, of_second));
    let _successor = registrar(&agent, &second, &["-internal", &flag]);
    wait_for_addresses(&agent, &["10.2.0.1"]);
}

#[test]
fn a_registrar_with_another_ip_keeps_the_services_of_its_engine() {
    let agent = AgentBuilder::dev().start();
    let mut web = container("bridge", "172.17.0.2", false);
    web["Config"]["Env"] = json!(["SERVICE_ID=web"]);
    web["NetworkSettings"]["Ports"]["80/tcp"] = json!([{"HostIp": "", "HostPort": "8080"}]);
    let (_engine, address) = FakeEngine::start(web);
    for ip in ["10.0.0.1", "10.0.0.2"] {
        let _registrar = registrar(&agent, &address, &["-ip", ip]);
        wait_for_addresses(&agent, &[ip]);
    }
}
