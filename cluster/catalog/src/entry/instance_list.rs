//! The instances of a service, in chunks that its versions share.
//!
//! A change copies one chunk and the list of chunks. Readers cache their work in the chunks, and two versions are compared
//! only where their chunks differ. So the cost of a change hardly depends on the size of the service.

use std::{
    any::Any,
    cmp::Ordering,
    fmt,
    hash::{BuildHasher as _, BuildHasherDefault, DefaultHasher},
    iter::FlatMap,
    slice,
    sync::{Arc, OnceLock},
};

use imbl::OrdMap;
use serde::{Deserialize, Deserializer, Serialize, Serializer};
use siphasher::sip::SipHasher13;
use usher_invariant::DebugUnwrap as _;
use usher_model::{AnyCase, Check, HealthStatus, Node, Service, msgpack};

use super::{
    InstanceChecks, ReaderCache, ServiceInstance,
    difference::{ItemChange, changes_between},
};

/// Instances ordered by node and id, with their tags and their numbers by health.
#[derive(Clone, Default)]
pub struct InstanceList {
    /// None is empty.
    chunks: Vec<Arc<InstanceChunk>>,
    len: usize,
    critical: usize,
    passing: usize,
    /// Instances without an address to which a client can connect.
    unusable: usize,
    /// Each tag with its number of occurrences.
    tag_counts: OrdMap<Arc<str>, u32>,
}

/// Neighbours in a list.
#[derive(Clone, Debug, Default)]
pub struct InstanceChunk {
    pub instances: Vec<Arc<ServiceInstance>>,
    /// Holds a value that one reader computed from this chunk.
    pub reader_cache: ReaderCache,
    /// The last such value of the chunks that this one was made from.
    pub former_cache: Option<Arc<dyn Any + Send + Sync>>,
    digest: OnceLock<u64>,
    hashes: OnceLock<Box<[u64]>>,
}

impl InstanceChunk {
    /// Maximum number of instances.
    pub const CAPACITY: usize = 64;

    fn make_mut(this: &mut Arc<Self>) -> &mut Self {
        let chunk = Arc::make_mut(this);
        chunk.former_cache = chunk.reader_cache.take().or(chunk.former_cache.take());
        chunk.digest.take();
        chunk.hashes.take();
        chunk
    }

    fn digest(&self) -> u64 {
        *self.digest.get_or_init(|| {
            let hasher = BuildHasherDefault::<DefaultHasher>::new();
            let hashes = self.instances.iter().map(|it| hasher.hash_one((&it.node, &it.service, &it.checks)));
            hashes.fold(0, u64::wrapping_add)
        })
    }

    fn hashes(&self) -> &[u64] {
        self.hashes.get_or_init(|| {
            let mut encoding = Vec::new();
            let hash = |instance: &Arc<ServiceInstance>| {
                encoding.clear();
                msgpack::encode(&mut encoding, &instance.wire_form()).debug_unwrap();
                SipHasher13::new().hash(&encoding)
            };
            self.instances.iter().map(hash).collect()
        })
    }
}

impl ServiceInstance {
    /// Its form between agents: its node, its service, and the checks of the node and then its own.
    pub fn wire_form(&self) -> (&Node, &Service, &InstanceChecks) {
        (&self.node, &self.service, &self.checks)
    }
}

/// Effect of adding or removing an instance.
#[derive(Default)]
pub(crate) struct ListEffect {
    pub(crate) old: Option<Arc<ServiceInstance>>,
    /// Whether the service's display name or the union of its tags changed.
    pub(crate) listing_changed: bool,
}

/// Iterates over a list in order.
pub type InstanceIter<'a> = FlatMap<
    slice::Iter<'a, Arc<InstanceChunk>>,
    &'a [Arc<ServiceInstance>],
    fn(&'a Arc<InstanceChunk>) -> &'a [Arc<ServiceInstance>],
>;

fn instances_of(chunks: &[Arc<InstanceChunk>]) -> InstanceIter<'_> {
    chunks.iter().flat_map(|chunk| &chunk.instances)
}

fn compare(instance: &ServiceInstance, node: &str, id: &str) -> Ordering {
    AnyCase(&instance.node.name).cmp(&AnyCase(node)).then_with(|| AnyCase(&instance.service.id).cmp(&AnyCase(id)))
}

impl InstanceList {
    pub fn len(&self) -> usize {
        self.len
    }

    pub fn is_empty(&self) -> bool {
        self.len == 0
    }

