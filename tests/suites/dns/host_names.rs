//! Registered host names, and the resolvers that find their addresses.

use std::sync::{
    Arc,
    atomic::{AtomicBool, Ordering},
};

use hickory_proto::{
    op::{Message, ResponseCode},
    rr::{RData, Record, RecordType},
};
use serde_json::{Value, json};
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
                if records.last().is_some_and(|last| last.ends_with(expected)) { Ok(()) } else { Err(records) }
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

#[test]
fn the_name_of_a_node_has_the_nodes_address_only_if_dns_has_no_usable_one() {
    let resolver = DnsBackend::start();
    resolver.set("known.example.", &[[192, 0, 2, 1].into()]);
    resolver.set("loopback.example.", &[[127, 0, 1, 1].into()]);
    let expected = ["10.0.0.2", "10.0.0.3", "192.0.2.1"];
    for settings in settings_with(&resolver, "2s") {
        let agent = AgentBuilder::dev().config(settings).start();
        for (node, number) in ["known.example", "loopback.example", "unknown"].into_iter().zip(1..) {
            register_at_node_name(&agent, node, &format!("10.0.0.{number}"));
        }
        assert_eq!(addresses(&agent.dns("web.service.consul A").answers), expected);
        eventually("the targets have their addresses", || {
            let options = QuestionOptions { edns: Some(1232), ..Default::default() };
            let found =
                addresses(&dns::ask_with(agent.ports.dns, "web.service.consul SRV", &options).unwrap().additionals);
            if found == expected { Ok(()) } else { Err(found) }
        });
        let for_forwards = agent.get("/v1/agent/dns/instances?name=web").text();
        assert!(
            expected.iter().all(|it| for_forwards.contains(it)) && !for_forwards.contains("10.0.0.1"),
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
fn srv_answers_neither_wait_for_a_silent_resolver_nor_guess_addresses() {
    let resolver = DnsBackend::scripted(|_| None);
    for settings in settings_with(&resolver, "1m") {
        let agent = AgentBuilder::dev().config(settings).start();
        register_at_node_name(&agent, "app1.example", "10.0.0.1");
        agent.put_ok("/v1/agent/service/register", &json!({"Name": "db", "Address": "db.example", "Port": 80}));
        for service in ["db", "web"] {
            let reply = agent.dns(&format!("{service}.service.consul SRV"));
            assert_eq!((reply.answers.len(), addresses(&reply.additionals)), (1, Vec::new()));
        }
    }
}

#[test]
fn the_name_of_a_node_has_the_nodes_address_if_its_lookup_fails() {
    let resolver = DnsBackend::scripted(|_| None);
    for settings in settings_with(&resolver, "100ms") {
        let agent = AgentBuilder::dev().config(settings).start();
        register_at_node_name(&agent, "app1.example", "10.0.0.1");
        assert_eq!(addresses(&agent.dns("web.service.consul A").answers), ["10.0.0.1"]);
    }
}

/// A resolver with the address 192.0.2.1 for every name, which responds until the flag is set.
fn resolver_with_switch(ttl: u32) -> (DnsBackend, Arc<AtomicBool>) {
    let is_silent = Arc::new(AtomicBool::new(false));
    let switch = is_silent.clone();
    let resolver = DnsBackend::scripted(move |query| {
        let query = Message::from_vec(&query.packet).ok().filter(|_| !is_silent.load(Ordering::Relaxed))?;
        let mut reply = Message::response(query.metadata.id, query.metadata.op_code);
        let question = query.queries.first()?;
        if question.query_type() == RecordType::A {
            let address = RData::A(std::net::Ipv4Addr::new(192, 0, 2, 1).into());
            reply.add_answer(Record::from_rdata(question.name().clone(), ttl, address));
        }
        reply.add_query(question.clone()).to_vec().ok()
    });
    (resolver, switch)
}

#[test]
fn the_name_of_a_node_keeps_its_addresses_while_the_resolver_is_silent() {
    let (resolver, is_silent) = resolver_with_switch(0);
    let [settings, _] = settings_with(&resolver, "1s");
    let agent = AgentBuilder::dev().config(settings).start();
    register_at_node_name(&agent, "app1.example", "10.0.0.1");
    let answer = || addresses(&agent.dns("web.service.consul A").answers);
    eventually("the name's address", || Some(answer()).filter(|found| *found == ["192.0.2.1"]).ok_or(()));
    is_silent.store(true, Ordering::Relaxed);
    for _ in 0..2 {
        assert_eq!(answer(), ["192.0.2.1"]);
        assert!(!addresses(&agent.dns("web.service.consul SRV").additionals).contains(&"10.0.0.1".to_owned()));
    }
}

#[test]
fn an_address_of_a_nodes_name_has_the_shorter_of_both_ttls() {
    for (of_service, of_name, expected) in [("10s", 3600, 10..=10), ("1h", 600, 1..=600)] {
        let (resolver, _) = resolver_with_switch(of_name);
        let [settings, _] = settings_with(&resolver, "1m");
        let ttl = json!({"dns_config": {"service_ttl": {"*": of_service}}});
        let agent = AgentBuilder::dev().config(settings).config(ttl).start();
        register_at_node_name(&agent, "app1.example", "10.0.0.1");
        let record = eventually("the name's address", || {
            let answers = agent.dns("web.service.consul A").answers;
            if addresses(&answers) == ["192.0.2.1"] { Ok(answers[0].clone()) } else { Err(answers) }
        });
        assert!(expected.contains(&record.ttl), "{record}");
    }
}

#[test]
fn a_single_label_has_its_nodes_address_in_srv_answers_while_its_lookup_is_pending() {
    let resolver = DnsBackend::scripted(|_| None);
    for settings in settings_with(&resolver, "1m") {
        let agent = AgentBuilder::dev().config(settings).start();
        register_at_node_name(&agent, "app1", "10.0.0.1");
        assert_eq!(addresses(&agent.dns("web.service.consul SRV").additionals), ["10.0.0.1"]);
    }
}
