//! The rendered instances of a service, in the chunks of the catalog's list. After a change only the instances that
//! changed are rendered again, and only their chunks are put together again.

use std::{
    hint::black_box,
    ops::Deref,
    sync::{Arc, OnceLock},
};

use arc_swap::ArcSwapOption;
use usher_catalog::{InstanceChunk, ServiceEntry};

use super::{
    instance_labels::InstanceLabels,
    metadata::MetadataRecordCache,
    read_scope::ReadScope,
    rendered::{AddressFamily, InstanceRendering, RenderCache, RenderedAddress, get_or_cache, get_or_set},
    tag_index::TagIndex,
    txt,
};
use crate::{policy::DnsPolicy, query_target::TagFilter};

/// The largest service that is searched for equal records after each change. Answers from larger ones drop these as they go,
/// and are not cached.
const SEARCHED_MAX: usize = 256;

/// An instance of a rendered service.
#[derive(Clone, Copy, Debug)]
pub(super) struct RenderedInstance<'a> {
    /// Its position in the service.
    pub(super) index: u32,
    pub(super) rendering: &'a InstanceRendering,
}

impl Deref for RenderedInstance<'_> {
    type Target = InstanceRendering;

    fn deref(&self) -> &InstanceRendering {
        self.rendering
    }
}

/// The instances of a chunk. The sets have a bit for each.
#[derive(Debug)]
struct RenderedChunk {
    instances: Box<[InstanceRendering]>,
    answerable: u64,
    passing: u64,
    usable: u64,
    /// The lowest and the highest pair of priority and weight among the answerable ones.
    ranks: Option<[(u16, u16); 2]>,
    draining: bool,
    has_only_ips: bool,
    /// Built on first use.
    tags: OnceLock<TagIndex>,
}

const _: () = assert!(InstanceChunk::CAPACITY <= u64::BITS as usize);

impl RenderedChunk {
    fn of(chunk: &InstanceChunk, translated: bool) -> Option<&Arc<Self>> {
        let cache: &RenderCache<Arc<Self>> = get_or_cache(&chunk.reader_cache, RenderCache::default)?;
        cache.get(translated, || Arc::new(Self::new(chunk, translated)))
    }

    fn new(chunk: &InstanceChunk, translated: bool) -> Self {
        let former = chunk.former_cache.as_deref().and_then(|it| it.downcast_ref::<RenderCache<Arc<Self>>>());
        let mut former = former.and_then(|cache| cache.cell(translated).get()).map_or(&[][..], |it| &it.instances);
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
                None => instances.push(InstanceRendering::new(instance, translated, instances.last())),
            }
        }
        let instances = instances.into_boxed_slice();
        let set_of =
            |has: fn(&InstanceRendering) -> bool| instances.iter().rfold(0, |set, it| set << 1 | u64::from(has(it)));
        let answerable = || instances.iter().filter(|it| !it.is_critical);
        Self {
            answerable: set_of(|it| !it.is_critical),
            passing: set_of(|it| it.passing),
            usable: set_of(|it| it.has_usable_address),
            ranks: extremes(answerable().map(|it| (it.priority, it.srv_weight(false)))),
            draining: answerable().any(|it| it.instance.service.draining),
            has_only_ips: answerable().all(InstanceRendering::has_only_ips),
            tags: OnceLock::new(),
            instances,
        }
    }

    fn tags(&self) -> Option<&TagIndex> {
        get_or_set(&self.tags, || TagIndex::new(self.instances.iter().map(|it| &*it.instance.service.tags)))
    }

    /// The set of the instances that the filter selects. Without a tag all bits are set.
    fn tagged(&self, filter: TagFilter<'_>) -> u64 {
        match filter {
            TagFilter::Any => u64::MAX,
            _ => self.tags().map_or(0, |tags| tags.select(filter)),
        }
    }
}

