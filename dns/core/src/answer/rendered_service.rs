//! The rendered instances of a service, in the chunks of the catalog's list. After a change only the instances that
//! changed are rendered again, and only their chunks are put together again.

use std::{
    hash::{Hash, Hasher as _},
    hint::black_box,
    ops::Deref,
    sync::{
        Arc, OnceLock,
        atomic::{AtomicU64, Ordering},
    },
};

use siphasher::sip::SipHasher13;
use usher_catalog::{InstanceChunk, ServiceEntry, ServiceInstance};
use usher_invariant::DebugUnwrap as _;

use super::{
    address_style::AddressStyle,
    instance_labels::InstanceLabels,
    metadata::MetadataRecordCache,
    node_host_name::name_form,
    rendered::{
        AddressFamily, InstanceRendering, InstanceTraits, RenderCache, RenderedAddress, get_or_cache, get_or_set,
        record_key,
    },
    tag_index::TagIndex,
    txt,
};
use crate::{query_target::TagFilter, wire::name::encoded_name};

/// Maximum size of a service that is checked for duplicate records after each change. Larger services are deduplicated
/// for each answer, and their answers are not cached.
const MAX_SEARCHED: usize = 256;

/// The chunk of an instance, and its slot there.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct InstanceLocation(u32);

impl InstanceLocation {
    pub(super) fn new(chunk: u32, slot: u32) -> Self {
        Self(chunk * u64::BITS + slot)
    }

    /// The chunk, and the instance's bit in its sets.
    pub(super) fn chunk_and_bit(self) -> (usize, u64) {
        (self.chunk(), 1 << self.slot())
    }

    fn chunk(self) -> usize {
        (self.0 / u64::BITS) as usize
    }

    fn slot(self) -> u32 {
        self.0 % u64::BITS
    }
}

/// An instance of a rendered service.
#[derive(Clone, Copy, Debug)]
pub(crate) struct RenderedInstance<'a> {
    /// Its position in the service.
    pub(crate) index: u32,
    pub(super) location: InstanceLocation,
    pub(crate) rendering: &'a InstanceRendering,
}

impl Deref for RenderedInstance<'_> {
    type Target = InstanceRendering;

    fn deref(&self) -> &InstanceRendering {
        self.rendering
    }
}

/// The labels of an instance's stable names, each after its length byte.
#[derive(Debug)]
pub(super) struct EncodedLabels {
    pub(super) first: Box<[u8]>,
    /// That of its ID, if it has chosen another one.
    pub(super) second: Option<Box<[u8]>>,
}

impl EncodedLabels {
    fn of(instance: &ServiceInstance) -> Self {
        let encode = |label: String| encoded_name(&label).debug_unwrap().into();
        Self { first: encode(instance.stable_label()), second: instance.second_label().map(encode) }
    }

    /// Each of them without its length byte.
    pub(super) fn texts(&self) -> impl Iterator<Item = &[u8]> {
        [&self.first].into_iter().chain(&self.second).map(|label| label.get(1..).debug_unwrap())
    }
}

/// The stable labels of a chunk's instances. With its hashes, the index of a changed service is made without reading them.
#[derive(Debug)]
struct ChunkLabels {
    labels: Box<[EncodedLabels]>,
    /// The [`short_key`] of each label of an instance with a usable address, and its slot.
    claims: Box<[(u32, u32)]>,
}

impl ChunkLabels {
    fn of(instances: &[InstanceRendering]) -> Self {
        let labels: Box<[_]> = instances.iter().map(|it| EncodedLabels::of(&it.instance)).collect();
        let mut claims = Vec::new();
        for ((slot, rendering), labels) in (0..).zip(instances).zip(&labels) {
            claims.extend(labels.texts().filter(|_| rendering.has_usable_address).map(|text| (short_key(text), slot)));
        }
        Self { labels, claims: claims.into() }
    }
}

