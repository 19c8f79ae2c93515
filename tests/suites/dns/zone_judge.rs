//! hickory-server's zone in memory, loaded from a transfer, judges the answers for random catalogs. It shares no code with
//! Usher's answers.

use std::{
    collections::BTreeSet,
    net::{Ipv4Addr, SocketAddr},
};

use hickory_proto::{
    op::ResponseCode,
    rr::{Name, Record, RecordType},
};
use hickory_server::{
    net::runtime::TokioRuntimeProvider,
    store::in_memory::InMemoryZoneHandler,
    zone_handler::{AxfrPolicy, LookupError, LookupOptions, ZoneHandler as _, ZoneType},
};
use rand::{RngExt as _, rngs::StdRng, seq::IndexedRandom as _};
use serde_json::json;
use usher_tests::{
    agent::{AgentBuilder, TestAgent},
    dns::{self, QuestionOptions},
    poll::{MAX_WAIT, eventually},
    seed::seeded_rng,
};

const ROUNDS: usize = 4;
const CHANGES_PER_ROUND: usize = 15;
const NODES: [&str; 5] = ["n1", "n2", "n3", "n4", "Mixed-Case"];
const SERVICES: [&str; 4] = ["web", "db", "api-v2", "cache"];
const TAGS: [&str; 3] = ["v1", "v2", "primary"];
const TYPES: [RecordType; 7] = [
    RecordType::A,
    RecordType::AAAA,
    RecordType::SRV,
    RecordType::TXT,
    RecordType::PTR,
    RecordType::NS,
    RecordType::MX,
];

/// Registers, changes or removes an instance.
fn change(agent: &TestAgent, rng: &mut StdRng) {
    let (number, service) = (rng.random_range(0..NODES.len()), *SERVICES.choose(rng).unwrap());
    // Each instance has its own port: two with one target and port give one record, with the weight of either.
    let port = 80 + 2 * number + rng.random_range(0..2);
    let (node, id) = (NODES[number], format!("{service}{port}"));
    if rng.random_bool(0.2) {
        return agent.put_ok("/v1/catalog/deregister", &json!({"Node": node, "ServiceID": id}));
    }
    let own_addresses = [String::new(), format!("10.1.0.{}", rng.random_range(1..4)), "2001:db8::7".to_owned()];
    let tags: Vec<&str> = TAGS.into_iter().filter(|_| rng.random_bool(0.4)).collect();
    let status = ["passing", "passing", "warning", "critical"].choose(rng);
    let body = json!({
        "Node": node, "Address": if number == 3 { "2001:db8::4".to_owned() } else { format!("10.0.0.{number}") },
        "NodeMeta": if number == 0 { json!({"rack": "r1"}) } else { json!({}) },
        "Service": {"ID": id, "Service": service, "Tags": tags, "Address": own_addresses.choose(rng),
            "Port": port, "Weights": {"Passing": rng.random_range(1..4), "Warning": 1}},
        "Check": {"CheckID": id, "Name": id, "ServiceID": id, "Status": status},
    });
    agent.put_ok("/v1/catalog/register", &body);
}

fn over_tcp() -> QuestionOptions {
    QuestionOptions { tcp: true, ..QuestionOptions::default() }
}

/// The records of the zone, or those of a refusal: none.
fn transfer(server: SocketAddr) -> Vec<Record> {
    let mut stream = dns::connect(server, MAX_WAIT).unwrap();
    dns::send_framed(&mut stream, &dns::query("consul AXFR", &over_tcp()).unwrap().to_vec().unwrap()).unwrap();
    let mut records: Vec<Record> = Vec::new();
    while records.len() < 2 || records[records.len() - 1].record_type() != RecordType::SOA {
        let message = dns::parse(&dns::read_framed(&mut stream).unwrap()).unwrap();
        if message.metadata.response_code != ResponseCode::NoError {
            return Vec::new();
        }
        records.extend(message.answers);
    }
    records
}

