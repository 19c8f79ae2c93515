//! The services registered for these tests, and the responses that every program in front of Usher must give to each
//! type of name.

use std::collections::BTreeSet;

use hickory_proto::op::Message;
use serde_json::{Value, json};
use usher_tests::{
    agent::{AgentBuilder, TestAgent},
    dns::{self, QuestionOptions},
    dns_frontend::DnsFrontend,
    poll::eventually,
};

/// The zones that programs forward to Usher.
pub(crate) const ZONES: [&str; 3] = ["consul", "10.in-addr.arpa", "8.b.d.0.1.0.0.2.ip6.arpa"];

/// Instances of the large service. Their SRV records exceed any UDP message between resolvers.
const MANY: u16 = 60;

/// Queries and their records, in any order.
const ANSWERS: &[(&str, &[&str])] = &[
    ("web.service.consul A", &["web.service.consul. 0 A 10.0.0.1", "web.service.consul. 0 A 10.0.0.2"]),
    ("web.service.consul AAAA", &["web.service.consul. 0 AAAA 2001:db8::3"]),
    (
        "web.service.consul SRV",
        &[
            "web.service.consul. 0 SRV 1 5 81 0a000001.addr.dc1.consul.",
            "web.service.consul. 0 SRV 1 5 82 0a000002.addr.dc1.consul.",
            "web.service.consul. 0 SRV 1 1 83 20010db8000000000000000000000003.addr.dc1.consul.",
        ],
    ),
    ("WEB.Service.Consul AAAA", &["web.service.consul. 0 AAAA 2001:db8::3"]),
    ("web.service.dc1.consul AAAA", &["web.service.dc1.consul. 0 AAAA 2001:db8::3"]),
    ("v1.web.service.consul A", &["v1.web.service.consul. 0 A 10.0.0.1"]),
    ("v1.web.service.dc1.consul A", &["v1.web.service.dc1.consul. 0 A 10.0.0.1"]),
    ("release.2.web.service.consul A", &["release.2.web.service.consul. 0 A 10.0.0.2"]),
    ("v2.primary._and.web.service.consul A", &["v2.primary._and.web.service.consul. 0 A 10.0.0.2"]),
    ("_web._v1.service.consul SRV", &["_web._v1.service.consul. 0 SRV 1 5 81 0a000001.addr.dc1.consul."]),
    ("_web._v1.service.dc1.consul SRV", &["_web._v1.service.dc1.consul. 0 SRV 1 5 81 0a000001.addr.dc1.consul."]),
    ("_db._tcp.service.consul SRV", &["_db._tcp.service.consul. 0 SRV 1 1 5432 n1.node.dc1.consul."]),
    ("_db._tcp.consul SRV", &["_db._tcp.consul. 0 SRV 1 1 5432 n1.node.dc1.consul."]),
    ("_db._tcp.service.consul A", &["_db._tcp.service.consul. 0 A 10.0.0.9"]),
    ("db.service.consul TXT", &["db.service.consul. 0 TXT \"engine=postgres\""]),
    ("n1.node.consul A", &["n1.node.consul. 0 A 10.0.0.9"]),
    ("n1.node.dc1.consul A", &["n1.node.dc1.consul. 0 A 10.0.0.9"]),
    ("n1.node.consul TXT", &["n1.node.consul. 0 TXT \"rack=r7\""]),
    ("with.dots.node.consul A", &["with.dots.node.consul. 0 A 10.0.0.10"]),
    ("0a000001.addr.dc1.consul A", &["0a000001.addr.dc1.consul. 0 A 10.0.0.1"]),
    ("0a00ffff.addr.consul A", &["0a00ffff.addr.consul. 0 A 10.0.255.255"]),
    (
        "20010db8000000000000000000000003.addr.dc1.consul AAAA",
        &["20010db8000000000000000000000003.addr.dc1.consul. 0 AAAA 2001:db8::3"],
    ),
    ("alias.service.consul A", &["alias.service.consul. 0 A 10.0.0.9"]),
    ("mixed.service.consul A", &["mixed.service.consul. 0 A 10.0.0.3"]),
];

/// Names that exist, but without a record of this type (NODATA).
const NO_DATA: &[&str] = &[
    "web.service.consul MX",
    "mixed.service.consul AAAA",
    "alias.service.consul AAAA",
    "v1.web.service.consul AAAA",
    "n1.node.consul AAAA",
    "0a000001.addr.dc1.consul AAAA",
    "consul A",
    "service.consul A",
    "_tcp.service.consul A",
    "_v1.service.consul A",
    "dc1.consul A",
    "service.dc1.consul A",
    "node.consul A",
    "addr.consul A",
    "addr.dc1.consul TXT",
    "2.web.service.consul A",
    "dots.node.consul A",
    "_and.web.service.consul A",
];

