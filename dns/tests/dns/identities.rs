//! Records from metadata: SVCB, HTTPS, TLSA and SSHFP.

use usher_catalog::command::Registration;
use usher_dns_core::policy::DnsPolicy;
use usher_model::{
    Check, HealthStatus, Service,
    permission::{AccessLevel, AclRule, Resource},
};

use crate::common::{DnsFixture, instance, pairs, service, tagged, with_meta};

const SHA256: &str = "d2abde240d7cd3ee6b4b28c54df034b97983a1d16e8a410e4561cb106618e971";
const OTHER: &str = "0000000000000000000000000000000000000000000000000000000000000001";
const SHA1: &str = "123456789abcdef67890123456789abcdef67890";

fn with_service_meta(service: Service, meta: &[(&str, &str)]) -> Service {
    Service { meta: pairs(meta), ..service }
}

/// The node with SSHFP metadata.
fn n1() -> Registration {
    with_meta("n1", "127.0.0.1", &[("dns-sshfp", &format!("4 2 {SHA256}; 1 1 {SHA1}; 9"))])
}

fn fixture(policy: DnsPolicy) -> DnsFixture {
    let mut fixture = DnsFixture::new(DnsPolicy { node_meta_txt: false, ..policy });
    let certificate = format!("3 1 1 {SHA256}");
    let web = [("dns-alpn", "h2,h3"), ("dns-svcparams", "ipv4hint=127.0.0.1"), ("dns-tlsa", &certificate)];
    fixture.register(Registration {
        service: Some(with_service_meta(tagged(service("web", "", 443), &["v1"]), &web)),
        ..n1()
    });
    fixture.register(Registration { service: Some(service("plain", "", 80)), ..n1() });
    let certificates = format!("{certificate}; 3 1 1 {OTHER}; 3 1 1 12");
    let web = [("dns-alpn", "h2"), ("dns-svcparams", "port=444"), ("dns-tlsa", &certificates)];
    fixture.add("n2", "10.0.0.2", with_service_meta(service("web", "10.1.0.2", 8443), &web));
    fixture.add(
        "n2",
        "10.0.0.2",
        with_service_meta(instance("wrong", "web", 1), &[("dns-alpn", ""), ("dns-sshfp", "x")]),
    );
    fixture
}

fn soa(fixture: &DnsFixture) -> String {
    format!("au consul. 0 SOA ns.consul. hostmaster.consul. {} 3600 600 86400 0", fixture.index)
}

#[test]
fn metadata_becomes_records() {
    let fixture = fixture(DnsPolicy::default());
    let none = format!("NO ERROR aa rd\n{}", soa(&fixture));
    let missing = format!("NON-EXISTENT DOMAIN aa rd\n{}", soa(&fixture));
    let answer = |name: &str, records: &[String]| {
        records.iter().fold("NO ERROR aa rd".to_owned(), |all, record| format!("{all}\nan {name}. 0 {record}"))
    };
    let keys = [format!("SSHFP 1 1 {SHA1}"), format!("SSHFP 4 2 {SHA256}")];
    let certificates = [format!("TLSA 3 1 1 {OTHER}"), format!("TLSA 3 1 1 {SHA256}")];
    let (node_target, address_target) = ("n1.node.dc1.consul", "0a010002.addr.dc1.consul");
    let first = format!("1 {node_target}. alpn=h2,h3, port=443 ipv4hint=127.0.0.1,");
    let second = format!("1 {address_target}. alpn=h2, port=444");
    let bindings = |qtype: &str| [format!("{qtype} {second}"), format!("{qtype} {first}")];
    let (at_first, at_second) =
        (format!("\nad {node_target}. 0 A 127.0.0.1"), format!("\nad {address_target}. 0 A 10.1.0.2"));
    for (name, qtype, want) in [
        ("web.service.consul", "HTTPS", &(answer("web.service.consul", &bindings("HTTPS")) + &at_second + &at_first)),
        ("web.service.consul", "SVCB", &(answer("web.service.consul", &bindings("SVCB")) + &at_second + &at_first)),
        ("v1.web.service.consul", "HTTPS", &(answer("v1.web.service.consul", &[format!("HTTPS {first}")]) + &at_first)),
        ("plain.service.consul", "HTTPS", &none),
        (
            "_8443._https.web.service.consul",
            "HTTPS",
            &(answer("_8443._https.web.service.consul", &[format!("HTTPS {second}")]) + &at_second),
        ),
        (
            "_444._foo.web.service.consul",
            "SVCB",
            &(answer("_444._foo.web.service.consul", &[format!("SVCB {second}")]) + &at_second),
        ),
        ("_8443._https.web.service.consul", "A", &none),
        ("_https.web.service.consul", "A", &none),
        ("_9._https.web.service.consul", "HTTPS", &missing),
        ("_8443._https.plain.service.consul", "HTTPS", &missing),
        // An instance without such metadata has that of its node, if it uses the node's address.
        ("web.service.consul", "SSHFP", &answer("web.service.consul", &keys)),
        ("plain.service.consul", "SSHFP", &answer("plain.service.consul", &keys)),
        ("n1.node.consul", "SSHFP", &answer("n1.node.consul", &keys)),
        ("n2.node.consul", "SSHFP", &none),
        ("_443._tcp.web.service.consul", "TLSA", &answer("_443._tcp.web.service.consul", &certificates[1..])),
        ("_8443._tcp.web.service.consul", "TLSA", &answer("_8443._tcp.web.service.consul", &certificates)),
        ("_443._tcp.web.service.consul", "A", &none),
        ("_tcp.web.service.consul", "A", &none),
        ("_25._tcp.web.service.consul", "TLSA", &missing),
        ("_80._tcp.plain.service.consul", "TLSA", &missing),
        ("web.service.consul", "TLSA", &none),
        // Names of SRV targets.
        ("_443._tcp.n1.node.dc1.consul", "TLSA", &answer("_443._tcp.n1.node.dc1.consul", &certificates[1..])),
        ("_tcp.n1.node.consul", "A", &none),
        ("_80._tcp.n1.node.consul", "TLSA", &missing),
        ("_443._tcp.n9.node.consul", "TLSA", &missing),
    ] {
        assert_eq!(fixture.ask(&format!("{name} {qtype}")), *want, "{name} {qtype}");
    }
}

