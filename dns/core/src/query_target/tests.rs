//! Names of all kinds, and the targets they are parsed as.

use super::*;
use crate::{
    policy::{CompatMode, DnsPolicy},
    wire::name::encoded_name,
};

/// The target as short text.
fn read(text: &str, qtype: u16, policy: DnsPolicy) -> String {
    let config = AnswerConfig::new(policy).unwrap();
    let mut name = QName::default();
    let labels = if text == "." { Vec::new() } else { encoded_name(text).unwrap() };
    name.set(&labels).unwrap();
    let ParsedName { datacenter, target } = parse_name(&name, qtype, &config);
    let target = match target {
        QueryTarget::Addr(address, None) | QueryTarget::Reverse(ReverseTarget::Address(address)) => address.to_string(),
        QueryTarget::Addr(v4, Some(v6)) => format!("{v4} {v6}"),
        QueryTarget::Reverse(other) => format!("reverse {other:?}").to_ascii_lowercase(),
        QueryTarget::NoMatch(_) => "nothing".into(),
        QueryTarget::Node { name } => format!("node {}", name.unwrap_or("?")),
        QueryTarget::ServiceTypes => "types".into(),
        QueryTarget::BrowsingDomain => "browsed".into(),
        QueryTarget::Service { name, filter: InstanceFilter { tags, port_name: port, label: instance } } => {
            let port = port.map_or_default(|port| format!(" port {port}"));
            let label_note = instance.map(|label| format!(" called {}", String::from_utf8_lossy(label)));
            let tags = match tags {
                TagFilter::All(tags) => format!(" tags {tags}"),
                TagFilter::Any => String::new(),
                TagFilter::One(tag) => format!(" tag {tag}"),
            };
            format!("service {}{tags}{port}{}", name.unwrap_or("?"), label_note.unwrap_or_default())
        }
        QueryTarget::PreparedQuery { name } => format!("query {}", name.unwrap_or("?")),
        other => format!("{other:?}").to_ascii_lowercase(),
    };
    datacenter.map_or(target.clone(), |label| format!("{target} in {}", String::from_utf8_lossy(label)))
}

fn policy() -> DnsPolicy {
    DnsPolicy { alt_domain: "alt.test".into(), ..DnsPolicy::consul_defaults() }
}