/// Names that do not exist (NXDOMAIN).
const NO_NAME: &[&str] = &[
    "x.service.consul A",
    "x.service.consul SRV",
    "v9.web.service.consul A",
    "_x._tcp.service.consul SRV",
    "_web._v9.service.consul SRV",
    "x.node.consul A",
    "no.dots.node.consul A",
    "zz.addr.consul A",
    "web.service.dc2.consul A",
    "x.consul A",
    "x.y.consul A",
    "down.service.consul A",
];

/// Reverse names and their records.
const REVERSE: &[(&str, &[&str])] = &[
    ("9.0.0.10.in-addr.arpa PTR", &["9.0.0.10.in-addr.arpa. 0 PTR n1.node.dc1.consul."]),
    ("1.0.0.10.in-addr.arpa PTR", &["1.0.0.10.in-addr.arpa. 0 PTR web.service.dc1.consul."]),
    (
        "3.0.0.0.0.0.0.0.0.0.0.0.0.0.0.0.0.0.0.0.0.0.0.0.8.b.d.0.1.0.0.2.ip6.arpa PTR",
        &["3.0.0.0.0.0.0.0.0.0.0.0.0.0.0.0.0.0.0.0.0.0.0.0.8.b.d.0.1.0.0.2.ip6.arpa. 0 PTR web.service.dc1.consul."],
    ),
];

/// Reverse names without a node, with the expected response code and its zone.
const NO_REVERSE: &[(&str, &str, &str)] = &[
    ("9.9.9.10.in-addr.arpa PTR", "NXDOMAIN", "10.in-addr.arpa."),
    ("0.10.in-addr.arpa PTR", "NOERROR", "10.in-addr.arpa."),
    ("9.0.0.10.in-addr.arpa MX", "NOERROR", "10.in-addr.arpa."),
    (
        "4.0.0.0.0.0.0.0.0.0.0.0.0.0.0.0.0.0.0.0.0.0.0.0.8.b.d.0.1.0.0.2.ip6.arpa PTR",
        "NXDOMAIN",
        "8.b.d.0.1.0.0.2.ip6.arpa.",
    ),
    ("0.0.8.b.d.0.1.0.0.2.ip6.arpa PTR", "NOERROR", "8.b.d.0.1.0.0.2.ip6.arpa."),
];

/// The setting that makes this agent authoritative for the services' reverse zones.
pub(crate) fn reverse() -> Value {
    json!({"dns_config": {"zone_cuts": &ZONES[1..]}})
}

/// An agent that serves `domain`, with services of every type.
pub(crate) fn agent(domain: &str, builder: AgentBuilder) -> TestAgent {
    let agent = builder.config(json!({"domain": domain})).start();
    let register = |service: Value| agent.put_ok("/v1/agent/service/register", &service);
    // Equal, so that every answer has both addresses.
    let both = json!({"Passing": 5, "Warning": 1});
    register(json!({"Name": "web", "ID": "w1", "Weights": both, "Address": "10.0.0.1", "Port": 81, "Tags": ["v1"]}));
    register(json!({"Name": "web", "ID": "w2", "Address": "10.0.0.2", "Port": 82, "Weights": both,
        "Tags": ["v2", "primary", "release.2"]}));
    register(json!({"Name": "web", "ID": "w3", "Address": "2001:db8::3", "Port": 83}));
    register(json!({"Name": "down", "Address": "10.0.0.4", "Check": {"TTL": "1h", "Status": "critical"}}));
    let host = format!("n1.node.dc1.{domain}");
    register(json!({"Name": "alias", "Address": host, "Port": 80, "Meta": {"side": "b", "dns-publish": "side"}}));
    register(json!({"Name": "mixed", "ID": "mixed1", "Address": "10.0.0.3", "Port": 80}));
    register(json!({"Name": "mixed", "ID": "mixed2", "Address": host, "Port": 80}));
    for number in 0..MANY {
        register(json!({"Name": "many", "ID": format!("m{number}"), "Address": "10.0.0.5", "Port": 1000 + number}));
    }
    let catalog = |registration: Value| agent.put_ok("/v1/catalog/register", &registration);
    catalog(json!({"Node": "n1", "Address": "10.0.0.9", "NodeMeta": {"rack": "r7"},
        "Service": {"Service": "db", "Port": 5432, "Meta": {"engine": "postgres", "dns-publish": "engine"}}}));
    catalog(json!({"Node": "with.dots", "Address": "10.0.0.10"}));
    agent
}

