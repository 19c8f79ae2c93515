//! Incremental versions against zones built from scratch, and secondaries that follow at different speeds.

mod chosen_instances;

use std::{
    assert_matches,
    collections::{BTreeMap, BTreeSet},
    sync::{Arc, LazyLock},
    time::{Duration, Instant},
};

use aws_lc_rs::{rand::SystemRandom, signature::Ed25519KeyPair};
use base64::{Engine as _, engine::general_purpose::STANDARD};
use hickory_proto::op::Message;
use proptest::prelude::*;
use usher_catalog::{
    CatalogState, ChangeSet, KnownCatalog,
    acl::Secret,
    authz::{CompiledRules, SourcedRule, TokenRules},
    command::{Command, Deregistration, Registration},
    fail_open::FailOpenRule,
    service_rules::RuleChange,
    signing_keys::{SigningChange, SigningKey},
    traffic::{TrafficRule, TrafficShare},
};
use usher_model::{
    Check, HealthStatus, Service,
    permission::{AccessLevel, AclRule, Resource},
};
use usher_tests::size::small_or_full;

use super::{
    TransferMessages, ZoneBuilder, ZoneSource, ZoneVersion,
    records::{RecordFields, each, name},
    zone_content::ZonePart,
    zone_diff::ZoneDiff,
    zone_version::IxfrAnswer,
};
use crate::{
    answer::{AnswerContext, ExternalNames, RemoteContext, read_scope::ReadScope},
    answer_config::AnswerConfig,
    policy::DnsPolicy,
    wire::{name::display_name, rtype},
};

const ORIGIN: &[u8] = b"\x06consul";
const REVERSE_ORIGIN: &[u8] = b"\x0210\x07in-addr\x04arpa";

/// The keys of signed zones.
static SIGNING_KEYS: LazyLock<Vec<SigningKey>> = LazyLock::new(|| {
    let key = |signs_keys| {
        let pair = Ed25519KeyPair::generate_pkcs8(&SystemRandom::new()).unwrap();
        SigningKey { algorithm: 15, signs_keys, secret: Secret::new(STANDARD.encode(pair)), ..SigningKey::default() }
    };
    vec![key(true), key(false)]
});

/// A catalog, its zone, and the state of building it.
struct ZoneFixture {
    config: AnswerConfig,
    origin: Vec<u8>,
    external_names: ExternalNames,
    /// Those of the DNS token.
    rules: Option<CompiledRules>,
    state: KnownCatalog,
    index: u64,
    builder: ZoneBuilder,
    version: Option<Arc<ZoneVersion>>,
    now: Instant,
}

impl ZoneFixture {
    fn new(policy: DnsPolicy, origin: &[u8]) -> Self {
        let (state, external_names) = (KnownCatalog::uncorrected(CatalogState::default()), ExternalNames::default());
        let (builder, config) = (ZoneBuilder::default(), AnswerConfig::new(policy).unwrap());
        let mut fixture = Self {
            config,
            origin: origin.to_vec(),
            external_names,
            rules: None,
            state,
            index: 0,
            builder,
            version: None,
            #[expect(clippy::disallowed_methods, reason = "there is no other way to get an instant")]
            now: Instant::now(),
        };
        fixture.register("n1", "10.0.0.1", Some(service("consul", "consul", "")));
        fixture
    }

    /// Writes the keys, as the leader does, and the time as of which the zone is signed.
    fn sign_at(&mut self, day: u64) {
        let cas = self.state.signing_keys().unwrap().index;
        let change = SigningChange { keys: SIGNING_KEYS.clone(), cas, transfers_signed_at: day * 24 * 60 * 60 };
        self.apply(Command::Signing(change));
    }

    fn apply(&mut self, command: Command) {
        self.index += 1;
        let mut next = (*self.state).clone();
        next.apply(self.index, command, &mut ChangeSet::default()).unwrap();
        next.set_applied_index(self.index);
        self.state = KnownCatalog::uncorrected(next);
    }

    fn register(&mut self, node: &str, address: &str, service: Option<Service>) {
        let registration = Registration {
            node: node.into(),
            address: address.into(),
            datacenter: "dc1".into(),
            service,
            ..Registration::default()
        };
        self.apply(Command::Register(registration));
    }

