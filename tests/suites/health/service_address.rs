//! Checks of a service's own port probe the address that clients get.

use usher_tests::{
    agent::AgentBuilder,
    backends::http::{HttpBackend, HttpBehavior},
    cluster::TestCluster,
    poll::eventually,
    process::ChildProcess,
};

#[test]
fn a_program_on_localhost_fails_with_advice_unless_the_check_names_that_host() {
    let cluster = TestCluster::loopback().servers(1);
    cluster.wait_until_formed();
    let backend = HttpBackend::start();
    let port = format!("-port={}", backend.acceptor().port());
    let of_node = cluster.address("s1").to_string();
    for (name, address, check, status) in [
        ("given", of_node.as_str(), "-check-http=/", "critical"),
        ("http", "", "-check-http=/", "critical"),
        ("tcp", "", "-check-tcp=true", "critical"),
        ("named", "", &format!("-check-http={}", backend.url("/")), "passing"),
    ] {
        cluster["s1"].cli_ok(&[
            "services",
            "register",
            "-name",
            name,
            "-address",
            address,
            &port,
            check,
            "-check-interval=1s",
        ]);
        let result =
            eventually("a result", || match &cluster["s1"].json("/v1/agent/checks")[format!("service:{name}")] {
                result if result["Output"] == "" => Err(name),
                result => Ok(result.clone()),
            });
        assert_eq!(result["Status"], status, "{result}");
        assert_eq!(
            result["Output"].as_str().unwrap().contains("answers on localhost"),
            status == "critical",
            "{result}"
        );
    }
}

#[test]
fn a_status_page_may_respond_only_on_localhost() {
    let cluster = TestCluster::loopback().servers(1);
    cluster.wait_until_formed();
    let backend = HttpBackend::start();
    let port = backend.acceptor().port();
    let _for_clients = std::net::TcpListener::bind((cluster.address("s1"), port)).unwrap();
    for (name, host) in [("named", "localhost:"), ("numbered", "127.0.0.1:")] {
        backend.set_script(move |request| {
            let is_known = request.headers.get("host").is_some_and(|given| given.starts_with(host));
            HttpBehavior::Status(if is_known { 200 } else { 404 }, String::new())
        });
        let check = ["-check-http=/", "-check-interval=1s", "-check-timeout=2s"];
        cluster["s1"]
            .cli_ok(&[&["services", "register", "-name", name, "-port", &port.to_string()], &check[..]].concat());
        cluster["s1"].wait_for_answer(&format!("{name}.service.consul A"), &[&cluster.address("s1").to_string()]);
    }
}

#[test]
fn a_kept_check_follows_the_port_of_its_instance() {
    let agent = AgentBuilder::dev().start();
    let (first, second) = (HttpBackend::start(), HttpBackend::start());
    let [first_port, second_port] = [&first, &second].map(|backend| backend.acceptor().port());
    let wait_for_probe = |name: &str, port: u16| {
        eventually("a probe of the port", || {
            let check = agent.get("/v1/agent/checks").json()[format!("service:{name}")].clone();
            check["Output"].as_str().unwrap().contains(&format!("127.0.0.1:{port}")).ok_or(check)
        });
    };
    for (name, address, check) in [("a", "", "-check-http=/"), ("b", "127.0.0.1", "-check-tcp=true")] {
        let register = |port: u16, more: &[&str]| {
            let words = ["services", "register", "-name", name, "-address", address, "-port", &port.to_string()];
            assert_eq!(agent.cli(&[&words, more].concat()).code, 0);
        };
        register(first_port, &[check, "-check-interval=1h"]);
        wait_for_probe(name, first_port);
        register(second_port, &[]);
        wait_for_probe(name, second_port);
    }
}

#[test]
#[ignore = "needs root, for network namespaces"]
fn a_program_on_localhost_fails_if_its_port_is_dropped() {
    let cluster = TestCluster::namespaces().servers(1);
    cluster.wait_until_formed();
    let host = &cluster["s1"];
    let rules = format!(
        "add table inet own; add chain inet own in {{ type filter hook input priority 0; }}; add rule inet own in ip daddr {} tcp dport 9000 drop",
        host.address
    );
    assert!(host.command("nft".as_ref()).arg(rules).status().unwrap().success());
    let mut program = host.command(usher_tests::binary::usher());
    program.args(["agent", "-dev", "-http-port=9000", "-dns-port=-1"]);
    let _on_localhost = ChildProcess::spawn(&mut program, &host.directory().join("local")).unwrap();
    for (name, check) in [("named", "-check-tcp=127.0.0.1:9000"), ("own", "-check-tcp=true")] {
        host.cli_ok(&[
            "services",
            "register",
            "-name",
            name,
            "-port=9000",
            check,
            "-check-interval=1s",
            "-check-timeout=1s",
        ]);
        let result = eventually("a result", || match &host.json("/v1/agent/checks")[format!("service:{name}")] {
            result if result["Output"] == "" || name == "named" && result["Status"] != "passing" => Err(result.clone()),
            result => Ok(result.clone()),
        });
        assert_eq!(result["Status"] == "passing", name == "named", "{result}");
    }
}