fn extremes<T: Copy + Ord>(values: impl Iterator<Item = T>) -> Option<[T; 2]> {
    values.map(|value| [value; 2]).reduce(|[low, high], [value, _]| [low.min(value), high.max(value)])
}

/// The rendered instances of a service.
#[derive(Debug)]
pub(super) struct RenderedService {
    /// Each with the index of its first instance.
    chunks: Box<[(u32, Arc<RenderedChunk>)]>,
    pub(super) len: usize,
    /// Whether a record occurs more than once, for each of the `record_keys`, found on first use. This and the next three
    /// fields describe only the instances that are not critical.
    has_duplicates: [OnceLock<bool>; 4],
    /// Whether all have the same priority and weight.
    pub(super) is_uniform: bool,
    pub(super) draining: bool,
    pub(super) has_only_ips: bool,
    is_mongodb: bool,
    /// The instances visible by the most recent rules. The rules of DNS rarely change.
    last_visible: ArcSwapOption<VisibleInstances>,
    /// DNS-SD labels of the instances, built on first use.
    labels: OnceLock<InstanceLabels>,
    /// Records from the instances' metadata, parsed on first use.
    metadata_records: OnceLock<MetadataRecordCache>,
}

/// The instances that a set of rules allows, by index.
#[derive(Debug)]
pub(super) struct VisibleInstances {
    rules_id: u64,
    is_visible: Box<[bool]>,
}

impl VisibleInstances {
    /// Whether the instance is visible.
    pub(super) fn contains(&self, rendered: RenderedInstance<'_>) -> bool {
        self.is_visible.get(rendered.index as usize).copied().unwrap_or(false)
    }
}

impl RenderedService {
    /// The rendered entry, created on first use. Concurrent readers may render it twice; one result is kept.
    /// `translated` selects WAN addresses.
    pub(super) fn of(entry: &ServiceEntry, translated: bool) -> Option<&Self> {
        get_or_cache(&entry.reader_cache, RenderCache::default)?.get(translated, || Self::new(entry, translated))
    }

    fn new(entry: &ServiceEntry, translated: bool) -> Self {
        let (mut chunks, mut len) = (Vec::with_capacity(entry.instances.chunks().len()), 0);
        for chunk in entry.instances.chunks().iter().filter_map(|chunk| RenderedChunk::of(chunk, translated)) {
            chunks.push((u32::try_from(len).unwrap_or(u32::MAX), chunk));
            len += chunk.instances.len();
        }
        let ranks = extremes(chunks.iter().filter_map(|(_, chunk)| chunk.ranks).flatten());
        Self {
            len,
            has_duplicates: Default::default(),
            is_uniform: ranks.is_none_or(|[low, high]| low == high),
            draining: chunks.iter().any(|(_, chunk)| chunk.draining),
            has_only_ips: chunks.iter().all(|(_, chunk)| chunk.has_only_ips),
            is_mongodb: entry.tags().any(txt::is_mongodb_tag),
            // Last, when all are in the processor's cache: counting a reference holds up the reads that follow it.
            chunks: chunks.into_iter().map(|(first, chunk)| (first, chunk.clone())).collect(),
            last_visible: ArcSwapOption::empty(),
            labels: OnceLock::new(),
            metadata_records: OnceLock::new(),
        }
    }

