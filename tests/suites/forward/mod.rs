//! Forwarded ports: settings, reloads, health, the command, and other people's servers behind them.

mod closing;
#[cfg(target_os = "linux")]
mod hosts;
mod losses;
#[cfg(target_os = "linux")]
mod open_files;
#[cfg(target_os = "linux")]
mod programs;
#[cfg(all(target_os = "linux", not(feature = "portable")))]
mod restart;
#[cfg(target_os = "linux")]
mod transparency;
mod udp;

use std::{
    assert_matches,
    io::{ErrorKind, Read as _, Write as _},
    net::{Ipv4Addr, SocketAddr, TcpListener, TcpStream},
    os::unix::net::UnixStream,
};

use serde_json::{Value, json};
use usher_tests::{
    agent::{AgentBuilder, TestAgent},
    backends::{
        dns::DnsBackend,
        http::{HttpBackend, HttpBehavior},
    },
    binary,
    environment::clean_command,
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
        listed.as_array().unwrap().iter().all(has_all).ok_or(listed)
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

/// Both ends of a forwarded connection.
struct HeldConnection {
    client: TcpStream,
    server: TcpStream,
}

impl HeldConnection {
    /// Connects through a forward that leads to `instance`.
    fn open(forward: impl Into<SocketAddr>, instance: &TcpListener) -> Self {
        let client = TcpStream::connect(forward.into()).unwrap();
        instance.set_nonblocking(true).unwrap();
        let (server, _) = eventually("the instance gets the connection", || instance.accept());
        server.set_nonblocking(false).unwrap();
        for end in [&client, &server] {
            end.set_read_timeout(Some(MAX_WAIT)).unwrap();
        }
        let mut held = Self { client, server };
        held.assert_open();
        held
    }

    #[track_caller]
    fn assert_open(&mut self) {
        self.client.write_all(b"?").unwrap();
        self.server.read_exact(&mut [0]).unwrap();
        self.server.write_all(b"!").unwrap();
        self.client.read_exact(&mut [0]).unwrap();
    }

    #[track_caller]
    fn assert_reset(mut self) {
        assert_eq!(self.client.read(&mut [0]).map_err(|error| error.kind()), Err(ErrorKind::ConnectionReset));
    }
}

/// A listener on this host, and its port.
fn listen() -> (TcpListener, u16) {
    let listener = TcpListener::bind("127.0.0.1:0").unwrap();
    let port = listener.local_addr().unwrap().port();
    (listener, port)
}

/// Waits until the first forward has an instance with this port in this state.
fn wait_for_state(agent: &HttpClient, port: u16, state: &str) {
    eventually(state, || {
        let listed = agent.get("/v1/agent/forwards").map_err(|error| error.to_string())?.json();
        let is_it = |it: &Value| it["Address"].as_str().unwrap().ends_with(&format!(":{port}")) && it["State"] == state;
        listed[0]["Instances"].as_array().unwrap().iter().any(is_it).ok_or_else(|| listed.to_string())
    });
}

/// A connection through the forward at `port`, as soon as that has `instance`.
fn hold(agent: &TestAgent, port: u16, instance: &TcpListener) -> HeldConnection {
    wait_for_state(&agent.http(), instance.local_addr().unwrap().port(), "ready");
    HeldConnection::open((Ipv4Addr::LOCALHOST, port), instance)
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
    // A process that another test is starting can hold a copy of the listener for a moment, which accepts and then resets.
    eventually("its port is closed", || {
        TcpStream::connect((Ipv4Addr::LOCALHOST, one.acceptor().port())).err().ok_or("open")
    });
    assert_eq!(served(port).as_deref(), Ok("other"), "DNS does not know yet that the other one is gone");
}

#[test]
fn host_names_are_resolved_by_the_agent() {
    let (port, recursor, (listener, instance)) = (free_port(), DnsBackend::start(), listen());
    recursor.set("db.test", &[Ipv4Addr::LOCALHOST]);
    let agent = forwarding(port).config(json!({"recursors": [recursor.udp().address()]})).start();
    register(&agent, "web", "w", instance, json!({"Address": "DB.test"}));
    let held = hold(&agent, port, &listener);
    assert_eq!(agent.get("/v1/agent/forwards").json()[0]["Instances"][0]["Address"], format!("db.test:{instance}"));
    agent.put_ok("/v1/agent/service/maintenance/w?enable=true", &Value::Null);
    held.assert_reset();

    // The recursor does not know this one.
    register(&agent, "web", "local", instance, json!({"Address": "localhost"}));
    hold(&agent, port, &listener);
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

    let socket = agent.directory().join("long.sock");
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
    assert_matches!(client.read(&mut [0]), Ok(0) | Err(_), "its forward is gone");
    assert!(!socket.exists());
    assert!(served(port).is_err());
}

#[test]
fn a_port_in_use_costs_only_its_forward_until_a_reload_finds_it_free() {
    let (port, other) = (free_port(), free_port());
    let taken = TcpListener::bind(("127.0.0.1", port)).unwrap();
    let one = HttpBackend::start();
    one.set(HttpBehavior::Status(200, "one".to_owned()));
    let more =
        json!({"forward": {other.to_string(): "web"}, "services": [{"name": "web", "port": one.acceptor().port()}]});
    let agent = forwarding(port).config(more).start();
    becomes(other, "one");
    let expected = format!("cannot listen on forward 127.0.0.1:{port}: Address already in use");
    assert!(agent.wait_for_output("Not forwarding").contains(&expected));
    assert_eq!(agent.cli(&["reload"]).code, 0);
    assert!(agent.cli(&["forward"]).out().contains(&expected));
    agent.conditions().wait_until_raised("forward-down");
    drop(taken);
    eventually("the port is free", || TcpListener::bind(("127.0.0.1", port)));
    assert_eq!(agent.cli(&["reload"]).code, 0);
    becomes(port, "one");
    assert!(!agent.cli(&["forward"]).out().contains(&expected));
    agent.conditions().wait_until_cleared("forward-down");
}

#[test]
fn an_address_of_another_host_stops_the_start() {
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
    let mut command = clean_command(binary::usher());
    command.args(["forward", &format!("{own}=web")]).env("CONSUL_HTTP_ADDR", format!("127.0.0.1:{}", agent.ports.http));
    let mut process = ChildProcess::spawn(&mut command, &agent.directory().join("forward.log")).unwrap();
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
fn the_command_outlives_a_hangup_under_nohup_and_ends_while_its_agent_hangs() {
    let (mut agent, port, (listener, instance)) = (AgentBuilder::dev().start(), free_port(), listen());
    register(&agent, "web", "w", instance, json!({}));
    let start = |api: u16| {
        // As nohup does it.
        let mut command = clean_command("sh");
        command.args(["-c", "trap '' HUP; exec \"$@\"", "sh"]);
        command.arg(binary::usher()).args(["forward", &format!("-http-addr=127.0.0.1:{api}"), &format!("{port}=web")]);
        ChildProcess::spawn(&mut command, &agent.directory().join(format!("forward{api}.log"))).unwrap()
    };
    let (hanging, api) = listen();
    let (mut waiting, mut process) = (start(api), start(agent.ports.http));
    let _request = hanging.accept().unwrap();
    waiting.signal(Signal::INT);
    assert!(waiting.wait(MAX_WAIT).is_some_and(|status| status.success()), "{}", waiting.output());

    eventually("it has the instance", || Some(process.output()).filter(|it| it.contains("1 instance")).ok_or(()));
    let mut held = HeldConnection::open((Ipv4Addr::LOCALHOST, port), &listener);
    process.signal(Signal::HUP);
    agent.kill();
    eventually("it runs on", || Some(process.output()).filter(|it| it.contains("cannot follow")).ok_or(()));
    held.assert_open();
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
        expected.iter().all(|part| page.contains(part)).ok_or(page)
    });
}

#[test]
fn the_name_of_a_service_may_have_dots() {
    let (port, backend) = (free_port(), HttpBackend::start());
    let agent = AgentBuilder::dev().config(json!({"forward": {port.to_string(): "pay.api"}})).start();
    backend.set(HttpBehavior::Status(200, "paid".to_owned()));
    register(&agent, "pay.api", "one", backend.acceptor().port(), json!({}));
    becomes(port, "paid");
}
