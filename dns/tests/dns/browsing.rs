//! Service browsing with DNS-SD (RFC 6763): the domain, service types, instances, and the records of an instance.
//!
//! A space in a name is `\032` in queries; hickory-proto prints it in octal digits, `\040`.

use std::time::Duration;

use usher_dns_core::policy::DnsPolicy;
use usher_model::{
    Service,
    permission::{AccessLevel, AclRule, Resource},
};

use crate::common::{DnsFixture, instance, pairs, service, tagged};

fn fixture(policy: DnsPolicy) -> DnsFixture {
    let mut fixture = DnsFixture::new(policy);
    let meta = |service: Service, meta: &[(&str, &str)]| Service { meta: pairs(meta), ..service };
    fixture.add(
        "n1",
        "127.0.0.1",
        meta(
            tagged(instance("web1", "Web", 80), &["v1"]),
            &[("rack", "a1"), ("path", "/"), ("dns-publish", "rack,path")],
        ),
    );
    fixture.add("n2", "10.0.0.2", Service { address: "10.1.0.2".into(), ..instance("My web. 2", "web", 81) });
    fixture.add("n2", "10.0.0.2", instance("ill", "web", 82));
    fixture.check("n2", "10.0.0.2", "ill", "critical");
    fixture.add("n2", "10.0.0.2", service("two words", "", 1));
    fixture
}

fn soa(index: u64) -> String {
    format!("au consul. 0 SOA ns.consul. hostmaster.consul. {index} 3600 600 86400 0")
}

#[test]
fn clients_can_browse_from_the_domain_to_an_instance() {
    let fixture = fixture(DnsPolicy::default());
    let none = format!("NO ERROR aa rd\n{}", soa(6));
    let missing = format!("NON-EXISTENT DOMAIN aa rd\n{}", soa(6));
    fixture.expect(&[
        ("b._dns-sd._udp.consul PTR", "NO ERROR aa rd\nan b._dns-sd._udp.consul. 0 PTR service.consul."),
        ("lb._dns-sd._udp.dc1.consul PTR", "NO ERROR aa rd\nan lb._dns-sd._udp.dc1.consul. 0 PTR service.dc1.consul."),
        (
            "b._dns-sd._udp.service.consul PTR",
            "NO ERROR aa rd\nan b._dns-sd._udp.service.consul. 0 PTR service.consul.",
        ),
        ("b._dns-sd._udp.consul A", &none),
        ("r._dns-sd._udp.consul PTR", &missing),
        ("_dns-sd._udp.service.consul PTR", &none),
        ("_udp.service.consul PTR", &none),
        (
            "_services._dns-sd._udp.service.consul PTR",
            "NO ERROR aa rd
             an _services._dns-sd._udp.service.consul. 0 PTR _Web._tcp.service.consul.
             an _services._dns-sd._udp.service.consul. 0 PTR _consul._tcp.service.consul.",
        ),
        (
            "_services._dns-sd._udp.consul PTR",
            "NO ERROR aa rd
             an _services._dns-sd._udp.consul. 0 PTR _Web._tcp.consul.
             an _services._dns-sd._udp.consul. 0 PTR _consul._tcp.consul.",
        ),
        ("_services._dns-sd._udp.consul TXT", &none),
        (
            "_web._tcp.service.consul PTR",
            r#"NO ERROR aa rd
             an _web._tcp.service.consul. 0 PTR My\040web\.\0402._web._tcp.service.consul.
             an _web._tcp.service.consul. 0 PTR web1._web._tcp.service.consul.
             ad 0a010002.addr.dc1.consul. 0 A 10.1.0.2
             ad My\040web\.\0402._web._tcp.service.consul. 0 SRV 1 1 81 0a010002.addr.dc1.consul.
             ad My\040web\.\0402._web._tcp.service.consul. 0 TXT
             ad n1.node.dc1.consul. 0 A 127.0.0.1
             ad web1._web._tcp.service.consul. 0 SRV 1 1 80 n1.node.dc1.consul.
             ad web1._web._tcp.service.consul. 0 TXT path=/rack=a1"#,
        ),
        (
            "WEB1._web._tcp.service.consul SRV",
            "NO ERROR aa rd
             an WEB1._web._tcp.service.consul. 0 SRV 1 1 80 n1.node.dc1.consul.
             ad n1.node.dc1.consul. 0 A 127.0.0.1",
        ),
        ("web1._web._tcp.service.consul TXT", "NO ERROR aa rd\nan web1._web._tcp.service.consul. 0 TXT path=/rack=a1"),
        (
            r"My\032web\.\0322._web._tcp.dc1.consul SRV",
            r"NO ERROR aa rd
             an My\040web\.\0402._web._tcp.dc1.consul. 0 SRV 1 1 81 0a010002.addr.dc1.consul.
             ad 0a010002.addr.dc1.consul. 0 A 10.1.0.2",
        ),
        (
            r"My\032web\.\0322._web._tcp.service.consul TXT",
            r"NO ERROR aa rd
             an My\040web\.\0402._web._tcp.service.consul. 0 TXT",
        ),
        ("web1._web._tcp.service.consul A", &none),
        ("web1._web._tcp.service.consul PTR", &none),
        ("ill._web._tcp.service.consul SRV", &missing),
        ("nobody._web._tcp.service.consul SRV", &missing),
        ("web1._db._tcp.service.consul SRV", &missing),
        ("_db._tcp.service.consul PTR", &missing),
        ("web.service.consul PTR", &none),
    ]);
}

