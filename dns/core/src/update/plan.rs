//! Turns added and removed records into catalog operations.

use std::{
    collections::{BTreeMap, BTreeSet},
    net::IpAddr,
    time::Duration,
};

use base64::{Engine as _, engine::general_purpose::STANDARD};
use hickory_proto::rr::{DNSClass, Name, RData, Record, RecordType, rdata::NULL};
use usher_catalog::{
    CatalogState, ServiceInstance,
    command::{Deregistration, Registration},
    lease,
    transaction::TxnOp,
    virtual_node::VirtualNode,
};
use usher_invariant::DebugUnwrap as _;
use usher_model::{Check, HealthStatus, LAN_IPV4, LAN_IPV6, Service, Weights, discoverability::MAX_SERVICE_DOTS};

use super::{
    message::{DnsUpdate, UpdateRefusal},
    texts::{TEXTS_NODE, decode_texts, encode_texts, text_id},
};
use crate::{
    answer_config::AnswerConfig,
    query_target::{InstanceFilter, QueryTarget, TagFilter, parse_name},
    wire::{qname::QName, rcode},
};

/// Maximum number of TXT records at a name.
const MAX_TEXTS: usize = 32;
/// Type of the checks that record the owner of an entry. Their ids are this word, or begin with it.
const KIND: &str = "dns";
/// The name of these checks.
const TITLE: &str = "Registered by DNS";
/// DHCID (RFC 4701), which the parser knows only by number.
const DHCID: RecordType = RecordType::Unknown(49);

/// The client of an update.
pub struct UpdateOwner<'a> {
    /// The key, certificate or address that identifies the client. It owns what the client registers.
    pub owner: &'a str,
    /// The current time in seconds since 1970.
    pub now: u64,
}

/// The catalog entry that a name stands for.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum UpdateTarget {
    Node(String),
    Service(String),
}

impl UpdateTarget {
    /// `None` if nothing can be registered at `name`.
    pub(crate) fn of(name: &Name, config: &AnswerConfig) -> Option<Self> {
        let mut labels = QName::default();
        labels.set(&wire(name))?;
        match parse_name(&labels, RecordType::SRV.into(), config).local_target()? {
            QueryTarget::Node { name: Some(name) } => Some(Self::Node(name.to_owned())),
            QueryTarget::Service {
                name: Some(name),
                filter: InstanceFilter { tags, port_name: None, label: None },
            } => match tags {
                TagFilter::Any => Some(Self::Service(name.to_owned())),
                TagFilter::One(tag) if config.policy.is_rfc_mode() && labels.label(0).first() != Some(&b'_') => {
                    let dotted = format!("{tag}.{name}");
                    let is_found = dotted.matches('.').count() <= MAX_SERVICE_DOTS && !dotted.contains("._");
                    is_found.then_some(Self::Service(dotted))
                }
                TagFilter::One(_) | TagFilter::All(_) => None,
            },
            _ => None,
        }
    }

    /// The same, but `None` for a name with dots that is answered as a tag of another service.
    pub(crate) fn unless_tag(name: &Name, state: &CatalogState, config: &AnswerConfig) -> Option<Self> {
        let target = Self::of(name, config)?;
        let Self::Service(dotted) = &target else { return Some(target) };
        let has_tag = |(dot, _)| {
            let (tag, service) = dotted.split_at(dot);
            let entry = state.stored_service(service.trim_start_matches('.'));
            entry.is_some_and(|entry| entry.tags().any(|own| own.eq_ignore_ascii_case(tag)))
        };
        let is_tag =
            !name.iter().next().is_some_and(|label| label.starts_with(b"_")) && dotted.match_indices('.').any(has_tag);
        (!is_tag).then_some(target)
    }
}

/// A name's labels, lower case.
pub(crate) fn wire(name: &Name) -> Vec<u8> {
    let labels = name.iter().flat_map(|label| {
        let length = u8::try_from(label.len()).debug_unwrap();
        std::iter::once(length).chain(label.iter().map(u8::to_ascii_lowercase))
    });
    labels.collect()
}

