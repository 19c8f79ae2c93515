//! Forwarded ports: settings, reloads, health, the command, and other people's servers behind them.

#[cfg(target_os = "linux")]
mod open_files;
#[cfg(target_os = "linux")]
mod programs;
#[cfg(all(target_os = "linux", not(feature = "portable")))]
mod restart;
mod transparency;
mod udp;

use std::{
    io::{Read as _, Write as _},
    net::{SocketAddr, TcpListener, TcpStream},
    os::unix::net::UnixStream,
    process::Command,
};

use serde_json::{Value, json};
use usher_tests::{
    agent::{AgentBuilder, TestAgent},
    backends::http::{HttpBackend, HttpBehavior},
    binary,
    http::HttpClient,
    poll::{MAX_WAIT, eventually},
    ports::free_port,
    process::{ChildProcess, Signal},
};

/// An agent that forwards this port to the service `web`.
fn forwarding(port: u16) -> AgentBuilder {
    AgentBuilder::dev().config(json!({"forward": {format!("127.0.0.1:{port}"): "web"}}))
}

/// Registers an instance of `service` on this host, with a check that the test controls.
fn register(agent: &TestAgent, service: &str, id: &str, port: u16, more: Value) {
    let mut definition = json!({
        "Name": service, "ID": id, "Address": "127.0.0.1", "Port": port,
        "Check": {"CheckID": id, "TTL": "1h", "Status": "passing"},
    });
    definition.as_object_mut().unwrap().extend(more.as_object().cloned().unwrap_or_default());
    agent.put_ok("/v1/agent/service/register", &definition);
}

/// A web server that responds with its name, registered as an instance of `web`.
fn web(agent: &TestAgent, name: &str) -> HttpBackend {
    let backend = HttpBackend::start();
    backend.set(HttpBehavior::Status(200, name.to_owned()));
    register(agent, "web", name, backend.acceptor().port(), json!({}));
    backend
}

/// Waits until each forward of the agent has this number of instances.
fn wait_for_instances(agent: &TestAgent, count: usize) {
    eventually("the instances of the forwards", || {
        let listed = agent.get("/v1/agent/forwards").json();
        let has_all = |forward: &Value| forward["Instances"].as_array().unwrap().len() == count;
        if listed.as_array().unwrap().iter().all(has_all) { Ok(()) } else { Err(listed) }
    });
}

/// The name of the instance that responds at the port.
fn served(port: u16) -> Result<String, String> {
    HttpClient::local(port).get("/").map(|response| response.text()).map_err(|error| error.to_string())
}

fn becomes(port: u16, name: &str) {
    eventually("the instance that responds", || match served(port) {
        Ok(served) if served == name => Ok(()),
        other => Err(other),
    });
}

#[test]
fn connections_go_where_dns_points() {
    let port = free_port();
    let agent = forwarding(port).start();
    assert!(served(port).is_err(), "there is no instance");
    assert!(agent.wait_for_output("Refused").contains("no service"));
    let one = web(&agent, "one");
    becomes(port, "one");

    let other = HttpBackend::start();
    other.set(HttpBehavior::Status(200, "other".to_owned()));
    register(&agent, "web", "other", other.acceptor().port(), json!({"Priority": 2}));
    agent.put_ok("/v1/agent/check/fail/one", &Value::Null);
    becomes(port, "other");
    agent.put_ok("/v1/agent/check/pass/one", &Value::Null);
    becomes(port, "one");
    one.acceptor().down();
    assert_eq!(served(port).as_deref(), Ok("other"), "DNS does not know yet that the other one is gone");
}

#[test]
fn connections_to_a_critical_instance_are_closed_and_to_a_draining_one_kept() {
    let port = free_port();
    let agent = forwarding(port).start();
    let listener = TcpListener::bind("127.0.0.1:0").unwrap();
    let instance = listener.local_addr().unwrap().port();
    register(&agent, "web", "w", instance, json!({}));
    let becomes = |state: &str| {
        eventually("the state of the instance", || {
            let listed = agent.get("/v1/agent/forwards").json();
            if listed[0]["Instances"][0]["State"] == state { Ok(()) } else { Err(listed) }
        });
    };
    becomes("ready");
    let mut client = TcpStream::connect(("127.0.0.1", port)).unwrap();
    client.set_read_timeout(Some(MAX_WAIT)).unwrap();
    let (mut server, _) = listener.accept().unwrap();
    register(&agent, "web", "w", instance, json!({"Draining": true}));
    becomes("draining");
    server.write_all(b"y").unwrap();
    client.read_exact(&mut [0]).unwrap();

    agent.put_ok("/v1/agent/check/fail/w", &Value::Null);
    assert!(client.read(&mut [0]).is_err(), "it is reset");
}

