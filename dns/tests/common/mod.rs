//! A catalog to query in tests, and responses as text.
//!
//! Queries pass through the whole pure path as packets. Responses are parsed by hickory-proto, an independent
//! implementation, so tests see what clients see.

#![allow(
    dead_code,
    unreachable_pub,
    clippy::unwrap_used,
    clippy::expect_used,
    clippy::indexing_slicing,
    reason = "for tests alone"
)]

use std::{
    collections::{BTreeMap, BTreeSet},
    net::{Ipv4Addr, SocketAddr, TcpListener, UdpSocket},
    sync::{Arc, Mutex},
};

use hickory_proto::{
    op::{Edns, Message, MessageType, OpCode, Query},
    rr::{
        Name, Record, RecordType,
        rdata::opt::{ClientSubnet, EdnsOption},
    },
    serialize::binary::{BinEncodable, BinEncoder},
};
use usher_catalog::{
    CatalogState, ChangeSet, CoordinateEntry, KnownCatalog,
    authz::{CompiledRules, SourcedRule, TokenRules},
    command::{Command, Deregistration, Registration},
    prepared_query::{PreparedQuery, QueryChange, ServiceQuery},
};
use usher_dns_core::{
    answer::{AnswerContext, ExternalNames, RemoteContext, read_scope::ReadScope},
    answer_config::AnswerConfig,
    client::{DnsClient, DnsTransport},
    dnssec::ZoneSigner,
    policy::DnsPolicy,
    responder::{Responder, ResponderOutcome},
};
use usher_model::{
    Check, HealthStatus, Service, Weights,
    coordinate::Coordinate,
    permission::{AccessLevel, AclRule},
};
use uuid::Uuid;

/// The current time in every test, in seconds since 1970.
pub const NOW: u32 = 1_700_000_000;

/// A catalog and the settings to answer from it.
pub struct DnsFixture {
    pub state: KnownCatalog,
    pub config: AnswerConfig,
    pub external_names: ExternalNames,
    /// Permissions of DNS clients. `None` allows everything.
    pub rules: Option<CompiledRules>,
    pub index: u64,
    pub stale_seconds: Option<u32>,
    /// Signs answers, if set.
    pub signer: Option<ZoneSigner>,
}

impl DnsFixture {
    pub fn new(policy: DnsPolicy) -> Self {
        let config = AnswerConfig::new(policy).unwrap();
        let (state, external_names) = (KnownCatalog::uncorrected(CatalogState::default()), ExternalNames::default());
        let mut fixture =
            Self { state, config, external_names, rules: None, index: 0, stale_seconds: None, signer: None };
        fixture.add("n1", "127.0.0.1", service("consul", "", 8300));
        fixture
    }

