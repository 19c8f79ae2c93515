//! Catalogs with every kind of entry that affects answers, each with different settings.

use usher_catalog::command::Registration;
use usher_dns_core::policy::DnsPolicy;

use crate::common::{DnsFixture, instance, service, tagged, weighted, with_meta};

/// Number of instances of the largest service: more than fit into any datagram.
const MANY: usize = 300;

/// Number of fixtures.
pub const FIXTURES: usize = 4;

/// RFC mode, Consul mode, RFC mode with recursors, and Consul mode with long names.
pub fn fixtures() -> [DnsFixture; FIXTURES] {
    // The longest possible host name. As NSID it fills a datagram.
    let node_name = vec!["n".repeat(60); 4].join(".");
    let rfc = DnsPolicy {
        node_name,
        cookie_secret: Some([7; 16]),
        zone_cuts: vec!["service.consul".into(), "10.in-addr.arpa".into()],
        ..DnsPolicy::default()
    };
    let recursors = DnsPolicy {
        recursors: vec!["192.0.2.53:53".parse().unwrap()],
        minimal_any: true,
        udp_payload_size: Some(600),
        ..DnsPolicy::default()
    };
    let long = DnsPolicy {
        domain: vec!["d".repeat(60); 3].join("."),
        alt_domain: "consul".into(),
        disable_compression: true,
        ..DnsPolicy::consul_defaults()
    };
    [rfc, DnsPolicy::consul_defaults(), recursors, long].map(fixture)
}

/// A fixture for response rate limiting. The rate is set later.
pub fn limited() -> DnsFixture {
    fixture(DnsPolicy { cookie_secret: Some([7; 16]), ..DnsPolicy::default() })
}

fn fixture(policy: DnsPolicy) -> DnsFixture {
    let alt_domain = if policy.alt_domain.is_empty() { "alt.test".into() } else { policy.alt_domain.clone() };
    let mut fixture = DnsFixture::new(DnsPolicy { alt_domain, ..policy });
    for at in 0..12_u8 {
        let node = with_meta(&format!("n{at:02}"), &format!("10.0.0.{at}"), &[("k", "v"), ("rfc1035-t", "text")]);
        let web = tagged(weighted(service("web", "", at.into()), i64::from(at % 3) + 1, 1), &["a.b", "v1"]);
        fixture.register(Registration { service: Some(web), ..node });
    }
    for at in 0..3_u8 {
        let (node, address) = (format!("d{at}"), format!("2001:db8::{at}"));
        fixture.add(&node, &address, service("six", "", 80));
        fixture.add(&node, &address, instance("both-4", "both", 80));
        fixture.add(&node, &address, service("both", &format!("10.1.0.{at}"), 80));
        fixture.add(&node, &address, service("sick", "", 80));
        fixture.check(&node, &address, "sick", if at == 0 { "passing" } else { "critical" });
        fixture.add(&node, &address, service("dead", "", 80));
        fixture.check(&node, &address, "dead", "critical");
    }
    // Aliases to names of our own, to each other, to themselves, to external names, and to nothing.
    let aliases = [
        ("ext", "web.service.consul"),
        ("toward", "n01.node.consul"),
        ("ring", "ring.service.consul"),
        ("one", "other.service.consul"),
        ("other", "one.service.consul"),
        ("far", "host.example.com"),
        ("far", "web.example.com."),
        ("none", "nosuch.service.consul"),
        ("odd", "not a host name"),
        ("odd", "..."),
    ];
    for (at, (name, target)) in aliases.into_iter().enumerate() {
        fixture.add(&format!("h{at}"), "10.2.0.1", service(name, target, 443));
    }
    fixture.add("h", "host.example.com", service("hosted", "", 1));
    fixture.add("node.with.dots", "10.3.0.1", service("svc.with.dots", "", 65_535));
    let label = "l".repeat(63);
    fixture.add(&label, "10.3.0.2", tagged(service(&label, "", 80), &[&label]));
    let text = "t".repeat(700);
    let wordy = with_meta("wordy", "::ffff:10.3.0.3", &[("long", &text), ("empty", ""), ("dots", "a.b\\c\"d\u{e9}")]);
    fixture.register(Registration { service: Some(service("wordy", "", 0)), ..wordy });
    for at in 0..MANY {
        let node = format!("a-node-of-the-largest-service-{at:03}");
        fixture.add(&node, &format!("10.4.{}.{}", at / 250, at % 250), service("big", "", 80));
    }
    fixture
}
