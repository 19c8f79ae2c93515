//! Instances and nodes rendered for answers, once, and cached in their catalog entries: addresses by family, SRV
//! targets and metadata in wire format. Each [`AddressStyle`] is rendered separately, on first use. Nothing else
//! depends on the settings, so a reload invalidates nothing.

use std::{
    any::Any,
    collections::BTreeMap,
    hash::{BuildHasher, Hash, RandomState},
    hint::black_box,
    net::IpAddr,
    sync::{Arc, LazyLock, OnceLock},
};

use usher_catalog::{NodeEntry, ReaderCache, ServiceInstance, fail_open::FailOpenFacts, in_service::InstanceReadiness};
use usher_invariant::DebugUnwrap as _;
use usher_model::{
    HealthStatus, LAN_IPV4, LAN_IPV6, Node, Service,
    discoverability::{are_host_labels, has_valid_ports, is_unspecified, parse_address},
    node_name::AddressPair,
};

use super::{
    address_style::{AddressStyle, InstanceOrigin},
    node_host_name::NodeHostName,
    txt, wan_addresses,
};
use crate::{
    locality::LocalityId,
    wire::{name::encode_name, rtype},
};

/// Index of the SRV record in `record_keys`.
pub(super) const SRV_KEY: usize = 3;

/// A hash that identifies a record, for deduplication. It is randomly keyed, so collisions cannot be crafted.
pub(super) fn record_key(record: impl Hash) -> u64 {
    static HASHER: LazyLock<RandomState> = LazyLock::new(RandomState::new);
    HASHER.hash_one(record)
}

/// Selects one of the addresses of a node or instance by the query's type.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub(crate) enum AddressFamily {
    /// A: the tagged IPv4 address, if there is one.
    V4 = 0,
    /// AAAA: the tagged IPv6 address, if there is one.
    V6 = 1,
    /// All other types: either, IPv6 first.
    Any = 2,
}

impl AddressFamily {
    pub(super) fn of(qtype: u16) -> Self {
        match qtype {
            rtype::A => Self::V4,
            rtype::AAAA => Self::V6,
            _ => Self::Any,
        }
    }

    const ALL: [Self; 3] = [Self::V4, Self::V6, Self::Any];

    /// The address of this family, or else the other one.
    fn select_address(self, AddressPair { v4, v6 }: AddressPair) -> RenderedAddress {
        let (v4, v6) = (v4.map(IpAddr::V4), v6.map(IpAddr::V6));
        self.select([v4.or(v6), v6.or(v4), v6.or(v4)]).map_or(RenderedAddress::Invalid, RenderedAddress::Other)
    }

    /// The value for this family.
    fn select<T>(self, [v4, v6, any]: [T; 3]) -> T {
        match self {
            Self::V4 => v4,
            Self::V6 => v6,
            Self::Any => any,
        }
    }
}

/// A range in the rendered bytes.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) struct ByteRange {
    at: u32,
    len: u32,
}

/// The address of an instance or node.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum RenderedAddress {
    Node(IpAddr),
    /// An address that is not the node's own.
    Other(IpAddr),
    HostName(ByteRange),
    /// Neither an address nor a valid name.
    Invalid,
}

/// An instance's data for a query of one [`AddressFamily`].
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum AddressKind {
    /// An IP address of that family.
    Matching,
    OtherFamily,
    HostName,
}

/// The priority and the weight of an SRV record.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct SrvRank {
    pub(crate) priority: u16,
    pub(crate) weight: u16,
}

/// All that decides whether an instance of a name is returned, besides its health.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct InstanceTraits {
    pub(super) facts: FailOpenFacts,
    /// Its SRV weight, which depends on its status.
    weight: u16,
    /// Its weight in a name that fails open, where a critical instance counts as one with a warning.
    open_weight: u16,
    pub(super) readiness: InstanceReadiness,
    pub(crate) locality: LocalityId,
    address_kinds: [AddressKind; 3],
}

