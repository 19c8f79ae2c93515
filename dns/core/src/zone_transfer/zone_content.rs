//! The records of a zone: for each name that an entry of the catalog has, the records that `answer` returns.
//!
//! | entry | names |
//! |---|---|
//! | service | `S.service`, `TAG.S.service`, `S.service.PORT.port`; `_S._tcp.service`, `_S._TAG.service` |
//! | its stable names | `S.instance`; `_NAME._tcp.S.instance` and `_udp`, for ports and tags |
//! | a label of its instances | `LABEL.S.instance`, `LABEL._S._tcp.service` |
//! | node | `N.node` |
//! | a target, which these refer to | `HEX.addr.DATACENTER`; the TLSA name of a port, at a service, a node or an SRV target |
//! | address | its reverse name |
//! | TXT records from updates | the name of each |
//! | zone | SOA, NS, `ns`, the DNS-SD browsing names, and the NS records of delegated zones |
//!
//! Names of services and nodes exist in the form with the datacenter as well.
//!
//! Each name belongs to one part. Two services may share one, as `db` with the tag `master` and `master.db`: it is in
//! the part of the service that answers for it.
//!
//! Left out are names with a label `*`: in a zone they would be wildcards (RFC 4592), which the server does not have.
//!
//! A CNAME record is the only one at its name (RFC 1034 3.6.2). So a service whose address is a host name has CNAME
//! records at its plain names, and SRV records at those that begin with `_`.

use std::{
    collections::BTreeSet,
    net::IpAddr,
    sync::{Arc, LazyLock},
};

use usher_catalog::ServiceEntry;
use usher_invariant::DebugUnwrap as _;
use usher_model::FoldedName;

use super::{
    encoded_records::{EncodedRecord, RecordEncoder, limit_rrsets},
    records::SortedRecords,
    signed_names::NameKey,
};
use crate::{
    answer::{
        Answer, AnswerContext, AnswerLimit, InstancePicker, answer,
        single_instances::{FirstLabel, InstanceNames},
    },
    query_target::QueryTarget,
    record_types::{TYPES, TypeEntry, by_code},
    update::texts::{TEXTS_NODE, name_of_id},
    wire::{
        IN,
        name::{RecordName, encode_name, split_label},
        qname::QName,
        record::{RecordData, Srv, Svcb},
        request::DnsRequest,
        rtype,
    },
};

/// Types queried at names of the catalog. PTR records are at names of their own.
static TYPES_AT_NAMES: LazyLock<Vec<u16>> = LazyLock::new(|| {
    let types = TYPES.iter().filter(|entry| entry.is_at_catalog_names()).map(|entry| entry.code);
    types.filter(|rtype| *rtype != rtype::PTR).collect()
});
/// Names where DNS-SD browsing starts (RFC 6763 sections 9 and 11).
const DNS_SD_NAMES: [&str; 4] =
    ["b._dns-sd._udp", "lb._dns-sd._udp", "_services._dns-sd._udp", "_services._dns-sd._udp.service"];
/// The label after a hex address.
const ADDR: &[u8] = b"\x04addr";

/// A part of the zone, built from one entry.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum ZonePart {
    Apex,
    Service(FoldedName),
    /// The names of a service's single instances that begin with one label.
    Instance(FoldedName, FirstLabel),
    Node(FoldedName),
    /// A name that several parts may refer to, by its labels.
    Target(Arc<[u8]>),
    Address(IpAddr),
    /// The TXT records that clients have registered, at any names.
    Texts,
    /// In a signed copy: the DNSKEY, CDS and CDNSKEY records, and the DS records of delegated zones.
    Keys,
    /// In a signed copy: the signature of the SOA record, which is new in each version.
    SoaSignature,
    /// In a signed copy: the RRSIG and NSEC records of a name.
    Signatures(NameKey),
}

impl ZonePart {
    /// Whether its records are made from those of the other parts, to sign them.
    pub(super) fn is_signature(&self) -> bool {
        matches!(self, Self::Keys | Self::SoaSignature | Self::Signatures(_))
    }
}

/// The dependencies of a part besides its own entry, from aliases to names of ours.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum AliasSource {
    /// A node that exists.
    Node(FoldedName),
    /// Any other name may depend on many entries, and on rules.
    Catalog,
}