#[test]
fn a_reload_changes_forwards_and_leaves_the_others() {
    let (port, second) = (free_port(), free_port());
    let agent = forwarding(port).start();
    // A reload with -dev forgets what was registered with the agent, but not other nodes.
    let register_elsewhere = |service: &str, port: u16| {
        let service = json!({"Service": service, "Port": port});
        agent.put_ok("/v1/catalog/register", &json!({"Node": "n", "Address": "127.0.0.1", "Service": service}));
    };
    let one = HttpBackend::start();
    one.set(HttpBehavior::Status(200, "one".to_owned()));
    register_elsewhere("web", one.acceptor().port());
    becomes(port, "one");
    let listener = TcpListener::bind("127.0.0.1:0").unwrap();
    register_elsewhere("long", listener.local_addr().unwrap().port());

    let socket = agent.folder().join("long.sock");
    let set = |forward: Value| {
        let mut config: Value = serde_json::from_slice(&std::fs::read(&agent.config).unwrap()).unwrap();
        config["forward"] = forward;
        std::fs::write(&agent.config, config.to_string()).unwrap();
        agent.cli(&["reload"])
    };
    let forwards = json!({format!("{port}"): "web", format!("{}", socket.display()): "long"});
    let reloaded = set(forwards.clone());
    assert_eq!(reloaded.code, 0, "{}", reloaded.err());
    let mut client = UnixStream::connect(&socket).unwrap();
    let (mut server, _) = listener.accept().unwrap();
    assert_eq!(served(port).as_deref(), Ok("one"));

    // A port in use changes nothing, and the error names the setting.
    let taken = TcpListener::bind(("127.0.0.1", second)).unwrap();
    let refused = set(json!({format!("{second}"): "web"}));
    let expected = format!("cannot listen on forward 127.0.0.1:{second}: Address already in use");
    assert!(refused.code != 0 && refused.err().contains(&expected), "{}", refused.err());
    drop(taken);
    let mut more = forwards;
    more[format!("{second}")] = json!("web");
    assert_eq!(set(more).code, 0);
    becomes(second, "one");
    client.write_all(b"still here").unwrap();
    server.read_exact(&mut [0; 10]).unwrap();

    assert_eq!(set(json!({})).code, 0);
    assert!(matches!(client.read(&mut [0]), Ok(0) | Err(_)), "its forward is gone");
    assert!(!socket.exists());
    assert!(served(port).is_err());
}

#[test]
fn a_port_in_use_stops_the_start() {
    let taken = TcpListener::bind("127.0.0.1:0").unwrap();
    let address: SocketAddr = taken.local_addr().unwrap();
    let ended = forwarding(address.port()).start_refused();
    let expected = format!("cannot listen on forward {address}: Address already in use (os error 98)");
    assert!(
        ended.err().contains(&expected) && ended.err().contains("set a different one with forward"),
        "{}",
        ended.err()
    );
    let ended = AgentBuilder::dev().config(json!({"forward": {"udp://192.0.2.1:514": "log"}})).start_refused();
    assert!(ended.err().contains("set another one with forward"), "{}", ended.err());
}

#[test]
fn the_command_lists_forwards_and_forwards_itself() {
    let port = free_port();
    let agent = forwarding(port).start();
    let one = web(&agent, "one");
    becomes(port, "one");
    let listed = agent.cli(&["forward"]).out();
    let address = one.acceptor().address();
    let words = [format!("127.0.0.1:{port}"), "web".to_owned(), address.to_string(), "ready".to_owned()];
    assert!(listed.lines().any(|line| line.split_whitespace().take(4).eq(&words)), "{listed}");
    assert!(listed.lines().any(|line| line.split_whitespace().take(2).eq([&words[0], "127.0.0.1"])), "{listed}");

    let own = free_port();
    let mut command = Command::new(binary::usher());
    command.args(["forward", &format!("{own}=web")]).env("CONSUL_HTTP_ADDR", format!("127.0.0.1:{}", agent.ports.http));
    let mut process = ChildProcess::spawn(&mut command, &agent.folder().join("forward.log")).unwrap();
    becomes(own, "one");
    let other = HttpBackend::start();
    other.set(HttpBehavior::Status(200, "other".to_owned()));
    register(&agent, "web", "other", other.acceptor().port(), json!({}));
    agent.put_ok("/v1/agent/service/deregister/one", &Value::Null);
    becomes(own, "other");
    process.signal(Signal::INT);
    assert!(process.wait(MAX_WAIT).is_some_and(|status| status.success()), "{}", process.output());

    let refused = agent.cli(&["forward", "80=n1.node.consul"]);
    assert!(refused.code != 0 && refused.err().contains("is neither a service nor a DNS name"), "{}", refused.err());
}

#[test]
fn the_page_lists_forwards_with_instances_and_clients() {
    let (port, unused) = (free_port(), free_port());
    let agent = forwarding(port).config(json!({"forward": {format!("udp://{unused}"): "log"}})).flag("-ui").start();
    let one = web(&agent, "one");
    becomes(port, "one");
    let expected = [
        format!("<h2>127.0.0.1:{port} → "),
        format!("<code>{}</code></th><td><span class=\"status passing\">ready</span>", one.acceptor().address()),
        // Its connections have ended.
        "<code>127.0.0.1</code></th><td>0</td>".to_owned(),
        format!("<h2>udp://127.0.0.1:{unused} → "),
        "No instance: no service".to_owned(),
    ];
    eventually("the page has all of it", || {
        let page = agent.get("/ui/forwards").text();
        if expected.iter().all(|part| page.contains(part)) { Ok(()) } else { Err(page) }
    });
}
