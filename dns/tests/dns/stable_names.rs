//! Stable names: `SERVICE.instance.consul` and those below it.

use std::time::Duration;

use hickory_proto::op::ResponseCode;
use usher_catalog::{
    command::{Command, Registration},
    service_rules::RuleChange,
    traffic::{TrafficRule, TrafficShare},
};
use usher_dns_core::{
    answer::{ExternalData, ExternalRecord},
    client::{DnsClient, DnsTransport},
    explain::ExplainQuery,
    policy::{DnsPolicy, TcPolicy},
    wire::{name::encoded_name, rcode, rtype},
};
use usher_model::{
    Check, HealthStatus, NamedPort, SERF_HEALTH, Service,
    permission::{AccessLevel, AclRule, Resource},
};

use crate::common::{DnsFixture, instance, pairs, service, tagged};

/// `db` with the instances d1 to d3 on the nodes n1 to n3.
fn fixture(policy: DnsPolicy) -> DnsFixture {
    let mut fixture = DnsFixture::new(policy);
    (1..=3).for_each(|number| add(&mut fixture, number, member(number)));
    fixture
}

fn member(number: u8) -> Service {
    instance(&format!("d{number}"), "db", 5432)
}

fn add(fixture: &mut DnsFixture, node: u8, service: Service) {
    fixture.add(&format!("n{node}"), &format!("10.0.0.{node}"), service);
}

fn set_host_health(fixture: &mut DnsFixture, node: u8, status: HealthStatus) {
    let checks = vec![Check { id: SERF_HEALTH.into(), status, ..Check::default() }];
    let (node, address) = (format!("n{node}").into(), format!("10.0.0.{node}"));
    fixture.register(Registration { node, address, checks, ..Registration::default() });
}

/// The data of the answers, or else the response code.
fn data(fixture: &DnsFixture, query_text: &str) -> String {
    let (_, message) = fixture.message(query_text);
    let data: Vec<_> = message.answers.iter().map(|record| record.data.to_string()).collect();
    if data.is_empty() { format!("{:?}", message.metadata.response_code) } else { data.join(", ") }
}

#[track_caller]
fn expect(fixture: &DnsFixture, cases: &[(&str, &str)]) {
    for (query_text, expected) in cases {
        assert_eq!(data(fixture, query_text), *expected, "{query_text}");
    }
}

fn reasons(fixture: &DnsFixture, name: &str) -> Vec<(bool, String)> {
    let explained =
        ExplainQuery::new(name, "A").unwrap().explain(&DnsClient::by(DnsTransport::Udp), &fixture.context(), &[]);
    explained.instances.into_iter().map(|it| (it.answerable, it.why)).collect()
}

#[test]
fn all_instances_are_listed_whatever_their_state() {
    let service_ttl = vec![("db".into(), Duration::from_secs(7))];
    let mut fixture = fixture(DnsPolicy { service_ttl, a_record_limit: 1, only_passing: true, ..DnsPolicy::default() });
    fixture.check("n1", "10.0.0.1", "d1", "critical");
    add(&mut fixture, 2, Service { draining: true, priority: Some(9), ..member(2) });
    add(&mut fixture, 4, tagged(member(4), &["v2"]));
    add(&mut fixture, 5, Service { address: "2001:db8::5".into(), ..member(5) });
    add(&mut fixture, 6, Service { address: "http://unusable".into(), ..member(6) });
    let shares = vec![TrafficShare { tag: "v2".into(), percent: 0 }];
    let rule = TrafficRule { pattern: "db".into(), shares, addresses: 1, ..TrafficRule::default() };
    fixture.apply(Command::Traffic(RuleChange::Set(rule)));
    expect(
        &fixture,
        &[
            ("db.instance.consul A", "10.0.0.1, 10.0.0.2, 10.0.0.3, 10.0.0.4"),
            ("db.instance.consul AAAA", "2001:db8::5"),
            ("D1.DB.Instance.consul A", "10.0.0.1"),
            ("d1.db.instance.consul AAAA", "NoError"),
            ("d6.db.instance.consul A", "NXDomain"),
        ],
    );
    assert_eq!(fixture.message("db.instance.consul SRV").1.answers.len(), 5);
    fixture.expect(&[(
        "d2.db.instance.consul SRV",
        "NO ERROR aa rd
         an d2.db.instance.consul. 7 SRV 1 1 5432 d2.db.instance.consul.
         ad d2.db.instance.consul. 7 A 10.0.0.2",
    )]);
    fixture.stale_seconds = Some(9);
    assert_eq!(fixture.message("d2.db.instance.consul A").1.answers[0].ttl, 5);
}

