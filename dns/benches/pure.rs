//! Benchmarks the pure path, from request bytes to response bytes, with random queries for 1,000 services of 3
//! instances, and for larger ones. Also counts allocations: there are none in the steady state.
//!
//! `cargo bench -p usher-dns --bench pure`

#![allow(clippy::unwrap_used, clippy::expect_used, clippy::indexing_slicing, reason = "a measurement, not a product")]

use aws_lc_rs::{rand::SystemRandom, signature::Ed25519KeyPair};
use base64::{Engine as _, engine::general_purpose::STANDARD};
use divan::{AllocProfiler, Bencher};
use usher_catalog::{
    CatalogState, ChangeSet, CoordinateEntry, KnownCatalog,
    acl::Secret,
    command::{Command, Registration},
    fail_open::FailOpenRule,
    prepared_query::{PreparedQuery, QueryChange, ServiceQuery},
    service_rules::RuleChange,
    signing_keys::SigningKey,
    traffic::{TrafficRule, TrafficShare},
};
use usher_dns_core::{
    answer::{AnswerContext, ExternalNames, RemoteContext, read_scope::ReadScope},
    answer_config::AnswerConfig,
    client::{DnsClient, DnsTransport},
    dnssec::ZoneSigner,
    policy::DnsPolicy,
    responder::Responder,
};
use usher_model::{Check, HealthStatus, Locality, Service, coordinate::Coordinate};
use uuid::Uuid;

#[global_allocator]
static ALLOCATOR: AllocProfiler = AllocProfiler::system();

const SERVICES: u32 = 1000;
const A: u16 = 1;
const SRV: u16 = 33;

fn main() {
    divan::main();
}

fn catalog() -> CatalogState {
    let mut state = CatalogState::default();
    let mut index = 0;
    let mut add = |name: String, id: String, number: u32, hosts: u32| {
        index += 1;
        let service = Service {
            id: id.into(),
            name: name.into(),
            address: std::net::Ipv4Addr::from(0x0a00_0000 + number).to_string(),
            port: 8000,
            ..Service::default()
        };
        let registration = Registration {
            node: format!("host{}", number % hosts).into(),
            address: "127.0.0.1".into(),
            datacenter: "dc1".into(),
            service: Some(service),
            ..Registration::default()
        };
        state.apply(index, Command::Register(registration), &mut ChangeSet::default()).expect("nothing to refuse");
    };
    for number in 0..SERVICES * 3 {
        add(format!("svc{}", number / 3), format!("svc{number}"), number, 50);
    }
    for number in 0..100 {
        add("big".into(), format!("big{number}"), 1_000_000 + number, 50);
    }
    for number in 0..2000 {
        add("huge".into(), format!("huge{number}"), 2_000_000 + number, 2000);
    }
    add_prepared_queries(&mut state, index);
    state
}

/// Adds a prepared query for each service with three instances, and one for the three nearest instances of the service
/// with a hundred.
fn add_prepared_queries(state: &mut CatalogState, mut index: u64) {
    let mut apply = |command| {
        index += 1;
        state.apply(index, command, &mut ChangeSet::default()).expect("nothing to refuse");
    };
    let coordinate_of = |host: u8| {
        let mut coordinate = Coordinate::default();
        coordinate.vec[0] = f64::from(host) / 1e3;
        CoordinateEntry { node: format!("host{host}").into(), segment: String::new(), coordinate }
    };
    apply(Command::UpdateCoordinates((0..50).map(coordinate_of).collect()));
    let names = (0..SERVICES).map(|number| format!("svc{number}")).chain(["big".to_owned()]);
    for (id, name) in (1..).zip(names) {
        let mut service = ServiceQuery { name: name.clone(), ..ServiceQuery::default() };
        if name == "big" {
            (service.near, service.limit) = ("host7".to_owned(), 3);
        }
        let query = PreparedQuery { id: Uuid::from_u128(id), name, service, ..PreparedQuery::default() };
        apply(Command::Query(QueryChange::Create(Box::new(query))));
    }
}