    fn source(&self) -> ZoneSource<'_> {
        let context = AnswerContext {
            catalog: &self.state,
            config: &self.config,
            read_scope: self.rules.as_ref().map_or(ReadScope::All, ReadScope::Rules),
            acl_resolver: None,
            external_names: &self.external_names,
            now: 0,
            stale_seconds: None,
            signer: None,
            remote: RemoteContext::default(),
            is_for_client: true,
        };
        ZoneSource { context, state: self.state.shared_state().clone(), same_settings: true }
    }

    /// Builds the version of the current catalog.
    fn publish(&mut self) {
        let mut builder = std::mem::take(&mut self.builder);
        let (previous, number) = (self.version.clone(), (self.index, false));
        let next = ZoneVersion::next(previous.as_deref(), &mut builder, &self.source(), &self.origin, number, self.now);
        self.builder = builder;
        self.version = next.map(Arc::new).or(previous);
    }

    fn newest(&self) -> &Arc<ZoneVersion> {
        self.version.as_ref().expect("a version")
    }

    /// The records of the newest version as text, without the SOA record.
    fn text(&self) -> BTreeSet<String> {
        transferred_records(self.newest(), None).into_iter().filter(|line| !line.contains(" SOA ")).collect()
    }

    /// Publishes a version, and returns what follows `start` in the records that begin with it.
    fn published(&mut self, start: &str) -> Vec<String> {
        self.publish();
        let records = transferred_records(self.newest(), None);
        records.iter().filter_map(|line| Some(line.strip_prefix(start)?.to_owned())).collect()
    }
}

fn with_meta(service: Service, key: &str, value: &str) -> Service {
    Service { meta: [(key.to_owned(), value.to_owned())].into(), ..service }
}

fn service(id: &str, name: &str, address: &str) -> Service {
    Service { id: id.into(), name: name.into(), address: address.into(), port: 80, ..Service::default() }
}

/// All records of a version.
fn records(version: &ZoneVersion) -> BTreeSet<Vec<u8>> {
    let mut records = BTreeSet::new();
    let mut last = None;
    while let Some((part, piece)) = version.after(last.as_ref()) {
        for record in piece.records.iter() {
            assert!(records.insert(record.to_vec()), "{} stands in two parts", display_name(name(record).unwrap()));
        }
        last = Some(part.clone());
    }
    records
}

/// The transferred records, parsed by hickory-proto.
fn transferred_records(version: &Arc<ZoneVersion>, since: Option<u32>) -> Vec<String> {
    let qtype = if since.is_some() { 251 } else { 252 };
    let soa = since.map_or_default(|serial| super::records::with_serial(version.soa(), serial));
    let header = [1, 2, 0, 0, 0, 1, 0, 0, 0, u8::from(since.is_some()), 0, 0];
    let packet = [&header, ORIGIN, &[0, 0, qtype, 0, 1], &soa].concat();
    let client = crate::client::DnsClient::by(crate::client::DnsTransport::Tcp);
    let request = crate::whole_request::parse(packet, &client).unwrap();
    let messages = TransferMessages::new(version.clone(), &request, (None, || 0), ());
    let read = messages.flat_map(|message| Message::from_vec(&message).expect("a message").answers);
    read.map(|record| record.to_string()).collect()
}