    /// The part of the catalog that DNS may return.
    pub fn read_scope(&self) -> ReadScope<'_> {
        self.rules.as_ref().map_or(ReadScope::All, ReadScope::Rules)
    }

    /// Applies these ACL rules. Everything else is allowed.
    pub fn restrict_to(&mut self, rules: &[AclRule]) {
        let sourced =
            |rule: &AclRule| SourcedRule { rule: rule.clone(), source: String::new(), datacenters: Vec::new() };
        let token_rules = TokenRules { rules: rules.iter().map(sourced).collect(), ..TokenRules::default() };
        self.rules = Some(CompiledRules::new(Arc::new(token_rules), "dc1", AccessLevel::Write));
    }

    /// Changes the catalog.
    pub fn apply(&mut self, command: Command) {
        self.index += 1;
        let mut next = CatalogState::clone(&self.state);
        next.apply(self.index, command, &mut ChangeSet::default()).unwrap();
        next.set_applied_index(self.index);
        self.state = self.state.with_state(next);
    }

    /// Registers a node, and its services and checks.
    pub fn register(&mut self, registration: Registration) {
        self.apply(Command::Register(Registration { datacenter: "dc1".into(), ..registration }));
    }

    /// Adds a prepared query for a service, modified by `change`.
    pub fn add_prepared_query(&mut self, name: &str, service: &str, change: impl FnOnce(&mut PreparedQuery)) {
        let service = ServiceQuery { name: service.into(), ..ServiceQuery::default() };
        let id = Uuid::from_u128(u128::from(self.index) + 1);
        let mut query = PreparedQuery { id, name: name.into(), service, ..PreparedQuery::default() };
        change(&mut query);
        self.apply(Command::Query(QueryChange::Create(Box::new(query))));
    }

    /// Sets the coordinates of nodes, in milliseconds from a common point.
    pub fn set_distances(&mut self, nodes: &[(&str, f64)]) {
        let coordinate_of = |(node, milliseconds): &(&str, f64)| {
            let mut coordinate = Coordinate::default();
            coordinate.vec[0] = milliseconds / 1e3;
            CoordinateEntry { node: (*node).into(), segment: String::new(), coordinate }
        };
        self.apply(Command::UpdateCoordinates(nodes.iter().map(coordinate_of).collect()));
    }

    /// Registers a node with an instance.
    pub fn add(&mut self, node: &str, address: &str, service: Service) {
        self.register(Registration { service: Some(service), ..node_registration(node, address) });
    }

    /// Registers a node.
    pub fn node(&mut self, node: &str, address: &str) {
        self.register(node_registration(node, address));
    }

    /// Registers a check for an instance, or for the node.
    pub fn check(&mut self, node: &str, address: &str, service_id: &str, status: &str) {
        let check = Check {
            id: format!("check-{service_id}").into(),
            service_id: service_id.into(),
            status: HealthStatus::from(status),
            ..Check::default()
        };
        self.register(Registration { checks: vec![check], ..node_registration(node, address) });
    }

    /// Removes a node.
    pub fn remove(&mut self, node: &str) {
        self.apply(Command::Deregister(Deregistration { node: node.into(), ..Deregistration::default() }));
    }

    pub fn context(&self) -> AnswerContext<'_> {
        AnswerContext {
            catalog: &self.state,
            config: &self.config,
            read_scope: self.read_scope(),
            acl_resolver: None,
            external_names: &self.external_names,
            now: NOW,
            stale_seconds: self.stale_seconds,
            signer: self.signer.as_ref(),
            remote: RemoteContext::default(),
            is_for_client: true,
        }
    }

    /// The response to a packet as bytes.
    pub fn packet(&self, seed: u64, packet: &[u8], transport: DnsTransport) -> (ResponderOutcome, Vec<u8>) {
        let mut out = Vec::new();
        let outcome = Responder::new(seed).respond(packet, &DnsClient::by(transport), &self.context(), &mut out);
        (outcome, out)
    }

    /// Sends the query `name TYPE [edns=N] [ecs=address/bits] [tcp] [nord]`. Returns the length of the response, and
    /// the parsed message.
    pub fn message(&self, query_text: &str) -> (usize, Message) {
        let (packet, transport) = query(query_text);
        let (outcome, reply) = self.packet(1, &packet, transport);
        assert_eq!(outcome, ResponderOutcome::Replied, "{query_text}");
        (reply.len(), Message::from_vec(&reply).unwrap_or_else(|error| panic!("{query_text}: {error}: {reply:02x?}")))
    }

    /// Sends a query and returns the response as text: code and flags, then one line for each record, sorted within
    /// each section.
    pub fn ask(&self, query_text: &str) -> String {
        render(&self.message(query_text).1)
    }

    /// Compares the responses to several queries with the expected text.
    pub fn expect(&self, cases: &[(&str, &str)]) {
        for (query_text, want) in cases {
            let want: Vec<&str> = want.split('\n').map(str::trim).filter(|line| !line.is_empty()).collect();
            let got = self.ask(query_text);
            let got: Vec<&str> = got.lines().collect();
            assert_eq!(got, want, "{query_text}");
        }
    }
}

fn node_registration(node: &str, address: &str) -> Registration {
    Registration { node: node.into(), address: address.into(), skip_node_update: false, ..Registration::default() }
}

/// A loopback address whose port is free for UDP and TCP on all addresses. The port is below the range for outgoing
/// connections, so that none of them takes it, and is never returned twice in this process.
pub fn free_address() -> SocketAddr {
    static GIVEN: Mutex<BTreeSet<u16>> = Mutex::new(BTreeSet::new());
    let mut used_ports = GIVEN.lock().unwrap();
    loop {
        let port = rand::random_range(20_100..31_900);
        let is_free = |port| {
            let address = (Ipv4Addr::UNSPECIFIED, port);
            UdpSocket::bind(address).is_ok() && TcpListener::bind(address).is_ok()
        };
        if !used_ports.contains(&port) && is_free(port) {
            used_ports.insert(port);
            return (Ipv4Addr::LOCALHOST, port).into();
        }
    }
}

/// A node with metadata.
pub fn with_meta(node: &str, address: &str, meta: &[(&str, &str)]) -> Registration {
    Registration { node_meta: pairs(meta), ..node_registration(node, address) }
}

/// A map of owned strings.
pub fn pairs(pairs: &[(&str, &str)]) -> BTreeMap<String, String> {
    pairs.iter().map(|(key, value)| ((*key).to_owned(), (*value).to_owned())).collect()
}