impl InstanceTraits {
    fn new(instance: &ServiceInstance, addresses: [RenderedAddress; 3], has_node_host_name: bool) -> Self {
        let kind = |family: AddressFamily| match family.select(addresses) {
            RenderedAddress::Node(address) | RenderedAddress::Other(address) => match (family, address) {
                (AddressFamily::V4, IpAddr::V6(_)) | (AddressFamily::V6, IpAddr::V4(_)) => AddressKind::OtherFamily,
                _ => AddressKind::Matching,
            },
            RenderedAddress::HostName(_) if has_node_host_name => AddressKind::Matching,
            RenderedAddress::HostName(_) | RenderedAddress::Invalid => AddressKind::HostName,
        };
        let locality = instance.service.locality.as_ref();
        Self {
            facts: instance.into(),
            weight: weight(instance, &instance.status),
            open_weight: match &instance.status {
                HealthStatus::Critical => weight(instance, &HealthStatus::Warning),
                status => weight(instance, status),
            },
            readiness: InstanceReadiness::of(instance),
            locality: locality.map_or_default(|it| LocalityId::new(&it.region, &it.zone)),
            address_kinds: AddressFamily::ALL.map(kind),
        }
    }

    /// Its priority and weight in a name that `fails_open`, or in another one.
    pub(super) fn rank(&self, fails_open: bool) -> SrvRank {
        SrvRank { priority: self.facts.priority, weight: if fails_open { self.open_weight } else { self.weight } }
    }

    pub(super) fn address_kind(&self, family: AddressFamily) -> AddressKind {
        family.select(self.address_kinds)
    }
}

/// An instance in the form that answers need.
#[derive(Clone, Debug)]
pub(crate) struct InstanceRendering {
    pub(crate) instance: Arc<ServiceInstance>,
    bytes: Arc<[u8]>,
    /// The [`record_key`]s of its address by [`AddressFamily`], then at [`SRV_KEY`] that of its SRV record.
    pub(super) record_keys: [u64; 4],
    /// Its address for each [`AddressFamily`].
    addresses: [RenderedAddress; 3],
    /// The head of its SRV target, before `<datacenter>.<domain>`. `None` if it is not a valid name.
    srv_target: Option<ByteRange>,
    /// The head of its SRV target in RFC mode, if that is another: one with its addresses of both families, or one that is a
    /// host name although the name of its node is not.
    rfc_target: Option<ByteRange>,
    /// The whole SRV target, if it has registered the name of its node. Clients may check certificates for that name.
    host_target: Option<ByteRange>,
    /// `<node>.node`, if that is a valid name.
    node_name: Option<ByteRange>,
    /// The TXT records of its node's metadata, which neighbours on one node share.
    node_txt: Option<Arc<[u8]>>,
    /// Its own metadata as the strings of one TXT record.
    txt: ByteRange,
    /// The part of it that is meant for every client.
    published_txt: ByteRange,
    /// The part of it that is meant for MongoDB's drivers.
    mongodb_txt: ByteRange,
    /// Whether a client can connect to its address.
    pub(super) has_usable_address: bool,
    pub(super) has_valid_ports: bool,
    pub(crate) traits: InstanceTraits,
    pub(super) port: u16,
    pub(super) passing: bool,
    pub(super) is_critical: bool,
}

/// A rendered entry in each [`AddressStyle`]. Most entries have only one.
pub(super) struct RenderCache<T>([[OnceLock<T>; 2]; 3]);

impl<T> Default for RenderCache<T> {
    fn default() -> Self {
        Self(Default::default())
    }
}

impl<T> RenderCache<T> {
    pub(super) fn get(&self, style: AddressStyle, make: impl FnOnce() -> T) -> Option<&T> {
        get_or_set(self.cell(style), make)
    }