/// A hash that is quick to sort. Different values may have the same one.
pub(super) fn short_key(value: impl Hash) -> u32 {
    record_key(value) as u32
}

/// An instance after the [`short_key`] of one of its labels.
pub(super) type KeyedLocation = (u32, InstanceLocation);

/// The instances of a chunk. The sets have a bit for each.
#[derive(Debug)]
pub(super) struct RenderedChunk {
    /// No other chunk of this process has it.
    pub(super) id: u64,
    instances: Box<[InstanceRendering]>,
    /// The sets of instances with equal traits.
    pub(super) groups: Box<[(InstanceTraits, u64)]>,
    pub(super) answerable: u64,
    pub(super) passing: u64,
    pub(super) usable: u64,
    pub(super) with_valid_ports: u64,
    has_last_resort: bool,
    has_only_ips: bool,
    /// These five are built on first use.
    tags: OnceLock<TagIndex>,
    port_names: OnceLock<TagIndex>,
    stable_labels: OnceLock<ChunkLabels>,
    dns_sd_labels: OnceLock<Box<[InstanceLabels]>>,
    order_keys: OnceLock<Box<[u32]>>,
}

const _: () = assert!(InstanceChunk::CAPACITY <= u64::BITS as usize);

impl RenderedChunk {
    fn of(chunk: &InstanceChunk, style: AddressStyle) -> Option<&Arc<Self>> {
        let cache: &RenderCache<Arc<Self>> = get_or_cache(&chunk.reader_cache, RenderCache::default)?;
        cache.get(style, || Arc::new(Self::new(chunk, style)))
    }

    fn new(chunk: &InstanceChunk, style: AddressStyle) -> Self {
        let former = chunk.former_cache.as_deref().and_then(|it| it.downcast_ref::<RenderCache<Arc<Self>>>());
        let mut former = former.and_then(|cache| cache.cell(style).get()).map_or(&[][..], |it| &it.instances);
        if former.is_empty() {
            InstanceRendering::preload(&chunk.instances);
        }
        let mut instances = Vec::with_capacity(chunk.instances.len());
        for instance in &chunk.instances {
            // Both lists have the same order.
            let known = former.iter().position(|it| Arc::ptr_eq(&it.instance, instance));
            match known.and_then(|at| former.get(at..)?.split_first()) {
                Some((rendering, rest)) => {
                    instances.push(rendering.clone());
                    former = rest;
                }
                None => instances.push(InstanceRendering::new(instance, style, instances.last())),
            }
        }
        let instances = instances.into_boxed_slice();
        let set_of =
            |has: fn(&InstanceRendering) -> bool| instances.iter().rfold(0, |set, it| set << 1 | u64::from(has(it)));
        let answerable = || instances.iter().filter(|it| !it.is_critical);
        Self {
            id: next_id(),
            groups: group_by_traits(&instances),
            answerable: set_of(|it| !it.is_critical),
            passing: set_of(|it| it.passing),
            usable: set_of(|it| it.has_usable_address),
            with_valid_ports: set_of(|it| it.has_valid_ports),
            has_last_resort: answerable().any(|it| it.traits.readiness.is_last_resort()),
            has_only_ips: answerable().all(InstanceRendering::has_only_ips),
            tags: OnceLock::new(),
            port_names: OnceLock::new(),
            stable_labels: OnceLock::new(),
            dns_sd_labels: OnceLock::new(),
            order_keys: OnceLock::new(),
            instances,
        }
    }

    /// The set of all instances.
    pub(super) fn all(&self) -> u64 {
        !u64::MAX.unbounded_shl(u32::try_from(self.instances.len()).unwrap_or(u64::BITS))
    }

    fn tags(&self) -> Option<&TagIndex> {
        get_or_set(&self.tags, || TagIndex::new(self.instances.iter().map(|it| &*it.instance.service.tags)))
    }

