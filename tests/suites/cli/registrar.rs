//! `usher registrar docker` with containers that crash or move to another network.

use std::{
    io::{BufRead as _, BufReader, Write as _},
    net::{TcpListener, TcpStream},
    sync::{Arc, Mutex},
    thread,
    time::Duration,
};

use serde_json::{Value, json};
use usher_tests::{
    agent::{AgentBuilder, TestAgent},
    binary::usher,
    environment::clean_command,
    poll::eventually,
    process::ChildProcess,
};

/// Interval at which an event stream checks for new events.
const PAUSE: Duration = Duration::from_millis(20);

/// A container engine with one container. Its responses follow the reference of Docker's API.
#[derive(Clone)]
struct Engine(Arc<Mutex<(Value, Vec<Value>)>>);

impl Engine {
    fn start(container: Value) -> (Self, String) {
        let engine = Self(Arc::new(Mutex::new((container, Vec::new()))));
        let listener = TcpListener::bind("127.0.0.1:0").unwrap();
        let address = format!("tcp://{}", listener.local_addr().unwrap());
        let serving = engine.clone();
        thread::spawn(move || {
            for stream in listener.incoming().flatten() {
                let engine = serving.clone();
                // The client may disconnect at any time.
                thread::spawn(move || engine.answer(stream).ok());
            }
        });
        (engine, address)
    }

    fn change(&self, container: Value, event: Value) {
        let mut state = self.0.lock().unwrap();
        state.0 = container;
        state.1.push(event);
    }

    fn answer(&self, mut stream: TcpStream) -> std::io::Result<()> {
        let mut lines = BufReader::new(stream.try_clone()?).lines();
        let request = lines.next().transpose()?.unwrap_or_default();
        while lines.next().transpose()?.is_some_and(|line| !line.is_empty()) {}
        let container = self.0.lock().unwrap().0.clone();
        let body = match request.split([' ', '?']).nth(1).unwrap_or_default() {
            "/events" => return self.stream_events(&mut stream),
            "/containers/json" => json!([{"Id": container["Id"]}]),
            _ => container,
        };
        let body = body.to_string();
        write!(stream, "HTTP/1.1 200 OK\r\nContent-Length: {}\r\nConnection: close\r\n\r\n{body}", body.len())
    }

    fn stream_events(&self, stream: &mut TcpStream) -> std::io::Result<()> {
        write!(stream, "HTTP/1.1 200 OK\r\nTransfer-Encoding: chunked\r\n\r\n")?;
        let mut sent = self.0.lock().unwrap().1.len();
        loop {
            let new = self.0.lock().unwrap().1[sent..].to_vec();
            for event in &new {
                let line = format!("{event}\n");
                write!(stream, "{:x}\r\n{line}\r\n", line.len())?;
            }
            sent += new.len();
            thread::sleep(PAUSE);
        }
    }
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
    ChildProcess::spawn(&mut command, &agent.folder().join("registrar")).unwrap()
}

#[test]
fn a_container_that_crashes_or_moves_is_answered_rightly() {
    let agent = AgentBuilder::dev().start();
    let (engine, address) = Engine::start(container("bridge", "172.17.0.2", false));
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
    let (_engine, address) = Engine::start(container("bridge", "172.17.0.2", false));
    let registrar = registrar(&agent, &address, &[]);
    eventually("the reason", || {
        let output = registrar.output();
        if output.contains("web is not registered: it has no published port") { Ok(()) } else { Err(output) }
    });
}