fn query(name: &str, qtype: u16, edns: Option<u16>) -> Vec<u8> {
    let mut packet = vec![0x12, 0x34, 1, 0, 0, 1, 0, 0, 0, 0, 0, u8::from(edns.is_some())];
    for label in name.split('.') {
        packet.push(u8::try_from(label.len()).unwrap());
        packet.extend_from_slice(label.as_bytes());
    }
    packet.push(0);
    packet.extend_from_slice(&qtype.to_be_bytes());
    packet.extend_from_slice(&[0, 1]);
    if let Some(size) = edns {
        packet.extend_from_slice(&[0, 0, 41]);
        packet.extend_from_slice(&size.to_be_bytes());
        packet.extend_from_slice(&[0; 6]);
    }
    packet
}

fn bench_udp(bencher: Bencher<'_, '_>, packets: &[Vec<u8>]) {
    bench_transport(DnsTransport::Udp, bencher, packets);
}

fn bench_transport(transport: DnsTransport, bencher: Bencher<'_, '_>, packets: &[Vec<u8>]) {
    bench_responder(transport, DnsPolicy::consul_defaults(), None, bencher, packets);
}

fn context<'a>(catalog: &'a KnownCatalog, config: &'a AnswerConfig, names: &'a ExternalNames) -> AnswerContext<'a> {
    AnswerContext {
        catalog,
        config,
        read_scope: ReadScope::All,
        acl_resolver: None,
        external_names: names,
        now: 1,
        stale_seconds: None,
        signer: None,
        remote: RemoteContext::default(),
        is_for_client: true,
    }
}

fn bench_responder(
    transport: DnsTransport,
    policy: DnsPolicy,
    signer: Option<&ZoneSigner>,
    bencher: Bencher<'_, '_>,
    packets: &[Vec<u8>],
) {
    let (state, config, external_names) =
        (KnownCatalog::uncorrected(catalog()), AnswerConfig::new(policy).unwrap(), ExternalNames::default());
    let context = AnswerContext { signer, ..context(&state, &config, &external_names) };
    let mut responder = Responder::new(1);
    responder.follow(&state, context.now);
    let mut reply = Vec::with_capacity(4096);
    let mut at = 0;
    let mut next = || {
        at = (at + 7919) % packets.len();
        &packets[at]
    };
    (0..packets.len() * 100).for_each(|_| {
        responder.respond(next(), &DnsClient::by(transport), &context, &mut reply);
    });
    bencher.bench_local(|| responder.respond(next(), &DnsClient::by(transport), &context, &mut reply));
}

fn queries_for_all(qtype: u16) -> Vec<Vec<u8>> {
    (0..SERVICES).map(|service| query(&format!("svc{service}.service.consul"), qtype, None)).collect()
}

#[divan::bench]
fn a_of_three(bencher: Bencher<'_, '_>) {
    bench_udp(bencher, &queries_for_all(A));
}

/// Queries with the DO flag, with or without a signer.
fn bench_dnssec(bencher: Bencher<'_, '_>, signer: Option<&ZoneSigner>) {
    let query = |service| {
        let mut packet = query(&format!("svc{service}.service.consul"), A, Some(1232));
        let at = packet.len() - 4;
        packet[at] = 0x80;
        packet
    };
    let packets: Vec<_> = (0..1000).map(query).collect();
    bench_responder(DnsTransport::Udp, DnsPolicy::default(), signer, bencher, &packets);
}

#[divan::bench]
fn signed_a_of_three(bencher: Bencher<'_, '_>) {
    let key = |signs_keys| {
        let pair = Ed25519KeyPair::generate_pkcs8(&SystemRandom::new()).unwrap();
        let secret = Secret::new(STANDARD.encode(pair));
        SigningKey { algorithm: 15, signs_keys, secret, ..SigningKey::default() }
    };
    bench_dnssec(bencher, ZoneSigner::new(&[key(true), key(false)], 1).as_ref());
}

#[divan::bench]
fn unsigned_a_of_three(bencher: Bencher<'_, '_>) {
    bench_dnssec(bencher, None);
}

#[divan::bench]
fn srv_of_three(bencher: Bencher<'_, '_>) {
    bench_udp(bencher, &queries_for_all(SRV));
}

#[divan::bench]
fn a_of_a_hundred(bencher: Bencher<'_, '_>) {
    bench_udp(bencher, &[query("big.service.consul", A, None)]);
}