#[test]
fn names_have_their_targets() {
    let a = rtype::A;
    let srv = rtype::SRV;
    let cases: &[(&str, u16, &str)] = &[
        ("web.service.consul", a, "service web"),
        ("WEB.Service.CONSUL", a, "service web"),
        ("web.service.alt.test", a, "service web"),
        ("web.service.dc1.consul", a, "service web"),
        ("web.service.DC1.consul", a, "service web"),
        ("web.service.dc2.consul", a, "service web in dc2"),
        ("web.service.dc1.extra.consul", a, "nothing"),
        ("v1.web.service.consul", a, "service web tag v1"),
        ("a.b.web.service.consul", a, "service web tag a.b"),
        ("_web._tcp.service.consul", a, "service web"),
        ("_web._TCP.service.consul", srv, "service web"),
        ("_web._udp.service.consul", srv, "service web tag udp"),
        ("_web._v1.service.dc1.consul", srv, "service web tag v1"),
        ("web._tcp.service.consul", srv, "service _tcp tag web"),
        ("_web.service.consul", srv, "service _web"),
        ("web.service.http.port.consul", srv, "nothing"),
        ("_web._tcp.v1.service.consul", srv, "service v1 tag _web._tcp"),
        ("_web._tcp.consul", srv, "service web"),
        ("_web._tcp.dc1.consul", srv, "service web"),
        ("_web._tcp.consul", a, "nothing"),
        ("_web.consul", srv, "service _web"),
        ("service.service.consul", a, "service service"),
        ("service.consul", a, "nothing"),
        ("service.dc1.consul", srv, "nothing"),
        ("web.bogus.consul", a, "nothing"),
        ("consul", a, "nothing"),
        ("ns.consul", a, "nothing"),
        ("n1.node.consul", a, "node n1"),
        ("dot.ted.node.dc1.consul", a, "node dot.ted"),
        ("n1.node.dc2.consul", a, "node n1 in dc2"),
        ("node.consul", a, "nothing"),
        ("n1.node.a.b.consul", a, "nothing"),
        ("node.service.consul", a, "service node"),
        ("x.query.consul", a, "query x"),
        ("a.b.query.dc1.consul", a, "query a.b"),
        ("x.query.dc2.consul", a, "query x in dc2"),
        ("_x._tcp.query.consul", srv, "query _x._tcp"),
        ("query.consul", a, "nothing"),
        ("x.query.a.b.consul", a, "nothing"),
        ("s.connect.consul", a, "nothing"),
        ("s.ingress.consul", a, "nothing"),
        ("s.virtual.consul", a, "nothing"),
        ("0a000001.addr.consul", a, "10.0.0.1"),
        ("0A0000FF.addr.dc9.consul", srv, "10.0.0.255"),
        ("0a000001.addr.a.b.c.consul", a, "10.0.0.1"),
        ("20010db8000000000000000000000001.addr.consul", a, "2001:db8::1"),
        ("0a0000.addr.consul", a, "emptyanswer"),
        ("0a00000101.addr.consul", a, "emptyanswer"),
        ("0a000001a.addr.consul", a, "nothing"),
        ("zz000001.addr.consul", a, "nothing"),
        ("x.0a000001.addr.consul", a, "nothing"),
        ("addr.consul", a, "nothing"),
        ("anything.consul", rtype::SOA, "soa"),
        ("consul", rtype::NS, "ns"),
        ("web.service.consul", rtype::AXFR, "zonetransfer"),
        ("example.com", a, "externalname"),
        ("notconsul", a, "externalname"),
        (".", rtype::NS, "externalname"),
        ("web.service.consul", rtype::DS, "service web"),
        ("1.0.68.10.in-addr.arpa", rtype::PTR, "10.68.0.1"),
        ("1.0.68.10.IN-ADDR.ARPA", a, "10.68.0.1"),
        ("01.0.68.10.in-addr.arpa", rtype::PTR, "reverse invalid"),
        ("256.0.68.10.in-addr.arpa", rtype::PTR, "reverse invalid"),
        ("68.10.in-addr.arpa", rtype::PTR, "reverse addressprefix"),
        ("x.y.z.w.in-addr.arpa", rtype::PTR, "reverse invalid"),
        ("arpa", rtype::SOA, "reverse other"),
        ("8.6.0.0.0.0.0.0.0.0.0.0.0.0.0.0.0.0.0.0.0.0.0.0.8.b.d.0.1.0.0.2.ip6.arpa", rtype::PTR, "2001:db8::68"),
        ("88.6.0.0.0.0.0.0.0.0.0.0.0.0.0.0.0.0.0.0.0.0.0.0.8.b.d.0.1.0.0.2.ip6.arpa", rtype::PTR, "reverse invalid"),
    ];
    for (text, qtype, want) in cases {
        assert_eq!(read(text, *qtype, policy()), *want, "{text} {qtype}");
    }
}