/// An instance with the same id as its service. Without an address it has that of its node.
pub fn service(name: &str, address: &str, port: i64) -> Service {
    Service { id: name.into(), name: name.into(), address: address.into(), port, ..Service::default() }
}

/// An instance with its own id.
pub fn instance(id: &str, name: &str, port: i64) -> Service {
    Service { id: id.into(), ..service(name, "", port) }
}

/// Sets the tags.
pub fn tagged(service: Service, tags: &[&str]) -> Service {
    Service { tags: tags.iter().map(|tag| (*tag).to_owned()).collect(), ..service }
}

/// Sets the weights.
pub fn weighted(service: Service, passing: i64, warning: i64) -> Service {
    Service { weights: Weights { passing, warning }, ..service }
}

/// The packet for a query in the syntax of [`DnsFixture::message`].
pub fn query(query_text: &str) -> (Vec<u8>, DnsTransport) {
    let mut words = query_text.split_whitespace();
    let name = words.next().unwrap();
    let rtype: RecordType = words.next().unwrap_or("A").parse().unwrap();
    let mut message = Message::new(0x1234, MessageType::Query, OpCode::Query);
    message.metadata.recursion_desired = true;
    let mut query = Query::query(named(name), rtype);
    query.name.set_fqdn(true);
    message.add_query(query);
    let mut transport = DnsTransport::Udp;
    for word in words {
        match word.split_once('=') {
            Some(("edns", size)) => {
                message.edns.get_or_insert_with(Edns::new).set_max_payload(size.parse().unwrap());
            }
            Some(("ecs", subnet)) => {
                let (address, bits) = subnet.split_once('/').unwrap();
                let subnet = ClientSubnet::new(address.parse().unwrap(), bits.parse().unwrap(), 0);
                message.edns.get_or_insert_with(Edns::new).options_mut().insert(EdnsOption::Subnet(subnet));
            }
            None if word == "tcp" => transport = DnsTransport::Tcp,
            None if word == "nord" => message.metadata.recursion_desired = false,
            _ => panic!("{word}?"),
        }
    }
    let mut bytes = Vec::new();
    message.emit(&mut BinEncoder::new(&mut bytes)).unwrap();
    (bytes, transport)
}

/// Parses a name in presentation format. hickory-proto does not accept spaces.
fn named(text: &str) -> Name {
    if !text.contains('\\') {
        return Name::from_ascii(text).unwrap();
    }
    let (mut labels, mut bytes) = (vec![Vec::new()], text.bytes());
    while let Some(byte) = bytes.next() {
        let label = labels.last_mut().unwrap();
        match (byte, byte == b'\\') {
            (b'.', _) => labels.push(Vec::new()),
            (_, false) => label.push(byte),
            (_, true) => match bytes.next().unwrap() {
                digit @ b'0'..=b'9' => {
                    let digits = [digit, bytes.next().unwrap(), bytes.next().unwrap()];
                    label.push(std::str::from_utf8(&digits).unwrap().parse().unwrap());
                }
                byte => label.push(byte),
            },
        }
    }
    Name::from_labels(labels.iter().map(Vec::as_slice)).unwrap()
}

/// A rendered response with [`NOW`] as the zone's serial, which a running server takes from the clock.
pub fn with_fixed_serial(text: &str) -> String {
    let words = text.split(' ').map(|word| match word.parse::<u32>() {
        Ok(serial) if serial > NOW => NOW.to_string(),
        _ => word.to_owned(),
    });
    words.collect::<Vec<_>>().join(" ")
}

/// The response as text.
pub fn render(message: &Message) -> String {
    let header = &message.metadata;
    let mut lines = vec![header.response_code.to_str().to_ascii_uppercase()];
    for (flag, set) in [
        ("aa", header.authoritative),
        ("tc", header.truncation),
        ("rd", header.recursion_desired),
        ("ra", header.recursion_available),
        ("opt", message.edns.is_some()),
    ] {
        if set {
            lines[0] = format!("{} {flag}", lines[0]);
        }
    }
    for (section, records) in [("an", &message.answers), ("au", &message.authorities), ("ad", &message.additionals)] {
        let mut rendered: Vec<String> = records.iter().map(|record| format!("{section} {}", line(record))).collect();
        rendered.sort();
        lines.extend(rendered);
    }
    lines.join("\n")
}

fn line(record: &Record) -> String {
    format!("{} {} {} {}", record.name, record.ttl, record.record_type(), record.data).trim_end().to_owned()
}
