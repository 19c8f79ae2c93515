//! Registered host names, and the resolvers that find their addresses.

use hickory_proto::{
    op::{Message, ResponseCode},
    rr::Record,
};
use serde_json::{Value, json};
#[cfg(target_os = "linux")]
use usher_tests::cluster::{HostRole, TestCluster};
use usher_tests::{
    agent::{AgentBuilder, TestAgent},
    backends::dns::DnsBackend,
    dns::{self, QuestionOptions},
    poll::eventually,
};

#[test]
fn the_resolvers_of_the_host_find_registered_names_and_no_others() {
    let resolver = DnsBackend::start();
    resolver.set("db.example.", &[[10, 0, 0, 7].into()]);
    resolver.set("own.example.", &[[127, 0, 1, 1].into()]);
    let resolvers = [resolver.udp().address()];
    let agent =
        AgentBuilder::dev().config(json!({"node_name": "n1", "dns_config": {"host_resolvers": resolvers}})).start();
    for (name, address) in [("db", "db.example"), ("own", "own.example"), ("node", "n1"), ("short", "app9")] {
        agent.put_ok("/v1/agent/service/register", &json!({"Name": name, "Address": address, "Port": 80}));
    }
    let from_another_host =
        QuestionOptions { edns: Some(1232), subnet: Some("192.0.2.0/24".into()), ..Default::default() };
    for (name, for_this_host, for_another) in [
        ("db", "A 10.0.0.7", "A 10.0.0.7"),
        ("own", "CNAME own.example.", "CNAME own.example."),
        ("node", "A 127.0.0.1", "CNAME n1."),
        ("short", "CNAME app9.", "CNAME app9."),
    ] {
        for (options, expected) in [(&QuestionOptions::default(), for_this_host), (&from_another_host, for_another)] {
            eventually(expected, || {
                let reply = dns::ask_with(agent.ports.dns, &format!("{name}.service.consul A"), options).unwrap();
                assert_eq!(reply.metadata.response_code, ResponseCode::NoError);
                let records = dns::lines(&reply.answers);
                records.last().is_some_and(|last| last.ends_with(expected)).ok_or(records)
            });
        }
    }
    assert_eq!(agent.dns("db.example A").metadata.response_code, ResponseCode::Refused);
}

/// The settings with `resolver` as a recursor, and as a resolver of the host.
fn settings_with(resolver: &DnsBackend, recursor_timeout: &str) -> [Value; 2] {
    let resolvers = [resolver.udp().address()];
    [
        json!({"recursors": resolvers, "dns_config": {"recursor_timeout": recursor_timeout}}),
        json!({"dns_config": {"host_resolvers": resolvers, "recursor_timeout": recursor_timeout}}),
    ]
}

/// Registers an instance of `web` at the name of its node.
fn register_at_node_name(agent: &TestAgent, node: &str, node_address: &str) {
    let service = json!({"Service": "web", "Address": node, "Port": 80});
    agent.put_ok("/v1/catalog/register", &json!({"Node": node, "Address": node_address, "Service": service}));
}

fn addresses(records: &[Record]) -> Vec<String> {
    let mut addresses: Vec<_> = records.iter().filter_map(|it| Some(it.data.ip_addr()?.to_string())).collect();
    addresses.sort();
    addresses
}

fn wait_for_addresses(agent: &TestAgent, expected: &[&str]) {
    eventually("the addresses of web", || {
        let found = addresses(&ask_with_edns(agent, "web.service.consul A").answers);
        (found == expected).ok_or(found)
    });
}

fn srv_addresses(agent: &TestAgent) -> Vec<String> {
    addresses(&ask_with_edns(agent, "web.service.consul SRV").additionals)
}

fn ask_with_edns(agent: &TestAgent, question: &str) -> Message {
    dns::ask_with(agent.ports.dns, question, &QuestionOptions { edns: Some(1232), ..Default::default() }).unwrap()
}

#[test]
fn the_name_of_a_node_has_the_nodes_address_only_if_dns_has_no_usable_one() {
    let resolver = DnsBackend::start();
    resolver.set("known.example.", &[[192, 0, 2, 1].into()]);
    resolver.set("loopback.example.", &[[127, 0, 1, 1].into()]);
    // Another datacenter may have a host with this short name.
    resolver.set("app1.", &[[192, 0, 2, 99].into()]);
    let expected = ["10.0.0.1", "10.0.0.2", "10.0.0.3", "192.0.2.1"];
    for settings in settings_with(&resolver, "1m") {
        let agent = AgentBuilder::dev().config(settings).start();
        for (node, number) in ["app1", "loopback.example", "unknown.example", "known.example"].into_iter().zip(1..) {
            register_at_node_name(&agent, node, &format!("10.0.0.{number}"));
        }
        wait_for_addresses(&agent, &expected);
        assert_eq!(srv_addresses(&agent), expected);
        let for_forwards = agent.get("/v1/agent/dns/instances?name=web").text();
        assert!(
            expected.iter().all(|it| for_forwards.contains(it)) && !for_forwards.contains("10.0.0.4"),
            "{for_forwards}"
        );
        let explained = agent.cli(&["dns", "explain", "web.service.consul"]).out();
        assert!(
            explained.contains("resolves to 192.0.2.1") && explained.contains("its node's: 10.0.0.3"),
            "{explained}"
        );
    }
}