#[test]
fn rfc_mode_has_empty_non_terminals() {
    let a = rtype::A;
    let srv = rtype::SRV;
    let cases: &[(&str, u16, &str)] = &[
        ("web.service.consul", a, "service web"),
        ("consul", a, "emptynonterminal"),
        ("consul", rtype::SOA, "soa"),
        ("consul", rtype::NS, "ns"),
        ("alt.test", rtype::SOA, "soa"),
        ("service.consul", a, "emptynonterminal"),
        ("service.consul", rtype::SOA, "emptynonterminal"),
        ("service.consul", rtype::NS, "emptynonterminal"),
        ("web.service.consul", rtype::NS, "service web"),
        ("node.consul", a, "emptynonterminal"),
        ("addr.consul", a, "emptynonterminal"),
        ("query.consul", a, "emptynonterminal"),
        ("dc1.consul", a, "emptynonterminal"),
        ("DC1.consul", a, "emptynonterminal"),
        ("service.dc1.consul", a, "emptynonterminal"),
        ("dc2.consul", a, "emptynonterminal in dc2"),
        ("service.dc2.consul", a, "emptynonterminal in dc2"),
        ("service.dc2.dc.consul", a, "emptynonterminal in dc2"),
        ("dc1.dc.consul", a, "emptynonterminal"),
        ("web.service.dc1.dc.consul", a, "service web"),
        ("web.service.dc2.dc.consul", a, "service web in dc2"),
        ("web.service.dc2.peer.consul", a, "nothing"),
        ("web.bogus.consul", a, "nothing"),
        ("ns.consul", a, "nshost"),
        ("_web._tcp.consul", a, "service web"),
        ("_tcp.consul", srv, "service _tcp"),
        ("_tcp.service.consul", a, "service _tcp"),
        ("a.b.web.service.consul", a, "service web tag a.b"),
        ("a.b._and.web.service.consul", a, "service web tags a.b"),
        ("a._and.web.service.dc1.consul", srv, "service web tags a"),
        ("_and.web.service.consul", a, "emptynonterminal"),
        ("web.service.http.port.consul", srv, "service web port http"),
        ("v1.web.service.HTTP.port.dc1.consul", a, "service web tag v1 port http"),
        ("_web._tcp.service.http.port.consul", srv, "service web port http"),
        ("web.service.http.port.dc2.dc.consul", srv, "service web port http in dc2"),
        ("web.service.port.consul", srv, "service web in port"),
        ("service.http.port.consul", a, "emptynonterminal"),
        ("http.port.consul", a, "emptynonterminal"),
        ("port.consul", a, "emptynonterminal"),
        ("0a000001.addr.consul", a, "10.0.0.1"),
        ("0a000001.addr.dc9.consul", a, "10.0.0.1"),
        ("0a000001.addr.a.b.consul", a, "nothing"),
        ("0a0000.addr.consul", a, "nothing"),
        ("0a000001-20010db8000000000000000000000001.addr.consul", a, "10.0.0.1 2001:db8::1"),
        ("0a000001-.addr.consul", a, "nothing"),
        ("web.service.consul", rtype::AXFR, "notazone"),
        ("consul", rtype::AXFR, "zonetransfer"),
        ("consul", rtype::IXFR, "zonetransfer"),
        ("example.com", rtype::AXFR, "notazone"),
        ("example.com", rtype::IXFR, "notazone"),
        ("in-addr.arpa", rtype::PTR, "reverse addressprefix"),
        ("0.ip6.arpa", rtype::PTR, "reverse addressprefix"),
        ("x.ip6.arpa", rtype::PTR, "reverse invalid"),
        ("5.1.0.68.10.in-addr.arpa", rtype::PTR, "reverse invalid"),
        ("e164.arpa", rtype::PTR, "reverse other"),
    ];
    for (text, qtype, want) in cases {
        let policy = DnsPolicy { alt_domain: "alt.test".into(), ..DnsPolicy::default() };
        assert_eq!(read(text, *qtype, policy), *want, "{text} {qtype}");
    }
}