/// Applies a random change to the catalog, chosen by three numbers.
fn apply_random(fixture: &mut ZoneFixture, change: (u8, u8, u8)) {
    let (action, one, other) = change;
    let (node, id) = (format!("n{}", one % 5), format!("s{}", other % 7));
    match action % 6 {
        0 => fixture.apply(Command::Deregister(Deregistration {
            node: node.into(),
            service_id: id.into(),
            ..Deregistration::default()
        })),
        1 if one % 5 > 1 => {
            fixture.apply(Command::Deregister(Deregistration { node: node.into(), ..Deregistration::default() }));
        }
        2 if fixture.state.node_entry(&node).is_found() => {
            let status =
                [HealthStatus::Passing, HealthStatus::Critical, HealthStatus::Warning][usize::from(other % 3)].clone();
            let check = Check { id: "up".into(), name: "up".into(), status, ..Check::default() };
            let address = format!("10.0.0.{}", one % 5);
            let registration = Registration {
                node: node.into(),
                address,
                datacenter: "dc1".into(),
                checks: vec![check],
                ..Registration::default()
            };
            fixture.apply(Command::Register(registration));
        }
        3 if one % 4 == 0 => {
            let rule =
                FailOpenRule { pattern: ["a", "*"][usize::from(other % 2)].into(), below: 1 + one % 99, until: None };
            fixture.apply(Command::FailOpen(RuleChange::Set(rule)));
        }
        _ => {
            let address = match other % 4 {
                0 => String::new(),
                1 => format!("{}.service.consul", ["a", "b"][usize::from(one % 2)]),
                2 if action % 5 < 2 => format!("n{}.node.consul", action % 7),
                2 => "db.example.com".to_owned(),
                _ => format!("10.1.0.{}", one % 3),
            };
            // One name is that of a service, and of a tag of another.
            let mut service = service(&id, ["a", "b", "c", "t1.b"][usize::from(other % 4)], &address);
            service.tags = vec![format!("t{}", one % 3), "_odd.Tag".to_owned()];
            service.port = i64::from(action % 9);
            service.draining = action % 11 == 0;
            service.tags.extend((one % 13 == 0).then(|| "mongodb".to_owned()));
            let (key, value) = match other % 3 {
                0 => ("v", (action % 2).to_string()),
                1 => ("dns-label", format!("s{}", action % 7)),
                _ => ("dns-tlsa", format!("3 1 0 0{}", one % 2)),
            };
            service.meta = BTreeMap::from([(key.to_owned(), value)]);
            let address = format!("10.0.0.{}", one % 5);
            fixture.register(&node, &address, Some(service));
        }
    }
}

proptest! {
    #![proptest_config(ProptestConfig { cases: small_or_full(8, 40), ..ProptestConfig::default() })]

    #[test]
    #[ignore = "needs time"]
    fn incremental_transfers_match_a_full_one(
        is_signed in any::<bool>(),
        origin in prop::sample::select(&[ORIGIN, ORIGIN, REVERSE_ORIGIN]),
        steps in prop::collection::vec((any::<(u8, u8, u8)>(), 0..4_u8), 1..80),
    ) {
        let policy = DnsPolicy {
            dnssec: is_signed,
            sign_transfers: is_signed,
            service_ttl: vec![("*".to_owned(), Duration::from_secs(30))],
            zone_cuts: vec!["10.in-addr.arpa".to_owned()],
            ..DnsPolicy::default()
        };
        let mut fixture = ZoneFixture::new(policy, origin);
        let mut day = 20_000;
        if is_signed {
            fixture.publish();
            prop_assert!(fixture.version.is_none(), "no version without keys");
            fixture.sign_at(day);
        }
        fixture.publish();
        // Each secondary has a serial, and the records it got by transfers.
        let first = (fixture.newest().serial(), records(fixture.newest()));
        let mut secondaries = [first.clone(), first.clone(), first];
        for (change, secondary) in steps {
            apply_random(&mut fixture, change);
            if is_signed && change.0 % 8 == 0 {
                day += 1;
                fixture.sign_at(day);
            }
            if secondary == 3 {
                continue;
            }
            fixture.publish();
            let newest = fixture.newest();
            let (serial, held) = &mut secondaries[usize::from(secondary)];
            match newest.ixfr_since(*serial) {
                IxfrAnswer::UpToDate => prop_assert_eq!(*serial, newest.serial()),
                IxfrAnswer::WholeZone => *held = records(newest),
                IxfrAnswer::Diff(ZoneDiff { removed, added }) => {
                    for record in each(&removed) {
                        prop_assert!(held.remove(record), "{} was there", display_name(name(record).unwrap()));
                    }
                    for record in each(&added) {
                        prop_assert!(held.insert(record.to_vec()), "{} was not", display_name(name(record).unwrap()));
                    }
                }
            }
            *serial = newest.serial();
            prop_assert_eq!(&*held, &records(newest));
            let mut rebuilt = ZoneBuilder::default();
            ZoneVersion::next(None, &mut rebuilt, &fixture.source(), origin, (fixture.index, false), fixture.now);
            // Another server, which starts now, has the same records. Its serial is new, and so is the SOA's signature.
            let [here, there] = [&fixture.builder, &rebuilt].map(|builder| {
                let parts = builder.parts.without(&ZonePart::SoaSignature);
                parts.values().flat_map(|part| part.records.iter().map(<[u8]>::to_vec)).collect::<BTreeSet<_>>()
            });
            let differing = here.symmetric_difference(&there).map(|record| name_at_start(record));
            prop_assert_eq!(Vec::from_iter(differing), [""; 0]);
        }
    }
}

