//! Names in zone files.

use std::path::Path;

use hickory_proto::{
    op::{Message, MessageType, OpCode, Query, ResponseCode},
    rr::{Name, Record, RecordType},
};
use usher_dns_core::{
    client::{DnsClient, DnsTransport},
    policy::DnsPolicy,
    responder::{Responder, ResponderOutcome},
    zone_file::{IncludeFiles, ZoneFile, ZoneFileError},
};

use crate::common::DnsFixture;

struct NoFiles;

impl IncludeFiles for NoFiles {
    fn read(&mut self, _: &Path) -> std::io::Result<String> {
        Err(std::io::Error::other("there is none"))
    }
}

fn read(name: &str, text: &str) -> Result<ZoneFile, ZoneFileError> {
    ZoneFile::read(name.into(), "/etc/corp.zone".into(), text, &mut NoFiles)
}

fn zone_file(name: &str, text: &str) -> ZoneFile {
    read(name, text).unwrap()
}

fn with_zones(zones: Vec<ZoneFile>) -> DnsFixture {
    DnsFixture::new(DnsPolicy { zones, ..DnsPolicy::default() })
}

fn ask_by(transport: DnsTransport, fixture: &DnsFixture, name: &str, rtype: RecordType) -> Message {
    let (mut query, mut reply) = (Message::new(7, MessageType::Query, OpCode::Query), Vec::new());
    query.add_query(Query::query(Name::from_ascii(name).unwrap(), rtype));
    let outcome =
        Responder::new(1).respond(&query.to_vec().unwrap(), &DnsClient::by(transport), &fixture.context(), &mut reply);
    assert_eq!(outcome, ResponderOutcome::Replied, "{name}");
    Message::from_vec(&reply).unwrap()
}

/// Code, sections and flags of a response in one line.
fn summary(fixture: &DnsFixture, question: &str) -> String {
    let (name, rtype) = question.split_once(' ').unwrap();
    let reply = ask_by(DnsTransport::Tcp, fixture, name, rtype.parse().unwrap());
    let section = |records: &[Record]| {
        let texts = records.iter().map(|record| format!("{} {} {}", record.name, record.record_type(), record.data));
        texts.collect::<Vec<_>>().join(", ")
    };
    let code = if reply.metadata.response_code == ResponseCode::NoError { "" } else { "NXDOMAIN " };
    let authority = if reply.metadata.authoritative { "" } else { "referral " };
    let denied = reply.authorities.iter().any(|record| record.record_type() == RecordType::SOA);
    let authorities = if denied { "denied".to_owned() } else { section(&reply.authorities) };
    let sections = [section(&reply.answers), authorities, section(&reply.additionals)];
    format!("{code}{authority}{}", sections.join(" | "))
}

const CORP: &str = r"
$TTL 60
@           IN A     10.0.0.1
www         IN CNAME @
*.dev       IN A     10.0.0.2
known.dev   IN TXT   text
a.b.dev     IN A     10.0.0.3
mail        IN MX    10 ( www ) ; behind
mail        IN MX    20 host
host        IN A     10.0.0.4
host        IN AAAA  2001:db8::4
child       IN NS    ns.child
child       IN NS    ns.elsewhere.example.
child       IN DS    1 8 2 00
ns.child    IN A     10.0.0.5
old         IN DNAME dev
out         IN CNAME www.example.com.
one         IN CNAME two
two         IN CNAME one
gone        IN CNAME nobody
flat        IN ANAME www
_web._tcp   IN SRV   1 2 80 host
";

