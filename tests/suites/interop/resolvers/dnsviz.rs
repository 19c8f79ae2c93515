//! DNSViz, which checks a zone, its signatures and its delegation for errors.

use std::path::Path;

use serde_json::{Value, json};
use usher_tests::{
    agent::AgentBuilder,
    command::{self, RunOptions},
    dns_frontend::address_with_port,
    environment::clean_command,
    poll::MAX_WAIT,
    ports::Ports,
    programs::find_program,
};

use crate::interop::resolvers::{delegation::Tree, expected_answers};

/// The default port of DNS, which the addresses of name servers imply.
const DNS: u16 = 53;

/// The error for name servers with private addresses, expected on loopback.
const PRIVATE: &str = "NS_NAME_PRIVATE_IP";

/// The warnings and errors that DNSViz finds for these names. `server` is the server of a zone, as
/// `zone+:name=address:port`; the name servers it returns are queried, too.
fn faults(dnsviz: &Path, server: &str, names: &[&str]) -> Vec<String> {
    let probe = ["probe", "-4", "-A", "-E", "-x", server].into_iter().chain(names.iter().copied());
    let found = run(dnsviz, probe, String::new());
    let judged = run(dnsviz, ["grok", "-l", "warning"].into_iter(), found);
    let mut faults = Vec::new();
    if !judged.is_empty() {
        collect(&serde_json::from_str(&judged).expect("it judges in JSON"), &mut faults);
    }
    faults.retain(|fault| !fault.starts_with(PRIVATE));
    faults
}

/// Collects all warnings and errors, at any depth.
fn collect(judged: &Value, faults: &mut Vec<String>) {
    match judged {
        Value::Array(items) => items.iter().for_each(|item| collect(item, faults)),
        Value::Object(fields) => {
            if let Some(code) = fields.get("code").and_then(Value::as_str) {
                faults.push(format!("{code}: {}", judged["description"]));
            }
            fields.values().for_each(|field| collect(field, faults));
        }
        _ => {}
    }
}

fn run<'w>(dnsviz: &Path, words: impl Iterator<Item = &'w str>, stdin: String) -> String {
    let plan = RunOptions { stdin: stdin.into_bytes(), timeout: Some(2 * MAX_WAIT), ..RunOptions::default() };
    let ended = command::run(clean_command(dnsviz).args(words), &plan);
    let ended = ended.unwrap_or_else(|error| panic!("dnsviz does not end: {error}"));
    assert_eq!(ended.code, 0, "{}", ended.err());
    assert!(!ended.err().contains("Error"), "{}", ended.err());
    ended.out()
}

#[test]
#[ignore = "needs root and dnsviz"]
fn the_zone_is_without_fault() {
    let dnsviz = find_program("dnsviz");
    let address = address_with_port(DNS);
    let settings = json!({
        "bind_addr": address.to_string(),
        "addresses": {"dns": address.to_string()},
        "node_name": "s1",
        // Without a secret, DNSViz warns that only some queries get a cookie.
        "dns_config": {"zone_cuts": ["service.consul"], "dnssec": {"enabled": true}, "cookie_secret": "07".repeat(16)},
    });
    let _agent = expected_answers::agent(
        "consul",
        AgentBuilder::dev().config(settings).ports(Ports { dns: DNS, ..Ports::free() }),
    );
    let names = [
        "consul",
        "service.consul",
        "web.service.consul",
        "v1.web.service.consul",
        "x.service.consul",
        "_db._tcp.service.consul",
        "n1.node.consul",
        "with.dots.node.consul",
        "0a000001.addr.dc1.consul",
        "alias.service.consul",
    ];
    assert_eq!(faults(&dnsviz, &format!("consul+:s1.node.dc1.consul={address}"), &names), Vec::<String>::new());
}

#[test]
#[ignore = "needs root, dnsviz and named"]
fn its_delegation_is_without_fault() {
    let (dnsviz, named) = (find_program("dnsviz"), find_program("named"));
    let tree = Tree::grow(&named, Some(DNS));
    let names = [
        "service.corp.example",
        "dc1.corp.example",
        "web.service.corp.example",
        "web.service.dc1.corp.example",
        "0a000001.addr.dc1.corp.example",
        "x.service.corp.example",
    ];
    assert_eq!(faults(&dnsviz, &format!("example+:ns.example={}", tree.parent.address), &names), Vec::<String>::new());
}