#[test]
fn the_records_of_large_services_rarely_change() {
    let mut fixture = ZoneFixture::new(DnsPolicy::default(), ORIGIN);
    for number in 0..150 {
        fixture.register(&format!("m{number}"), &format!("10.1.0.{number}"), Some(service("many", "many", "")));
    }
    fixture.publish();
    let addresses = |fixture: &ZoneFixture| -> BTreeSet<String> {
        fixture.text().into_iter().filter(|line| line.starts_with("many.service.consul. 0 IN A ")).collect()
    };
    let before = addresses(&fixture);
    assert_eq!(before.len(), 100);
    fixture.register("m150", "10.1.0.150", Some(service("many", "many", "")));
    fixture.publish();
    assert!(addresses(&fixture).difference(&before).count() <= 1);
    let spread = before.iter().filter(|line| line.rsplit('.').next().is_some_and(|last| last.len() == 2)).count();
    assert!((50..70).contains(&spread), "{spread} of the 90 nodes with two digits");
}

#[test]
fn the_limit_keeps_the_best_priorities() {
    let mut fixture = ZoneFixture::new(DnsPolicy::default(), ORIGIN);
    for number in 0..150 {
        let web = Service { priority: Some(if number < 10 { 1 } else { 2 }), ..service("web", "web", "") };
        fixture.register(&format!("m{number}"), &format!("10.1.0.{number}"), Some(web));
    }
    fixture.publish();
    assert_eq!(fixture.text().iter().filter(|line| line.starts_with("web.service.consul. 0 IN SRV 1 ")).count(), 10);
}

#[test]
fn a_zone_has_all_addresses_of_the_groups_with_a_share() {
    let mut fixture = ZoneFixture::new(DnsPolicy::default(), ORIGIN);
    for (tag, address) in [("v1", "10.1.0.1"), ("v2", "10.1.0.2")] {
        fixture.register("n1", "10.0.0.1", Some(Service { tags: vec![tag.into()], ..service(tag, "web", address) }));
    }
    for (percent, expected) in [(10, "1 2"), (100, "2")] {
        let shares = vec![TrafficShare { tag: "v2".into(), percent }];
        fixture.apply(Command::Traffic(RuleChange::Set(TrafficRule {
            pattern: "web".into(),
            shares,
            addresses: 1,
            until: None,
        })));
        fixture.publish();
        let text = fixture.text();
        let hosts: Vec<_> =
            text.iter().filter_map(|it| it.strip_prefix("web.service.consul. 0 IN A 10.1.0.")).collect();
        assert_eq!(hosts.join(" "), expected);
    }
}

#[test]
fn a_transferred_zone_has_the_answered_records() {
    let mut fixture = ZoneFixture::new(DnsPolicy::default(), ORIGIN);
    let mut web = service("w1", "Web", "10.1.0.1");
    web.tags = vec!["v1".into()];
    web.meta = [("dns-alpn", "h2"), ("dns-tlsa", "3 1 0 0123")].map(|(key, value)| (key.into(), value.into())).into();
    fixture.register("n1", "10.0.0.1", Some(web));
    let mut mail = service("m1", "mail", "");
    mail.meta = [("dns-tlsa".to_owned(), "3 1 0 45".to_owned())].into();
    fixture.register("n1", "10.0.0.1", Some(mail));
    fixture.register("n2", "10.0.0.2", Some(service("d1", "db", "db.example.com")));
    fixture.publish();
    let transferred = fixture.text();
    for line in [
        "consul. 0 IN NS n1.node.dc1.consul.",
        "n1.node.dc1.consul. 0 IN A 10.0.0.1",
        "web.service.consul. 0 IN A 10.1.0.1",
        "web.service.dc1.consul. 0 IN A 10.1.0.1",
        "v1.web.service.consul. 0 IN SRV 1 1 80 0a010001.addr.dc1.consul.",
        "_web._v1.service.consul. 0 IN SRV 1 1 80 0a010001.addr.dc1.consul.",
        "0a010001.addr.dc1.consul. 0 IN A 10.1.0.1",
        "_services._dns-sd._udp.service.consul. 0 IN PTR _Web._tcp.service.consul.",
        "_web._tcp.service.consul. 0 IN PTR w1._web._tcp.service.consul.",
        "w1._web._tcp.service.consul. 0 IN SRV 1 1 80 0a010001.addr.dc1.consul.",
        "_80._tcp.web.service.consul. 0 IN TLSA 3 1 0 0123",
        "_80._tcp.n1.node.dc1.consul. 0 IN TLSA 3 1 0 45",
        "db.service.consul. 0 IN CNAME db.example.com.",
        "_db._tcp.service.consul. 0 IN SRV 1 1 80 db.example.com.",
    ] {
        assert!(transferred.contains(line), "{line} is not in {transferred:#?}");
    }
    assert!(
        !transferred.iter().any(|line| line.starts_with("db.service.consul.") && !line.contains("CNAME")),
        "{transferred:#?}"
    );
}