/// The new state of a changed node.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
struct NodeUpdate {
    addresses: [Option<IpAddr>; 2],
    /// The DHCID data, in base64.
    dhcid: String,
}

/// Collects the changes, starting from the catalog.
struct UpdatePlanner<'a> {
    state: &'a CatalogState,
    config: &'a AnswerConfig,
    client: &'a UpdateOwner<'a>,
    nodes: BTreeMap<String, NodeUpdate>,
    /// Instances by id; `None` if the instance is removed.
    instances: BTreeMap<String, Option<Service>>,
    /// The RDATA of the TXT records at a name, by its id.
    texts: BTreeMap<String, Vec<Vec<u8>>>,
}

/// The operations that apply the update to `state`.
pub fn plan(
    update: &DnsUpdate,
    state: &CatalogState,
    config: &AnswerConfig,
    client: &UpdateOwner<'_>,
) -> Result<Vec<TxnOp>, UpdateRefusal> {
    let nodes = BTreeMap::new();
    let instances = BTreeMap::new();
    let texts = BTreeMap::new();
    let mut planner = UpdatePlanner { state, config, client, nodes, instances, texts };
    for record in &update.changes {
        let name = &record.name;
        if is_reverse(name) {
            // Reverse names follow from addresses. The caller checks whether they do as wanted.
            record_change(record)?;
            continue;
        }
        if matches!(record.record_type(), RecordType::TXT | RecordType::ANY) {
            let is_text = record.record_type() == RecordType::TXT;
            if is_text && update.lease.is_some() {
                return Err(UpdateRefusal::new(
                    rcode::REFUSED,
                    "TXT records cannot have a lease, only instances of services can",
                ));
            }
            planner.change_texts(record)?;
            if is_text {
                continue;
            }
        }
        let Some(target) = UpdateTarget::unless_tag(name, state, config) else {
            // Removing what is not there does nothing (RFC 2136 3.4.2.3). The caller checks that nothing is there.
            if is_in_domain(name, config) && !matches!(record_change(record)?, RecordChange::Add(_)) {
                continue;
            }
            let reason = format!("nothing can be registered at {name}: use SERVICE.service or NODE.node");
            return Err(UpdateRefusal::new(rcode::REFUSED, reason));
        };
        match target {
            UpdateTarget::Node(_) if update.lease.is_some() => {
                return Err(UpdateRefusal::new(
                    rcode::REFUSED,
                    "nodes cannot have a lease, only instances of services can",
                ));
            }
            UpdateTarget::Node(node) => planner.change_node(&node, record)?,
            UpdateTarget::Service(service) => planner.change_service(&service, record)?,
        }
    }
    Ok(planner.into_operations(update.lease))
}

fn is_in_domain(name: &Name, config: &AnswerConfig) -> bool {
    let mut labels = QName::default();
    labels.set(&wire(name)).is_some() && config.match_domain(&labels).is_some()
}

/// Data that the update rests on besides the entries that it changes: everything at the names that it has prerequisites
/// for or removes records from.
pub fn conditions(update: &DnsUpdate, config: &AnswerConfig) -> BTreeSet<UpdateTarget> {
    let removals = update.changes.iter().filter(|record| record.dns_class != DNSClass::IN);
    let removals = removals.map(|record| (&record.name, record.record_type()));
    let prerequisites = update.prerequisites.iter().map(|it| (it.name(), it.rtype()));
    let of_names = prerequisites.chain(removals).flat_map(|(name, rtype)| {
        let may_be_text = matches!(rtype, RecordType::TXT | RecordType::ANY) && !is_reverse(name);
        let texts = may_be_text.then(|| UpdateTarget::Node(TEXTS_NODE.to_owned()));
        UpdateTarget::of(name, config).into_iter().chain(texts)
    });
    of_names.collect()
}

/// Whether the name follows from an address.
pub fn is_reverse(name: &Name) -> bool {
    is_reverse_zone(&wire(name))
}

