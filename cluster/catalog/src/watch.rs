//! Watches for blocking queries: a change wakes exactly the readers of the data it touched.
//!
//! ```text
//!   apply ─► ChangeSet (topics of a batch) ─► WatchRegistry::wake ─► the TopicWatches of those topics
//! ```
//!
//! A topic is in the registry only while it is watched: the first watch adds it, and dropping the last one removes it. So
//! the registry is as large as the number of live watches, which their callers limit. A watch remembers the generation of
//! its topic from when it began, so it notices every later change, awaited or not.
//!
//! A changed key wakes the watches on it and on every prefix of it. These are found through the key instead of a search of
//! all watches: only prefixes of a watched length are looked up.

use std::{
    collections::{BTreeSet, HashMap, HashSet},
    hash::{BuildHasher, RandomState},
    net::IpAddr,
    sync::{
        Arc,
        atomic::{AtomicU64, Ordering},
    },
};

use parking_lot::Mutex;
use tokio::sync::Notify;
use usher_model::{FoldedName, HealthStatus};
use uuid::Uuid;

#[cfg(doc)]
use super::kv::KvOperation;
use super::{registration::Deregistration, secret::SecretDigest};

/// Number of locks the registry is split into, to reduce contention between readers.
const SHARDS: usize = 32;

/// A topic that readers can wait for. Names are compared without regard to ASCII case. [`super::query`] lists the reads
/// that pair with each topic.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub enum Topic {
    /// Any node, its instances or its checks.
    Catalog,
    /// The list of nodes, or any node's own data.
    Nodes,
    Node(FoldedName),
    /// One node and its instances, but not its checks.
    NodeServices(FoldedName),
    /// The checks of one node and of its instances, and which instances it has.
    NodeChecks(FoldedName),
    /// Whether names of nodes end in a dot and this name.
    NodesBelow(FoldedName),
    /// The list of service names, which client agents subscribe to.
    Services,
    /// Any instance, or the node of one, but not their checks.
    Instances,
    /// The same for the instances whose address is the name of their node.
    InstancesAtNodeNames,
    /// The instances of one service, with their nodes and health.
    Service(FoldedName),
    /// The checks of one service's instances, without those of their nodes, and which instances it has.
    ServiceChecks(FoldedName),
    /// Whether names of services end in a dot and this name.
    ServicesBelow(FoldedName),
    /// The names of the nodes and instances with an address.
    Address(IpAddr),
    /// Any prepared query.
    Queries,
    /// The prepared query with this name or id, and whether names of queries end in a dot and this name.
    Query(FoldedName),
    /// Any template of prepared queries.
    QueryTemplates,
    /// Network coordinates of any node.
    Coordinates,
    /// Any check, and [`Self::Instances`].
    Checks,
    /// The checks in one status, and [`Self::Instances`]. All custom statuses are one topic.
    ChecksInState(HealthStatus),
    /// One key of the key-value store. Keys are case-sensitive.
    Key(Arc<str>),
    KeyPrefix(Arc<str>),
    Sessions,
    Session(Uuid),
    SessionsOfNode(FoldedName),
    LockDelays,
    /// Lease checks (see [`super::lease`]).
    Leases,
    /// Any data of access control.
    Acl,
    /// Permissions of the token with this secret, whether it exists or not.
    AclToken(SecretDigest),
    Signing,
    /// Any rule for services.
    ServiceRules,
    Rotation,
    /// The corrections of an old copy (see [`super::knowledge`]).
    Knowledge,
    /// The whole catalog: a snapshot was restored.
    Restored,
}

impl Topic {
    /// The normal form, in which equal topics are equal values.
    fn normalized(self) -> Self {
        match self {
            Self::ChecksInState(HealthStatus::Other(_)) => Self::ChecksInState(HealthStatus::Other(String::new())),
            other => other,
        }
    }
}

/// The topics that a batch of commands touched.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct ChangeSet {
    topics: HashSet<Topic>,
    /// Changed keys of the key-value store. Their watches are looked up on wake.
    keys: BTreeSet<Arc<str>>,
    everything: bool,
    /// The removals of instances by a check or a lease.
    pub(super) expired: Vec<Deregistration>,
}

impl ChangeSet {
    /// All topics: the whole state was replaced, as by a snapshot.
    pub fn everything() -> Self {
        Self { everything: true, ..Self::default() }
    }

    /// Whether nothing was touched.
    pub fn is_empty(&self) -> bool {
        !self.everything && self.topics.is_empty() && self.keys.is_empty()
    }