#[test]
fn names_are_answered_denied_and_delegated() {
    let zones = [
        zone_file("corp.example", CORP),
        zone_file(
            "b.corp.example",
            "@ A 10.1.0.1
x CNAME host.corp.example.",
        ),
    ];
    let fixture = with_zones(zones.to_vec());
    for (question, expected) in [
        ("corp.example. A", "corp.example. A 10.0.0.1 |  | "),
        ("WWW.corp.example. A", "WWW.corp.example. CNAME corp.example., corp.example. A 10.0.0.1 |  | "),
        ("www.corp.example. AAAA", "www.corp.example. CNAME corp.example. | denied | "),
        ("nobody.corp.example. A", "NXDOMAIN  | denied | "),
        ("gone.corp.example. A", "NXDOMAIN gone.corp.example. CNAME nobody.corp.example. | denied | "),
        // Wildcards stand for names that do not exist, and only below the deepest name that does.
        ("x.dev.corp.example. A", "x.dev.corp.example. A 10.0.0.2 |  | "),
        ("x.y.dev.corp.example. A", "x.y.dev.corp.example. A 10.0.0.2 |  | "),
        ("x.dev.corp.example. AAAA", " | denied | "),
        ("known.dev.corp.example. A", " | denied | "),
        ("b.dev.corp.example. A", " | denied | "),
        ("x.b.dev.corp.example. A", "NXDOMAIN  | denied | "),
        ("dev.corp.example. A", " | denied | "),
        (
            "host.child.corp.example. A",
            "referral  | child.corp.example. NS ns.child.corp.example., child.corp.example. NS ns.elsewhere.example. | ns.child.corp.example. A 10.0.0.5",
        ),
        ("child.corp.example. DS", "child.corp.example. DS AAEIAgA= |  | "),
        (
            "x.old.corp.example. A",
            "old.corp.example. DNAME A2RldgRjb3JwB2V4YW1wbGUA, x.old.corp.example. CNAME x.dev.corp.example., x.dev.corp.example. A 10.0.0.2 |  | ",
        ),
        ("out.corp.example. A", "out.corp.example. CNAME www.example.com. |  | "),
        (
            "one.corp.example. A",
            "one.corp.example. CNAME two.corp.example., two.corp.example. CNAME one.corp.example. |  | ",
        ),
        ("flat.corp.example. A", "flat.corp.example. A 10.0.0.1 |  | "),
        ("x.b.corp.example. A", "x.b.corp.example. CNAME host.corp.example., host.corp.example. A 10.0.0.4 |  | "),
        ("b.corp.example. DS", "NXDOMAIN  | denied | "),
    ] {
        assert_eq!(summary(&fixture, question), expected, "{question}");
    }
    let hosts = "host.corp.example. A 10.0.0.4, host.corp.example. AAAA 2001:db8::4";
    for question in ["mail.corp.example. MX", "_web._tcp.corp.example. SRV"] {
        assert!(summary(&fixture, question).ends_with(hosts), "{}", summary(&fixture, question));
    }
}

#[test]
fn a_set_larger_than_a_message_is_answered_in_part_over_tcp_and_not_over_udp() {
    let text: String = (0..6000).map(|number| format!("many A 10.0.{}.{}\n", number / 250, number % 250)).collect();
    let fixture = with_zones(vec![zone_file("corp.example", &text)]);
    let reply = ask_by(DnsTransport::Tcp, &fixture, "many.corp.example.", RecordType::A);
    assert!(!reply.metadata.truncation && reply.answers.len() > 1000, "{}", reply.answers.len());
    let reply = ask_by(DnsTransport::Udp, &fixture, "many.corp.example.", RecordType::A);
    assert!(reply.metadata.truncation && reply.answers.is_empty(), "{}", reply.answers.len());
}

#[test]
fn errors_have_a_file_and_a_line() {
    assert_eq!(
        read("corp.example", "$TTL 60\nwww A 10.0.0.999\n").unwrap_err().to_string(),
        "zone \"corp.example\": /etc/corp.zone line 2: A: \"10.0.0.999\" is not an IPv4 address such as 192.0.2.1"
    );
    let error = read("corp.example", "$INCLUDE missing.zone").unwrap_err().to_string();
    assert!(error.contains("/etc/corp.zone line 1: $INCLUDE: /etc/missing.zone: there is none"), "{error}");
}