#[test]
fn answers_for_the_names_of_nodes_need_no_resolver() {
    let resolver = DnsBackend::scripted(|_| None);
    for settings in settings_with(&resolver, "1m") {
        let agent = AgentBuilder::dev().config(settings).start();
        register_at_node_name(&agent, "app1.example", "10.0.0.1");
        register_at_node_name(&agent, "app2", "10.0.0.2");
        assert_eq!(addresses(&agent.dns("web.service.consul A").answers), ["10.0.0.1", "10.0.0.2"]);
        assert_eq!(srv_addresses(&agent), ["10.0.0.1", "10.0.0.2"]);
    }
}

#[test]
fn srv_answers_neither_wait_for_a_silent_resolver_nor_guess_addresses() {
    let resolver = DnsBackend::scripted(|_| None);
    for settings in settings_with(&resolver, "1m") {
        let agent = AgentBuilder::dev().config(settings).start();
        agent.put_ok("/v1/agent/service/register", &json!({"Name": "db", "Address": "db.example", "Port": 80}));
        let reply = agent.dns("db.service.consul SRV");
        assert_eq!((reply.answers.len(), addresses(&reply.additionals)), (1, Vec::new()));
    }
}

#[test]
fn the_name_of_a_node_keeps_its_address_across_a_restart_and_follows_the_resolver() {
    let [resolver, later] = [1, 2].map(|host| {
        let resolver = DnsBackend::start();
        resolver.set("app1.example.", &[[192, 0, 2, host].into()]);
        resolver
    });
    let data = tempfile::tempdir().unwrap();
    let start = |resolver: &DnsBackend| {
        let [settings, _] = settings_with(resolver, "1m");
        AgentBuilder::server(data.path()).config(settings).start()
    };
    let mut agent = start(&resolver);
    register_at_node_name(&agent, "app1.example", "10.0.0.1");
    wait_for_addresses(&agent, &["192.0.2.1"]);
    agent.kill();

    let silent = DnsBackend::scripted(|_| None);
    let mut agent = start(&silent);
    eventually("a lookup", || (silent.udp().count() > 0).ok_or("none"));
    wait_for_addresses(&agent, &["192.0.2.1"]);
    agent.kill();

    wait_for_addresses(&start(&later), &["192.0.2.2"]);
}

/// Only the instance's host has a resolver, and only its agent token may write its node.
#[test]
#[cfg(target_os = "linux")]
fn every_agent_returns_the_address_that_the_nodes_agent_has_found() {
    const ROOT: &str = "11111111-1111-4111-8111-111111111111";
    let resolver = DnsBackend::start();
    resolver.set("app1.example.", &[[192, 0, 2, 1].into()]);
    let tokens = json!({"initial_management": ROOT, "agent": ROOT, "dns": ROOT});
    let acl = json!({"enabled": true, "default_policy": "deny", "tokens": tokens});
    let mut cluster = TestCluster::loopback().with(json!({"acl": acl})).servers(1).clients(1);
    let host = cluster.add("app1.example", HostRole::Client, json!({"recursors": [resolver.udp().address()]}));
    let service = json!({"Name": "web", "Address": "app1.example", "Port": 80});
    eventually("the registration", || host.try_put(&format!("/v1/agent/service/register?token={ROOT}"), &service));
    cluster.wait_for_answer_everywhere("web.service.consul A", &["192.0.2.1"]);
}

/// Each host finds only a loopback address for its own name, whichever of them leads.
#[test]
#[cfg(target_os = "linux")]
fn a_server_looks_up_the_name_of_another_hosts_node() {
    let names = ["a.example", "b.example"];
    let resolvers = names.map(|own| {
        let resolver = DnsBackend::start();
        for (name, number) in names.into_iter().zip(1..) {
            let address = if name == own { [127, 0, 1, 1] } else { [192, 0, 2, number] };
            resolver.set(&format!("{name}."), &[address.into()]);
        }
        resolver
    });
    let mut cluster = TestCluster::loopback();
    for (name, resolver) in names.into_iter().zip(&resolvers) {
        cluster.add(name, HostRole::Server { bootstrap_expect: 2 }, json!({"recursors": [resolver.udp().address()]}));
    }
    for name in names {
        let service = json!({"Name": "web", "Address": name, "Port": 80});
        eventually("the registration", || cluster[name].try_put("/v1/agent/service/register", &service));
    }
    cluster.wait_for_answer_everywhere("web.service.consul A", &["192.0.2.1", "192.0.2.2"]);
}