/// Whether the names in a zone (labels in lower case) follow from addresses.
pub fn is_reverse_zone(labels: &[u8]) -> bool {
    labels.ends_with(b"\x07in-addr\x04arpa") || labels.ends_with(b"\x03ip6\x04arpa")
}

/// One change of an update (RFC 2136 2.5).
enum RecordChange<'r> {
    Add(&'r RData),
    Remove(&'r RData),
    /// Removes the RRset of a type, or all records.
    Clear(Option<RecordType>),
}

fn record_change(record: &Record) -> Result<RecordChange<'_>, UpdateRefusal> {
    let error =
        || UpdateRefusal::new(rcode::FORMERR, format!("the change of {} is invalid (RFC 2136 2.5)", record.name));
    let is_empty = matches!(record.data, RData::Update0(_));
    match record.dns_class {
        DNSClass::IN if !is_empty => Ok(RecordChange::Add(&record.data)),
        DNSClass::NONE if !is_empty => Ok(RecordChange::Remove(&record.data)),
        DNSClass::ANY if is_empty => {
            Ok(RecordChange::Clear(Some(record.record_type()).filter(|rtype| *rtype != RecordType::ANY)))
        }
        _ => Err(error()),
    }
}

impl UpdatePlanner<'_> {
    fn change_node(&mut self, node: &str, record: &Record) -> Result<(), UpdateRefusal> {
        let mut host = match self.nodes.get(node) {
            Some(host) => host.clone(),
            None => match self.registered_node(node) {
                // Another client's node may have no such record. The caller checks that.
                Err(_) if record.dns_class != DNSClass::IN && record.record_type() != RecordType::ANY => return Ok(()),
                registered => registered?,
            },
        };
        let family_index = |address: &IpAddr| usize::from(address.is_ipv6());
        let address = |data: &RData| data.ip_addr();
        match record_change(record)? {
            RecordChange::Add(data) => match (address(data), dhcid(data)) {
                (Some(address), _) => {
                    _ = host.addresses.get_mut(family_index(&address)).map(|address_slot| *address_slot = Some(address))
                }
                (_, Some(dhcid)) => host.dhcid = dhcid,
                _ => return Err(unsupported_record(record, "A, AAAA and DHCID")),
            },
            RecordChange::Remove(data) => {
                let removed = address(data);
                host.addresses
                    .iter_mut()
                    .filter(|address_slot| address_slot.is_some() && **address_slot == removed)
                    .for_each(|address_slot| *address_slot = None);
                if dhcid(data).is_some_and(|dhcid| dhcid == host.dhcid) {
                    host.dhcid.clear();
                }
            }
            RecordChange::Clear(rtype) => {
                let clears = |one| rtype.is_none_or(|rtype| rtype == one);
                for (family, address_slot) in [RecordType::A, RecordType::AAAA].into_iter().zip(&mut host.addresses) {
                    address_slot.take_if(|_| clears(family));
                }
                if clears(DHCID) {
                    host.dhcid.clear();
                }
            }
        }
        self.nodes.insert(node.to_owned(), host);
        Ok(())
    }

    /// Changes the TXT records at a name.
    fn change_texts(&mut self, record: &Record) -> Result<(), UpdateRefusal> {
        let name = &record.name;
        let mut labels = QName::default();
        let id = labels.set(&wire(name)).and_then(|()| text_id(&labels, self.config));
        let id = id.ok_or_else(|| UpdateRefusal::new(rcode::REFUSED, format!("{name} cannot have TXT records")))?;
        let stored = self.state.stored_node(TEXTS_NODE).and_then(|texts| texts.check(id)).map(|check| &**check);
        let mut texts = match (self.texts.get(id), stored) {
            (Some(texts), _) => texts.clone(),
            (None, None) => Vec::new(),
            (None, Some(check)) => {
                let mut buffer = Vec::new();
                let mut ranges = Vec::new();
                decode_texts(check, &mut buffer, |start, end| ranges.push(start..end));
                ranges.into_iter().filter_map(|range| buffer.get(range).map(<[u8]>::to_vec)).collect()
            }
        };
        let before = texts.clone();
        match record_change(record)? {
            RecordChange::Add(data) => {
                let text = text_rdata(data).ok_or_else(|| unsupported_record(record, "TXT"))?;
                if !texts.contains(&text) {
                    texts.push(text);
                }
                if texts.len() > MAX_TEXTS {
                    let reason = format!("{name} already has {MAX_TEXTS} TXT records");
                    return Err(UpdateRefusal::new(rcode::REFUSED, reason));
                }
            }
            RecordChange::Remove(data) => texts.retain(|text| Some(text) != text_rdata(data).as_ref()),
            RecordChange::Clear(_) => texts.clear(),
        }
        if texts != before {
            if stored.is_some_and(|check| check.notes != self.client.owner) {
                let reason = format!("the TXT records of {name} were registered by another client");
                return Err(UpdateRefusal::new(rcode::REFUSED, reason));
            }
            self.texts.insert(id.to_owned(), texts);
        }
        Ok(())
    }

    /// The node as it is registered, if this client owns it. A node that does not exist is empty.
    fn registered_node(&self, node: &str) -> Result<NodeUpdate, UpdateRefusal> {
        let Some(entry) = self.state.stored_node(node) else { return Ok(NodeUpdate::default()) };
        let owner_check = entry.check(KIND).filter(|check| check.kind == KIND && check.notes == self.client.owner);
        let Some(owner_check) = owner_check else {
            let reason = format!("node {node} was registered by another client");
            return Err(UpdateRefusal::new(rcode::REFUSED, reason));
        };
        let registered = &entry.node;
        let tagged_address = |tag: &str| registered.tagged_addresses.get(tag).and_then(|address| address.parse().ok());
        Ok(NodeUpdate { addresses: [LAN_IPV4, LAN_IPV6].map(tagged_address), dhcid: owner_check.output.clone() })
    }

    fn change_service(&mut self, service: &str, record: &Record) -> Result<(), UpdateRefusal> {
        match record_change(record)? {
            RecordChange::Add(data) => {
                let instance =
                    self.instance(service, data).ok_or_else(|| unsupported_record(record, "A, AAAA and SRV"))?;
                self.check_owner(&instance.id)?;
                self.instances.insert(instance.id.to_string(), Some(instance));
            }
            RecordChange::Remove(data) => {
                if let Some(instance) = self.instance(service, data) {
                    self.check_owner(&instance.id)?;
                    self.instances.insert(instance.id.to_string(), None);
                }
            }
            RecordChange::Clear(rtype) => {
                for id in self.instances_with(service, rtype) {
                    self.check_owner(&id)?;
                    self.instances.insert(id, None);
                }
            }
        }
        Ok(())
    }

    /// The instance that a record stands for.
    fn instance(&self, service: &str, data: &RData) -> Option<Service> {
        let name = service.to_owned();
        if let Some(address) = data.ip_addr() {
            let id = format!("{service}/{address}");
            return Some(Service {
                id: id.into(),
                name: name.into(),
                address: address.to_string(),
                ..Service::default()
            });
        }
        let RData::SRV(srv) = data else { return None };
        let address = self.address(&srv.target);
        let weight = i64::from(srv.weight);
        Some(Service {
            id: format!("{service}/{address}:{}", srv.port).into(),
            name: name.into(),
            address,
            port: srv.port.into(),
            weights: Weights { passing: weight, warning: weight.min(1) },
            priority: Some(srv.priority).filter(|priority| *priority != 1),
            ..Service::default()
        })
    }

    /// The address of an SRV target: the one spelled in an `.addr.` name, else the name itself.
    fn address(&self, host: &Name) -> String {
        let mut labels = QName::default();
        let target = labels.set(&wire(host)).map(|()| parse_name(&labels, RecordType::A.into(), self.config).target);
        match target {
            Some(QueryTarget::Addr(address, None)) => address.to_string(),
            _ => host.to_lowercase().to_string().trim_end_matches('.').to_owned(),
        }
    }

    /// The ids of the service's instances that stand for records of type `rtype`, including those added by this update.
    fn instances_with(&self, service: &str, rtype: Option<RecordType>) -> Vec<String> {
        let matches = |it: &Service| {
            let address = it.address.parse::<IpAddr>().ok();
            let own_type = match address {
                _ if it.port != 0 => RecordType::SRV,
                Some(IpAddr::V6(_)) => RecordType::AAAA,
                _ => RecordType::A,
            };
            it.name.is_spelled(service) && rtype.is_none_or(|rtype| rtype == own_type)
        };
        // Instances of a host with the node's former name are none of ours.
        let is_dynamic = |it: &ServiceInstance| {
            VirtualNode::DNS.entries(self.state).any(|entry| entry.node.name == it.node.name)
                && it.own_checks().any(|check| check.kind == KIND || lease::duration(check).is_some())
        };
        let instances = self.state.stored_service(service).into_iter().flat_map(|entry| &entry.instances);
        let registered = instances.filter(|it| is_dynamic(it)).map(|it| &*it.service);
        let added = self.instances.values().flatten();
        registered.chain(added).filter(|it| matches(it)).map(|it| it.id.to_string()).collect()
    }

    fn check_owner(&self, id: &str) -> Result<(), UpdateRefusal> {
        let entry = self.state.stored_node(VirtualNode::DNS.node_of(id, self.state));
        let Some(entry) = entry.filter(|entry| entry.service(id).is_some()) else { return Ok(()) };
        let is_owner =
            entry.checks_of(id).any(|check| check.service_id.is_spelled(id) && check.notes == self.client.owner);
        if is_owner {
            return Ok(());
        }
        Err(UpdateRefusal::new(rcode::REFUSED, format!("{id} was registered by another client")))
    }

    fn into_operations(self, lease: Option<u32>) -> Vec<TxnOp> {
        let owner = self.client.owner;
        let datacenter = &self.config.policy.datacenter;
        let register = |registration| TxnOp::Register(Box::new(registration));
        let owned =
            |check: Check| Check { name: TITLE.into(), notes: owner.into(), status: HealthStatus::Passing, ..check };
        let deregister = |node: &str, service_id: &str, check_id: &str| {
            let [node, service_id, check_id] = [node, service_id, check_id].map(str::to_owned);
            TxnOp::Deregister(Deregistration {
                node: node.into(),
                service_id: service_id.into(),
                check_id: check_id.into(),
                ..Deregistration::default()
            })
        };
        let mut operations = Vec::new();
        for (node, NodeUpdate { addresses, dhcid }) in &self.nodes {
            let Some(address) = addresses.iter().flatten().next() else {
                operations.extend(self.state.stored_node(node).map(|_| deregister(node, "", "")));
                continue;
            };
            let tags = [LAN_IPV4, LAN_IPV6].into_iter().zip(addresses);
            let tagged = tags.filter_map(|(tag, address)| Some((tag.to_owned(), address.as_ref()?.to_string())));
            let check = Check { id: KIND.into(), kind: KIND.into(), output: dhcid.clone(), ..Check::default() };
            operations.push(register(Registration {
                node: node.as_str().into(),
                address: address.to_string(),
                datacenter: datacenter.clone(),
                tagged_addresses: tagged.collect(),
                checks: vec![owned(check)],
                ..Registration::default()
            }));
        }
        for (id, service) in self.instances {
            let node = VirtualNode::DNS.node_of(&id, self.state);
            let Some(service) = service else {
                operations.push(deregister(node, &id, ""));
                continue;
            };
            let permanent = Check {
                id: format!("{KIND}:{id}").into(),
                service_id: id.as_str().into(),
                kind: KIND.into(),
                ..Check::default()
            };
            let (check, other) = match lease {
                // A changed output renews the lease.
                Some(seconds) => {
                    let output = format!("renewed at {}", self.client.now);
                    (Check { output, ..lease::new_check(&id, Duration::from_secs(seconds.into())) }, permanent.id)
                }
                None => (permanent, lease::new_check(&id, Duration::ZERO).id),
            };
            let has_other = self.state.stored_node(node).and_then(|entry| entry.check(&other)).is_some();
            operations.push(register(Registration {
                node: node.into(),
                datacenter: datacenter.clone(),
                skip_node_update: true,
                service: Some(service),
                checks: vec![owned(check)],
                ..Registration::default()
            }));
            operations.extend(has_other.then(|| deregister(node, "", &other)));
        }
        for (id, texts) in &self.texts {
            if texts.is_empty() {
                operations.push(deregister(TEXTS_NODE, "", id));
                continue;
            }
            let check =
                Check { id: id.as_str().into(), kind: KIND.into(), output: encode_texts(texts), ..Check::default() };
            operations.push(register(Registration {
                node: TEXTS_NODE.into(),
                address: VirtualNode::ADDRESS.into(),
                datacenter: datacenter.clone(),
                checks: vec![owned(check)],
                ..Registration::default()
            }));
        }
        operations
    }
}