/// The records of a part.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(super) struct PartRecords {
    pub(super) records: SortedRecords,
    /// The [targets](ZonePart::Target) that this part refers to.
    pub(super) targets: Vec<Arc<[u8]>>,
    pub(super) alias_sources: Vec<AliasSource>,
    /// In the part of a service: the limit of the fail-open rule with which the parts of its instances are built.
    pub(super) fails_open_below: Option<u8>,
}

/// Builds the parts of one zone for one revision.
pub(super) struct ZoneContent<'v> {
    context: AnswerContext<'v>,
    /// The zone's labels, lower case.
    origin: &'v [u8],
    encoder: RecordEncoder,
}

/// Records and names collected for one part.
#[derive(Default)]
struct FoundRecords {
    /// The service whose part this is. Names that another service answers for are left out.
    service: Option<String>,
    records: Vec<Vec<u8>>,
    targets: BTreeSet<Vec<u8>>,
    /// Names at which the ports of a service, a node or SRV targets may have TLSA records.
    ports: BTreeSet<Vec<u8>>,
    alias_sources: BTreeSet<AliasSource>,
}

impl From<SortedRecords> for PartRecords {
    fn from(records: SortedRecords) -> Self {
        Self { records, ..Self::default() }
    }
}

impl<'v> ZoneContent<'v> {
    pub(super) fn new(context: AnswerContext<'v>, origin: &'v [u8]) -> Self {
        Self { context: context.for_zone_content(), origin, encoder: RecordEncoder::default() }
    }

    /// The records of a part; none if it is not in this zone.
    pub(super) fn records_of(&mut self, part: &ZonePart) -> PartRecords {
        let mut picker = InstancePicker::new(0);
        let mut found = FoundRecords::default();
        let mut fails_open_below = None;
        match part {
            ZonePart::Apex => self.add_apex(&mut picker, &mut found),
            ZonePart::Service(name) => {
                if let Some(entry) = self.context.catalog.stored_service(name) {
                    self.add_service(name, entry, &mut picker, &mut found);
                    let rule = self.context.catalog.fail_open_rule(name, self.context.now.into());
                    fails_open_below = rule.map(|rule| rule.below);
                }
            }
            ZonePart::Instance(service, label) => self.add_instance(service, label, &mut picker, &mut found),
            ZonePart::Node(name) => self.add_node(name, &mut picker, &mut found),
            ZonePart::Target(labels) => self.add_records_at(labels, &TYPES_AT_NAMES, &mut picker, &mut found),
            ZonePart::Texts => self.add_texts(&mut picker, &mut found),
            // These are made from the other parts.
            ZonePart::Keys | ZonePart::SoaSignature | ZonePart::Signatures(_) => {}
            ZonePart::Address(address) => {
                let mut labels = Vec::new();
                if encode_name(&reverse_name(*address), &mut labels).is_ok() {
                    self.add_records_at(&labels, &[rtype::PTR], &mut picker, &mut found);
                }
            }
        }
        PartRecords {
            records: SortedRecords::new(found.records.iter().map(Vec::as_slice).collect()),
            targets: found.targets.into_iter().map(Arc::from).collect(),
            alias_sources: found.alias_sources.into_iter().collect(),
            fails_open_below,
        }
    }

