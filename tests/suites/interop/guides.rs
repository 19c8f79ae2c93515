//! The examples of `docs/applications.md` and for Prometheus, run with their own programs. Only the ports differ.

use std::{fs, net::TcpListener, path::Path, process::Command};

use serde_json::json;
use usher_tests::{
    agent::{AgentBuilder, TestAgent},
    binary::usher,
    code_blocks,
    command::{RunOptions, run},
    environment::{clean_command, run_in},
    http::HttpClient,
    poll::eventually,
    ports::free_port,
    process::{ChildProcess, Signal},
    programs::find_program,
};

/// A code block of a section, with the ports of `agent`, and `port` for that of the service.
fn example(page: &str, (heading, index): (&str, usize), agent: &TestAgent, port: u16) -> String {
    let text = code_blocks::of_section(page, heading).remove(index);
    let ports = regex::Regex::new(r"\b8(500|600|080)\b").unwrap();
    let replace = |found: &regex::Captures<'_>| match &found[1] {
        "500" => agent.ports.http.to_string(),
        "600" => agent.ports.dns.to_string(),
        _ => port.to_string(),
    };
    ports.replace_all(&text, replace).into_owned()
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

/// Writes the example into `file`, and runs it with the command that `prepare` returns.
fn registers_watches_and_deregisters(heading: &str, file: &str, prepare: impl FnOnce(&Path) -> Command) {
    let agent = AgentBuilder::dev().start();
    let service = TcpListener::bind("127.0.0.1:0").unwrap();
    let directory = tempfile::tempdir().unwrap();
    let source = example("applications.md", (heading, 0), &agent, service.local_addr().unwrap().port());
    fs::write(directory.path().join(file), source).unwrap();
    let mut application = ChildProcess::spawn(&mut prepare(directory.path()), &directory.path().join("log")).unwrap();
    let prints = |text: &str| {
        eventually(text, || Some(application.output()).filter(|it| !it.contains(text)).map_or(Ok(()), Err))
    };
    prints("healthy instances: 1");
    agent.put_ok("/v1/agent/service/register", &json!({"Name": "web", "ID": "other", "Port": 1}));
    prints("healthy instances: 2");
    application.signal(Signal::TERM);
    eventually("it has deregistered", || match agent.get("/v1/agent/service/web").status {
        404 => Ok(()),
        _ => Err(application.output()),
    });
}

#[test]
#[ignore = "needs go"]
fn go() {
    registers_watches_and_deregisters("Go", "main.go", |directory| {
        run_ok(command_in(directory, "go", &["build", "main.go"]).env("GOPROXY", "off"));
        clean_command(directory.join("main"))
    });
}

#[test]
#[ignore = "needs python3"]
fn python() {
    registers_watches_and_deregisters("Python", "main.py", |directory| command_in(directory, "python3", &["main.py"]));
}

#[test]
#[ignore = "needs node"]
fn node() {
    registers_watches_and_deregisters("Node.js", "main.mjs", |directory| command_in(directory, "node", &["main.mjs"]));
}

#[test]
#[ignore = "needs a JDK"]
fn java() {
    registers_watches_and_deregisters("Java", "Main.java", |directory| command_in(directory, "java", &["Main.java"]));
}

#[test]
#[ignore = "needs Debian's python3-grpcio"]
fn grpc() {
    let agent = AgentBuilder::dev().start();
    let port = free_port();
    agent.put_ok("/v1/agent/service/register", &json!({"Name": "web", "Port": port}));
    let server = format!(
        "import grpc, concurrent.futures as f\nserver = grpc.server(f.ThreadPoolExecutor())\n\
         server.add_insecure_port('127.0.0.1:{port}')\nserver.start()\n"
    );
    let client = example("applications.md", ("gRPC", 0), &agent, port);
    run_ok(clean_command("/usr/bin/python3").args(["-c", &format!("{server}{client}\nserver.stop(0)")]));
}

#[test]
#[ignore = "needs prometheus and jq"]
fn prometheus_scrapes_an_agent_with_acls() {
    let secret = "11111111-2222-4333-8444-555555555555";
    let acl = json!({"enabled": true, "default_policy": "deny", "tokens": {"initial_management": secret}});
    let agent = AgentBuilder::dev().config(json!({"acl": acl})).spawn();
    eventually("the first token", || match agent.http().get(&format!("/v1/acl/token/self?token={secret}")) {
        Ok(response) if response.status == 200 => Ok(()),
        other => Err(other),
    });
    let directory = tempfile::tempdir().unwrap();
    let block = |index| example("load-balancers.md", ("Prometheus", index), &agent, 0);
    let script = format!("usher() {{ '{}' \"$@\"; }}\n{}", usher().display(), block(0));
    let mut shell = command_in(directory.path(), "sh", &["-ec", &script]);
    run_ok(shell.env("CONSUL_HTTP_ADDR", agent.http().to_string()).env("CONSUL_HTTP_TOKEN", secret));
    fs::write(directory.path().join("prometheus.yml"), format!("global: {{scrape_interval: 1s}}\n{}", block(1)))
        .unwrap();

    let port = free_port();
    let listen = format!("--web.listen-address=127.0.0.1:{port}");
    let arguments = ["--config.file=prometheus.yml", "--storage.tsdb.path=series", &listen];
    let mut command = command_in(directory.path(), "prometheus", &arguments);
    let prometheus = ChildProcess::spawn(&mut command, &directory.path().join("log")).unwrap();
    eventually("a scraped metric", || match HttpClient::local(port).get("/api/v1/query?query=consul_version") {
        Ok(response) if response.text().contains("consul_version") => Ok(()),
        other => Err(format!("{other:?}\n{}", prometheus.output())),
    });
}
