//! Every name used as a target has the addresses that were sent with it, for queries of each family.

use std::collections::BTreeSet;

use hickory_proto::rr::{RData, Record};
use usher_catalog::command::Registration;
use usher_dns_core::policy::DnsPolicy;
use usher_model::{Service, ServiceAddress};

use crate::common::{DnsFixture, pairs, service};

const V4: &str = "10.1.0.1";
const V6: &str = "2001:db8::1";

/// Registers a service on a node, with these addresses and tagged addresses.
fn register(
    fixture: &mut DnsFixture,
    name: &str,
    node: &str,
    node_tags: &[(&str, &str)],
    service_address: &str,
    service_tags: &[(&str, &str)],
) {
    let tagged = |(tag, address): &(&str, &str)| {
        ((*tag).to_owned(), ServiceAddress { address: (*address).to_owned(), port: 80 })
    };
    let service =
        Service { tagged_addresses: service_tags.iter().map(tagged).collect(), ..service(name, service_address, 80) };
    fixture.register(Registration {
        node: format!("{name}-host").into(),
        address: node.into(),
        tagged_addresses: pairs(node_tags),
        service: Some(service),
        ..Registration::default()
    });
}

fn addresses(records: &[Record]) -> BTreeSet<(String, String)> {
    let is_address = |record: &&Record| matches!(record.data, RData::A(_) | RData::AAAA(_));
    records.iter().filter(is_address).map(|record| (record.name.to_string(), record.data.to_string())).collect()
}

fn queried_addresses(fixture: &DnsFixture, name: &str) -> BTreeSet<String> {
    let query_addresses = |qtype: &str| addresses(&fixture.message(&format!("{name} {qtype} edns=1232")).1.answers);
    query_addresses("A").into_iter().chain(query_addresses("AAAA")).map(|(_, address)| address).collect()
}

#[test]
fn targets_have_the_addresses_sent_with_them() {
    let mut fixture = DnsFixture::new(DnsPolicy { alt_domain: "alt.test".into(), ..DnsPolicy::default() });
    let all = [("lan_ipv4", V4), ("lan_ipv6", V6), ("wan", "192.0.2.1"), ("wan_ipv6", "2001:db8:f::1")];
    let other = [("lan_ipv4", "10.2.0.2"), ("lan_ipv6", "2001:db8::2")];
    let cases: [(&str, &str, &[_], &str, &[_], usize); 14] = [
        ("plain", V4, &[], "", &[], 1),
        ("tagged6", V4, &all[1..2], "", &[], 2),
        ("agent", V4, &all, "", &[], 2),
        ("tagged4", V6, &all[..1], "", &[], 2),
        ("wan", V4, &all[2..], "", &[], 1),
        ("elsewhere4", V4, &other[..1], "", &[], 1),
        ("elsewhere", V4, &other, "", &[], 2),
        ("own", V4, &all, "10.3.0.3", &[], 1),
        ("own6", V4, &all, "10.3.0.3", &other[1..], 2),
        ("own-tag6", V4, &[], "", &other[1..], 2),
        ("own-tag4", V6, &[], "", &other[..1], 2),
        ("own-wan", V4, &[], "", &all[2..], 1),
        ("node", V4, &[], "tagged6-host.node.consul", &[], 2),
        ("itself", V4, &all, "itself.service.consul", &[], 2),
    ];
    for (name, node, node_tags, service_address, tags, _) in cases {
        register(&mut fixture, name, node, node_tags, service_address, tags);
    }
    for (name, .., families) in cases {
        for domain in ["consul", "alt.test"] {
            let service = format!("{name}.service.{domain}");
            let (_, reply) = fixture.message(&format!("{service} SRV edns=1232"));
            let RData::SRV(srv) = &reply.answers[0].data else { panic!("{service}: {reply:?}") };
            let target = srv.target.to_string();
            let sent = addresses(&reply.additionals);
            assert!(sent.iter().all(|(owner, _)| *owner == target), "{service}: {sent:?}");
            let sent: BTreeSet<String> = sent.into_iter().map(|(_, address)| address).collect();
            assert_eq!(sent.len(), families, "{service}: {sent:?}");
            assert_eq!(queried_addresses(&fixture, &target), sent, "{service}: {target}");
            // The service named `itself` refers to its own name. Under the other domain, that name leads to its node.
            if name != "itself" || domain == "consul" {
                assert_eq!(queried_addresses(&fixture, &service), sent, "{service} itself");
            }
        }
    }
}

#[test]
fn name_servers_have_all_their_addresses() {
    let mut fixture = DnsFixture::new(DnsPolicy::default());
    fixture.register(Registration {
        node: "s2".into(),
        address: V4.into(),
        tagged_addresses: pairs(&[("lan_ipv4", V4), ("lan_ipv6", V6)]),
        service: Some(service("consul", "", 8300)),
        ..Registration::default()
    });
    fixture.expect(&[
        (
            "consul NS",
            "NO ERROR aa rd
             an consul. 0 NS n1.node.dc1.consul.
             an consul. 0 NS s2.node.dc1.consul.
             ad n1.node.dc1.consul. 0 A 127.0.0.1
             ad s2.node.dc1.consul. 0 A 10.1.0.1
             ad s2.node.dc1.consul. 0 AAAA 2001:db8::1",
        ),
        (
            "consul ANY",
            "NO ERROR aa rd
             an consul. 0 NS n1.node.dc1.consul.
             an consul. 0 NS s2.node.dc1.consul.
             an consul. 0 SOA ns.consul. hostmaster.consul. 2 3600 600 86400 0
             ad n1.node.dc1.consul. 0 A 127.0.0.1
             ad s2.node.dc1.consul. 0 A 10.1.0.1
             ad s2.node.dc1.consul. 0 AAAA 2001:db8::1",
        ),
        ("ns.consul AAAA", "NO ERROR aa rd\nan ns.consul. 0 AAAA 2001:db8::1"),
        ("ns.consul A", "NO ERROR aa rd\nan ns.consul. 0 A 10.1.0.1\nan ns.consul. 0 A 127.0.0.1"),
    ]);
    assert_eq!(queried_addresses(&fixture, "s2.node.dc1.consul.").len(), 2);
    fixture.remove("n1");
    fixture.remove("s2");
    let soa = "consul. 0 SOA ns.consul. hostmaster.consul. 4 3600 600 86400 0";
    fixture.expect(&[
        ("consul SOA", &format!("NO ERROR aa rd\nan {soa}")),
        ("consul NS", &format!("NO ERROR aa rd\nau {soa}")),
    ]);
}