    /// Whether `topic` was touched.
    pub fn contains(&self, topic: &Topic) -> bool {
        self.everything
            || match topic {
                Topic::Catalog => self.topics.iter().any(|topic| matches!(topic, Topic::Node(_))),
                Topic::Checks | Topic::ChecksInState(_) if self.topics.contains(&Topic::Instances) => true,
                Topic::Key(key) => self.keys.contains(key),
                Topic::KeyPrefix(prefix) => self.keys.iter().any(|key| key.starts_with(&**prefix)),
                topic => self.topics.contains(&topic.clone().normalized()),
            }
    }

    /// Whether all topics were touched.
    pub(super) fn is_everything(&self) -> bool {
        self.everything
    }

    /// Names of the services that were touched.
    pub(super) fn services(&self) -> impl Iterator<Item = &FoldedName> {
        self.topics.iter().filter_map(|topic| match topic {
            Topic::Service(name) => Some(name),
            _ => None,
        })
    }

    /// Adds a topic.
    pub fn add(&mut self, topic: Topic) {
        self.topics.insert(topic);
    }

    /// Adds a key of the key-value store.
    pub(super) fn add_key(&mut self, key: &str) {
        self.keys.insert(Arc::from(key));
    }

    /// Adds the topics of another part of the batch.
    pub(super) fn merge(&mut self, other: Self) {
        self.topics.extend(other.topics);
        self.keys.extend(other.keys);
        self.expired.extend(other.expired);
        self.everything |= other.everything;
    }

    /// Adds the topic of the checks in a status.
    pub(super) fn add_check_status(&mut self, status: &HealthStatus) {
        self.topics.insert(Topic::ChecksInState(status.clone()).normalized());
    }
}

/// A watch on a topic. It resolves once the topic changes after the watch began.
#[derive(Debug)]
pub struct TopicWatch {
    topic: Topic,
    slot: Arc<TopicSlot>,
    shard: Arc<TopicShard>,
    seen_generation: u64,
}

impl TopicWatch {
    /// Waits for the next change of the topic. Returns at once if there was one since the watch began or since the last
    /// return. Several changes may be reported as one. Cancel-safe: a dropped call loses no change.
    pub async fn changed(&mut self) {
        self.until_changed().await;
        self.seen_generation = self.slot.generation.load(Ordering::Acquire);
    }

    /// Whether [`Self::changed`] would return at once.
    pub fn has_changed(&self) -> bool {
        self.slot.generation.load(Ordering::Acquire) != self.seen_generation
    }

    /// Waits until [`Self::has_changed`].
    pub async fn until_changed(&self) {
        loop {
            // Created before the generation is read: from here on it receives notifications, polled or not.
            let notified = self.slot.notify.notified();
            if self.has_changed() {
                return;
            }
            notified.await;
        }
    }

    /// Number of watches on the topic, this one included.
    pub fn watcher_count(&self) -> usize {
        // The registry has one more reference.
        Arc::strong_count(&self.slot) - 1
    }
}

impl Drop for TopicWatch {
    fn drop(&mut self) {
        let mut slots = self.shard.lock();
        let Some((_, watches)) = slots.get_mut(&self.topic) else { return };
        *watches -= 1;
        if *watches == 0 {
            slots.remove(&self.topic);
        }
    }
}

/// Shared state of the watches on one topic.
#[derive(Debug, Default)]
struct TopicSlot {
    generation: AtomicU64,
    notify: Notify,
}

/// Topics with their number of watches.
type TopicShard = Mutex<HashMap<Topic, (Arc<TopicSlot>, usize)>>;

/// All topics that are watched.
#[derive(Debug)]
pub(super) struct WatchRegistry {
    shards: Vec<Arc<TopicShard>>,
    hasher: RandomState,
    prefixes: Lengths,
}

impl Default for WatchRegistry {
    fn default() -> Self {
        Self {
            shards: (0..SHARDS).map(|_| Arc::default()).collect(),
            hasher: RandomState::new(),
            prefixes: Lengths::default(),
        }
    }
}

impl WatchRegistry {
    pub(super) fn watch(&self, topic: Topic) -> TopicWatch {
        let topic = topic.normalized();
        if let Topic::KeyPrefix(prefix) = &topic {
            self.prefixes.insert(prefix.len());
        }
        let shard = self.shard(&topic).clone();
        let mut slots = shard.lock();
        let (slot, watches) = slots.entry(topic.clone()).or_default();
        *watches += 1;
        let slot = slot.clone();
        drop(slots);
        let seen = slot.generation.load(Ordering::Acquire);
        TopicWatch { topic, slot, shard, seen_generation: seen }
    }