    /// The instance at an index.
    pub(super) fn get(&self, index: u32) -> Option<RenderedInstance<'_>> {
        let (first, chunk) = match &*self.chunks {
            [only] => only,
            chunks => chunks.get(chunks.partition_point(|(first, _)| *first <= index).checked_sub(1)?)?,
        };
        Some(RenderedInstance { index, rendering: chunk.instances.get((index - first) as usize)? })
    }

    /// All instances, in the catalog's order.
    pub(super) fn iter(&self) -> impl Iterator<Item = RenderedInstance<'_>> + Clone {
        let numbered = self.chunks.iter().flat_map(|(first, chunk)| (*first..).zip(&chunk.instances));
        numbered.map(|(index, rendering)| RenderedInstance { index, rendering })
    }

    /// Whether answerable instances may have the same record, of this `kind` among their `record_keys`.
    pub(super) fn may_have_duplicates(&self, kind: usize) -> bool {
        let search = || {
            let mut keys: Vec<u64> = self.answerable().filter_map(|it| it.record_keys.get(kind).copied()).collect();
            keys.sort_unstable();
            keys.array_windows().any(|[one, next]| one == next)
        };
        self.len > SEARCHED_MAX || self.has_duplicates.get(kind).and_then(|it| get_or_set(it, search)) != Some(&false)
    }

    /// Brings all addresses into the processor's cache. In a large catalog each instance that is picked at random waits for
    /// memory. Read in their order, they wait together.
    pub(super) fn preload_addresses(&self, family: AddressFamily) {
        for rendering in self.chunks.iter().flat_map(|(_, chunk)| &chunk.instances) {
            black_box((rendering.address(family), rendering.record_keys.get(family as usize).copied()));
        }
    }

    /// The instances that are not critical.
    pub(super) fn answerable(&self) -> impl Iterator<Item = RenderedInstance<'_>> {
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

    /// Adds the indexes of the instances with these tags that are healthy and usable by `policy`. It reads none of them.
    pub(super) fn add_healthy(&self, policy: &DnsPolicy, tags: TagFilter<'_>, indexes: &mut Vec<u32>) {
        for (first, chunk) in &self.chunks {
            let healthy = chunk.tagged(tags) & if policy.only_passing { chunk.passing } else { chunk.answerable };
            let mut left = if policy.is_rfc_mode() { healthy & chunk.usable } else { healthy };
            while left != 0 {
                let start = left.trailing_zeros();
                let end = start + (left >> start).trailing_ones();
                indexes.extend(first + start..first + end);
                left &= u64::MAX.unbounded_shl(end);
            }
        }
    }

    /// The instances that may be returned; `None` for all.
    pub(super) fn visible_instances(&self, scope: &ReadScope<'_>) -> Option<Arc<VisibleInstances>> {
        if scope.may_read_all_nodes() {
            return None;
        }
        let rules_id = if let ReadScope::Rules(rules) = scope { rules.id() } else { 0 };
        if let Some(visible) = &*self.last_visible.load()
            && visible.rules_id == rules_id
            && rules_id != 0
        {
            return Some(visible.clone());
        }
        let is_visible = self.iter().map(|rendered| scope.may_read_node(&rendered.instance.node.name)).collect();
        let visible = Arc::new(VisibleInstances { rules_id, is_visible });
        self.last_visible.store(Some(visible.clone()));
        Some(visible)
    }

    /// The strings of an instance's metadata that are returned at the name of the service.
    pub(super) fn service_txt<'a>(&self, rendered: RenderedInstance<'a>) -> &'a [u8] {
        if self.is_mongodb { rendered.rendering.mongodb_txt() } else { rendered.rendering.txt() }
    }

    /// The DNS-SD labels of the instances, by index.
    pub(super) fn labels(&self) -> Option<&InstanceLabels> {
        get_or_set(&self.labels, || InstanceLabels::new(self.iter().map(|it| &*it.rendering.instance)))
    }

    /// The records from the instances' metadata, by index. An instance at its node's address has the node's keys as
    /// well.
    pub(super) fn metadata_records(&self) -> Option<&MetadataRecordCache> {
        let metas = self.iter().map(|RenderedInstance { index, rendering }| {
            let is_node = matches!(rendering.address(AddressFamily::Any), RenderedAddress::Node(_));
            (index, &rendering.instance.service.meta, is_node.then_some(&rendering.instance.node.meta))
        });
        get_or_set(&self.metadata_records, || MetadataRecordCache::new(metas))
    }
}
