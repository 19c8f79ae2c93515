//! Checks never cost a service that is healthy.

use serde_json::{Value, json};
use usher_tests::{
    agent::AgentBuilder, backends::http::HttpBackend, environment::clean_command, poll::eventually, ports::Ports,
};

use crate::health::checks::{answered, becomes, check, id, is_gone, register};

fn has_run(check: &Value) -> bool {
    check["Output"].as_str().is_some_and(|output| !output.is_empty())
}

#[test]
fn no_service_is_removed_before_its_check_has_run_again() {
    let (agent, server) = (AgentBuilder::dev().start(), HttpBackend::start());
    server.status(503);
    let failing =
        |interval| json!({"HTTP": server.url("/"), "Interval": interval, "DeregisterCriticalServiceAfter": "1s"});
    register(&agent, "slow", failing("1000h"));
    eventually("its first run", || Some(check(&agent, &id("slow"))).filter(has_run).ok_or(()));
    register(&agent, "quick", failing("200ms"));
    is_gone(&agent, "quick");
    assert!(agent.get("/v1/agent/services").json()["slow"].is_object());
}

#[test]
fn the_first_run_finds_the_ports_of_its_agent() {
    let ports = Ports::free();
    let check_of_dns = json!({"id": id("resolver"), "tcp": format!("127.0.0.1:{}", ports.dns), "interval": "1000h"});
    let builder =
        AgentBuilder::dev().ports(ports).config(json!({"service": {"name": "resolver", "check": check_of_dns}}));
    for _ in 0..8 {
        let agent = builder.start();
        let first = eventually("its first run", || Some(check(&agent, &id("resolver"))).filter(has_run).ok_or(()));
        assert_eq!(first["Status"], "passing", "{first}");
    }
}

#[test]
fn unspecified_addresses_are_this_host_by_either_family() {
    let (agent, server) = (AgentBuilder::dev().start(), HttpBackend::start());
    for (service, host) in [("v4", "0.0.0.0"), ("v6", "[::]")] {
        register(&agent, service, json!({"HTTP": server.url("/").replace("127.0.0.1", host), "Interval": "1s"}));
        answered(&agent, service);
    }
}

#[test]
fn a_target_without_a_host_follows_its_service() {
    let (agent, first, second) = (AgentBuilder::dev().start(), HttpBackend::start(), HttpBackend::start());
    let port = |server: &HttpBackend| server.url("").rsplit(':').next().unwrap().parse::<u16>().unwrap();
    let at = |server| json!({"Name": "web", "Address": "127.0.0.1", "Port": port(server)});
    agent.put_ok("/v1/agent/service/register", &at(&first));
    for (id, kind, target) in
        [(id("web"), "HTTP", "/health".to_owned()), ("port".to_owned(), "TCP", format!(":{}", port(&first)))]
    {
        let definition = json!({"ID": id, "Name": kind, "ServiceID": "web", kind: target, "Interval": "100ms"});
        agent.put_ok("/v1/agent/check/register", &definition);
    }
    answered(&agent, "web");
    assert_eq!(check(&agent, "port")["Output"], format!("TCP connect 127.0.0.1:{}: Success", port(&first)));
    second.status(503);
    agent.put_ok("/v1/agent/service/register", &at(&second));
    let output = becomes(&agent, "web", "critical")["Output"].take();
    assert!(output.as_str().unwrap().contains(&second.url("/health")), "{output}");
}

#[cfg(unix)]
mod certificates {
    use std::{path::Path, process::Command};

    use usher_tests::{
        command::{self, RunOptions},
        ports::free_port,
        process::ChildProcess,
        programs::find_program,
    };

    use super::*;

    fn openssl(directory: &Path, words: &str) -> Command {
        let mut command = clean_command(find_program("openssl"));
        command.current_dir(directory).args(words.split_whitespace());
        command
    }

    #[test]
    #[ignore = "needs openssl"]
    fn what_curl_and_consul_accept_passes_and_a_refusal_is_a_sentence() {
        let directory = tempfile::tempdir().unwrap();
        let create = |name: &str, words: &str| {
            let words = format!("req -x509 -nodes -subj /CN={name} -keyout {name}.key -out {name}.pem -newkey {words}");
            let ended = command::run(&mut openssl(directory.path(), &words), &RunOptions::default()).unwrap();
            assert_eq!(ended.code, 0, "{ended:?}");
        };
        create("ca", "ed25519");
        std::fs::rename(directory.path().join("ca.pem"), directory.path().join("trusted.pem")).unwrap();
        std::fs::rename(directory.path().join("ca.key"), directory.path().join("trusted.key")).unwrap();
        // Another key under the same name.
        create("ca", "ed25519");
        let agent =
            AgentBuilder::dev().env("SSL_CERT_FILE", directory.path().join("trusted.pem").to_str().unwrap()).start();

        let (named, no_mark) = ("-addext subjectAltName=IP:127.0.0.1", "-addext basicConstraints=CA:FALSE");
        let (p256, p521) = ("ec -pkeyopt ec_paramgen_curve:prime256v1", "ec -pkeyopt ec_paramgen_curve:secp521r1");
        for (name, issuer, certificate, server, expected) in [
            ("p521", "trusted", format!("{p521} {named} {no_mark}"), "-tls1_2", "200 "),
            ("exchange", "trusted", format!("{p256} {named} {no_mark}"), "-groups P-521", "200 "),
            ("marked", "trusted", format!("{p256} {named}"), "", "200 "),
            ("forged", "ca", format!("{p256} {named}"), "", "invalid peer certificate: bad signature"),
            ("unnamed", "trusted", p256.to_owned(), "", "it has no subject alternative names"),
            (
                "cbc",
                "trusted",
                format!("{p256} {named}"),
                "-tls1_2 -cipher ECDHE-ECDSA-AES128-SHA",
                "has no cipher with",
            ),
        ] {
            create(name, &format!("{certificate} -CA {issuer}.pem -CAkey {issuer}.key"));
            let address = format!("127.0.0.1:{}", free_port());
            let words = format!("s_server -quiet -www -accept {address} -cert {name}.pem -key {name}.key {server}");
            let _server =
                ChildProcess::spawn(&mut openssl(directory.path(), &words), &directory.path().join("log")).unwrap();
            register(&agent, name, json!({"HTTP": format!("https://{address}/"), "Interval": "100ms"}));
            eventually(name, || match check(&agent, &id(name)) {
                found if found["Output"].as_str().unwrap().contains(expected) => Ok(()),
                found => Err(found),
            });
        }
    }
}
