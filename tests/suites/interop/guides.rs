//! The examples of `docs/applications.md` and `docs/examples`, run with their own programs. Only the ports differ.

use std::{env, fs, net::TcpStream, path::Path, process::Command};

use serde_json::json;
use usher_tests::{
    agent::{AgentBuilder, TestAgent},
    code_blocks,
    command::{RunOptions, run},
    environment::{clean_command, run_in},
    http::HttpClient,
    poll::eventually,
    ports::{Ports, free_port},
    process::{ChildProcess, Signal},
    programs::find_program,
    workspace,
};

/// An example with the ports of `agent`, and `port` for that of the service.
fn with_ports(text: &str, agent: &TestAgent, port: u16) -> String {
    let ports = regex::Regex::new(r"\b8(500|600|080)\b").unwrap();
    let replace = |found: &regex::Captures<'_>| match &found[1] {
        "500" => agent.ports.http.to_string(),
        "600" => agent.ports.dns.to_string(),
        _ => port.to_string(),
    };
    ports.replace_all(text, replace).into_owned()
}

fn command_in(directory: &Path, program: &str, arguments: &[&str]) -> Command {
    let mut command = clean_command(find_program(program));
    run_in(&mut command, directory).args(arguments).env("HOME", directory);
    command
}

fn run_ok(command: &mut Command) {
    let ended = run(command, &RunOptions::default()).unwrap();
    assert_eq!(ended.code, 0, "{}\n{}", ended.out(), ended.err());
}

/// Copies the example `file`, and runs it with the command that `prepare` returns.
fn stays_registered_until_it_stops(file: &str, prepare: impl FnOnce(&Path) -> Command) {
    let builder = AgentBuilder::dev().ports(Ports::free());
    let mut agent = builder.start();
    let (directory, port) = (tempfile::tempdir().unwrap(), free_port());
    let example = fs::read_to_string(workspace().join("docs/examples").join(file)).unwrap();
    fs::write(directory.path().join(file), with_ports(&example, &agent, port)).unwrap();
    let mut application = ChildProcess::spawn(&mut prepare(directory.path()), &directory.path().join("log")).unwrap();
    application.wait_for_output("healthy instances: 1");
    let _idle = TcpStream::connect(("127.0.0.1", port)).unwrap();
    assert_eq!(HttpClient::local(port).get("/").unwrap().status, 200);

    // The agent forgets its services, so each count needs a new registration.
    for (signal, count) in [(Signal::TERM, 2), (Signal::KILL, 3)] {
        agent.signal(signal);
        agent.wait();
        agent = builder.start();
        for other in 1..count {
            agent.put_ok("/v1/agent/service/register", &json!({"Name": "web", "ID": other.to_string()}));
        }
        application.wait_for_output(&format!("healthy instances: {count}"));
    }
    application.signal(Signal::TERM);
    eventually("it has deregistered", || match agent.get("/v1/agent/service/web").status {
        404 => Ok(()),
        _ => Err(application.output()),
    });
}

#[test]
#[ignore = "needs go, and its compiled standard library in USHER_GO_CACHE"]
fn go() {
    let cache =
        env::var("USHER_GO_CACHE").expect("this test needs the cache of .ci/install-programs in USHER_GO_CACHE");
    let settings = [("GOCACHE", cache.as_str()), ("CGO_ENABLED", "0"), ("GOPROXY", "off")];
    stays_registered_until_it_stops("main.go", |directory| {
        run_ok(command_in(directory, "go", &["build", "main.go"]).envs(settings));
        clean_command(directory.join("main"))
    });
}

#[test]
#[ignore = "needs python3"]
fn python() {
    stays_registered_until_it_stops("main.py", |directory| command_in(directory, "python3", &["main.py"]));
}

#[test]
#[ignore = "needs node"]
fn node() {
    stays_registered_until_it_stops("main.mjs", |directory| command_in(directory, "node", &["main.mjs"]));
}

#[test]
#[ignore = "needs a JDK"]
fn java() {
    stays_registered_until_it_stops("Main.java", |directory| command_in(directory, "java", &["Main.java"]));
}

/// Twenty servers at `PORT` of 127.0.2.1 and the following addresses, which respond with their number.
const GRPC_SERVERS: &str = r#"
import concurrent.futures, grpc, time
servers = []
for number in range(1, 21):
    method = grpc.unary_unary_rpc_method_handler(lambda request, context, number=number: bytes([number]))
    handler = grpc.method_handlers_generic_handler("test", {"number": method})
    servers.append(grpc.server(concurrent.futures.ThreadPoolExecutor(1), [handler]))
    servers[-1].add_insecure_port(f"127.0.2.{number}:PORT")
    servers[-1].start()
"#;
const GRPC_CALLS: &str = r#"
reached, deadline = set(), time.monotonic() + 45
while len(reached) < 20 and time.monotonic() < deadline:
    reached.add(channel.unary_unary("/test/number")(b""))
for server in servers:
    server.stop(0)
assert len(reached) == 20, reached
"#;

#[test]
#[ignore = "needs Debian's python3-grpcio"]
fn grpc_reaches_all_of_twenty_servers() {
    let [settings, client] = code_blocks::of_section("applications.md", "gRPC").try_into().unwrap();
    let agent = AgentBuilder::dev().flag(&format!("-hcl={settings}")).start();
    let port = free_port();
    for address in (1..=20).map(|number| format!("127.0.2.{number}")) {
        agent.put_ok("/v1/agent/service/register", &json!({"Name": "web", "ID": address, "Address": address}));
    }
    let servers = GRPC_SERVERS.replace("PORT", &port.to_string());
    let client = with_ports(&client, &agent, port);
    run_ok(clean_command("/usr/bin/python3").args(["-c", &format!("{servers}{client}{GRPC_CALLS}")]));
}