    pub(super) fn instance_names<'e>(&self, entry: &'e ServiceEntry) -> Option<InstanceNames<'e>> {
        InstanceNames::of(entry, &self.context)
    }

    /// Whether a name is that of a target that spells its address, whose records never change.
    pub(super) fn is_spelled_address(&self, labels: &[u8]) -> bool {
        let (parent, domain) = (split_label(labels).1.strip_prefix(ADDR), self.context.config.domain_of(self.origin));
        parent.zip(domain).is_some_and(|(parent, domain)| [domain.wire(), domain.datacenter_domain()].contains(&parent))
    }

    /// The zone's SOA record.
    pub(super) fn soa(&mut self) -> Vec<u8> {
        let encoded =
            self.answered_records(self.origin, rtype::SOA, &mut InstancePicker::new(0), &mut FoundRecords::default());
        encoded.into_iter().find(|encoded| encoded.rtype == rtype::SOA).map(|encoded| encoded.bytes).debug_unwrap()
    }

    fn add_service(&mut self, name: &str, entry: &ServiceEntry, picker: &mut InstancePicker, found: &mut FoundRecords) {
        found.service = Some(name.to_owned());
        let tags: BTreeSet<String> = entry.tags().map(str::to_lowercase).collect();
        let ports = entry.instances.iter().flat_map(|it| it.service.ports.iter().map(|port| port.name.to_lowercase()));
        let ports: BTreeSet<String> = ports.collect();
        let port_numbers: BTreeSet<i64> =
            entry.instances.iter().map(|it| it.service.port).filter(|port| *port > 0).collect();
        for form in ["", "dc"] {
            self.add_names(&format!("{name}.service"), form, &TYPES_AT_NAMES, picker, found);
            self.add_names(&format!("_{name}._tcp.service"), form, &[rtype::SRV, rtype::PTR], picker, found);
            for tag in &tags {
                // Two labels with an underscore would be parsed as `_SERVICE._TAG`.
                if !(tag.starts_with('_') && name.starts_with('_')) {
                    self.add_names(&format!("{tag}.{name}.service"), form, &TYPES_AT_NAMES, picker, found);
                }
                if !tag.contains('.') && tag != "tcp" {
                    self.add_names(&format!("_{name}._{tag}.service"), form, &[rtype::SRV], picker, found);
                    self.add_names(&format!("_{tag}._sub._{name}._tcp.service"), form, &[rtype::PTR], picker, found);
                }
            }
            for port in &ports {
                self.add_names(&format!("{name}.service.{port}.port"), form, &TYPES_AT_NAMES, picker, found);
            }
            for port in &port_numbers {
                found.ports.extend(self.labels_of(&format!("_{port}._tcp.{name}.service"), form));
            }
        }
        self.add_stable_names(name, tags.union(&ports), picker, found);
        self.find_tlsa_targets(picker, found);
    }

    fn add_instance(&mut self, service: &str, label: &[u8], picker: &mut InstancePicker, found: &mut FoundRecords) {
        let catalog = self.context.catalog;
        let Some(names) = catalog.stored_service(service).and_then(|entry| self.instance_names(entry)) else { return };
        found.service = Some(service.to_owned());
        let stable_label = [&[u8::try_from(label.len()).debug_unwrap()], label].concat();
        let dns_sd_label = self.context.config.policy.is_rfc_mode().then(|| names.dns_sd_spelling(label)).flatten();
        for form in ["", "dc"] {
            if let Some(parent) = self.labels_of(&format!("{service}.instance"), form) {
                let labels = [&stable_label[..], &parent].concat();
                self.add_records_at(&labels, &[rtype::A, rtype::AAAA, rtype::SRV], picker, found);
            }
            if let (Some(label), Some(parent)) =
                (dns_sd_label, self.labels_of(&format!("_{service}._tcp.service"), form))
            {
                self.add_records_at(&[label, &parent].concat(), &[rtype::SRV, rtype::TXT], picker, found);
            }
        }
        self.find_tlsa_targets(picker, found);
    }

    fn add_node(&mut self, name: &str, picker: &mut InstancePicker, found: &mut FoundRecords) {
        for form in ["", "dc"] {
            self.add_names(&format!("{name}.node"), form, &TYPES_AT_NAMES, picker, found);
        }
        // The TLSA records at a port of a node may be those of any service there.
        let Some(entry) = self.context.catalog.stored_node(name) else { return };
        let services = || entry.services.iter().filter(|service| service.address.is_empty());
        let key = by_code(rtype::TLSA).and_then(TypeEntry::metadata_key).debug_unwrap();
        if services().map(|service| &service.meta).chain([&entry.node.meta]).any(|meta| meta.contains_key(key)) {
            let readable = services().filter(|service| self.context.read_scope.may_read_service(&service.name));
            let ports = readable.flat_map(|it| it.ports.iter().map(|named| named.port).chain([it.port]));
            let ports = ports.filter(|port| *port > 0);
            found.ports.extend(ports.filter_map(|port| self.labels_of(&format!("_{port}._tcp.{name}.node"), "dc")));
            self.find_tlsa_targets(picker, found);
        }
    }

    /// Refers to those names of ports that have TLSA records. A service's name may be the SRV target of another service.
    fn find_tlsa_targets(&mut self, picker: &mut InstancePicker, found: &mut FoundRecords) {
        for labels in std::mem::take(&mut found.ports) {
            let in_zone = self.context.config.origin_of(&labels) == Some(self.origin);
            if in_zone && !self.answered_records(&labels, rtype::TLSA, picker, &mut FoundRecords::default()).is_empty()
            {
                found.targets.insert(labels);
            }
        }
    }

    fn add_stable_names<'n>(
        &mut self,
        name: &str,
        tags_and_ports: impl Iterator<Item = &'n String> + Clone,
        picker: &mut InstancePicker,
        found: &mut FoundRecords,
    ) {
        let all = format!("{name}.instance");
        for form in ["", "dc"] {
            self.add_names(&all, form, &[rtype::A, rtype::AAAA, rtype::SRV, rtype::TXT], picker, found);
            for selector in tags_and_ports.clone().filter(|selector| !selector.contains('.')) {
                self.add_names(&format!("_{selector}._tcp.{all}"), form, &[rtype::SRV], picker, found);
                self.add_names(&format!("_{selector}._udp.{all}"), form, &[rtype::SRV], picker, found);
            }
        }
    }

    /// Adds the records at a name under the zone's domain, or with `form` set to `dc`, under `<datacenter>.<domain>`.
    fn add_names(
        &mut self,
        head: &str,
        form: &str,
        rtypes: &[u16],
        picker: &mut InstancePicker,
        found: &mut FoundRecords,
    ) {
        if let Some(labels) = self.labels_of(head, form) {
            self.add_records_at(&labels, rtypes, picker, found);
        }
    }

    fn labels_of(&self, head: &str, form: &str) -> Option<Vec<u8>> {
        let domain = self.context.config.domain_of(self.origin)?;
        let mut labels = Vec::new();
        encode_name(head, &mut labels).ok()?;
        labels.extend_from_slice(if form.is_empty() { domain.wire() } else { domain.datacenter_domain() });
        Some(labels)
    }

    /// Adds the TXT records from updates. Other parts leave them out.
    fn add_texts(&mut self, picker: &mut InstancePicker, found: &mut FoundRecords) {
        let config = self.context.config;
        let Some(domain) = config.domain_of(self.origin) else { return };
        let Some(texts) = self.context.catalog.stored_node(TEXTS_NODE) else { return };
        for id in texts.checks.iter().map(|check| check.id.as_str()) {
            for tail in [domain.wire(), domain.datacenter_domain()] {
                let mut labels = Vec::new();
                let head = name_of_id(id);
                if !head.is_empty() && encode_name(head, &mut labels).is_err() {
                    continue;
                }
                labels.extend_from_slice(tail);
                if config.origin_of(&labels) != Some(self.origin) || has_wildcard_label(&labels) {
                    continue;
                }
                let other = &mut FoundRecords::default();
                let is_alias = |encoded: &EncodedRecord| encoded.rtype == rtype::CNAME && encoded.owner == labels;
                if self.answered_records(&labels, rtype::A, picker, other).iter().any(is_alias) {
                    continue;
                }
                let mut texts = self.answered_records(&labels, rtype::TXT, picker, other);
                texts.retain(|encoded| encoded.is_update);
                found.records.extend(texts.into_iter().map(|encoded| encoded.bytes));
            }
        }
    }

    fn add_apex(&mut self, picker: &mut InstancePicker, found: &mut FoundRecords) {
        self.add_records_at(self.origin, &[rtype::NS], picker, found);
        if found.records.is_empty() {
            // The zone has no name servers yet, and secondaries refuse a zone without them.
            return;
        }
        self.add_names("ns", "", &TYPES_AT_NAMES, picker, found);
        for head in DNS_SD_NAMES {
            self.add_names(head, "", &[rtype::PTR], picker, found);
        }
        for cut in self.context.config.cuts_below(self.origin) {
            self.add_delegation(cut, picker, found);
        }
    }

    /// Adds the NS records of a delegated zone, with the glue: addresses of name servers below the cut.
    fn add_delegation(&mut self, cut: &[u8], picker: &mut InstancePicker, found: &mut FoundRecords) {
        let is_glue = |encoded: &EncodedRecord| encoded.owner.len() > cut.len() && encoded.owner.ends_with(cut);
        let mut encoded = self.answered_records(cut, rtype::NS, picker, found);
        encoded.retain(|encoded| encoded.rtype == rtype::NS || is_glue(encoded));
        found.records.extend(encoded.into_iter().map(|encoded| encoded.bytes));
    }

    fn add_records_at(&mut self, labels: &[u8], rtypes: &[u16], picker: &mut InstancePicker, found: &mut FoundRecords) {
        if self.context.config.origin_of(labels) != Some(self.origin) || has_wildcard_label(labels) {
            return;
        }
        let mut encoded = Vec::new();
        for rtype in rtypes {
            encoded.extend(self.answered_records(labels, *rtype, picker, found));
        }
        encoded.retain(|encoded| encoded.owner == labels && !encoded.is_update);
        if let Some(alias) = encoded.iter().position(|encoded| encoded.rtype == rtype::CNAME) {
            encoded = vec![encoded.swap_remove(alias)];
        }
        limit_rrsets(&mut encoded, self.context.config.policy.rrset_max());
        found.records.extend(encoded.into_iter().map(|encoded| encoded.bytes));
    }

    fn alias_source(&self, host: &[u8]) -> AliasSource {
        let mut name = QName::default();
        match name.set(host).and_then(|_| self.context.parse_name(&name, rtype::A).local_target()) {
            Some(QueryTarget::Node { name: Some(node) }) if self.context.catalog.stored_node(node).is_some() => {
                AliasSource::Node(FoldedName::new(node))
            }
            _ => AliasSource::Catalog,
        }
    }

    /// All records of the answer to a query.
    fn answered_records(
        &mut self,
        labels: &[u8],
        rtype: u16,
        picker: &mut InstancePicker,
        found: &mut FoundRecords,
    ) -> Vec<EncodedRecord> {
        let mut request = DnsRequest::default();
        (request.qtype, request.qclass) = (rtype, IN);
        if request.qname.set(labels).is_none() {
            return Vec::new();
        }
        let mut response = Answer::default();
        let max = self.context.config.policy.rrset_max();
        let limit = AnswerLimit { answers_max: max, records_max: max, is_sample: false };
        answer(&request, None, limit, &self.context, picker, &mut response);
        let is_of_another = |name: &str| response.service.is_some_and(|service| !service.eq_ignore_ascii_case(name));
        if found.service.as_deref().is_some_and(is_of_another) {
            return Vec::new();
        }
        found.alias_sources.extend(response.followed_own_names.iter().map(|host| self.alias_source(host)));
        let mut encoded = Vec::with_capacity(response.answers.len() + response.additional.len());
        let labels_of = |name: &RecordName<'_>| {
            let (head, tail) = name.pieces(labels, &response.buffer);
            [head, tail].concat()
        };
        for record in response.answers.iter().chain(&response.additional) {
            let owner = labels_of(&record.owner);
            if owner != labels && self.is_spelled_address(&owner) {
                found.targets.insert(owner);
                continue;
            }
            if let RecordData::Srv(Srv { target, .. }) | RecordData::Svcb(Svcb { target, .. }) = &record.data {
                found.targets.extend(Some(labels_of(target)).filter(|target| self.is_spelled_address(target)));
            }
            if let RecordData::Srv(Srv { port: port @ 1.., target, .. }) = &record.data {
                let mut prefix = Vec::new();
                if encode_name(&format!("_{port}._tcp"), &mut prefix).is_ok() {
                    found.ports.insert([prefix, labels_of(target)].concat().to_ascii_lowercase());
                }
            }
            encoded.push(self.encoder.encode(owner, record, &request, &response.buffer));
        }
        encoded
    }
}

/// Whether one of the labels is `*`.
fn has_wildcard_label(labels: &[u8]) -> bool {
    let mut rest = labels;
    while let Some((label, after)) = rest
        .first()
        .and_then(|length| rest.split_at_checked(usize::from(*length) + 1))
        .filter(|(label, _)| label.len() > 1)
    {
        if label == b"\x01*" {
            return true;
        }
        rest = after;
    }
    false
}

/// The reverse name of an address.
fn reverse_name(address: IpAddr) -> String {
    match address {
        IpAddr::V4(address) => {
            let [a, b, c, d] = address.octets();
            format!("{d}.{c}.{b}.{a}.in-addr.arpa")
        }
        IpAddr::V6(address) => {
            let digits = address.octets().into_iter().rev().map(|byte| format!("{:x}.{:x}.", byte & 15, byte >> 4));
            format!("{}ip6.arpa", digits.collect::<String>())
        }
    }
}