/// An agent with the configuration that the documentation gives first.
pub(crate) fn of_the_manual() -> TestAgent {
    agent("consul", AgentBuilder::dev().config(json!({"dns_config": {"zone_cuts": ["10.in-addr.arpa"]}})))
}

/// Checks that both the zone and the reverse zone are found.
pub(crate) fn is_found(front: &DnsFrontend) {
    every_name(front, "consul", &["consul"]);
    for (question, answers) in REVERSE.iter().filter(|(question, _)| question.contains("in-addr")) {
        assert_eq!(dns::lines(&front.ask(question).answers), *answers, "{question}");
    }
}

/// Checks every type of name below `zones`, which are parts of `domain`. Each query is sent twice, since cached
/// responses must not affect later ones.
pub(crate) fn every_name(front: &DnsFrontend, domain: &str, zones: &[&str]) {
    every_name_but(front, domain, zones, &[]);
}

/// The same for a program that may omit the SOA from negative responses to the queries in `bare`.
pub(crate) fn every_name_but(front: &DnsFrontend, domain: &str, zones: &[&str], bare: &[&str]) {
    let cases = questions(domain, zones);
    assert!(cases.len() > 20, "few questions are left to ask");
    let mut wrong = Vec::new();
    for (question, want) in cases.iter().chain(cases.iter().rev()) {
        let got = said(&front.ask(question));
        let but_for_its_zone = bare.contains(&question.as_str()) && want.starts_with(&format!("{got};"));
        if got != *want && !but_for_its_zone {
            wrong.push(format!("{question}\n  said {got}\n  want {want}"));
        }
    }
    assert!(wrong.is_empty(), "{}", wrong.join("\n"));
}

/// The same for a validating resolver, which must set the AD bit. One without support for RFC 9824 reports names that
/// do not exist as names without records.
pub(crate) fn every_name_is_vouched_for(front: &DnsFrontend) {
    let options = QuestionOptions { edns: Some(1232), authentic: true, ..QuestionOptions::default() };
    let mut wrong = Vec::new();
    for (question, want) in questions("consul", &["consul"]) {
        let reply = front.ask_with(&question, &options);
        let got = said(&reply);
        if !reply.metadata.authentic_data || (got != want && got != want.replace("NXDOMAIN", "NOERROR")) {
            wrong.push(format!("{question} ({})\n  said {got}\n  want {want}", reply.metadata.authentic_data));
        }
    }
    assert!(wrong.is_empty(), "{}", wrong.join("\n"));
}

fn questions(domain: &str, zones: &[&str]) -> Vec<(String, String)> {
    let under = |text: &str| text.replace("consul", domain).replace("Consul", domain);
    let zone_of = |question: &str| {
        let name = question.split(' ').next().unwrap_or_default().to_lowercase();
        let is_in = |zone: &&&str| name == **zone || name.ends_with(&format!(".{zone}"));
        zones.iter().filter(is_in).max_by_key(|zone| zone.len()).map(|zone| format!("{zone}."))
    };
    let case = |question: &str, code: &str, answers: &[&str]| {
        let question = under(question);
        let zone = zone_of(&question)?;
        let answers: BTreeSet<String> = answers.iter().map(|line| under(line)).collect();
        let want = as_lines(code, &answers, answers.is_empty().then_some(zone));
        Some((question, want))
    };
    let positive = ANSWERS.iter().filter_map(|(question, answers)| case(question, "NOERROR", answers));
    let no_data = NO_DATA.iter().filter_map(|question| case(question, "NOERROR", &[]));
    let no_name = NO_NAME.iter().filter_map(|question| case(question, "NXDOMAIN", &[]));
    positive.chain(no_data).chain(no_name).collect()
}

/// Checks reverse lookups of known and unknown addresses.
pub(crate) fn every_address(front: &DnsFrontend, domain: &str) {
    for (question, answers) in REVERSE {
        let answers = answers.iter().map(|line| line.replace("consul", domain)).collect();
        assert_eq!(said(&front.ask(question)), as_lines("NOERROR", &answers, None), "{question}");
    }
    for (question, code, zone) in NO_REVERSE {
        let want = as_lines(code, &BTreeSet::new(), Some((*zone).to_owned()));
        assert_eq!(said(&front.ask(question)), want, "{question}");
    }
}