#[divan::bench]
fn srv_of_a_hundred_with_edns_1232(bencher: Bencher<'_, '_>) {
    bench_udp(bencher, &[query("big.service.consul", SRV, Some(1232))]);
}

/// More records than fit into a message, each with its own host.
#[divan::bench]
fn srv_of_two_thousand_by_tcp(bencher: Bencher<'_, '_>) {
    bench_transport(DnsTransport::Tcp, bencher, &[query("huge.service.consul", SRV, None)]);
}

#[divan::bench]
fn no_such_name(bencher: Bencher<'_, '_>) {
    bench_udp(bencher, &[query("nosuch.service.consul", A, None)]);
}

#[divan::bench]
fn a_by_prepared_query_of_three(bencher: Bencher<'_, '_>) {
    let packets: Vec<_> = (0..SERVICES).map(|service| query(&format!("svc{service}.query.consul"), A, None)).collect();
    bench_udp(bencher, &packets);
}

#[divan::bench]
fn a_by_prepared_query_for_the_nearest_three_of_a_hundred(bencher: Bencher<'_, '_>) {
    bench_udp(bencher, &[query("big.query.consul", A, None)]);
}

/// The kinds of selection from a service of [`LARGE`] instances.
const SELECTIONS: [&str; 14] = [
    "plain",
    "weights",
    "priorities",
    "draining",
    "fail-open",
    "tag",
    "prepared query",
    "prepared query with conditions",
    "prepared query, nearest first",
    "zones",
    "zones, spilling over",
    "zones, traffic shares",
    "traffic shares",
    "one address, by a pattern",
];
const LARGE: u32 = 5000;

/// A catalog for a kind of selection, and the name to query.
fn large_catalog(selection: &str) -> (KnownCatalog, &'static str) {
    let mut state = CatalogState::default();
    let mut index = 0;
    let mut apply = |command| {
        index += 1;
        state.apply(index, command, &mut ChangeSet::default()).expect("nothing to refuse");
    };
    for number in 0..LARGE {
        let mut service = Service { id: "web".into(), name: "web".into(), port: 80, ..Service::default() };
        service.tags = vec![if number % 10 == 0 { "green" } else { "blue" }.to_owned()];
        let mut status = HealthStatus::Passing;
        match selection {
            "weights" => service.weights.passing = 1 + i64::from(number % 100),
            "priorities" => service.priority = Some(if number % 10 == 0 { 2 } else { 1 }),
            "draining" => service.draining = number == 7,
            "fail-open" if number % 5 < 3 => status = HealthStatus::Critical,
            _ if selection.starts_with("zones") => {
                let zone = ["a", "b", "c"][number as usize % 3].to_owned();
                service.locality = Locality { region: "eu".into(), zone, ..Locality::default() }.non_empty();
                if selection != "zones" && number % 6 == 0 {
                    status = HealthStatus::Critical;
                }
            }
            _ => {}
        }
        let node = format!("host{number}");
        apply(Command::Register(Registration {
            node: node.as_str().into(),
            address: std::net::Ipv4Addr::from(0x0a00_0000 + number).to_string(),
            service: Some(service),
            checks: vec![Check { id: "web".into(), service_id: "web".into(), status, ..Check::default() }],
            ..Registration::default()
        }));
        let mut coordinate = Coordinate::default();
        coordinate.vec[0] = f64::from(number) / 1e6;
        apply(Command::UpdateCoordinates(vec![CoordinateEntry {
            node: node.into(),
            segment: String::new(),
            coordinate,
        }]));
    }
    let mut service = ServiceQuery { name: "web".into(), ..ServiceQuery::default() };
    match selection {
        "fail-open" => {
            apply(Command::FailOpen(RuleChange::Set(FailOpenRule { pattern: "web".into(), below: 50, until: None })));
        }
        "traffic shares" | "zones, traffic shares" => {
            let shares = vec![TrafficShare { tag: "green".into(), percent: 25 }];
            apply(Command::Traffic(RuleChange::Set(TrafficRule {
                pattern: "web".into(),
                shares,
                ..TrafficRule::default()
            })));
        }
        "one address, by a pattern" => {
            apply(Command::Traffic(RuleChange::Set(TrafficRule {
                pattern: "w*".into(),
                addresses: 1,
                ..TrafficRule::default()
            })));
        }
        "prepared query with conditions" => (service.tags, service.only_passing) = (vec!["!green".into()], true),
        "prepared query, nearest first" => service.near = "host7".into(),
        _ => {}
    }
    let query = PreparedQuery { id: Uuid::from_u128(1), name: "web".into(), service, ..PreparedQuery::default() };
    apply(Command::Query(QueryChange::Create(Box::new(query))));
    let name = match selection {
        "tag" => "blue.web.service.consul",
        _ if selection.starts_with("prepared query") => "web.query.consul",
        _ => "web.service.consul",
    };
    (KnownCatalog::uncorrected(state), name)
}