#[test]
fn a_target_ends_as_the_query_does() {
    let mut fixture = DnsFixture::new(DnsPolicy { alt_domain: "corp.test".into(), ..DnsPolicy::default() });
    add(&mut fixture, 7, tagged(service("db", "", 1), &["peer"]));
    for domain in ["consul", "dc1.consul", "dc1.dc.consul", "corp.test", "dc1.corp.test"] {
        let target = format!("1 1 1 n7.db.instance.{domain}.");
        for head in ["db", "n7.db", "_peer._tcp.db", "_PEER._udp.db"] {
            assert_eq!(data(&fixture, &format!("{head}.instance.{domain} SRV")), target, "{head}");
        }
        assert_eq!(data(&fixture, &format!("n7.db.instance.{domain} A")), "10.0.0.7");
    }
}

#[test]
fn a_port_takes_precedence_over_a_tag() {
    let mut fixture = fixture(DnsPolicy::default());
    add(&mut fixture, 1, tagged(member(1), &["peer", "old"]));
    let ports = vec![NamedPort { name: "Peer".into(), port: 2380, ..NamedPort::default() }];
    add(&mut fixture, 2, Service { ports, ..member(2) });
    expect(
        &fixture,
        &[
            ("_peer._tcp.db.instance.consul SRV", "1 1 2380 d2.db.instance.consul."),
            ("_old._tcp.db.instance.consul SRV", "1 1 5432 d1.db.instance.consul."),
            ("_old._tcp.db.instance.consul A", "NoError"),
            ("_other._tcp.db.instance.consul SRV", "NXDomain"),
            ("_old._sctp.db.instance.consul SRV", "NXDomain"),
        ],
    );
}

#[test]
fn names_above_them_exist() {
    let mut fixture = fixture(DnsPolicy::default());
    add(&mut fixture, 4, instance("p1", "pay.eu.api", 80));
    for name in ["instance", "instance.dc1", "_tcp.db.instance", "api.instance", "eu.api.instance"] {
        assert_eq!(data(&fixture, &format!("{name}.consul A")), "NoError", "{name}");
    }
    for name in
        ["x.instance", "_tcp.x.instance", "x.db.instance", "x.d1.db.instance", "us.api.instance", "db.instance.dc9"]
    {
        assert_eq!(data(&fixture, &format!("{name}.consul A")), "NXDomain", "{name}");
    }
    expect(&fixture, &[("pay.eu.api.instance.consul A", "10.0.0.4"), ("p1.pay.eu.api.instance.consul A", "10.0.0.4")]);
    add(&mut fixture, 5, instance("pay", "eu.api", 80));
    expect(&fixture, &[("pay.eu.api.instance.consul A", "10.0.0.5"), ("p1.pay.eu.api.instance.consul A", "10.0.0.4")]);
}

#[test]
fn the_keyword_takes_no_name_from_others() {
    let mut fixture = DnsFixture::new(DnsPolicy::default());
    let ports = vec![NamedPort { name: "instance".into(), port: 81, ..NamedPort::default() }];
    add(&mut fixture, 2, tagged(Service { ports, ..instance("instance", "web", 80) }, &["instance"]));
    add(&mut fixture, 3, instance("i1", "instance", 80));
    fixture.node("a.instance", "10.0.0.4");
    for name in ["query", "node", "service", "port", "connect"] {
        add(&mut fixture, 5, instance(&format!("{name}-1"), name, 80));
        assert_eq!(data(&fixture, &format!("{name}.instance.consul A")), "10.0.0.5", "{name}");
        assert_eq!(data(&fixture, &format!("{name}-1.{name}.instance.consul A")), "10.0.0.5", "{name}");
    }
    expect(
        &fixture,
        &[
            ("instance.service.consul A", "10.0.0.3"),
            ("instance.web.service.consul A", "10.0.0.2"),
            ("web.service.instance.port.consul SRV", "1 1 81 n2.node.dc1.consul."),
            ("a.instance.node.consul A", "10.0.0.4"),
            ("0a000009.addr.instance.consul A", "10.0.0.9"),
            ("instance.instance.consul A", "10.0.0.3"),
            ("i1.instance.instance.consul A", "10.0.0.3"),
            ("instance.web.instance.consul A", "10.0.0.2"),
        ],
    );
    fixture.config = DnsFixture::new(DnsPolicy { datacenter: "instance".into(), ..DnsPolicy::default() }).config;
    for name in
        ["web.service.instance", "n2.node.instance", "web.service.instance.dc", "web.instance", "web.instance.instance"]
    {
        assert_eq!(data(&fixture, &format!("{name}.consul A")), "10.0.0.2", "{name}");
    }
    fixture.config = DnsFixture::new(DnsPolicy::consul_defaults()).config;
    expect(&fixture, &[("web.instance.consul A", "NXDomain"), ("instance.consul A", "NXDomain")]);
}