fn dhcid(data: &RData) -> Option<String> {
    match data {
        RData::Unknown { code, rdata } if *code == DHCID => Some(STANDARD.encode(&rdata.anything)),
        _ => None,
    }
}

/// The RDATA of a TXT record.
fn text_rdata(data: &RData) -> Option<Vec<u8>> {
    let RData::TXT(text) = data else { return None };
    let mut rdata = Vec::new();
    for string in &text.txt_data {
        rdata.push(u8::try_from(string.len()).ok()?);
        rdata.extend_from_slice(string);
    }
    Some(rdata)
}

fn unsupported_record(record: &Record, supported: &str) -> UpdateRefusal {
    let reason = format!("{} records are not supported at {}, only {supported}", record.record_type(), record.name);
    UpdateRefusal::new(rcode::REFUSED, reason)
}

/// The DHCID record of a node, if a DHCP server has added one.
pub fn dhcid_of(state: &CatalogState, node: &str) -> Option<RData> {
    let owner_check =
        state.stored_node(node)?.check(KIND).filter(|check| check.kind == KIND && !check.output.is_empty())?;
    Some(RData::Unknown { code: DHCID, rdata: NULL::with(STANDARD.decode(&owner_check.output).ok()?) })
}

/// Fuzz target: every planned operation can be applied, and changes only entries that the client owns.
#[cfg(feature = "fuzzing")]
#[allow(unreachable_pub, clippy::unwrap_used, reason = "for `tests/fuzz`")]
pub fn fuzzed(packet: &[u8]) {
    use usher_catalog::{ChangeSet, command::Command};

    let config = AnswerConfig::new(crate::policy::DnsPolicy::default()).unwrap();
    let register = |node: &str, address: &str| Registration {
        node: node.into(),
        address: address.into(),
        service: Some(Service { id: "web/10.0.0.7".into(), name: "web".into(), ..Service::default() }),
        ..Registration::default()
    };
    let mut state = CatalogState::default();
    let node = VirtualNode::DNS.name();
    let known = [register("others", "10.0.0.1"), register(node, VirtualNode::ADDRESS)];
    for (index, registration) in (1..).zip(known) {
        state.apply(index, Command::Register(registration), &mut ChangeSet::default()).unwrap();
    }
    let client = crate::client::DnsClient::by(crate::client::DnsTransport::Tcp);
    let Ok(request) = crate::whole_request::parse(packet.to_vec(), &client) else { return };
    let Ok(update) = DnsUpdate::read(&request) else { return };
    let Ok(operations) = plan(&update, &state, &config, &UpdateOwner { owner: "key:one", now: 1 }) else { return };
    for operation in &operations {
        let changed = match operation {
            TxnOp::Register(registration) => &registration.node,
            TxnOp::Deregister(deregistration) => &deregistration.node,
            other => panic!("{other:?}"),
        };
        assert_ne!(changed, "others", "it has an agent");
    }
    let mut changes = ChangeSet::default();
    let _refused = state.apply(3, Command::Transaction(operations), &mut changes);
    assert!(state.stored_node("others").is_some_and(|node| node.service("web/10.0.0.7").is_some()));
    assert!(state.lease_of(node, "web/10.0.0.7").is_none(), "registrations of other clients are unchanged");
}
