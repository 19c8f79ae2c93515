//! Checks of a service's own port probe the address that clients get.

use usher_tests::{
    backends::http::{HttpBackend, HttpBehavior},
    cluster::TestCluster,
    poll::eventually,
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