#[test]
fn a_live_host_takes_the_name_from_a_dead_one() {
    let mut fixture = fixture(DnsPolicy::default());
    set_host_health(&mut fixture, 1, HealthStatus::Critical);
    expect(
        &fixture,
        &[("d1.db.instance.consul A", "10.0.0.1"), ("db.instance.consul A", "10.0.0.1, 10.0.0.2, 10.0.0.3")],
    );

    add(&mut fixture, 4, member(1));
    fixture.check("n4", "10.0.0.4", "d1", "critical");
    expect(
        &fixture,
        &[("d1.db.instance.consul A", "10.0.0.4"), ("db.instance.consul A", "10.0.0.2, 10.0.0.3, 10.0.0.4")],
    );
    let found = reasons(&fixture, "d1.db.instance.consul");
    assert_eq!(found.iter().map(|(is_returned, _)| *is_returned).collect::<Vec<_>>(), [false, false, false, true]);
    assert!(found[0].1.contains("its host has failed") && !found[3].1.contains("shares"), "{found:?}");

    // The address that it has left does not return while its new host is down.
    set_host_health(&mut fixture, 4, HealthStatus::Critical);
    expect(
        &fixture,
        &[("d1.db.instance.consul A", "10.0.0.4"), ("db.instance.consul A", "10.0.0.2, 10.0.0.3, 10.0.0.4")],
    );

    [1, 4].into_iter().for_each(|node| set_host_health(&mut fixture, node, HealthStatus::Passing));
    fixture.check("n1", "10.0.0.1", "d1", "critical");
    assert_eq!(data(&fixture, "d1.db.instance.consul A"), "10.0.0.1, 10.0.0.4");
    let (_, shared) = fixture.message("d1.db.instance.consul SRV");
    assert_eq!((shared.answers.len(), shared.additionals.len()), (1, 0));
    assert!(reasons(&fixture, "db.instance.consul")[3].1.contains("shares the label \"d1\""));
}

#[test]
fn a_member_that_passes_takes_the_name_from_one_that_fails() {
    let mut fixture = fixture(DnsPolicy::default());
    add(&mut fixture, 4, member(1));
    fixture.check("n1", "10.0.0.1", "d1", "critical");
    for status in ["passing", "warning"] {
        fixture.check("n4", "10.0.0.4", "d1", status);
        expect(
            &fixture,
            &[
                ("d1.db.instance.consul A", "10.0.0.4"),
                ("db.instance.consul A", "10.0.0.1, 10.0.0.2, 10.0.0.3, 10.0.0.4"),
            ],
        );
    }
    let (_, list) = fixture.message("db.instance.consul SRV");
    assert!(list.additionals.iter().all(|record| record.data.to_string() != "10.0.0.1"), "{list}");
    assert!(reasons(&fixture, "d1.db.instance.consul")[0].1.contains("its checks fail"));
    fixture.remove("n4");
    assert_eq!(data(&fixture, "d1.db.instance.consul A"), "10.0.0.1");
}

fn at(address: &str, service: Service) -> Service {
    Service { address: address.into(), ..service }
}

fn labelled(label: &str, service: Service) -> Service {
    Service { meta: pairs(&[("dns-label", label)]), ..service }
}

#[test]
fn members_behind_one_port_all_have_their_names() {
    let mut fixture = DnsFixture::new(DnsPolicy::default());
    (1..=3).for_each(|number| add(&mut fixture, 1, at("10.1.0.1", member(number))));
    for number in 1..=3 {
        assert_eq!(data(&fixture, &format!("d{number}.db.instance.consul A")), "10.1.0.1");
    }
    assert_eq!(fixture.message("db.instance.consul SRV").1.answers.len(), 3);
}