    pub(super) fn cell(&self, style: AddressStyle) -> &OnceLock<T> {
        let [local, remote, wan] = &self.0;
        let [resolved, literal] = match style.origin {
            InstanceOrigin::Local => local,
            InstanceOrigin::Remote => remote,
            InstanceOrigin::Wan => wan,
        };
        if style.resolves_node_names { resolved } else { literal }
    }
}

/// Not `get_or_init`: a concurrent reader renders its own copy instead of waiting.
pub(super) fn get_or_set<T>(cell: &OnceLock<T>, make: impl FnOnce() -> T) -> Option<&T> {
    if cell.get().is_none() {
        let _ = cell.set(make());
    }
    cell.get()
}

impl InstanceRendering {
    /// Prefetches the data that [`Self::new`] reads, so that the cache misses of several instances overlap.
    pub(super) fn preload(instances: &[Arc<ServiceInstance>]) {
        for instance in instances {
            let ServiceInstance { node, service, .. } = &**instance;
            black_box((Arc::strong_count(instance), service.port, service.weights.passing, service.draining));
            black_box([
                node.meta.len(),
                node.tagged_addresses.len(),
                service.meta.len(),
                service.tagged_addresses.len(),
            ]);
            black_box([node.name.as_str(), &node.address, &service.address].map(|text| text.bytes().next()));
        }
    }

    /// `neighbour` is the instance before it in the service.
    pub(super) fn new(instance: &Arc<ServiceInstance>, style: AddressStyle, neighbour: Option<&Self>) -> Self {
        let bytes = &mut Vec::with_capacity(128);
        let at_wan = style.uses_wan().then(|| wan_addresses::service_at_wan(&instance.service, &instance.node));
        let service = at_wan.as_ref().unwrap_or(&instance.service);
        // Without `..`, so that each new field needs a decision.
        let Service {
            tagged_addresses,
            meta,
            port,
            // Rendered by the functions that this one calls.
            address: _,
            private_meta: _,
            weights: _,
            priority: _,
            draining: _,
            locality: _,
            // Queries select by these, in indexes of the whole service.
            id: _,
            name: _,
            tags: _,
            ports: _,
            // In no record.
            enable_tag_override: _,
            create_index: _,
            modify_index: _,
            kept_endpoint_index: _,
        } = service;
        let mut addresses = if tagged_addresses.is_empty() && instance.node.tagged_addresses.is_empty() {
            [render_address(&instance.node, Some(service), AddressFamily::Any, bytes); 3]
        } else {
            AddressFamily::ALL.map(|family| render_address(&instance.node, Some(service), family, bytes))
        };
        let node_host_name = NodeHostName::of(instance, style);
        let mut host_target = None;
        if let (Some(name), RenderedAddress::HostName(host)) = (node_host_name, AddressFamily::Any.select(addresses))
            && !name.is_loopback()
        {
            host_target = Some(host);
            addresses = AddressFamily::ALL.map(|family| family.select_address(name.addresses));
        }
        let node_name = render_name_head(bytes, &instance.node.name, "node");
        let [v4, v6, any] = addresses;
        let srv_target = match any {
            RenderedAddress::Node(_) => node_name,
            RenderedAddress::Other(address) => render_name_head(bytes, &hex(address), "addr"),
            RenderedAddress::HostName(host) => Some(host),
            RenderedAddress::Invalid => None,
        };
        let are_nodes =
            [AddressFamily::V4, AddressFamily::V6].iter().all(|family| service_address(service, *family).is_empty());
        let has_host_name = node_name.is_some() && are_host_labels(&instance.node.name);
        let rfc_target = match (ip_of_each_family(addresses), any) {
            // The node's own name has both addresses.
            ([Some(_), Some(_)], _) if are_nodes && has_host_name => node_name,
            ([Some(v4), Some(v6)], _) => render_name_head(bytes, &format!("{}-{}", hex(v4), hex(v6)), "addr"),
            (_, RenderedAddress::Node(address)) if !has_host_name => render_name_head(bytes, &hex(address), "addr"),
            _ => None,
        };
        let [txt, published_txt, mongodb_txt] = match meta.is_empty() {
            true => Default::default(),
            false => {
                let meta = instance.service.public_meta();
                [&*meta, &txt::published_pairs(service, &meta), &txt::mongodb_options(&meta)]
                    .map(|pairs| render_txt_strings(pairs, bytes))
            }
        };
        let key_of = |address| match address {
            RenderedAddress::Node(address) | RenderedAddress::Other(address) => record_key(address),
            // At most one host name is returned, so all of them count as one.
            RenderedAddress::HostName(_) | RenderedAddress::Invalid => 0,
        };
        let any_key = key_of(any);
        let [v4_key, v6_key] = [v4, v6].map(|address| if address == any { any_key } else { key_of(address) });
        let targets = [srv_target, rfc_target, host_target].map(|target| target.map(|range| slice(bytes, range)));
        let srv_key = record_key((targets, port));
        let node_txt = match neighbour.filter(|it| Arc::ptr_eq(&it.instance.node, &instance.node)) {
            Some(neighbour) => neighbour.node_txt.clone(),
            None => {
                let mut records = Vec::new();
                txt::encode_records(&instance.node.meta, &mut records);
                (!records.is_empty()).then(|| records.into())
            }
        };
        Self {
            instance: instance.clone(),
            record_keys: [v4_key, v6_key, any_key, srv_key],
            addresses,
            srv_target,
            rfc_target,
            host_target,
            node_name,
            node_txt,
            txt,
            published_txt,
            mongodb_txt,
            has_usable_address: matches!(any, RenderedAddress::Node(_) | RenderedAddress::Other(_))
                || instance.has_usable_address(),
            has_valid_ports: has_valid_ports(&instance.service),
            traits: InstanceTraits::new(instance, addresses, node_host_name.is_some()),
            port: low_word(*port),
            passing: instance.status == HealthStatus::Passing,
            is_critical: instance.status == HealthStatus::Critical,
            bytes: Arc::from(bytes.as_slice()),
        }
    }