    pub fn iter(&self) -> InstanceIter<'_> {
        instances_of(&self.chunks)
    }

    pub fn first(&self) -> Option<&Arc<ServiceInstance>> {
        self.chunks.first()?.instances.first()
    }

    pub fn chunks(&self) -> &[Arc<InstanceChunk>] {
        &self.chunks
    }

    /// Each instance with the SipHash-1-3 of its encoding. A compiler changes none, and neither does a new field while it is
    /// unset.
    pub(crate) fn hashed(&self) -> impl Iterator<Item = (&Arc<ServiceInstance>, u64)> {
        self.chunks.iter().flat_map(|chunk| chunk.instances.iter().zip(chunk.hashes().iter().copied()))
    }

    /// The hash of all instances that agents of 0.7.0 compute.
    pub(crate) fn digest(&self) -> u64 {
        self.chunks.iter().map(|chunk| chunk.digest()).fold(0, u64::wrapping_add)
    }

    /// The changes from an earlier version, in order.
    pub fn changes_since<'a>(&'a self, earlier: &'a Self) -> impl Iterator<Item = ItemChange<'a, ServiceInstance>> {
        let (mut old, mut new) = (earlier.chunks.as_slice(), self.chunks.as_slice());
        while let ([one, old_rest @ ..], [other, new_rest @ ..]) = (old, new)
            && Arc::ptr_eq(one, other)
        {
            (old, new) = (old_rest, new_rest);
        }
        while let ([old_rest @ .., one], [new_rest @ .., other]) = (old, new)
            && Arc::ptr_eq(one, other)
        {
            (old, new) = (old_rest, new_rest);
        }
        let order = |one: &ServiceInstance, other: &ServiceInstance| compare(one, &other.node.name, &other.service.id);
        changes_between(instances_of(old), instances_of(new), order)
    }

    /// The name of the service as its first instance spells it.
    pub(super) fn name(&self) -> &str {
        self.first().map_or("", |instance| &instance.service.name)
    }

    pub(super) fn tags(&self) -> impl ExactSizeIterator<Item = &str> {
        self.tag_counts.keys().map(|tag| &**tag)
    }

    /// Whether an instance has this tag, in this case.
    pub fn has_tag(&self, tag: &str) -> bool {
        self.tag_counts.contains_key(tag)
    }

    pub(super) fn non_critical(&self) -> InstanceSubset<'_> {
        InstanceSubset { list: self, len: self.len - self.critical, has: |it| *it != HealthStatus::Critical }
    }

    pub(super) fn passing(&self) -> InstanceSubset<'_> {
        InstanceSubset { list: self, len: self.passing, has: |it| *it == HealthStatus::Passing }
    }

    pub(super) fn find(&self, node: &str, id: &str) -> Option<&Arc<ServiceInstance>> {
        let (chunk, at) = self.position(node, id);
        self.chunks.get(chunk)?.instances.get(at.ok()?)
    }

    /// The chunk that has or would get that instance, and the position in it.
    fn position(&self, node: &str, id: &str) -> (usize, Result<usize, usize>) {
        let begins_before =
            |chunk: &Arc<InstanceChunk>| chunk.instances.first().is_some_and(|first| compare(first, node, id).is_le());
        let number = self.chunks.partition_point(begins_before).saturating_sub(1);
        let search = |chunk: &Arc<InstanceChunk>| chunk.instances.binary_search_by(|it| compare(it, node, id));
        (number, self.chunks.get(number).map_or(Err(0), search))
    }

    /// Adds the instance, or replaces the one with the same node and id.
    pub(crate) fn put(&mut self, instance: Arc<ServiceInstance>) -> ListEffect {
        let (number, at) = self.position(&instance.node.name, &instance.service.id);
        let is_renamed = number == 0 && matches!(at, Ok(0) | Err(0)) && !instance.service.name.is_spelled(self.name());
        if self.chunks.is_empty() {
            self.chunks = vec![Arc::default()];
        }
        let Some(chunk) = self.chunks.get_mut(number).map(InstanceChunk::make_mut) else {
            return ListEffect::default();
        };
        let old = match at {
            Ok(at) => chunk.instances.get_mut(at).map(|slot| std::mem::replace(slot, instance.clone())),
            Err(at) => {
                chunk.instances.insert(at, instance.clone());
                None
            }
        };
        if chunk.instances.len() > InstanceChunk::CAPACITY {
            let instances = chunk.instances.split_off(InstanceChunk::CAPACITY / 2);
            chunk.instances.shrink_to_fit();
            let half =
                InstanceChunk { instances, former_cache: chunk.former_cache.clone(), ..InstanceChunk::default() };
            self.chunks.insert(number + 1, Arc::new(half));
        }
        let tags_changed = self.count(old.as_deref(), Some(&instance));
        ListEffect { old, listing_changed: tags_changed || is_renamed }
    }

    /// Removes the instance with that node and id.
    pub(crate) fn remove(&mut self, node: &str, id: &str) -> ListEffect {
        let (number, Ok(at)) = self.position(node, id) else { return ListEffect::default() };
        let Some(chunk) = self.chunks.get_mut(number).map(InstanceChunk::make_mut) else {
            return ListEffect::default();
        };
        let old = chunk.instances.remove(at);
        if chunk.instances.is_empty() {
            self.chunks.remove(number);
        }
        self.join_if_small(number);
        self.join_if_small(number.saturating_sub(1));
        let is_renamed = (number, at) == (0, 0) && !old.service.name.is_spelled(self.name());
        let tags_changed = self.count(Some(&old), None);
        ListEffect { old: Some(old), listing_changed: tags_changed || is_renamed }
    }

    /// Joins a chunk and the next one if together they fill half a chunk at most.
    fn join_if_small(&mut self, number: usize) {
        if let Some([chunk, next, ..]) = self.chunks.get_mut(number..)
            && chunk.instances.len() + next.instances.len() <= InstanceChunk::CAPACITY / 2
        {
            InstanceChunk::make_mut(chunk).instances.extend_from_slice(&next.instances);
            self.chunks.remove(number + 1);
        }
    }

    /// Counts `new` in place of `old`. Returns whether the union of the tags changed.
    fn count(&mut self, old: Option<&ServiceInstance>, new: Option<&ServiceInstance>) -> bool {
        let has =
            |instance: Option<&ServiceInstance>, status| usize::from(instance.is_some_and(|it| it.status == status));
        self.len = self.len + usize::from(new.is_some()) - usize::from(old.is_some());
        self.critical = self.critical + has(new, HealthStatus::Critical) - has(old, HealthStatus::Critical);
        self.passing = self.passing + has(new, HealthStatus::Passing) - has(old, HealthStatus::Passing);
        let is_unusable = |instance: Option<&ServiceInstance>| instance.is_some_and(|it| !it.has_usable_address());
        self.unusable = self.unusable + usize::from(is_unusable(new)) - usize::from(is_unusable(old));
        let [old, new] = [old, new].map(|instance| instance.map_or(&[][..], |it| &it.service.tags));
        if old == new {
            return false;
        }
        let before = self.tag_counts.len();
        for tag in new {
            match self.tag_counts.get_mut(tag.as_str()) {
                Some(count) => *count += 1,
                None => _ = self.tag_counts.insert(Arc::from(tag.as_str()), 1),
            }
        }
        let most = self.tag_counts.len();
        for tag in old {
            match self.tag_counts.get_mut(tag.as_str()) {
                Some(count @ 2..) => *count -= 1,
                _ => _ = self.tag_counts.remove(tag.as_str()),
            }
        }
        before != most || self.tag_counts.len() != most
    }
}