#[test]
fn a_chosen_label_is_the_target_and_the_label_of_the_id_stays() {
    let mut fixture = fixture(DnsPolicy::default());
    add(&mut fixture, 1, labelled("Main-0", member(1)));
    add(&mut fixture, 2, labelled("main_1", member(2)));
    add(&mut fixture, 3, labelled("D3", member(3)));
    add(&mut fixture, 4, at("d4.db.instance.consul", labelled("main-3", member(4))));
    expect(
        &fixture,
        &[
            ("main-0.db.instance.consul A", "10.0.0.1"),
            ("d1.db.instance.consul A", "10.0.0.1"),
            ("d1.db.instance.consul SRV", "1 1 5432 main-0.db.instance.consul."),
            ("main_1.db.instance.consul A", "NXDomain"),
            ("d2.db.instance.consul SRV", "1 1 5432 d2.db.instance.consul."),
            ("main-3.db.instance.consul A", "10.0.0.4"),
        ],
    );
    assert_eq!(fixture.message("d3.db.instance.consul SRV").1.additionals.len(), 1);
    assert!(reasons(&fixture, "db.instance.consul")[1].1.contains("dns-label \"main_1\" is ignored"));

    set_host_health(&mut fixture, 1, HealthStatus::Critical);
    add(&mut fixture, 5, labelled("main-0", member(5)));
    expect(&fixture, &[("main-0.db.instance.consul A", "10.0.0.5"), ("d1.db.instance.consul A", "10.0.0.1")]);
}

#[test]
fn no_target_joins_the_port_of_one_instance_with_the_address_of_another() {
    let mut fixture = DnsFixture::new(DnsPolicy::default());
    add(&mut fixture, 1, labelled("m0", instance("old", "db", 21000)));
    add(&mut fixture, 2, instance("m0", "db", 22000));
    add(&mut fixture, 3, labelled("m0", instance("new", "db", 23000)));
    fixture.check("n1", "10.0.0.1", "old", "critical");
    fixture.check("n2", "10.0.0.2", "m0", "critical");
    let expected = "1 1 21000 old.db.instance.consul., 1 1 23000 m0.db.instance.consul.";
    assert_eq!(data(&fixture, "db.instance.consul SRV"), expected);
}

#[test]
fn a_chosen_label_gives_the_reverse_name_of_an_instances_own_address() {
    const QUESTION: &str = "1.0.1.10.in-addr.arpa PTR";
    let mut fixture = DnsFixture::new(DnsPolicy::default());
    add(&mut fixture, 1, at("10.1.0.1", instance("a", "admin", 80)));
    add(&mut fixture, 1, at("10.1.0.1", member(1)));
    assert_eq!(data(&fixture, QUESTION), "admin.service.dc1.consul.");
    for (number, label) in [(1, "one"), (2, "two")] {
        add(&mut fixture, 1, at("10.1.0.1", labelled(label, member(number))));
        assert_eq!(data(&fixture, QUESTION), format!("{label}.db.instance.consul."));
    }
    add(&mut fixture, 3, at("10.0.0.3", labelled("three", member(3))));
    assert_eq!(data(&fixture, "3.0.0.10.in-addr.arpa PTR"), "n3.node.dc1.consul.");
    set_host_health(&mut fixture, 1, HealthStatus::Critical);
    add(&mut fixture, 4, at("10.1.0.1", labelled("q1", instance("q", "queue", 80))));
    assert_eq!(data(&fixture, QUESTION), "q1.queue.instance.consul.");
    let config = std::mem::replace(&mut fixture.config, DnsFixture::new(DnsPolicy::consul_defaults()).config);
    assert_eq!(data(&fixture, QUESTION), "admin.service.dc1.consul.");
    fixture.config = config;
    fixture.restrict_to(&[AclRule {
        resource: Resource::Service,
        name: "queue".into(),
        prefix: false,
        access: AccessLevel::Deny,
    }]);
    assert_eq!(data(&fixture, QUESTION), "admin.service.dc1.consul.");
}

#[test]
fn an_answer_is_complete_or_has_tc() {
    let mut fixture = DnsFixture::new(DnsPolicy { truncation: TcPolicy::Never, ..DnsPolicy::default() });
    let mut registered = 0_u32;
    for size in [5, 29, 30, 31, 32, 33, 76, 78, 1100, 2000, 4200] {
        for number in registered..size {
            let address = std::net::Ipv4Addr::from(0x0a01_0000 + number).to_string();
            fixture.add(&format!("h{number}"), &address, service("db", "", 80));
        }
        registered = size;
        for (options, bytes) in [("", 512), ("edns=1232", 1232), ("tcp", 65_535)] {
            for (qtype, record_bytes) in [("A", 16), ("SRV", 44)] {
                let (length, reply) = fixture.message(&format!("db.instance.consul {qtype} {options}"));
                let is_complete = reply.answers.len() == size as usize;
                assert!(length <= bytes && is_complete != reply.metadata.truncation, "{size} {qtype} {options}");
                assert!(is_complete || 50 + size as usize * record_bytes > bytes, "{size} {qtype} {options}");
            }
        }
        assert_eq!(data(&fixture, "h4.db.instance.consul A"), "10.1.0.4");
    }
}

