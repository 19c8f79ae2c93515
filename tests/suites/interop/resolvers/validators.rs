//! Validating resolvers (DNSSEC) with the zone's key as trust anchor.

use std::net::Ipv4Addr;

use base64::{Engine as _, engine::general_purpose::STANDARD};
use serde_json::json;
use usher_tests::{
    agent::{AgentBuilder, TestAgent},
    command::{self, RunOptions},
    dns::{self, QuestionOptions, TIMEOUT},
    dns_frontend::{DnsFrontend, address_with_port},
    environment::clean_command,
    fake_date::FakeDate,
    poll::eventually,
    ports::Ports,
    programs::find_program,
};

use crate::interop::resolvers::{bind, expected_answers, unbound};

/// An agent that signs, and the data of its DNSKEY record: flags, protocol, algorithm, key.
pub(super) fn signing(algorithm: &str, builder: AgentBuilder, address: Ipv4Addr) -> (TestAgent, String) {
    let dnssec = json!({"dns_config": {"dnssec": {"enabled": true, "algorithm": algorithm}}});
    let agent = expected_answers::agent("consul", builder.config(dnssec));
    let key = eventually("the zone has keys", || {
        let server = (address, agent.ports.dns).into();
        let told = dns::ask_at(server, "consul TYPE48", &QuestionOptions::default(), TIMEOUT);
        let told = told.map_err(|error| error.to_string())?.answers;
        let trusted = told.iter().map(dns::unread).find_map(|key| key.strip_prefix(&[1, 1, 3]));
        let (algorithm, key) = trusted.and_then(<[u8]>::split_first).ok_or(format!("{told:?}"))?;
        Ok::<_, String>(format!("257 3 {algorithm} {}", STANDARD.encode(key)))
    });
    (agent, key)
}

#[test]
#[ignore = "needs unbound"]
fn unbound_believes_every_answer() {
    let unbound = find_program("unbound");
    for algorithm in ["ecdsap256sha256", "ed25519"] {
        let (agent, key) = signing(algorithm, AgentBuilder::dev(), Ipv4Addr::LOCALHOST);
        let stub = format!("stub-zone:\n name: consul\n stub-addr: 127.0.0.1@{}\n stub-prime: no\n", agent.ports.dns);
        let trusting = |key: &str| {
            let more = format!("module-config: \"validator iterator\"\ntrust-anchor: \"consul. DNSKEY {key}\"");
            DnsFrontend::start(&unbound, |place| unbound::arrange_validator(place, &more, &stub))
        };
        expected_answers::every_name_is_vouched_for(&trusting(&key));
        // The resolver does validate: with another trust anchor it returns no records.
        let (_other, of_another) = signing(algorithm, AgentBuilder::dev(), Ipv4Addr::LOCALHOST);
        assert_eq!(expected_answers::code(&trusting(&of_another).ask("web.service.consul A")), "SERVFAIL");
    }
}

#[test]
#[ignore = "needs unbound and faketime"]
fn keys_that_were_made_with_a_clock_ahead_sign_after_its_correction() {
    let unbound = find_program("unbound");
    let directory = tempfile::tempdir().unwrap();
    let builder = AgentBuilder::server(directory.path()).ports(Ports::free());
    let date = FakeDate::default();
    date.set_hours(20);
    let ahead = date.apply_to(builder.clone());
    let (mut agent, key) = signing("ed25519", ahead, Ipv4Addr::LOCALHOST);
    assert!(!agent.output().contains("cannot be preloaded"), "{}", agent.output());
    agent.kill();

    let (agent, same_key) = signing("ed25519", builder, Ipv4Addr::LOCALHOST);
    assert_eq!(same_key, key);
    let more = format!("module-config: \"validator iterator\"\ntrust-anchor: \"consul. DNSKEY {key}\"");
    let zones = unbound::only_usher(agent.ports.dns);
    let unbound = DnsFrontend::start(&unbound, |place| unbound::arrange_validator(place, &more, &zones));
    let options = QuestionOptions { edns: Some(1232), authentic: true, ..QuestionOptions::default() };
    eventually("a validated answer", || match unbound.ask_with("n1.node.consul A", &options) {
        reply if reply.metadata.authentic_data && reply.answers.len() == 1 => Ok(()),
        reply => Err(reply.to_string()),
    });
}

#[test]
#[ignore = "needs named"]
fn bind_believes_every_answer() {
    let named = find_program("named");
    let ports = Ports::free();
    let usher = address_with_port(ports.dns);
    let listens = json!({"addresses": {"dns": usher.to_string()}});
    let (_agent, key) = signing("ecdsap256sha256", AgentBuilder::dev().config(listens).ports(ports), usher);
    let [flags, protocol, algorithm, public] = key.splitn(4, ' ').collect::<Vec<_>>()[..] else { panic!("{key}") };
    let text = format!(
        "zone \"consul\" {{ type static-stub; server-addresses {{ {usher}; }}; }};
        trust-anchors {{ consul static-key {flags} {protocol} {algorithm} \"{public}\"; }};"
    );
    let named = DnsFrontend::start(&named, |place| bind::validator(place, ports.dns, &text));
    expected_answers::every_name_is_vouched_for(&named);
}

#[test]
#[ignore = "needs delv"]
fn delv_follows_a_delegation_below_the_zone() {
    let delv = find_program("delv");
    let cut = json!({"dns_config": {"zone_cuts": ["service.consul"]}});
    let (agent, key) = signing("ed25519", AgentBuilder::dev().config(cut), Ipv4Addr::LOCALHOST);
    let directory = tempfile::tempdir().unwrap();
    let anchor = directory.path().join("anchor");
    let [flags, protocol, algorithm, public] = key.splitn(4, ' ').collect::<Vec<_>>()[..] else { panic!("{key}") };
    let trusted = format!("trust-anchors {{ consul. static-key {flags} {protocol} {algorithm} \"{public}\"; }};");
    std::fs::write(&anchor, trusted).unwrap();
    for (question, said) in [
        (["web.service.consul", "SRV"], "; fully validated"),
        (["service.consul", "DS"], "; fully validated"),
        (["nobody.service.consul", "A"], "; negative response, fully validated"),
    ] {
        let mut command = clean_command(&delv);
        command
            .args(["@127.0.0.1", "-p", &agent.ports.dns.to_string(), "+root=consul", "-a"])
            .arg(&anchor)
            .args(question);
        let ended = command::run(&mut command, &RunOptions::default()).unwrap();
        assert!(ended.out().lines().any(|line| line == said), "{question:?}: {}{}", ended.out(), ended.err());
    }
}