#[test]
fn tags_are_subtypes() {
    let fixture = fixture(DnsPolicy { node_meta_txt: false, ..DnsPolicy::default() });
    let answers_to =
        |query_text| fixture.message(query_text).1.answers.iter().map(|it| it.data.to_string()).collect::<Vec<_>>();
    assert_eq!(answers_to("_v1._sub._web._tcp.service.consul PTR"), ["web1._web._tcp.service.consul."]);
    assert_eq!(answers_to("_web._v1.service.consul PTR"), ["web1._web._v1.service.consul."]);
    assert_eq!(answers_to("web1._web._v1.service.consul SRV"), ["1 1 80 n1.node.dc1.consul."]);
    assert_eq!(answers_to("_v2._sub._web._tcp.service.consul PTR"), <[String; 0]>::default());
    fixture.expect(&[("_sub._web._tcp.service.consul PTR", &format!("NO ERROR aa rd\n{}", soa(6)))]);
}

#[test]
fn hidden_entries_are_not_listed() {
    let mut fixture = fixture(DnsPolicy::default());
    let rule = |resource, name: &str| AclRule { resource, name: name.into(), prefix: false, access: AccessLevel::Deny };
    fixture.restrict_to(&[rule(Resource::Service, "consul"), rule(Resource::Node, "n1")]);
    let answers_to =
        |query_text| fixture.message(query_text).1.answers.iter().map(|it| it.data.to_string()).collect::<Vec<_>>();
    assert_eq!(answers_to("_services._dns-sd._udp.service.consul PTR"), ["_Web._tcp.service.consul."]);
    assert_eq!(answers_to("_web._tcp.service.consul PTR"), [r"My\040web\.\0402._web._tcp.service.consul."]);
    assert_eq!(answers_to("web1._web._tcp.service.consul SRV"), <[String; 0]>::default());
}

#[test]
fn consul_mode_has_no_browsing() {
    let fixture = fixture(DnsPolicy::consul_defaults());
    for query_text in
        ["b._dns-sd._udp.consul", "_services._dns-sd._udp.service.consul", "web1._web._tcp.service.consul"]
    {
        assert!(fixture.ask(&format!("{query_text} PTR")).starts_with("NON-EXISTENT DOMAIN aa rd\n"), "{query_text}");
    }
}

#[test]
fn lists_are_complete_or_truncated() {
    let mut fixture =
        DnsFixture::new(DnsPolicy { service_ttl: vec![("*".into(), Duration::from_secs(9))], ..DnsPolicy::default() });
    for number in 0..40 {
        fixture.add("n1", "127.0.0.1", instance(&format!("w{number}"), "web", number));
        fixture.add("n1", "127.0.0.1", service(&format!("s{number}"), "", number));
    }
    for (name, all) in [("_web._tcp.service.consul", 40), ("_services._dns-sd._udp.service.consul", 42)] {
        let (length, truncated) = fixture.message(&format!("{name} PTR"));
        assert!(
            truncated.metadata.truncation && length <= 512 && truncated.answers.len() > 10,
            "{name}: {}",
            truncated.answers.len()
        );
        let (length, complete) = fixture.message(&format!("{name} PTR edns=1232"));
        assert!(!complete.metadata.truncation && length <= 1232, "{name}");
        assert_eq!(complete.answers.len(), all, "{name}");
        assert_eq!(fixture.message(&format!("{name} PTR tcp")).1.answers.len(), all, "{name}");
    }
    let additionals = fixture.message("_web._tcp.service.consul PTR tcp").1.additionals;
    assert_eq!(additionals.len(), 40 * 3);
    assert!(additionals.iter().all(|record| record.ttl == 9));
}

#[test]
fn private_metadata_is_in_no_answer_and_a_setting_omits_all_metadata() {
    for service_meta_txt in [true, false] {
        let mut fixture =
            DnsFixture::new(DnsPolicy { service_meta_txt: Some(service_meta_txt), ..DnsPolicy::default() });
        let (meta, private_meta) = (pairs(&[("rack", "a1"), ("password", "x")]), vec!["password".to_owned()]);
        fixture.add("n1", "127.0.0.1", Service { meta, private_meta, ..instance("web1", "web", 80) });
        for query in ["web.service.consul TXT", "web1._web._tcp.service.consul TXT", "_web._tcp.service.consul PTR"] {
            let response = fixture.message(query).1.to_string();
            assert_eq!(
                [response.contains("rack=a1"), response.contains("password")],
                [service_meta_txt, false],
                "{response}"
            );
        }
    }
}