    /// The set of the instances that the filter selects. Without a tag all bits are set.
    pub(super) fn tagged(&self, filter: TagFilter<'_>) -> u64 {
        match filter {
            TagFilter::Any => u64::MAX,
            _ => self.tags().map_or(0, |tags| tags.select(filter)),
        }
    }

    /// The set of the instances that have a port with this name.
    pub(super) fn with_port(&self, name: &str) -> u64 {
        let names = self.instances.iter().map(|it| it.instance.service.ports.iter().map(|port| &port.name));
        get_or_set(&self.port_names, || TagIndex::new(names)).map_or(0, |index| index.select(TagFilter::One(name)))
    }

    fn stable_labels(&self) -> Option<&ChunkLabels> {
        get_or_set(&self.stable_labels, || ChunkLabels::of(&self.instances))
    }

    fn dns_sd_labels(&self) -> &[InstanceLabels] {
        let labels = || self.instances.iter().map(|it| InstanceLabels::of(&it.instance)).collect();
        get_or_set(&self.dns_sd_labels, labels).map_or_default(AsRef::as_ref)
    }

    fn order_keys(&self) -> &[u32] {
        let keys = get_or_set(&self.order_keys, || self.instances.iter().map(|it| order_key(&it.instance)).collect());
        keys.map_or_default(AsRef::as_ref)
    }
}

/// A hash of an instance's node and ID that is the same on every server.
fn order_key(instance: &ServiceInstance) -> u32 {
    let mut hasher = SipHasher13::new();
    [instance.node.name.as_bytes(), b"/", instance.service.id.as_bytes()].iter().for_each(|part| hasher.write(part));
    hasher.finish() as u32
}

fn next_id() -> u64 {
    static NEXT: AtomicU64 = AtomicU64::new(0);
    NEXT.fetch_add(1, Ordering::Relaxed)
}

fn group_by_traits(instances: &[InstanceRendering]) -> Box<[(InstanceTraits, u64)]> {
    let mut groups: Vec<(InstanceTraits, u64)> = Vec::with_capacity(1);
    for (slot, instance) in instances.iter().enumerate() {
        match groups.iter_mut().find(|(traits, _)| *traits == instance.traits) {
            Some((_, members)) => *members |= 1 << slot,
            None => groups.push((instance.traits, 1 << slot)),
        }
    }
    groups.into()
}

/// The slots in a set of instances, in order.
pub(super) fn set_members(mut set: u64) -> impl Iterator<Item = u32> {
    (0..set.count_ones()).map(move |_| {
        let slot = set.trailing_zeros();
        set &= set - 1;
        slot
    })
}

/// A chunk as a part of one version of a service.
#[derive(Clone, Copy)]
pub(super) struct RenderedChunkRef<'a> {
    chunk: &'a RenderedChunk,
    number: u32,
    /// The index of its first instance.
    first: u32,
}

impl Deref for RenderedChunkRef<'_> {
    type Target = RenderedChunk;

    fn deref(&self) -> &RenderedChunk {
        self.chunk
    }
}

impl<'a> RenderedChunkRef<'a> {
    /// The instances of `set` that pass a test.
    pub(super) fn filter(self, set: u64, passes: impl Fn(RenderedInstance<'a>) -> bool) -> u64 {
        let passing = set_members(set).filter(|slot| self.get(*slot).is_some_and(&passes));
        passing.fold(0, |set, slot| set | 1 << slot)
    }

    pub(super) fn members(self, set: u64) -> impl Iterator<Item = RenderedInstance<'a>> {
        set_members(set).map_while(move |slot| self.get(slot))
    }

    fn get(self, slot: u32) -> Option<RenderedInstance<'a>> {
        let rendering = self.chunk.instances.get(slot as usize)?;
        Some(RenderedInstance {
            index: self.first + slot,
            location: InstanceLocation::new(self.number, slot),
            rendering,
        })
    }
}