fn bench_selection(bencher: Bencher<'_, '_>, selection: &str, qtype: u16, edns: Option<u16>) {
    let (state, name) = large_catalog(selection);
    let prefer_zone = Vec::from_iter(selection.starts_with("zones").then(|| "web".to_owned()));
    let policy = DnsPolicy { region: "eu".into(), zone: "a".into(), prefer_zone, ..DnsPolicy::default() };
    let config = AnswerConfig::new(policy).unwrap();
    let external_names = ExternalNames::default();
    let context = context(&state, &config, &external_names);
    let packet = query(name, qtype, edns);
    let client = DnsClient::by(DnsTransport::Udp);
    let mut responder = Responder::new(1);
    let mut reply = Vec::new();
    responder.respond(&packet, &client, &context, &mut reply);
    bencher.bench_local(|| responder.respond(&packet, &client, &context, &mut reply));
}

#[divan::bench(args = SELECTIONS, sample_size = 1000)]
fn three_addresses_of_five_thousand(bencher: Bencher<'_, '_>, selection: &str) {
    bench_selection(bencher, selection, A, None);
}

#[divan::bench(args = SELECTIONS, sample_size = 100)]
fn addresses_of_five_thousand_with_edns_1232(bencher: Bencher<'_, '_>, selection: &str) {
    bench_selection(bencher, selection, A, Some(1232));
}

#[divan::bench(args = SELECTIONS, sample_size = 100)]
fn srv_of_five_thousand_with_edns_1232(bencher: Bencher<'_, '_>, selection: &str) {
    bench_selection(bencher, selection, SRV, Some(1232));
}

/// All that an agent does for a new status of one instance: the change of its catalog, which readers share, the answer to the
/// next query, and freeing the former state.
#[divan::bench(args = [500, 5000])]
fn a_change_and_the_next_query(bencher: Bencher<'_, '_>, instances: u32) {
    let (mut state, mut index) = (CatalogState::default(), 0);
    let mut register = |state: &mut CatalogState, number: u32, status| {
        let (node, address) = (format!("host{number}"), std::net::Ipv4Addr::from(0x0a00_0000 + number).to_string());
        let service = Some(Service { id: "web".into(), name: "web".into(), port: 80, ..Service::default() });
        let checks = vec![Check { id: "web".into(), service_id: "web".into(), status, ..Check::default() }];
        let command =
            Command::Register(Registration { node: node.into(), address, service, checks, ..Registration::default() });
        index += 1;
        state.apply(index, command, &mut ChangeSet::default()).expect("nothing to refuse");
    };
    (0..instances).for_each(|number| register(&mut state, number, HealthStatus::Passing));
    let (config, external_names) = (AnswerConfig::new(DnsPolicy::default()).unwrap(), ExternalNames::default());
    let (packet, client) = (query("web.service.consul", A, None), DnsClient::by(DnsTransport::Udp));
    let (mut responder, mut reply, mut published, mut step) =
        (Responder::new(1), Vec::new(), KnownCatalog::uncorrected(state.clone()), 0);
    bencher.bench_local(|| {
        let status = if step % 2 == 0 { HealthStatus::Critical } else { HealthStatus::Passing };
        register(&mut state, step / 2 * 7919 % instances, status);
        step += 1;
        published = KnownCatalog::uncorrected(state.clone());
        responder.respond(&packet, &client, &context(&published, &config, &external_names), &mut reply)
    });
}