    /// The labels of a host name.
    pub(super) fn bytes(&self, byte_range: ByteRange) -> &[u8] {
        slice(&self.bytes, byte_range)
    }

    /// The head of its SRV target.
    pub(super) fn srv_target(&self) -> Option<&[u8]> {
        Some(self.bytes(self.srv_target?))
    }

    /// The head of its SRV target in RFC mode, if that is another.
    pub(super) fn rfc_target(&self) -> Option<&[u8]> {
        Some(self.bytes(self.rfc_target?))
    }

    /// Its SRV target, if that is the name of its node as it has registered it.
    pub(super) fn host_target(&self) -> Option<&[u8]> {
        Some(self.bytes(self.host_target?))
    }

    /// The head of its node's name.
    pub(super) fn node_name(&self) -> Option<&[u8]> {
        Some(self.bytes(self.node_name?))
    }

    /// The strings of its own metadata.
    pub(super) fn txt(&self) -> &[u8] {
        self.bytes(self.txt)
    }

    /// Those of them that are meant for every client.
    pub(super) fn published_txt(&self) -> &[u8] {
        self.bytes(self.published_txt)
    }

    /// Those of them that are meant for MongoDB's drivers.
    pub(super) fn mongodb_txt(&self) -> &[u8] {
        self.bytes(self.mongodb_txt)
    }

    /// The TXT data of its node.
    pub(super) fn node_txt(&self) -> impl Iterator<Item = &[u8]> {
        txt::split_records(self.node_txt.as_deref().unwrap_or_default())
    }

    /// The address for queries of this family.
    pub(super) fn address(&self, family: AddressFamily) -> RenderedAddress {
        family.select(self.addresses)
    }

