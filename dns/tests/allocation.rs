//! In the steady state queries allocate no memory. Exceptions are reverse names, and prepared queries sorted by
//! distance from the client's address, because the catalog's search by address allocates.

#![allow(clippy::unwrap_used, reason = "for tests alone")]

mod common;

use common::{DnsFixture, instance, query, service, tagged, weighted, with_meta};
use usher_catalog::command::Registration;
use usher_dns_core::{
    client::DnsClient,
    policy::DnsPolicy,
    responder::{Responder, ResponderOutcome},
};
use usher_tests::allocations::{self, AllocationCounter};

#[global_allocator]
static ALLOCATOR: AllocationCounter = AllocationCounter;

#[test]
fn queries_do_not_allocate() {
    for policy in [DnsPolicy::consul_defaults(), DnsPolicy { cookie_secret: Some([7; 16]), ..DnsPolicy::default() }] {
        check_allocations(DnsPolicy { alt_domain: "alt.test".into(), ..policy });
    }
}

fn check_allocations(policy: DnsPolicy) {
    let mut fixture = DnsFixture::new(policy);
    fixture.add("u0", "10.3.0.0", weighted(service("uneven", "10.3.0.1", 80), 1, 1));
    fixture.add("u1", "10.3.0.1", weighted(service("uneven", "10.3.0.2", 80), 9, 1));
    for at in 0..3_u8 {
        let node = with_meta(&format!("n{at}"), &format!("10.0.0.{at}"), &[("k", "v")]);
        fixture.register(Registration { service: Some(tagged(service("web", "", 80), &["v1"])), ..node });
        fixture.add(&format!("n{at}"), &format!("10.0.0.{at}"), instance("twice", "web", 80));
    }
    fixture.add_prepared_query("plain", "web", |_| ());
    fixture.add_prepared_query("nearest", "web", |query| {
        (query.service.near, query.service.limit) = ("n1".into(), 2);
        query.service.tags = vec!["v1".into()];
    });
    fixture.set_distances(&[("n0", 1.0), ("n1", 2.0), ("n2", 3.0), ("b5", 4.0), ("b6", 5.0)]);
    for at in 0..60_u8 {
        fixture.add(&format!("b{at}"), &format!("10.1.0.{at}"), service("big", &format!("10.2.0.{at}"), 80));
    }
    let packets: Vec<_> = [
        "web.service.consul A",
        "web.service.consul AAAA",
        "web.service.consul SRV",
        "WEB.service.alt.test SRV edns=1232 ecs=10.0.0.0/24",
        "_web._v1.service.consul SRV",
        "v1.web.service.consul ANY",
        "big.service.consul A",
        "big.service.consul SRV",
        "big.service.consul SRV edns=1232",
        "big.service.consul A edns=1232",
        "web.service.consul HTTPS",
        "_web._tcp.service.consul PTR",
        r"twice\@n1._web._tcp.service.consul SRV",
        "big.instance.consul A",
        "b7.big.instance.consul SRV",
        "_v1._tcp.web.instance.consul SRV edns=1232",
        "nosuch.big.instance.consul A edns=1232",
        "n1.node.consul A",
        "n1.node.consul TXT",
        "0a000001.addr.consul A",
        "nosuch.service.consul A",
        "nosuch.service.consul A edns=1232",
        "v9.web.service.consul A edns=1232",
        "nosuch.node.consul A edns=1232",
        "uneven.service.consul A",
        "uneven.service.consul SRV",
        "v1._and.web.service.consul A",
        "service.consul A edns=1232",
        "plain.query.consul A",
        "plain.query.consul SRV edns=1232",
        "nearest.query.consul SRV",
        "nosuch.query.consul A edns=1232",
        "example.com A",
        "consul AXFR",
    ]
    .iter()
    .map(|query_text| (*query_text, query(query_text)))
    .collect();
    let mut responder = Responder::new(1);
    let mut reply = Vec::new();
    let mut respond = |packet: &[u8], transport| {
        assert_eq!(
            responder.respond(packet, &DnsClient::by(transport), &fixture.context(), &mut reply),
            ResponderOutcome::Replied
        );
    };
    for _ in 0..50 {
        packets.iter().for_each(|(_, (packet, transport))| respond(packet, *transport));
    }
    for (query_text, (packet, transport)) in &packets {
        let before = allocations::count();
        (0..20).for_each(|_| respond(packet, *transport));
        assert_eq!(allocations::count() - before, 0, "{query_text}");
    }
}
