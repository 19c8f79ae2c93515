//! Keeps the selections of larger services. Each responder has its own cache, so threads share no memory that they write.

use std::{
    hash::{BuildHasher, Hash, Hasher},
    sync::Arc,
};

use hashbrown::DefaultHashBuilder;

use super::{InstanceSelection, SelectionBuffers, SelectionInputs};
use crate::{answer::rendered_service::RenderedService, clock_cache::ClockCache};

/// Maximum size of the selections. One of 5,000 instances takes about 70 KB.
const MAX_BYTES: usize = 8 << 20;
/// A selection from up to this many instances is computed for each query, which costs no more than finding it.
const MAX_UNCACHED_INSTANCES: usize = 8;

/// The selections of one responder.
pub(in crate::answer) struct SelectionCache {
    selections: ClockCache<CachedSelection>,
    hasher: DefaultHashBuilder,
    key: SelectionKey,
    /// The last selection that was not cached, for its buffers.
    uncached: Arc<InstanceSelection>,
    buffers: SelectionBuffers,
}

struct CachedSelection {
    key: Box<[u8]>,
    /// The [`RenderedService::version`] that it was computed for.
    version: u64,
    selection: Arc<InstanceSelection>,
}

/// A `Hasher` that collects the hashed bytes, which makes a collision-free cache key.
#[derive(Default)]
struct SelectionKey(Vec<u8>);

impl Hasher for SelectionKey {
    fn write(&mut self, bytes: &[u8]) {
        self.0.extend_from_slice(bytes);
    }

    fn finish(&self) -> u64 {
        self.0.len() as u64
    }
}

impl Default for SelectionCache {
    fn default() -> Self {
        Self {
            selections: ClockCache::new(MAX_BYTES),
            hasher: DefaultHashBuilder::default(),
            key: SelectionKey::default(),
            uncached: Arc::default(),
            buffers: SelectionBuffers::default(),
        }
    }
}

impl SelectionCache {
    /// The selection from the service with that name.
    pub(in crate::answer) fn select(
        &mut self,
        name: &str,
        service: &RenderedService,
        inputs: &SelectionInputs<'_>,
    ) -> Arc<InstanceSelection> {
        // Do not cache the names of single instances: they would evict more useful entries. Dead hosts hold for one answer.
        if service.len <= MAX_UNCACHED_INSTANCES || inputs.criteria.is_one_instance() || !inputs.dead_hosts.is_empty() {
            Arc::make_mut(&mut self.uncached).update(service, inputs, false, &mut self.buffers);
            return self.uncached.clone();
        }
        let SelectionInputs {
            criteria,
            purpose,
            read_scope,
            config,
            fail_open,
            shares,
            draws_group,
            has_weights,
            zone,
            near,
            omits_distant,
            dead_hosts: _,
        } = inputs;
        self.key.0.clear();
        (name, criteria, purpose, read_scope.nodes_id(), config.id()).hash(&mut self.key);
        (fail_open.map(|rule| rule.below), shares, draws_group, has_weights, zone).hash(&mut self.key);
        (near, omits_distant).hash(&mut self.key);
        let key = self.key.0.as_slice();
        let hash = self.hasher.hash_one(key);
        let has_key = |cached: &CachedSelection| *cached.key == *key;
        if let Some(cached) = self.selections.get_mut(hash, has_key).filter(|it| it.version == service.version) {
            return cached.selection.clone();
        }
        let (key, mut selection) = match self.selections.remove(hash, has_key) {
            Some(former) => (former.key, former.selection),
            None => (key.into(), Arc::default()),
        };
        Arc::make_mut(&mut selection).update(service, inputs, true, &mut self.buffers);
        let bytes = key.len() + selection.heap_bytes();
        self.selections.insert(
            hash,
            bytes,
            CachedSelection { key, version: service.version, selection: selection.clone() },
        );
        selection
    }
}