/// The rendered instances of a service.
#[derive(Debug)]
pub(crate) struct RenderedService {
    /// No other rendered service of this process has it.
    pub(super) version: u64,
    /// Each with the index of its first instance.
    chunks: Box<[(u32, Arc<RenderedChunk>)]>,
    pub(super) len: usize,
    /// Whether a record occurs more than once, for each of the `record_keys`, found on first use. This and the next two
    /// fields describe only the instances that are not critical.
    has_duplicates: [OnceLock<bool>; 4],
    pub(super) has_last_resort: bool,
    pub(super) has_only_ips: bool,
    pub(super) is_mongodb: bool,
    /// The DNS-SD labels of the instances, by key. Built on first use.
    dns_sd_keys: OnceLock<Box<[KeyedLocation]>>,
    /// The claims to stable labels, by key and rank. Built on first use.
    pub(super) label_claims: OnceLock<Box<[KeyedLocation]>>,
    /// Records from the instances' metadata, parsed on first use.
    metadata_records: OnceLock<MetadataRecordCache>,
}

impl RenderedService {
    /// The rendered entry, created on first use. Concurrent readers may render it twice; one result is kept.
    pub(super) fn of(entry: &ServiceEntry, style: AddressStyle) -> Option<&Self> {
        get_or_cache(&entry.reader_cache, RenderCache::default)?.get(style, || Self::new(entry, style))
    }

    pub(super) fn new(entry: &ServiceEntry, style: AddressStyle) -> Self {
        let mut chunks = Vec::with_capacity(entry.instances.chunks().len());
        let mut len = 0;
        for chunk in entry.instances.chunks().iter().filter_map(|chunk| RenderedChunk::of(chunk, style)) {
            chunks.push((u32::try_from(len).debug_unwrap_or(u32::MAX), chunk));
            len += chunk.instances.len();
        }
        Self {
            version: next_id(),
            len,
            has_duplicates: Default::default(),
            has_last_resort: chunks.iter().any(|(_, chunk)| chunk.has_last_resort),
            has_only_ips: chunks.iter().all(|(_, chunk)| chunk.has_only_ips),
            is_mongodb: entry.tags().any(txt::is_mongodb_tag),
            // Clone the `Arc`s last, once they are in the CPU cache: an atomic increment stalls later loads.
            chunks: chunks.into_iter().map(|(first, chunk)| (first, chunk.clone())).collect(),
            dns_sd_keys: OnceLock::new(),
            label_claims: OnceLock::new(),
            metadata_records: OnceLock::new(),
        }
    }