    /// Whether its address is an IP address for queries of every family.
    pub(super) fn has_only_ips(&self) -> bool {
        self.addresses.iter().all(|address| matches!(address, RenderedAddress::Node(_) | RenderedAddress::Other(_)))
    }

    /// Its addresses, at most one of each family.
    pub(super) fn ip_addresses(&self) -> impl Iterator<Item = IpAddr> {
        ip_of_each_family(self.addresses).into_iter().flatten()
    }
}

/// The addresses for A and AAAA queries.
fn ip_of_each_family([v4, v6, _]: [RenderedAddress; 3]) -> [Option<IpAddr>; 2] {
    let ip_of = |rendered_address, is_family: fn(&IpAddr) -> bool| match rendered_address {
        RenderedAddress::Node(address) | RenderedAddress::Other(address) => Some(address).filter(is_family),
        RenderedAddress::HostName(_) | RenderedAddress::Invalid => None,
    };
    [ip_of(v4, IpAddr::is_ipv4), ip_of(v6, IpAddr::is_ipv6)]
}

/// A rendered node.
#[derive(Debug)]
pub(super) struct RenderedNode {
    addresses: [RenderedAddress; 3],
    name: Option<ByteRange>,
    txt: ByteRange,
    bytes: Vec<u8>,
}

impl RenderedNode {
    /// The rendered entry, created on first use.
    pub(super) fn of(entry: &NodeEntry, style: AddressStyle) -> Option<&Self> {
        let cache: &RenderCache<Self> = get_or_cache(&entry.reader_cache, RenderCache::default)?;
        cache.get(AddressStyle { resolves_node_names: true, ..style }, || {
            if style.uses_wan() { Self::new(&wan_addresses::node_at_wan(&entry.node)) } else { Self::new(&entry.node) }
        })
    }

    fn new(node: &Node) -> Self {
        let mut bytes = Vec::new();
        let addresses = AddressFamily::ALL.map(|family| render_address(node, None, family, &mut bytes));
        let head = render_name_head(&mut bytes, &node.name, "node");
        let txt = render_txt_records(&node.meta, &mut bytes);
        Self { addresses, name: head, txt, bytes }
    }

    /// The address for queries of this family.
    pub(super) fn address(&self, family: AddressFamily) -> RenderedAddress {
        family.select(self.addresses)
    }

    /// `<node>.node`.
    pub(super) fn name(&self) -> Option<&[u8]> {
        Some(slice(&self.bytes, self.name?))
    }

    /// The labels of a host name.
    pub(super) fn bytes(&self, byte_range: ByteRange) -> &[u8] {
        slice(&self.bytes, byte_range)
    }

    /// The TXT data.
    pub(super) fn txt(&self) -> impl Iterator<Item = &[u8]> {
        txt::split_records(slice(&self.bytes, self.txt))
    }
}

/// The node's own IP address of a family. It replaces a service address that is the query's name itself.
pub(super) fn node_ip(node: &Node, family: AddressFamily) -> Option<IpAddr> {
    parse_ip(node_address(node, family)).filter(|ip| !ip.is_unspecified())
}

pub(super) fn get_or_cache<T: Any + Send + Sync>(cache: &ReaderCache, make: impl FnOnce() -> T) -> Option<&T> {
    if cache.get().is_none() {
        // Not `get_or_init`: a concurrent reader creates its own value instead of waiting.
        let value: Arc<dyn Any + Send + Sync> = Arc::new(make());
        let _ = cache.set(value);
    }
    cache.get().and_then(|value| (**value).downcast_ref())
}

fn render_address(
    node: &Node,
    service: Option<&Service>,
    family: AddressFamily,
    bytes: &mut Vec<u8>,
) -> RenderedAddress {
    let own = service.map_or("", |service| service_address(service, family));
    let address = if own.is_empty() { node_address(node, family) } else { own };
    match parse_ip(address) {
        Some(ip) if ip.is_unspecified() => RenderedAddress::Invalid,
        Some(ip) if own.is_empty() && (address == node.address || service.is_none()) => RenderedAddress::Node(ip),
        Some(ip) => RenderedAddress::Other(ip),
        None => render_host_name(address, bytes),
    }
}

