//! DNS with access control: permissions depend on the client's network, its TSIG key and its certificate. `kdig` sends
//! the queries; it signs them and verifies the signatures of responses.

use serde_json::json;
use usher_tests::{
    agent::{AgentBuilder, TestAgent},
    command::{RunOptions, run},
    dns::extended_error,
    environment::clean_command,
    poll::eventually,
    ports::free_port,
    programs::find_program,
};

use crate::security::tls::Authority;

const MANAGEMENT: &str = "11111111-2222-4333-8444-000000000000";
/// Services and the clients that may see them, each by a token of its own: all clients, and identified ones.
const MAY_SEE: [(&str, &str); 5] = [
    ("", "all"),
    ("127.0.0.2", "net"),
    ("key:laptop", "key"),
    ("cert:client.dc1.consul", "cert"),
    ("cert:*.dc1.consul", "some"),
];
const KEY: &str = "hmac-sha384:laptop:c2hhcmVkIHdpdGggdGhlIGxhcHRvcCBhbG9uZQ==";

fn secret(number: usize) -> String {
    format!("11111111-2222-4333-8444-{:012}", number + 1)
}

/// An agent with different permissions for each client.
fn agent(authority: &Authority, port: u16) -> TestAgent {
    authority.usher(&["tls", "cert", "create", "-server"]);
    let clients =
        MAY_SEE.iter().enumerate().skip(1).map(|(number, (who, _))| ((*who).to_owned(), json!(secret(number))));
    let (_, shared) = KEY.split_once(':').unwrap();
    let (name, shared) = shared.split_once(':').unwrap();
    let agent = AgentBuilder::dev()
        .config(json!({
            "acl": {
                "enabled": true, "default_policy": "deny",
                "tokens": {
                    "initial_management": MANAGEMENT, "default": MANAGEMENT, "dns": secret(0),
                    "dns_clients": serde_json::Map::from_iter(clients),
                },
            },
            "dns_config": {"keys": {name: format!("hmac-sha384:{shared}")}},
            "ports": {"dns_tls": port, "dns_quic": port},
            "ca_file": authority.file("consul-agent-ca.pem"),
            "cert_file": authority.file("dc1-server-consul-0.pem"),
            "key_file": authority.file("dc1-server-consul-0-key.pem"),
        }))
        .start();
    for (number, (_, service)) in MAY_SEE.iter().enumerate() {
        agent.put_ok(
            "/v1/catalog/register",
            &json!({"Node": "n1", "Address": "10.0.0.1", "Service": {"Service": service}}),
        );
        let rules = format!("service \"{service}\" {{ policy = \"read\" }} node_prefix \"\" {{ policy = \"read\" }}");
        agent.put_ok("/v1/acl/policy", &json!({"Name": service, "Rules": rules}));
        agent.put_ok("/v1/acl/token", &json!({"SecretID": secret(number), "Policies": [{"Name": service}]}));
    }
    agent
}

/// The services that `kdig` finds with these arguments.
fn told(arguments: &[&str]) -> Vec<&'static str> {
    let is_told = |service: &str| {
        let printed = kdig(&[arguments, &[&format!("{service}.service.consul")]].concat());
        printed.contains("10.0.0.1")
    };
    MAY_SEE.into_iter().map(|(_, service)| service).filter(|service| is_told(service)).collect()
}

fn kdig(arguments: &[&str]) -> String {
    let mut kdig = clean_command(find_program("kdig"));
    kdig.arg("@127.0.0.1").args(arguments).args(["+timeout=20", "+retry=0"]);
    let ended = run(&mut kdig, &RunOptions::default()).unwrap();
    let printed = ended.out() + &ended.err();
    assert!(!printed.contains("WARNING"), "{arguments:?}: {printed}");
    printed
}

#[test]
#[ignore = "needs kdig"]
fn clients_are_told_what_the_token_for_them_may_read() {
    let (authority, port) = (Authority::new(), free_port());
    let agent = agent(&authority, port);
    authority.usher(&["tls", "cert", "create", "-client"]);
    let plain = agent.ports.dns.to_string();
    let plain = ["-p", &plain];
    eventually("the token of DNS", || (told(&plain) == ["all"]).ok_or(()));
    let ask = |more: &[&str]| told(&[&plain, more].concat());
    assert_eq!(ask(&["-b", "127.0.0.2"]), ["net"]);
    for transport in ["+notcp", "+tcp"] {
        assert_eq!(ask(&["-y", KEY, transport]), ["key"], "what is shown counts before where it comes from");
        assert_eq!(ask(&["-y", KEY, transport, "-b", "127.0.0.2"]), ["key"]);
    }

    let (port, ca) = (port.to_string(), format!("+tls-ca={}", authority.file("consul-agent-ca.pem").display()));
    let file = |kind: &str, name: &str| format!("+tls-{kind}={}", authority.file(name).display());
    for transport in ["+tls", "+quic"] {
        let encrypted = ["-p", &port, &ca, "+tls-hostname=server.dc1.consul", transport];
        let shown = |who: &str| {
            let names = [format!("dc1-{who}-consul-0.pem"), format!("dc1-{who}-consul-0-key.pem")];
            let [certificate, key] = [file("certfile", &names[0]), file("keyfile", &names[1])];
            // Options for TLS imply +tls, unless a later option selects another transport.
            told(&[&encrypted[..4], &[&certificate, &key, transport]].concat())
        };
        assert_eq!(told(&encrypted), ["all"], "{transport}: nobody has to show one");
        assert_eq!((shown("client"), shown("server")), (vec!["cert"], vec!["some"]), "{transport}");
        assert_eq!(told(&[&encrypted[..], &["-y", KEY]].concat()), ["key"], "{transport}");
    }
}

#[test]
#[ignore = "needs kdig"]
fn a_wrong_signature_is_refused_with_its_reason() {
    let agent =
        AgentBuilder::dev().config(json!({"dns_config": {"keys": {"Laptop.": KEY.replace(":laptop", "")}}})).start();
    let port = agent.ports.dns.to_string();
    let ask = |key: &str| {
        let mut kdig = clean_command(find_program("kdig"));
        kdig.args(["@127.0.0.1", "-p", &port, "-y", key, "consul", "SOA", "+edns", "+timeout=20", "+retry=0"]);
        run(&mut kdig, &RunOptions::default()).unwrap().out()
    };
    let right = ask(KEY);
    assert!(right.contains("status: NOERROR") && right.contains("hmac-sha384"), "{right}");
    let wrong = ask("hmac-sha384:laptop:YW5vdGhlciBzZWNyZXQgdGhhbiB0aGlz");
    assert!(wrong.contains("status: BADSIG"), "{wrong}");
    assert!(wrong.contains("the signature is invalid, or the key is unknown"), "{wrong}");
    let unknown = ask("hmac-sha256:laptop:YW5vdGhlciBzZWNyZXQgdGhhbiB0aGlz");
    assert!(unknown.contains("status: BADKEY"), "{unknown}");
    // Unsigned queries are answered as usual.
    assert_eq!(extended_error(&agent.dns("consul SOA")), None);
}