#[test]
fn browsing_names_are_parsed() {
    let cases = [
        ("_services._dns-sd._udp.consul", "types", "nothing"),
        ("_services._dns-sd._udp.service.consul", "types", "service _udp tag _services._dns-sd"),
        ("_services._dns-sd._udp.service.dc2.consul", "types in dc2", "service _udp tag _services._dns-sd in dc2"),
        ("B._dns-sd._udp.consul", "browsed", "nothing"),
        ("lb._dns-sd._udp.dc2.consul", "browsed in dc2", "nothing"),
        ("r._dns-sd._udp.consul", "nothing", "nothing"),
        ("x.b._dns-sd._udp.consul", "nothing", "nothing"),
        ("_dns-sd._udp.service.consul", "emptynonterminal", "service dns-sd tag udp"),
        ("_dns-sd._udp.service.dc2.consul", "emptynonterminal in dc2", "service dns-sd tag udp in dc2"),
        ("Web-1._web._tcp.service.consul", "service web called web-1", "service _tcp tag web-1._web"),
        ("w._web._tcp.consul", "service web called w", "nothing"),
        ("w._web._v1.service.dc2.consul", "service web tag v1 called w in dc2", "service _v1 tag w._web in dc2"),
        ("my web; 1._web._tcp.service.consul", "service web called my web; 1", "service ?"),
        ("w._we b._tcp.service.consul", "service ? called w", "service ?"),
        ("_sub._web._tcp.service.consul", "emptynonterminal", "service _tcp tag _sub._web"),
        ("_v1._sub._web._tcp.service.consul", "service web tag v1", "service _tcp tag _v1._sub._web"),
        ("v1._sub._web._tcp.service.consul", "service web tag v1", "service _tcp tag v1._sub._web"),
        ("a.b._web._tcp.service.consul", "service _tcp tag a.b._web", "service _tcp tag a.b._web"),
        ("_443._tcp.web.service.consul", "service web tag _443._tcp", "service web tag _443._tcp"),
    ];
    for (text, rfc_mode, consul_mode) in cases {
        assert_eq!(read(text, rtype::PTR, DnsPolicy::default()), rfc_mode, "{text}");
        assert_eq!(read(text, rtype::PTR, policy()), consul_mode, "{text} by Consul's letter");
    }
}

#[test]
fn zone_cuts_are_apexes() {
    let zone_cuts = ["service.consul", "10.in-addr.arpa"].map(str::to_owned).to_vec();
    let read = |text, qtype| read(text, qtype, DnsPolicy { zone_cuts: zone_cuts.clone(), ..DnsPolicy::default() });
    assert_eq!(read("service.consul", rtype::SOA), "soa");
    assert_eq!(read("service.consul", rtype::NS), "ns");
    assert_eq!(read("service.consul", rtype::A), "emptynonterminal");
    assert_eq!(read("web.service.consul", rtype::SOA), "service web");
    assert_eq!(read("10.in-addr.arpa", rtype::NS), "ns");
    assert_eq!(read("10.in-addr.arpa", rtype::A), "reverse addressprefix");
}

#[test]
fn labels_with_escaped_bytes_match_nothing() {
    for text in ["sp ace.service.consul", "sp ace.node.consul", "t@g.web.service.consul"] {
        assert!(read(text, rtype::A, policy()).contains('?'), "{text}");
    }
    assert_eq!(read("sp ace.consul", rtype::SOA, policy()), "soa");
}

#[test]
fn ds_belongs_to_the_parent_zone() {
    let zone_cuts = ["service.consul", "10.in-addr.arpa", "1.10.in-addr.arpa"].map(str::to_owned).to_vec();
    let policy = |compat| DnsPolicy {
        alt_domain: "alt.consul".into(),
        recursors: vec!["127.0.0.1:53".parse().unwrap()],
        zone_cuts: zone_cuts.clone(),
        compat,
        ..DnsPolicy::default()
    };
    let cases = [
        ("consul", "parentsideds", "parentsideds"),
        ("alt.consul", "emptynonterminal", "nothing"),
        ("service.consul", "emptynonterminal", "nothing"),
        ("web.service.consul", "service web", "service web"),
        ("n1.node.consul", "node n1", "node n1"),
        ("web.service.alt.consul", "service web", "service web"),
        ("x.consul", "emptynonterminal in x", "nothing"),
        ("example.com", "externalname", "externalname"),
        // Consul mode has no zone cuts.
        ("10.in-addr.arpa", "parentsideds", "reverse addressprefix"),
        ("1.10.in-addr.arpa", "reverse addressprefix", "reverse addressprefix"),
        ("1.0.1.10.in-addr.arpa", "10.1.0.1", "10.1.0.1"),
    ];
    for (text, rfc_mode, consul_mode) in cases {
        assert_eq!(read(text, rtype::DS, policy(CompatMode::Rfc)), rfc_mode, "{text}");
        assert_eq!(read(text, rtype::DS, policy(CompatMode::Consul)), consul_mode, "{text} by Consul's letter");
    }
}