fn service_address(service: &Service, family: AddressFamily) -> &str {
    let tagged = |tag| service.tagged_addresses.get(tag).map_or("", |address| address.address.as_str());
    by_family(family, &service.address, tagged(LAN_IPV4), tagged(LAN_IPV6))
}

fn node_address(node: &Node, family: AddressFamily) -> &str {
    let tagged = |tag| node.tagged_addresses.get(tag).map_or("", String::as_str);
    by_family(family, &node.address, tagged(LAN_IPV4), tagged(LAN_IPV6))
}

/// The tagged address of the family, else the untagged one.
fn by_family<'t>(family: AddressFamily, address: &'t str, v4: &'t str, v6: &'t str) -> &'t str {
    let choices: [&str; 2] = match family {
        AddressFamily::V4 => [v4, ""],
        AddressFamily::V6 => [v6, ""],
        AddressFamily::Any => [v6, v4],
    };
    choices.into_iter().find(|choice| !choice.is_empty() && !is_unspecified(choice)).unwrap_or(address)
}

/// Parses an address. IPv4-mapped IPv6 addresses become IPv4 addresses.
fn parse_ip(address: &str) -> Option<IpAddr> {
    parse_address(address).map(|address| address.to_canonical())
}

fn render_host_name(name: &str, bytes: &mut Vec<u8>) -> RenderedAddress {
    let start = bytes.len();
    match encode_name(name, bytes) {
        Ok(()) => RenderedAddress::HostName(byte_range(start, bytes.len())),
        Err(_) => RenderedAddress::Invalid,
    }
}

/// The labels of `<name>.<word>`. The length with the domain is checked when the name is joined.
fn render_name_head(bytes: &mut Vec<u8>, name: &str, word: &str) -> Option<ByteRange> {
    let start = bytes.len();
    encode_name(&[name, word].join("."), bytes).ok()?;
    Some(byte_range(start, bytes.len()))
}

fn hex(address: IpAddr) -> String {
    match address {
        IpAddr::V4(address) => format!("{:08x}", u32::from(address)),
        IpAddr::V6(address) => format!("{:032x}", u128::from(address)),
    }
}

fn render_txt_records(pairs: &BTreeMap<String, String>, bytes: &mut Vec<u8>) -> ByteRange {
    let start = bytes.len();
    txt::encode_records(pairs, bytes);
    byte_range(start, bytes.len())
}

/// All pairs as the strings of one record.
fn render_txt_strings(pairs: &BTreeMap<String, String>, bytes: &mut Vec<u8>) -> ByteRange {
    let start = bytes.len();
    txt::encode_one_record(pairs, bytes);
    byte_range(start, bytes.len())
}

/// The weight for an aggregated status. A custom status counts as 1.
fn weight(instance: &ServiceInstance, status: &HealthStatus) -> u16 {
    let weights = &instance.service.weights;
    if instance.service.draining {
        return 0;
    }
    match status {
        HealthStatus::Passing => low_word(weights.passing),
        HealthStatus::Warning => low_word(weights.warning),
        HealthStatus::Critical => 0,
        HealthStatus::Other(_) => 1,
    }
}

/// The low 16 bits, as Consul sends numbers that are too large.
pub(super) fn low_word(number: i64) -> u16 {
    number as u16
}

fn byte_range(start: usize, end: usize) -> ByteRange {
    let len = end.checked_sub(start).debug_unwrap();
    ByteRange { at: start.try_into().debug_unwrap(), len: len.try_into().debug_unwrap() }
}

fn slice(bytes: &[u8], byte_range: ByteRange) -> &[u8] {
    let at = byte_range.at as usize;
    bytes.get(at..at + byte_range.len as usize).debug_unwrap()
}