#[test]
fn a_service_at_a_name_of_ours_follows_the_address_of_that() {
    let mut fixture = ZoneFixture::new(DnsPolicy::default(), ORIGIN);
    fixture.register("n1", "10.0.0.1", Some(service("alias", "alias", "db.service.consul")));
    for address in ["10.1.0.1", "10.1.0.2"] {
        fixture.register("n2", "10.0.0.2", Some(service("db", "db", address)));
        fixture.publish();
    }
    let former = |(_, record): &(String, Vec<u8>)| record.ends_with(&[10, 1, 0, 1]);
    assert_eq!(records_of_type(&fixture, rtype::A).into_iter().find(former), None);
}

#[test]
fn the_tlsa_records_of_a_target_follow_its_instance() {
    let mut fixture = ZoneFixture::new(DnsPolicy::default(), ORIGIN);
    for value in ["3 1 0 45", "3 1 0 67"] {
        fixture.register("n1", "10.0.0.1", Some(with_meta(service("m1", "mail", ""), "dns-tlsa", value)));
        assert_eq!(fixture.published("_80._tcp.n1.node.dc1.consul. 0 IN TLSA "), [value]);
    }
}

#[test]
fn a_node_has_tlsa_records_only_at_the_ports_of_readable_services() {
    let mut fixture = ZoneFixture::new(DnsPolicy::default(), ORIGIN);
    let rule = AclRule::exact(Resource::Service, "secret", AccessLevel::Deny);
    let rules = [SourcedRule { rule, source: String::new(), datacenters: Vec::new() }].into_iter().collect();
    let token_rules = Arc::new(TokenRules { rules, ..TokenRules::default() });
    fixture.rules = Some(CompiledRules::new(token_rules, "dc1", AccessLevel::Write));
    let any_port = with_meta(Service { port: 0, ..service("any", "any", "") }, "dns-tlsa", "3 1 0 45");
    for service in [any_port, Service { port: 5432, ..service("secret", "secret", "") }] {
        fixture.register("n1", "10.0.0.1", Some(service));
    }
    let mut at_ports = fixture.published("_");
    at_ports.retain(|line| line.contains(" TLSA "));
    assert_eq!(at_ports, ["80._tcp.n1.node.dc1.consul. 0 IN TLSA 3 1 0 45"]);
}

#[test]
fn the_stable_names_of_a_service_named_addr_change() {
    let mut fixture = ZoneFixture::new(DnsPolicy::default(), ORIGIN);
    for address in ["10.2.0.1", "10.2.0.2"] {
        fixture.register("n1", "10.0.0.1", Some(service("a1", "addr", address)));
        assert_eq!(fixture.published("a1.addr.instance.consul. 0 IN A "), [address]);
    }
}

