//! dnsmasq, which forwards the zone and the reverse names of a network to Usher.

use hickory_proto::{
    op::{Message, MessageType, ResponseCode},
    rr::{Name, RData, Record, rdata::SOA},
};
use serde_json::json;
use usher_tests::{
    agent::AgentBuilder,
    backends::udp::UdpBackend,
    dns::{self, QuestionOptions},
    dns_frontend::{DnsFrontend, ProgramPlace},
    programs::find_program,
};

use crate::interop::resolvers::{documented_configs, expected_answers};

fn arrange(place: &ProgramPlace<'_>, zones: &str) -> Vec<String> {
    let text = format!(
        "port={port}\nlisten-address=127.0.0.1\nbind-interfaces\nno-resolv\nno-hosts\nuser=\ngroup=\n\
         pid-file=\nlog-facility=-\n{zones}",
        port = place.port(),
    );
    vec!["--keep-in-foreground".into(), format!("--conf-file={}", place.write("dnsmasq.conf", &text))]
}

fn zones(usher: u16) -> String {
    format!(
        "server=/consul/127.0.0.1#{usher}\n\
         rev-server=10.0.0.0/8,127.0.0.1#{usher}\n\
         rev-server=2001:db8::/32,127.0.0.1#{usher}\n"
    )
}

#[test]
#[ignore = "needs dnsmasq"]
fn it_forwards_the_zone() {
    let dnsmasq = find_program("dnsmasq");
    let agent = expected_answers::agent("consul", AgentBuilder::dev().config(expected_answers::reverse()));
    let dnsmasq = DnsFrontend::start(&dnsmasq, |place| arrange(place, &zones(agent.ports.dns)));
    expected_answers::every_name(&dnsmasq, "consul", &["consul"]);
    expected_answers::every_address(&dnsmasq, "consul");
    expected_answers::news(&agent, &dnsmasq, "consul");
    expected_answers::much(&dnsmasq, "consul");
    let reply =
        dnsmasq.ask_with("x.service.consul A", &QuestionOptions { edns: Some(1232), ..QuestionOptions::default() });
    assert_eq!(dns::extended_error(&reply), Some((0, "no service \"x\"".to_owned())), "the reason comes through");
}

#[test]
#[ignore = "needs dnsmasq"]
fn what_it_keeps_of_a_name_is_of_one_type() {
    let dnsmasq = find_program("dnsmasq");
    let agent = expected_answers::kept();
    let dnsmasq = DnsFrontend::start(&dnsmasq, |place| arrange(place, &zones(agent.ports.dns)));
    expected_answers::side_by_side(&dnsmasq);
}

/// A recursor that answers NXDOMAIN to every query, with a TTL of ten minutes.
fn denier() -> UdpBackend {
    UdpBackend::start(|packet| {
        let question = Message::from_vec(packet).ok()?;
        let mut reply = Message::new(question.metadata.id, MessageType::Response, question.metadata.op_code);
        reply.metadata.response_code = ResponseCode::NXDomain;
        reply.metadata.recursion_available = true;
        reply.add_query(question.queries.first()?.clone());
        let soa = SOA::new(Name::root(), Name::root(), 1, 600, 600, 600, 600);
        reply.add_authority(Record::from_rdata(Name::root(), 600, RData::SOA(soa)));
        reply.to_vec().ok()
    })
}

#[test]
#[ignore = "needs dnsmasq"]
fn no_name_vanishes_because_its_signer_was_asked_for() {
    let dnsmasq = find_program("dnsmasq");
    let recursor = denier();
    let recursors = json!({"recursors": [recursor.address().to_string()]});
    let agent = expected_answers::agent("consul", AgentBuilder::dev().config(recursors));
    let dnsmasq = DnsFrontend::start(&dnsmasq, |place| arrange(place, &zones(agent.ports.dns)));
    for name in ["web.service.consul", "n1.node.consul", "0a000001.addr.dc1.consul"] {
        dnsmasq.ask(&format!("{name} DS"));
        assert!(!dnsmasq.ask(&format!("{name} A")).answers.is_empty(), "{name}");
    }
    dnsmasq.ask("consul DS");
    assert_eq!(dnsmasq.ask("consul A").metadata.response_code, ResponseCode::NoError, "it has names");
}

#[test]
#[ignore = "needs dnsmasq"]
fn the_manual_is_right() {
    let dnsmasq = find_program("dnsmasq");
    let agent = expected_answers::of_the_manual();
    let settings = documented_configs::with_port("server=/consul/", agent.ports.dns);
    let dnsmasq = DnsFrontend::start(&dnsmasq, |place| arrange(place, &settings));
    expected_answers::is_found(&dnsmasq);
}