/// The names of the zone, the names between them and its apex, and the names that could be there.
fn names_to_ask(records: &[Record]) -> BTreeSet<Name> {
    let owners = records.iter().map(|record| &record.name).filter(|name| !name.is_wildcard());
    let mut names: BTreeSet<Name> =
        owners.flat_map(|name| (1..=name.num_labels()).map(|it| name.trim_to(it.into()))).collect();
    let services = SERVICES.into_iter().chain(["missing"]).flat_map(|service| {
        TAGS.map(|tag| format!("{tag}.{service}.service"))
            .into_iter()
            .chain(["service", "instance"].map(|keyword| format!("{service}.{keyword}")))
    });
    for name in services.chain(NODES.into_iter().chain(["missing"]).map(|node| format!("{node}.node"))) {
        names.extend(["consul.", "dc1.consul."].map(|zone| Name::from_ascii(format!("{name}.{zone}")).unwrap()));
    }
    names
}

type ComparedAnswer = (ResponseCode, BTreeSet<String>);

fn compared(code: ResponseCode, records: &[Record]) -> ComparedAnswer {
    (code, dns::lines(records).iter().map(|line| line.to_lowercase()).collect())
}

async fn verdict(judge: &InMemoryZoneHandler<TokioRuntimeProvider>, name: &Name, kind: RecordType) -> ComparedAnswer {
    match judge.lookup(&name.into(), kind, None, LookupOptions::default()).await.map_result().unwrap() {
        Ok(found) => compared(ResponseCode::NoError, &found.iter().cloned().collect::<Vec<_>>()),
        Err(LookupError::NameExists) => compared(ResponseCode::NoError, &[]),
        Err(LookupError::ResponseCode(code)) => compared(code, &[]),
        Err(error) => panic!("{name} {kind}: {error}"),
    }
}

#[tokio::test]
#[ignore = "needs time"]
async fn answers_are_those_of_the_transferred_zone() {
    let settings = json!({"node_name": "s1", "dns_config": {"transfers": {"consul": ["127.0.0.1/32"]}}});
    let (agent, mut rng) = (AgentBuilder::dev().config(settings).start(), seeded_rng());
    let (mut seen, mut differences) = (BTreeSet::new(), Vec::new());
    for round in 0..ROUNDS {
        (0..CHANGES_PER_ROUND).for_each(|_| change(&agent, &mut rng));
        let last = format!("round{round}");
        agent.put_ok("/v1/catalog/register", &json!({"Node": last, "Address": "10.9.9.9"}));
        let records = eventually("the zone has the last change", || {
            let records = transfer((Ipv4Addr::LOCALHOST, agent.ports.dns).into());
            records.iter().any(|it| it.name.to_ascii().starts_with(&last)).then_some(records).ok_or("not yet")
        });
        let mut judge = InMemoryZoneHandler::empty(records[0].name.clone(), ZoneType::Secondary, AxfrPolicy::Deny);
        records.iter().for_each(|record| _ = judge.upsert_mut(record.clone(), 0));
        for name in names_to_ask(&records) {
            let mut stream = dns::connect((Ipv4Addr::LOCALHOST, agent.ports.dns).into(), MAX_WAIT).unwrap();
            // Like Consul, Usher answers any type at a name with an underscore. A transfer has those that clients ask for.
            let is_in_zone = |kind| records.iter().any(|it| it.name == name && it.record_type() == kind);
            for kind in TYPES.into_iter().filter(|kind| !name.to_ascii().contains('_') || is_in_zone(*kind)) {
                let query = dns::query(&format!("{name} {kind}"), &over_tcp()).unwrap();
                dns::send_framed(&mut stream, &query.to_vec().unwrap()).unwrap();
                let answer = dns::parse(&dns::read_framed(&mut stream).unwrap()).unwrap();
                let expected = verdict(&judge, &name, kind).await;
                let found = compared(answer.metadata.response_code, &answer.answers);
                if found != expected {
                    differences.push(format!("{name} {kind}: {found:?} instead of {expected:?}"));
                }
                seen.insert((expected.0 == ResponseCode::NXDomain, expected.1.is_empty()));
            }
        }
    }
    assert!(differences.is_empty(), "{}", differences.join("\n"));
    assert_eq!(seen.len(), 3, "there were records, empty answers and missing names");
}