#[test]
fn an_instance_that_loses_its_chosen_label_is_the_target_by_its_id() {
    let mut fixture = ZoneFixture::new(DnsPolicy::default(), ORIGIN);
    let member = |id: &str| with_meta(service(id, "db", ""), "dns-label", "m0");
    let failed = Check { id: "c".into(), status: HealthStatus::Critical, ..Check::default() };
    let node = Registration { node: "n2".into(), address: "10.0.0.2".into(), ..Registration::default() };
    let former = Registration { datacenter: "dc1".into(), service: Some(member("old")), checks: vec![failed], ..node };
    fixture.apply(Command::Register(former));
    let srv = "old.db.instance.consul. 0 IN SRV 1 1 80 ";
    assert_eq!(fixture.published(srv), ["m0.db.instance.consul."]);
    fixture.register("n3", "10.0.0.3", Some(member("new")));
    assert_eq!(fixture.published(srv), ["old.db.instance.consul."]);
}

#[test]
fn draining_changes_no_record_at_the_names_of_other_instances() {
    let service_ttl = vec![("*".to_owned(), Duration::from_secs(30))];
    let mut fixture = ZoneFixture::new(DnsPolicy { service_ttl, ..DnsPolicy::default() }, ORIGIN);
    fixture.register("n1", "10.0.0.1", Some(service("other", "web", "")));
    fixture.register("n1", "10.0.0.1", Some(Service { draining: true, ..service("leaving", "web", "10.1.0.1") }));
    assert_eq!(fixture.published("web.service.consul. 1 IN A "), ["10.0.0.1"]);
    assert_eq!(fixture.published("other._web._tcp.service.consul. 30 IN SRV "), ["1 1 80 n1.node.dc1.consul."]);
}

/// The name of the service is too long for DNS-SD, whose records have the same targets.
#[test]
fn the_targets_of_a_large_service_have_addresses() {
    let (mut fixture, name) = (ZoneFixture::new(DnsPolicy::default(), ORIGIN), "w".repeat(63));
    for number in 0..150 {
        let web = service(&format!("w{number}"), &name, &format!("10.1.0.{number}"));
        fixture.register("n1", "10.0.0.1", Some(with_meta(web, "dns-alpn", "h2")));
    }
    let bindings = fixture.published(&format!("{name}.service.consul. 0 IN HTTPS "));
    let owners: BTreeSet<_> = records_of_type(&fixture, rtype::A).into_iter().map(|(owner, _)| owner).collect();
    let targets = bindings.iter().filter_map(|data| data.split(' ').nth(1));
    assert_eq!(targets.filter(|target| owners.contains(*target)).count(), 100, "{bindings:#?}");
}

#[test]
fn a_reverse_zone_follows_the_address_of_a_node() {
    let zone_cuts = vec!["10.in-addr.arpa".to_owned()];
    let mut fixture = ZoneFixture::new(DnsPolicy { zone_cuts, ..DnsPolicy::default() }, REVERSE_ORIGIN);
    for host in [21, 22] {
        fixture.register("n2", &format!("10.0.0.{host}"), None);
        assert_eq!(
            fixture.published("2"),
            [format!("{}.0.0.10.in-addr.arpa. 0 IN PTR n2.node.dc1.consul.", host % 10)]
        );
    }
}

#[test]
fn a_zone_without_name_servers_has_no_version() {
    let mut fixture = ZoneFixture::new(DnsPolicy::default(), ORIGIN);
    fixture.apply(Command::Deregister(Deregistration { node: "n1".into(), ..Deregistration::default() }));
    fixture.register("n2", "10.0.0.2", None);
    fixture.publish();
    assert!(fixture.version.is_none());
    fixture.register("n1", "10.0.0.1", Some(service("consul", "consul", "")));
    fixture.publish();
    assert!(fixture.text().contains("n2.node.consul. 0 IN A 10.0.0.2"));
}

#[test]
fn delegated_zones_are_not_transferred() {
    let zone_cuts = vec!["dc1.consul".to_owned(), "10.in-addr.arpa".to_owned()];
    let policy = DnsPolicy { zone_cuts, ..DnsPolicy::default() };
    let mut whole = ZoneFixture::new(policy.clone(), ORIGIN);
    whole.publish();
    let transferred = whole.text();
    assert!(transferred.contains("dc1.consul. 0 IN NS n1.node.dc1.consul."), "{transferred:#?}");
    assert!(
        transferred.contains("n1.node.dc1.consul. 0 IN A 10.0.0.1"),
        "the server's address comes along: {transferred:#?}"
    );
    assert!(!transferred.contains("consul.service.dc1.consul. 0 IN A 10.0.0.1"), "{transferred:#?}");
    let mut reverse = ZoneFixture::new(policy, REVERSE_ORIGIN);
    reverse.publish();
    let transferred = reverse.text();
    assert!(transferred.contains("1.0.0.10.in-addr.arpa. 0 IN PTR n1.node.dc1.consul."), "{transferred:#?}");
}

