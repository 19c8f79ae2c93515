//! Checks of a service's own port probe the address that clients get.

use usher_tests::{backends::http::HttpBackend, cluster::TestCluster, poll::eventually};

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