    pub(super) fn wake(&self, changes: ChangeSet) {
        if changes.everything {
            return self.wake_all();
        }
        changes.topics.iter().for_each(|topic| self.wake_topic(topic));
        if changes.contains(&Topic::Catalog) {
            self.wake_topic(&Topic::Catalog);
        }
        if changes.topics.contains(&Topic::Instances) {
            use HealthStatus::{Critical, Other, Passing, Warning};
            let by_status = [Passing, Warning, Critical, Other(String::new())].map(Topic::ChecksInState);
            by_status.iter().chain([&Topic::Checks]).for_each(|topic| self.wake_topic(topic));
        }
        self.wake_keys(changes.keys);
    }

    /// Wakes the watches on these keys and on their prefixes. The keys are sorted, so that those with one prefix are
    /// adjacent and wake its watches once.
    fn wake_keys(&self, keys: BTreeSet<Arc<str>>) {
        if keys.is_empty() {
            return;
        }
        let mut watched: Vec<(usize, Option<Arc<str>>)> = self.prefixes.iter().map(|length| (length, None)).collect();
        for key in keys {
            for (length, last) in &mut watched {
                let Some(prefix) = key.get(..*length) else { continue };
                if last.as_deref() != Some(prefix) {
                    let prefix: Arc<str> = Arc::from(prefix);
                    self.wake_topic(&Topic::KeyPrefix(prefix.clone()));
                    *last = Some(prefix);
                }
            }
            self.wake_topic(&Topic::Key(key));
        }
    }

    pub(super) fn wake_topic(&self, topic: &Topic) {
        let slot = self.shard(topic).lock().get(topic).map(|(slot, _)| slot.clone());
        if let Some(slot) = slot {
            slot.bump();
        }
    }

    /// Number of watched topics.
    #[cfg(test)]
    pub(super) fn topics(&self) -> usize {
        self.shards.iter().map(|shard| shard.lock().len()).sum()
    }

    fn wake_all(&self) {
        for shard in &self.shards {
            let slots: Vec<_> = shard.lock().values().map(|(slot, _)| slot.clone()).collect();
            slots.iter().for_each(|slot| slot.bump());
        }
    }

    fn shard(&self, topic: &Topic) -> &Arc<TopicShard> {
        #[expect(clippy::cast_possible_truncation, reason = "any bits of the hash will do")]
        let shard = self.hasher.hash_one(topic) as usize % SHARDS;
        #[expect(clippy::indexing_slicing, reason = "there are SHARDS of them")]
        &self.shards[shard]
    }
}

/// Lengths, in bytes, of all prefixes that were ever watched. There are few, since prefixes are mostly constants in programs.
/// One bit for each length a key can have ([`KvOperation::MAX_KEY_BYTES`]), and one for each word that has any set.
#[derive(Debug)]
struct Lengths {
    words: [AtomicU64; 64],
    used: AtomicU64,
}

impl Default for Lengths {
    fn default() -> Self {
        Self { words: std::array::from_fn(|_| AtomicU64::new(0)), used: AtomicU64::new(0) }
    }
}

impl Lengths {
    /// Adds a length. A prefix longer than any key is ignored. [`Lengths::iter`] reads each word atomically, as bits are set
    /// here: a watch whose length comes too late for a wake reads the state that was published before that wake.
    fn insert(&self, length: usize) {
        if let Some(word) = self.words.get(length / 64) {
            word.fetch_or(1 << (length % 64), Ordering::AcqRel);
            self.used.fetch_or(1 << (length / 64), Ordering::AcqRel);
        }
    }

    fn iter(&self) -> impl Iterator<Item = usize> {
        let words = set_bits(self.used.fetch_or(0, Ordering::AcqRel));
        words.flat_map(|index| {
            let word = self.words.get(index).map_or(0, |word| word.fetch_or(0, Ordering::AcqRel));
            set_bits(word).map(move |bit| index * 64 + bit)
        })
    }
}

/// Positions of the bits that are set.
fn set_bits(word: u64) -> impl Iterator<Item = usize> {
    (0..64).filter(move |bit| word >> bit & 1 == 1)
}

impl TopicSlot {
    fn bump(&self) {
        self.generation.fetch_add(1, Ordering::Release);
        self.notify.notify_waiters();
    }
}
