//! Registered host names at an agent without recursors.

use hickory_proto::op::ResponseCode;
use serde_json::json;
use usher_tests::{
    agent::AgentBuilder,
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