/// The same agent, with TTLs that allow caching.
pub(crate) fn kept() -> TestAgent {
    let ttls = json!({"dns_config": {"node_ttl": "1h", "service_ttl": {"*": "1h"}}});
    agent("consul", AgentBuilder::dev().config(reverse()).config(ttls))
}

/// Checks that a cached response for one type does not affect queries for another, such as A and AAAA, or addresses and
/// other records.
pub(crate) fn side_by_side(front: &DnsFrontend) {
    let says = |question: &str, want: &[&str]| {
        let said = dns::lines(&front.ask(question).answers);
        let got: BTreeSet<String> = said.iter().map(|line| without_ttl(line)).collect();
        assert_eq!(got, want.iter().map(|line| (*line).to_owned()).collect(), "{question}");
    };
    for _ in 0..2 {
        says("alias.service.consul A", &["alias.service.consul. A 10.0.0.9"]);
        says("alias.service.consul AAAA", &[]);
        says("alias.service.consul SRV", &["alias.service.consul. SRV 1 1 80 n1.node.dc1.consul."]);
        says("alias.service.consul TXT", &["alias.service.consul. TXT \"side=b\""]);
        says("mixed.service.consul AAAA", &[]);
        says("mixed.service.consul A", &["mixed.service.consul. A 10.0.0.3"]);
    }
}

/// A record's line without its TTL, the second word.
pub(crate) fn without_ttl(line: &str) -> String {
    let (owner, rest) = line.split_once(' ').unwrap_or((line, ""));
    let (_, rest) = rest.split_once(' ').unwrap_or(("", rest));
    format!("{owner} {rest}")
}

/// Checks that a service is found once it is registered, although an earlier query failed, and that it disappears with
/// its last instance.
pub(crate) fn news(agent: &TestAgent, front: &DnsFrontend, domain: &str) {
    let questions = [
        format!("late.service.{domain} A"),
        format!("new.late.service.{domain} A"),
        format!("_late._tcp.service.{domain} A"),
    ];
    for question in &questions {
        assert_eq!(code(&front.ask(question)), "NXDOMAIN", "{question}");
    }
    agent.put_ok("/v1/agent/service/register", &json!({"Name": "late", "Address": "10.1.0.1", "Tags": ["new"]}));
    for question in &questions {
        let name = question.split(' ').next().unwrap_or_default();
        let want = vec![format!("{name}. 0 A 10.1.0.1")];
        eventually(question, || match dns::lines(&front.ask(question).answers) {
            got if got == want => Ok(()),
            got => Err(got),
        });
    }
    agent.put_ok("/v1/agent/service/deregister/late", &json!(null));
    for question in &questions {
        eventually(question, || match code(&front.ask(question)) {
            code if code == "NXDOMAIN" => Ok(()),
            code => Err(code),
        });
    }
}

/// Checks that a response too large for UDP is complete over TCP.
pub(crate) fn much(front: &DnsFrontend, domain: &str) {
    let question = format!("many.service.{domain} SRV");
    let over =
        |tcp: bool| front.ask_with(&question, &QuestionOptions { edns: Some(1232), tcp, ..QuestionOptions::default() });
    assert!(over(false).metadata.truncation, "cut over UDP, and said so");
    let whole = over(true);
    assert_eq!(code(&whole), "NOERROR");
    let got: BTreeSet<String> = dns::lines(&whole.answers).into_iter().collect();
    let line = |number: u16| format!("many.service.{domain}. 0 SRV 1 1 {} 0a000005.addr.dc1.{domain}.", 1000 + number);
    assert_eq!(got, (0..MANY).map(line).collect());
}

/// A reply's response code.
pub(crate) fn code(message: &Message) -> String {
    dns::code_text(message.metadata.response_code)
}

/// Summarizes a response: its code, its sorted records, and the zone of the SOA if it is negative.
fn said(message: &Message) -> String {
    let answers: BTreeSet<String> = dns::lines(&message.answers).into_iter().collect();
    let zone = dns::lines(&message.authorities)
        .iter()
        .find_map(|line| line.split_once(" 0 SOA ").map(|(owner, _)| owner.to_owned()));
    as_lines(&code(message), &answers, zone.filter(|_| answers.is_empty()))
}

fn as_lines(code: &str, answers: &BTreeSet<String>, zone: Option<String>) -> String {
    let answers = answers.iter().map(|line| format!("; {line}"));
    let zone = zone.map(|zone| format!("; nothing, says {zone}"));
    std::iter::once(code.to_owned()).chain(answers).chain(zone).collect()
}