impl fmt::Debug for InstanceList {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.debug_list().entries(self).finish()
    }
}

impl PartialEq for InstanceList {
    fn eq(&self, other: &Self) -> bool {
        self.len == other.len && self.changes_since(other).next().is_none()
    }
}

impl FromIterator<Arc<ServiceInstance>> for InstanceList {
    fn from_iter<I: IntoIterator<Item = Arc<ServiceInstance>>>(instances: I) -> Self {
        let mut list = Self::default();
        instances.into_iter().for_each(|instance| _ = list.put(instance));
        list
    }
}

impl<'a> IntoIterator for &'a InstanceList {
    type IntoIter = InstanceIter<'a>;
    type Item = &'a Arc<ServiceInstance>;

    fn into_iter(self) -> Self::IntoIter {
        self.iter()
    }
}

impl Serialize for InstanceList {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        self.iter().map(|it| it.wire_form()).collect::<Vec<_>>().serialize(serializer)
    }
}

impl<'de> Deserialize<'de> for InstanceList {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        let parts = Vec::<(Arc<Node>, Arc<Service>, Vec<Arc<Check>>)>::deserialize(deserializer)?;
        let instance = |(node, service, checks)| Arc::new(ServiceInstance::from_parts(node, service, checks));
        Ok(parts.into_iter().map(instance).collect())
    }
}

/// The instances of a list that have a certain health, in their order.
#[derive(Clone, Copy, Debug)]
pub struct InstanceSubset<'a> {
    list: &'a InstanceList,
    len: usize,
    has: fn(&HealthStatus) -> bool,
}

impl<'a> InstanceSubset<'a> {
    pub fn len(&self) -> usize {
        self.len
    }

    pub fn is_empty(&self) -> bool {
        self.len == 0
    }

    pub fn iter(&self) -> impl Iterator<Item = &'a Arc<ServiceInstance>> + use<'a> {
        let has = self.has;
        self.list.iter().filter(move |instance| has(&instance.status))
    }

    /// Whether a client can connect to one of them. The counts usually tell.
    pub fn has_usable_address(&self) -> bool {
        self.len > self.list.unusable || self.iter().any(|instance| instance.has_usable_address())
    }
}