#[test]
fn critical_and_hidden_instances_have_no_records() {
    let mut fixture = fixture(DnsPolicy::default());
    let counts = |fixture: &DnsFixture| {
        [
            "web.service.consul HTTPS",
            "_443._tcp.web.service.consul TLSA",
            "_443._tcp.n1.node.consul TLSA",
            "plain.service.consul SSHFP",
            "n1.node.consul SSHFP",
        ]
        .map(|query_text| fixture.message(query_text).1.answers.len())
    };
    assert_eq!(counts(&fixture), [2, 1, 1, 2, 2]);
    let check = |status| Check { id: "c".into(), service_id: "web".into(), status, ..Check::default() };
    fixture.register(Registration { checks: vec![check(HealthStatus::Critical)], ..n1() });
    assert_eq!(counts(&fixture), [1, 0, 0, 2, 2]);
    fixture.register(Registration { checks: vec![check(HealthStatus::Passing)], ..n1() });
    assert_eq!(counts(&fixture), [2, 1, 1, 2, 2]);
    let rule = |resource, name: &str| AclRule { resource, name: name.into(), prefix: false, access: AccessLevel::Deny };
    fixture.restrict_to(&[rule(Resource::Node, "n1")]);
    assert_eq!(counts(&fixture), [1, 0, 0, 0, 0]);
    fixture.restrict_to(&[rule(Resource::Service, "web")]);
    assert_eq!(counts(&fixture), [0, 0, 0, 2, 2]);
}

#[test]
fn all_keys_are_sent_or_tc_is_set() {
    let mut fixture = DnsFixture::new(DnsPolicy::default());
    let keys = |count| (0..count).map(|key| format!("4 2 {key:064x}")).collect::<Vec<_>>().join(";");
    for (count, fits) in [(9, true), (40, false)] {
        fixture.register(with_meta("n1", "127.0.0.1", &[("dns-sshfp", &keys(count))]));
        for name in ["n1.node.consul", "consul.service.consul"] {
            let (length, reply) = fixture.message(&format!("{name} SSHFP"));
            assert_eq!((length <= 512, reply.metadata.truncation), (true, !fits), "{name}");
            assert_eq!(reply.answers.len() == count, fits, "{name}");
            assert_eq!(fixture.message(&format!("{name} SSHFP tcp")).1.answers.len(), count, "{name}");
        }
    }
}

#[test]
fn consul_mode_ignores_metadata() {
    let fixture = fixture(DnsPolicy::consul_defaults());
    for query_text in ["web.service.consul HTTPS", "n1.node.consul SSHFP", "_443._tcp.web.service.consul TLSA"] {
        assert_eq!(fixture.message(query_text).1.answers.len(), 0, "{query_text}");
    }
}