#[test]
fn differences_are_kept_for_an_hour() {
    let mut fixture = ZoneFixture::new(DnsPolicy::default(), ORIGIN);
    fixture.publish();
    let old = fixture.newest().serial();
    fixture.register("n2", "10.0.0.2", None);
    fixture.publish();
    let newest = fixture.newest().serial();
    let soa = |serial: u32| format!("consul. 0 IN SOA ns.consul. hostmaster.consul. {serial} 3600 600 86400 0");
    let [a, b] = ["n2.node.dc1.consul. 0 IN A 10.0.0.2", "n2.node.consul. 0 IN A 10.0.0.2"].map(str::to_owned);
    let difference = transferred_records(fixture.newest(), Some(old));
    assert_eq!(difference, [soa(newest), soa(old), soa(newest), a, b, soa(newest)]);
    assert_eq!(transferred_records(fixture.newest(), Some(newest)), [soa(newest)]);
    assert_eq!(transferred_records(fixture.newest(), Some(newest + 1)), [soa(newest)], "another server is further");
    assert!(transferred_records(fixture.newest(), Some(old.wrapping_sub(1))).len() > 6, "nobody knows that version");

    fixture.publish();
    assert_eq!(fixture.newest().serial(), newest, "a moment without a change makes no version");
    fixture.now += Duration::from_secs(3601);
    fixture.register("n3", "10.0.0.3", None);
    fixture.publish();
    assert_eq!(fixture.newest().ixfr_since(old), IxfrAnswer::WholeZone);
    assert_matches!(fixture.newest().ixfr_since(newest), IxfrAnswer::Diff(_));
}

/// The records of a type, each with its owner and its data.
fn records_of_type(fixture: &ZoneFixture, rtype: u16) -> Vec<(String, Vec<u8>)> {
    let all = records(fixture.newest());
    let of_type = all.iter().filter_map(|record| {
        let fields = RecordFields::of(record).filter(|fields| fields.rtype == rtype)?;
        Some((name_at_start(record), fields.data.to_vec()))
    });
    of_type.collect()
}

fn name_at_start(bytes: &[u8]) -> String {
    display_name(name(bytes).unwrap().strip_suffix(&[0]).unwrap())
}

#[test]
fn the_chain_of_a_signed_zone_has_every_name_but_glue() {
    let zone_cuts = vec!["dc1.consul".to_owned()];
    let policy = DnsPolicy { dnssec: true, sign_transfers: true, zone_cuts, ..DnsPolicy::default() };
    let mut fixture = ZoneFixture::new(policy, ORIGIN);
    fixture.register("n1", "10.0.0.1", Some(service("web", "web", "")));
    fixture.sign_at(20_000);
    fixture.publish();
    let chain: BTreeMap<String, String> =
        records_of_type(&fixture, rtype::NSEC).into_iter().map(|(owner, data)| (owner, name_at_start(&data))).collect();
    let (mut at, mut seen) = ("consul.".to_owned(), BTreeSet::new());
    while seen.insert(at.clone()) {
        at.clone_from(&chain[&at]);
    }
    assert_eq!((at.as_str(), seen.len()), ("consul.", chain.len()), "{chain:#?}");
    let count = |suffix: &str| chain.keys().filter(|owner| owner.ends_with(suffix)).count();
    assert_eq!((count(".dc1.consul."), count("dc1.consul."), count("web.service.consul.")), (0, 1, 1), "{chain:#?}");
    let signatures = records_of_type(&fixture, rtype::RRSIG).into_iter().filter(|(owner, _)| owner == "dc1.consul.");
    let covered: BTreeSet<u16> = signatures.map(|(_, data)| u16::from_be_bytes([data[0], data[1]])).collect();
    assert_eq!(covered, [rtype::DS, rtype::NSEC].into(), "its NS records are signed in its own zone");
}