#[cfg(test)]
mod tests {
    use std::collections::{BTreeMap, BTreeSet};

    use proptest::{collection::vec, prelude::*};

    use super::*;

    fn instance(number: u32, tag: u32, status: HealthStatus) -> Arc<ServiceInstance> {
        let service = Service { id: format!("i{number:04}").into(), tags: vec![tag.to_string()], ..Service::default() };
        let checks = vec![Arc::new(Check { status, ..Check::default() })];
        Arc::new(ServiceInstance::from_parts(Arc::default(), Arc::new(service), checks))
    }

    proptest! {
        #![proptest_config(ProptestConfig { cases: 2, failure_persistence: None, ..ProptestConfig::default() })]

        #[test]
        fn a_list_that_grows_and_shrinks_is_a_sorted_map(steps in vec((0..300_u32, 0..100_u32), 2_000)) {
            compare_with_map(steps);
        }
    }

    #[test]
    fn the_digest_follows_the_instances_and_not_the_chunks() {
        let healthy = |number| instance(number, 0, HealthStatus::Passing);
        let mut list: InstanceList = (0..200).map(healthy).collect();
        let digest = list.digest();
        assert_eq!((0..200).rev().map(healthy).collect::<InstanceList>().digest(), digest);
        for changed in [instance(7, 1, HealthStatus::Passing), instance(7, 0, HealthStatus::Critical)] {
            list.put(changed);
            assert_ne!(list.digest(), digest);
        }
        list.put(healthy(7));
        assert_eq!(list.digest(), digest);
        list.remove("", "i0007");
        assert_ne!(list.digest(), digest);
    }

    #[test]
    fn only_healthy_instances_with_an_address_are_usable() {
        let at = |number, address: &str, status| {
            let mut service = Service::clone(&instance(number, 0, HealthStatus::Passing).service);
            service.address = address.into();
            let checks = vec![Arc::new(Check { status, ..Check::default() })];
            Arc::new(ServiceInstance::from_parts(Arc::default(), Arc::new(service), checks))
        };
        let mut list = InstanceList::default();
        for (changed, is_usable) in [
            (at(1, "0.0.0.0", HealthStatus::Passing), false),
            (at(2, "10.0.0.2", HealthStatus::Critical), false),
            (at(2, "10.0.0.2", HealthStatus::Passing), true),
            (at(1, "0.0.0.0", HealthStatus::Critical), true),
            (at(2, "0.0.0.0", HealthStatus::Passing), false),
        ] {
            list.put(changed);
            assert_eq!(list.passing().has_usable_address(), is_usable, "{list:?}");
        }
    }

    fn compare_with_map(steps: Vec<(u32, u32)>) {
        let (mut list, mut model) = (InstanceList::default(), BTreeMap::new());
        let tags_of = |list: &InstanceList| list.tags().map(str::to_owned).collect::<BTreeSet<_>>();
        for (step, (number, tag)) in steps.into_iter().enumerate() {
            let earlier = list.clone();
            let (effect, old) = if step < 600 || step % 50 == 0 {
                let status = [HealthStatus::Passing, HealthStatus::Warning, HealthStatus::Critical][step % 3].clone();
                let new = instance(number, tag, status);
                (list.put(new.clone()), model.insert(number, new))
            } else {
                (list.remove("", &format!("I{number:04}")), model.remove(&number))
            };
            assert_eq!(effect.old, old);
            assert!(list.iter().map(Arc::as_ptr).eq(model.values().map(Arc::as_ptr)));
            assert_eq!(tags_of(&list), model.values().map(|it| it.service.tags[0].clone()).collect());
            assert_eq!(effect.listing_changed, tags_of(&list) != tags_of(&earlier));
            assert_eq!(list.len(), model.len());
            if step % 100 == 0 {
                let hashes = |list: &InstanceList| Vec::from_iter(list.hashed().map(|(_, hash)| hash));
                assert_eq!(hashes(&list), hashes(&list.iter().cloned().collect()));
            }
            for subset in [list.passing(), list.non_critical()] {
                assert_eq!(subset.len(), subset.iter().count());
            }
            let changes: Vec<_> = list.changes_since(&earlier).map(|it| (it.before(), it.after())).collect();
            let expected = Some((old.as_ref(), model.get(&number))).filter(|(old, new)| old != new);
            assert_eq!(changes, Vec::from_iter(expected));
            let is_new = |chunk: &&Arc<InstanceChunk>| !earlier.chunks.iter().any(|it| Arc::ptr_eq(it, chunk));
            assert!(list.chunks.iter().filter(is_new).count() <= 2);
            assert!(list.chunks.len() <= 1 + list.len() / (InstanceChunk::CAPACITY / 4));
        }
    }
}