#[test]
fn txt_has_one_record_that_mongodb_accepts() {
    let mut fixture = fixture(DnsPolicy::default());
    add(&mut fixture, 1, Service { meta: pairs(&[("password", "x"), ("rfc1035-note", "hello")]), ..member(1) });
    assert_eq!(data(&fixture, "db.instance.consul TXT"), "NoError");
    let meta = pairs(&[("replicaSet", "rs0"), ("rack", "r1"), ("rfc1035-more", "w=1&authSource=admin&loadBalanced=")]);
    add(&mut fixture, 2, Service { meta, ..member(2) });
    add(&mut fixture, 3, Service { meta: pairs(&[("replicaSet", "other")]), ..member(3) });
    expect(
        &fixture,
        &[("db.instance.consul TXT", "replicaSet=rs0&authSource=admin"), ("d2.db.instance.consul TXT", "NoError")],
    );
    fixture.config = DnsFixture::new(DnsPolicy { service_meta_txt: Some(false), ..DnsPolicy::default() }).config;
    assert_eq!(data(&fixture, "db.instance.consul TXT"), "NoError");
}

#[test]
fn what_the_acl_hides_does_not_exist() {
    let mut fixture = fixture(DnsPolicy::default());
    let deny = |resource, name: &str| AclRule { resource, name: name.into(), prefix: false, access: AccessLevel::Deny };
    fixture.restrict_to(&[deny(Resource::Node, "n2")]);
    expect(&fixture, &[("db.instance.consul A", "10.0.0.1, 10.0.0.3"), ("d2.db.instance.consul A", "NXDomain")]);
    let reason = |name: &str| fixture.message(&format!("{name}.db.instance.consul A edns=1232")).1.edns;
    assert_eq!(reason("d2"), reason("d9"));
    fixture.restrict_to(&[deny(Resource::Service, "db")]);
    for name in ["db", "d1.db", "_tcp.db"] {
        assert_eq!(data(&fixture, &format!("{name}.instance.consul A")), "NXDomain", "{name}");
    }
}

#[test]
fn host_names_are_resolved() {
    let service_ttl = vec![("*".into(), Duration::from_secs(60))];
    let mut fixture =
        fixture(DnsPolicy { recursors: vec!["192.0.2.53:53".parse().unwrap()], service_ttl, ..DnsPolicy::default() });
    let hosts = ["d1.db.instance.consul", "n3.node.consul", "good.test", "gone.test", "db.instance.consul"];
    for (number, host) in (1..).zip(hosts) {
        add(&mut fixture, number, Service { address: host.into(), ..member(number) });
    }
    let labels = |name| encoded_name(name).unwrap();
    let good = ExternalRecord { owner: labels("good.test"), ttl: 5, data: ExternalData::A([192, 0, 2, 8].into()) };
    fixture.external_names.add(&labels("good.test"), rtype::A, vec![good]);
    fixture.external_names.add(&labels("good.test"), rtype::AAAA, Vec::new());
    for qtype in [rtype::A, rtype::AAAA] {
        fixture.external_names.add_with_rcode(&labels("gone.test"), qtype, rcode::NXDOMAIN, Vec::new());
        fixture.external_names.add_with_rcode(&labels("ill.test"), qtype, rcode::SERVFAIL, Vec::new());
    }
    expect(
        &fixture,
        &[
            ("d1.db.instance.consul A", "10.0.0.1"),
            ("d1.db.instance.dc1.consul A", "10.0.0.1"),
            ("d2.db.instance.consul A", "10.0.0.3"),
            ("d3.db.instance.consul A", "192.0.2.8"),
            ("d3.db.instance.consul AAAA", "NoError"),
            ("d4.db.instance.consul A", "gone.test."),
            ("db.instance.consul A", "10.0.0.1, 10.0.0.3, 192.0.2.8"),
        ],
    );
    add(&mut fixture, 6, service("one", "gone.test", 1));
    expect(&fixture, &[("n6.one.instance.consul A", "gone.test."), ("one.instance.consul A", "NoError")]);
    assert!(fixture.message("db.instance.consul A").1.answers.iter().all(|record| record.ttl == 5));
    add(&mut fixture, 4, Service { address: "ill.test".into(), ..member(4) });
    assert_eq!(data(&fixture, "db.instance.consul A"), "ServFail");
    fixture.remove("n4");
    (10..50).for_each(|number| add(&mut fixture, number, Service { address: "good.test".into(), ..member(number) }));
    let (_, reply) = fixture.message("db.instance.consul A tcp");
    assert!(reply.metadata.truncation && reply.metadata.response_code == ResponseCode::NoError);
}