    pub(super) fn get(&self, location: InstanceLocation) -> Option<RenderedInstance<'_>> {
        let (first, chunk) = self.chunks.get(location.chunk())?;
        let rendering = chunk.instances.get(location.slot() as usize)?;
        Some(RenderedInstance { index: first + location.slot(), location, rendering })
    }

    /// The place of an instance in an order that spreads over the nodes, and that no other instance changes.
    pub(super) fn order_key(&self, location: InstanceLocation) -> u32 {
        let keys = self.chunks.get(location.chunk()).map_or_default(|(_, chunk)| chunk.order_keys());
        keys.get(location.slot() as usize).copied().unwrap_or_default()
    }

    pub(super) fn chunks(&self) -> impl Iterator<Item = RenderedChunkRef<'_>> + Clone {
        (0..).zip(&self.chunks).map(|(number, (first, chunk))| RenderedChunkRef { chunk, number, first: *first })
    }

    /// All instances, in the catalog's order.
    pub(crate) fn iter(&self) -> impl Iterator<Item = RenderedInstance<'_>> + Clone {
        self.chunks().flat_map(|chunk| (0..).map_while(move |slot| chunk.get(slot)))
    }

    /// Whether answerable instances may have the same record, of this `kind` among their `record_keys`.
    pub(super) fn may_have_duplicates(&self, kind: usize) -> bool {
        let search = || {
            let mut keys: Vec<u64> = self.answerable().filter_map(|it| it.record_keys.get(kind).copied()).collect();
            keys.sort_unstable();
            keys.array_windows().any(|[one, next]| one == next)
        };
        self.len > MAX_SEARCHED || self.has_duplicates.get(kind).and_then(|it| get_or_set(it, search)) != Some(&false)
    }

    /// Prefetches all addresses. In a large catalog each random pick is a cache miss, while sequential reads overlap
    /// their misses.
    pub(super) fn preload_addresses(&self, family: AddressFamily) {
        for rendering in self.chunks.iter().flat_map(|(_, chunk)| &chunk.instances) {
            black_box((rendering.address(family), rendering.record_keys.get(family as usize).copied()));
        }
    }

    /// The instances that are not critical.
    fn answerable(&self) -> impl Iterator<Item = RenderedInstance<'_>> {
        self.iter().filter(|rendered| !rendered.is_critical)
    }

    /// The instances that the filter selects, whatever their health.
    pub(super) fn tagged(&self, filter: TagFilter<'_>) -> impl Iterator<Item = &InstanceRendering> {
        let sets = self.chunks.iter().map(move |(_, chunk)| (chunk, chunk.tagged(filter))).filter(|(_, set)| *set != 0);
        sets.flat_map(|(chunk, set)| chunk.instances.iter().zip(0_u32..).filter(move |(_, at)| set >> at & 1 == 1))
            .map(|(rendering, _)| rendering)
    }

    /// Whether an instance has a tag that ends in a dot and `name`.
    pub(super) fn has_tag_below(&self, name: &str) -> bool {
        self.chunks.iter().filter_map(|(_, chunk)| chunk.tags()).any(|tags| tags.has_tag_below(name))
    }

    pub(super) fn stable_labels(&self, location: InstanceLocation) -> Option<&EncodedLabels> {
        self.chunks.get(location.chunk())?.1.stable_labels()?.labels.get(location.slot() as usize)
    }

    /// The labels of all instances with usable addresses, by key.
    pub(super) fn claims(&self) -> Vec<KeyedLocation> {
        let mut all = Vec::with_capacity(self.len);
        for (number, (_, chunk)) in (0..).zip(&self.chunks) {
            let keys = chunk.stable_labels().map_or_default(|labels| &*labels.claims);
            all.extend(keys.iter().map(|&(key, slot)| (key, InstanceLocation::new(number, slot))));
        }
        all.sort_unstable_by_key(|(key, _)| *key);
        all
    }

    pub(super) fn dns_sd_labels(&self, location: InstanceLocation) -> Option<&InstanceLabels> {
        self.chunks.get(location.chunk())?.1.dns_sd_labels().get(location.slot() as usize)
    }

    /// The DNS-SD labels of all instances, by key and location.
    pub(super) fn dns_sd_keys(&self) -> &[KeyedLocation] {
        let sorted = || {
            let labelled = self.iter().filter_map(|it| Some((self.dns_sd_labels(it.location)?, it.location)));
            let mut all = Vec::from_iter(labelled.flat_map(|(labels, at)| labels.keys().map(|key| (key, at))));
            all.sort_unstable();
            all.dedup();
            all.into()
        };
        get_or_set(&self.dns_sd_keys, sorted).map_or_default(AsRef::as_ref)
    }

    /// The records from the instances' metadata, by index. An instance at its node's address has the node's keys as
    /// well.
    pub(super) fn metadata_records(&self) -> Option<&MetadataRecordCache> {
        let metas = self.iter().map(|RenderedInstance { index, rendering, .. }| {
            let is_node = matches!(rendering.address(AddressFamily::Any), RenderedAddress::Node(_))
                || name_form(&rendering.instance).is_some();
            (index, &rendering.instance.service.meta, is_node.then_some(&rendering.instance.node.meta))
        });
        get_or_set(&self.metadata_records, || MetadataRecordCache::new(metas))
    }
}