/// Another server has the same version with a later serial if it started after it. It signs another SOA record.
#[test]
fn serials_between_signed_versions_get_the_whole_zone() {
    let policy = DnsPolicy { dnssec: true, sign_transfers: true, ..DnsPolicy::default() };
    let mut fixture = ZoneFixture::new(policy, ORIGIN);
    fixture.sign_at(20_000);
    fixture.publish();
    let old = fixture.newest().serial();
    fixture.index += 1;
    for node in 0..20 {
        fixture.register(&format!("m{node}"), "10.0.0.2", None);
    }
    fixture.publish();
    let middle = fixture.newest().serial();
    fixture.index += 1;
    fixture.register("n2", "10.0.0.2", None);
    fixture.publish();
    assert_matches!(fixture.newest().ixfr_since(middle), IxfrAnswer::Diff(_));
    assert_eq!(fixture.newest().ixfr_since(middle + 1), IxfrAnswer::WholeZone);
    assert!(old < middle);
}

/// The secondary may have its serial from another server, which saw a revision that this one has missed.
#[test]
fn after_missed_revisions_a_secondary_gets_the_whole_zone() {
    for missed in [false, true] {
        let mut fixture = ZoneFixture::new(DnsPolicy::default(), ORIGIN);
        fixture.publish();
        let before = fixture.newest().clone();
        fixture.register("n2", "10.0.0.2", None);
        let mut builder = std::mem::take(&mut fixture.builder);
        let revision = (fixture.index, missed);
        let next = ZoneVersion::next(Some(&before), &mut builder, &fixture.source(), ORIGIN, revision, fixture.now);
        assert_eq!(next.unwrap().ixfr_since(before.serial()) == IxfrAnswer::WholeZone, missed);
    }
}

#[test]
fn the_zone_has_stable_names_whatever_the_health() {
    let mut fixture = ZoneFixture::new(DnsPolicy::default(), ORIGIN);
    let ports = vec![usher_model::NamedPort { name: "peer".into(), port: 2380, ..Default::default() }];
    let meta = [("replicaSet", "rs0"), ("dns-label", "m0")].map(|(key, value)| (key.into(), value.into())).into();
    let member = Service { tags: vec!["mongodb".into()], ports, meta, ..service("d1", "db", "2001:db8::1") };
    let failed = Check { id: "c".into(), service_id: "d1".into(), status: HealthStatus::Critical, ..Check::default() };
    let node = Registration { node: "n2".into(), address: "10.0.0.2".into(), ..Registration::default() };
    let registration = Registration { datacenter: "dc1".into(), service: Some(member), checks: vec![failed], ..node };
    fixture.apply(Command::Register(registration));
    fixture.publish();
    for domain in ["consul.", "dc1.consul."] {
        let suffix = format!("db.instance.{domain}");
        let owner_and_type = |line: &String| {
            let words: Vec<&str> = line.split(' ').collect();
            Some(format!("{}{}", words[0].strip_suffix(&suffix)?, words[3]))
        };
        let found: BTreeSet<String> = fixture.text().iter().filter_map(owner_and_type).collect();
        let expected = "AAAA SRV TXT _mongodb._tcp.SRV _mongodb._udp.SRV _peer._tcp.SRV _peer._udp.SRV d1.AAAA d1.SRV \
                        m0.AAAA m0.SRV";
        assert_eq!(Vec::from_iter(found).join(" "), expected);
    }
}

#[test]
fn an_instance_at_the_name_of_a_node_follows_that_node_alone() {
    let mut fixture = ZoneFixture::new(DnsPolicy::default(), ORIGIN);
    fixture.register("n1", "10.0.0.1", Some(service("a1", "a", "front.node.consul")));
    fixture.register("front", "back.node.dc1.consul", None);
    fixture.publish();
    for address in ["10.0.0.2", "10.0.0.3"] {
        fixture.register("back", address, None);
        assert_eq!(fixture.published("a1.a.instance.consul. 0 IN A "), [address]);
    }
    let before = fixture.state.shared_state().clone();
    fixture.register("other", "10.0.0.4", None);
    let changed = fixture.builder.changed_parts(fixture.state.shared_state(), &before);
    assert_eq!(Vec::from_iter(changed), [ZonePart::Node(usher_model::FoldedName::new("other"))]);
}
