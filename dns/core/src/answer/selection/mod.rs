//! Selects the instances that a name returns, once for each version of a service.
//!
//! ```text
//!   chunks of the service ─► criteria ─► groups of equal instances ─► rules ─► selection ─► draw, for each query
//!                               │                                      └ zones     │
//!                               └── only for chunks that have changed              └── kept in `cache`
//! ```
//!
//! A selection lists its instances in nested ranges. An answer comes from one *pool*, which is chosen at random by the
//! shares of traffic groups and zones. It has the *tiers* of that pool in their order, and the instances of a tier in random
//! order by weight (RFC 2782). A tier consists of *weight classes*, so that drawing an instance takes constant time.
//!
//! Each thread caches its selections, so threads share nothing that they write. A new version takes the results for
//! unchanged chunks from the former one.
//!
//! A zone's preference is in SRV priorities, and in weights only while answers spill over: clients take the weight 0 for
//! draining, and use such instances after those of a worse priority.

mod cache;
mod criteria;
mod draw;
mod rules;
mod zones;

use std::ops::Range;

use usher_catalog::{
    NodeDistances,
    fail_open::FailOpenRule,
    in_service::{InstanceFacts, InstanceReadiness},
    traffic::TrafficShare,
};
use usher_invariant::DebugUnwrap as _;

pub(super) use self::{cache::SelectionCache, criteria::InstanceCriteria, draw::InstanceDraw};
use self::{criteria::ChunkMatch, draw::SampledWeights, rules::PoolKey};
pub(crate) use self::{
    rules::{OmissionReason, SelectionPurpose, SelectionRules},
    zones::ZoneShares,
};
use super::{
    read_scope::ReadScope,
    rendered::{InstanceTraits, SrvRank},
    rendered_service::{InstanceLocation, RenderedInstance, RenderedService, set_members},
    response::DeadHost,
};
use crate::{answer_config::AnswerConfig, locality::LocalityId};

/// The number of instances of a pool after which a selection by distance may end. Each client has a selection of its own,
/// and no datagram of 4,096 bytes has more records.
const NEAREST_INSTANCES: usize = 256;

/// Everything that a selection depends on, besides the version of the service.
#[derive(Clone, Copy)]
pub(super) struct SelectionInputs<'q> {
    pub(super) criteria: InstanceCriteria<'q>,
    pub(super) purpose: SelectionPurpose,
    pub(super) read_scope: ReadScope<'q>,
    pub(super) config: &'q AnswerConfig,
    pub(super) fail_open: Option<&'q FailOpenRule>,
    /// Those of the traffic rule.
    pub(super) shares: &'q [TrafficShare],
    /// Whether an answer has the addresses of one of their groups. Otherwise it has all groups with a share.
    pub(super) draws_group: bool,
    /// Whether instances are drawn by their weights.
    pub(super) has_weights: bool,
    /// The zone that is preferred.
    pub(super) zone: Option<LocalityId>,
    /// The distances by which instances are sorted.
    pub(super) near: Option<NodeDistances<'q>>,
    /// Whether the tiers after the [`NEAREST_INSTANCES`] are left out.
    pub(super) omits_distant: bool,
    pub(super) dead_hosts: &'q [DeadHost<'q>],
}

/// The instances that a name returns from one version of a service.
#[derive(Clone, Debug, Default)]
pub(crate) struct InstanceSelection {
    /// The number of instances that the name stands for, whatever their health.
    pub(crate) registered: usize,
    pub(crate) healthy: usize,
    pub(crate) rules: SelectionRules,
    /// For each chunk of the service.
    matches: Vec<ChunkMatch>,
    instances: Vec<SelectedInstance>,
    /// Sorted by chunk and members.
    runs: Vec<InstanceRun>,
    classes: Vec<WeightClass>,
    /// Ranges of `classes`.
    tiers: Vec<Range<usize>>,
    pools: Vec<InstancePool>,
}

#[derive(Clone, Copy, Debug)]
pub(super) struct SelectedInstance {
    pub(super) location: InstanceLocation,
    pub(super) rank: SrvRank,
}

/// Consecutive entries of `instances` with one chunk and rank. The next version copies them if it has the same run.
#[derive(Clone, Copy, Debug)]
struct InstanceRun {
    chunk: u32,
    members: u64,
    rank: SrvRank,
    start: usize,
}

/// The instances of the previous version.
#[derive(Default)]
struct FormerList {
    instances: Vec<SelectedInstance>,
    runs: Vec<InstanceRun>,
}

impl FormerList {
    fn instances_of(&self, run: &InstanceRun) -> Option<&[SelectedInstance]> {
        let index = self.runs.binary_search_by_key(&(run.chunk, run.members), |it| (it.chunk, it.members)).ok()?;
        let former = self.runs.get(index).filter(|former| former.rank == run.rank)?;
        self.instances.get(former.start..former.start + run.members.count_ones() as usize)
    }
}

/// Instances of one tier whose weights differ by less than a factor of two.
#[derive(Clone, Debug)]
struct WeightClass {
    instances: Range<u32>,
    /// The highest [`draw_weight`].
    max_weight: u64,
    sampled: SampledWeights,
    /// Whether all have the same chance.
    is_even: bool,
}

#[derive(Clone, Debug)]
struct InstancePool {
    tiers: Range<usize>,
    /// The share of the answers that come from it.
    share: f64,
    /// The number of its instances, with those that are left out.
    len: usize,
    /// Whether distant instances are left out.
    is_cut: bool,
}

/// Instances of one chunk that are equal for a selection.
#[derive(Clone, Copy, Debug)]
pub(crate) struct InstanceGroup {
    chunk: u32,
    members: u64,
    traits: InstanceTraits,
    pub(crate) is_healthy: bool,
    pub(crate) readiness: InstanceReadiness,
    /// Its number by the shares of the traffic rule; 0 without any.
    pub(crate) traffic_group: usize,
}

impl InstanceGroup {
    pub(super) fn facts(&self) -> InstanceFacts {
        let Self { is_healthy, readiness, traffic_group, .. } = *self;
        InstanceFacts { is_healthy, readiness, traffic_group, fail_open: self.traits.facts }
    }

    fn len(&self) -> usize {
        self.members.count_ones() as usize
    }
}

/// A group with its place in the selection.
#[derive(Clone, Copy, Debug)]
struct PlacedGroup {
    chunk: u32,
    members: u64,
    rank: SrvRank,
    pool: PoolKey,
    /// Priority, and distance as a sortable number.
    tier: (u16, i64),
    class: u32,
    /// Whether its weight decides how often it is in a sample.
    is_sampled: bool,
}

/// Buffers for computing selections.
#[derive(Default)]
struct SelectionBuffers {
    former_matches: Vec<ChunkMatch>,
    former_list: FormerList,
    groups: Vec<InstanceGroup>,
    placed: Vec<PlacedGroup>,
    localities: Vec<LocalityId>,
}

/// A weight for drawing. A weight of 0 stands for a very small chance (RFC 2782).
fn draw_weight(srv_weight: u16) -> u64 {
    (u64::from(srv_weight) << 10).max(1)
}

impl InstanceSelection {
    /// Whether the name has instances, even if none has a record of the query's type.
    pub(crate) fn has_instances(&self) -> bool {
        self.healthy > 0 || self.fails_open()
    }

    pub(crate) fn fails_open(&self) -> bool {
        self.rules.verdict.failing_open.is_some()
    }

    /// Whether every answer has the same instances, and every order has the same chance.
    pub(super) fn is_uniform(&self) -> bool {
        matches!(&*self.classes, [only] if only.is_even) && !self.pools.iter().any(|pool| pool.is_cut)
    }

    /// Whether a sample may omit instances, because others in their tier have a higher weight.
    pub(crate) fn has_uneven_weights(&self) -> bool {
        let mut tiers = self.tiers.iter().filter_map(|tier| self.classes.get(tier.clone()));
        tiers.any(|classes| SampledWeights::of_tier(classes).is_uneven())
    }

    /// An instance as a group of its own; `None` if the name does not stand for it.
    pub(crate) fn group_of(&self, instance: RenderedInstance<'_>) -> Option<InstanceGroup> {
        let (chunk, bit) = instance.location.chunk_and_bit();
        let found = self.matches.get(chunk).filter(|found| found.registered & bit != 0)?;
        Some(found.first_group(u32::try_from(chunk).ok()?, bit, instance.traits))
    }

    /// Computes the selection. With `has_same_criteria` it keeps what it knows of the chunks that have not changed.
    fn update(
        &mut self,
        service: &RenderedService,
        inputs: &SelectionInputs<'_>,
        has_same_criteria: bool,
        buffers: &mut SelectionBuffers,
    ) {
        let SelectionBuffers { former_matches, former_list, groups, placed, localities } = buffers;
        former_matches.clear();
        if has_same_criteria {
            former_matches.extend_from_slice(&self.matches);
        }
        self.matches.clear();
        self.matches.extend(criteria::match_chunks(service, inputs, former_matches));
        groups.clear();
        add_groups(service, &self.matches, groups);
        self.registered = groups.iter().map(InstanceGroup::len).sum();
        self.healthy = groups.iter().filter(|group| group.is_healthy).map(InstanceGroup::len).sum();
        self.rules.update(groups, inputs, localities);
        placed.clear();
        for group in groups.iter() {
            self.place(group, service, inputs, placed);
        }
        placed.sort_unstable_by_key(|group| (group.pool, group.tier, group.class, group.chunk));
        former_list.instances.clone_from(&self.instances);
        former_list.runs.clone_from(&self.runs);
        self.list_instances(placed, former_list, inputs);
    }

    /// Adds the group, unless it is left out. Consul mode ignores priorities, except that of the nearest.
    fn place(
        &self,
        group: &InstanceGroup,
        service: &RenderedService,
        inputs: &SelectionInputs<'_>,
        placed: &mut Vec<PlacedGroup>,
    ) {
        let Ok(rank) = self.rules.judge(group) else { return };
        let is_rfc_mode = inputs.config.policy.is_rfc_mode();
        let whole = PlacedGroup {
            chunk: group.chunk,
            members: group.members,
            rank,
            pool: self.rules.pool_of(group),
            tier: (if is_rfc_mode { rank.priority } else { 0 }, 0),
            class: if inputs.has_weights { rank.weight.leading_zeros() } else { 0 },
            is_sampled: inputs.has_weights && self.rules.is_sampled(group),
        };
        let Some(near) = inputs.near else { return placed.push(whole) };
        for slot in set_members(group.members) {
            let Some(rendered) = service.get(InstanceLocation::new(group.chunk, slot)) else { continue };
            let distance = sortable(near.distance_to(&rendered.instance.node.name));
            placed.push(PlacedGroup { members: 1 << slot, tier: (rank.priority, distance), ..whole });
        }
    }

    /// Lists the instances of sorted groups.
    fn list_instances(&mut self, placed: &[PlacedGroup], former: &FormerList, inputs: &SelectionInputs<'_>) {
        self.instances.clear();
        self.runs.clear();
        self.classes.clear();
        self.tiers.clear();
        self.pools.clear();
        for pool in placed.chunk_by(|one, next| one.pool == next.pool) {
            let first_tier = self.tiers.len();
            let first_instance = self.instances.len();
            for tier in pool.chunk_by(|one, next| one.tier == next.tier) {
                if inputs.omits_distant && self.instances.len() - first_instance >= NEAREST_INSTANCES {
                    break;
                }
                let first_class = self.classes.len();
                for class in tier.chunk_by(|one, next| one.class == next.class) {
                    self.add_class(class, former, inputs.has_weights);
                }
                self.tiers.push(first_class..self.classes.len());
            }
            let len = pool.iter().map(|group| group.members.count_ones() as usize).sum();
            self.pools.push(InstancePool {
                tiers: first_tier..self.tiers.len(),
                share: pool.first().map_or(1.0, |group| self.rules.share_of(group.pool)),
                len,
                is_cut: self.instances.len() - first_instance < len,
            });
        }
        self.runs.sort_unstable_by_key(|run| (run.chunk, run.members));
    }

    /// Adds the instances in the catalog's order, so that a seed draws the same ones on every server.
    fn add_class(&mut self, groups: &[PlacedGroup], former: &FormerList, has_weights: bool) {
        let start = self.instances.len();
        let has_one_rank = groups.array_windows().all(|[one, next]| one.rank == next.rank);
        for equal in groups.chunk_by(|one, next| (one.chunk, one.rank) == (next.chunk, next.rank)) {
            let [PlacedGroup { chunk, rank, .. }, ..] = *equal else { continue };
            let members = equal.iter().fold(0, |members, group| members | group.members);
            let run = InstanceRun { chunk, members, rank, start: self.instances.len() };
            let select = |slot| SelectedInstance { location: InstanceLocation::new(chunk, slot), rank };
            match former.instances_of(&run) {
                Some(unchanged) => self.instances.extend_from_slice(unchanged),
                None => self.instances.extend(set_members(members).map(select)),
            }
            // The sorting below breaks runs up, and single instances are not worth a search.
            if has_one_rank && members.count_ones() > 1 {
                self.runs.push(run);
            }
        }
        if !has_one_rank && let Some(added) = self.instances.get_mut(start..) {
            added.sort_unstable_by_key(|instance| instance.location);
        }
        let weight_of = |group: &PlacedGroup| draw_weight(if has_weights { group.rank.weight } else { 1 });
        let position = |at: usize| u32::try_from(at).debug_unwrap_or(u32::MAX);
        let sampled = groups.iter().filter(|group| group.is_sampled);
        self.classes.push(WeightClass {
            instances: position(start)..position(self.instances.len()),
            max_weight: groups.iter().map(weight_of).max().unwrap_or(1),
            sampled: sampled.map(|group| SampledWeights::equal(weight_of(group), group.members.count_ones())).sum(),
            is_even: has_one_rank || !has_weights,
        });
    }

    fn heap_bytes(&self) -> usize {
        fn bytes<T>(list: &Vec<T>) -> usize {
            list.capacity() * size_of::<T>()
        }
        let lists = bytes(&self.matches) + bytes(&self.instances) + bytes(&self.classes) + bytes(&self.tiers);
        size_of::<Self>() + lists + bytes(&self.pools) + bytes(&self.runs) + bytes(&self.rules.traffic_groups)
    }
}

/// Adds the instances that match, as groups.
fn add_groups(service: &RenderedService, matches: &[ChunkMatch], groups: &mut Vec<InstanceGroup>) {
    for ((chunk, rendered), found) in (0..).zip(service.chunks()).zip(matches) {
        for (traits, equal) in &rendered.groups {
            let mut members = equal & found.registered;
            while members != 0 {
                let group = found.first_group(chunk, members, *traits);
                members &= !group.members;
                groups.push(group);
            }
        }
    }
}

/// An integer with the order of [`f64::total_cmp`].
fn sortable(number: f64) -> i64 {
    let bits = number.to_bits().cast_signed();
    if bits < 0 { bits ^ i64::MAX } else { bits }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// One class of groups in one chunk, each with its members and their weight.
    fn selection(groups: &[(u64, u16)]) -> InstanceSelection {
        let place = |&(members, weight): &(u64, u16)| {
            let rank = SrvRank { priority: 1, weight };
            PlacedGroup { chunk: 0, members, rank, pool: PoolKey::default(), tier: (1, 0), class: 0, is_sampled: true }
        };
        let mut selection = InstanceSelection::default();
        selection.add_class(&groups.iter().map(place).collect::<Vec<_>>(), &FormerList::default(), true);
        selection
    }

    #[test]
    fn a_class_has_the_order_of_the_catalog_and_keeps_only_unbroken_runs() {
        let mixed = selection(&[(0b101, 2), (0b010, 3)]);
        assert_eq!(mixed.instances.iter().map(|it| it.rank.weight).collect::<Vec<_>>(), [2, 3, 2]);
        assert_eq!([mixed, selection(&[(0b1, 2)]), selection(&[(0b101, 2)])].map(|it| it.runs.len()), [0, 0, 1]);
    }

    /// The limit of the cache rests on it.
    #[test]
    fn the_size_counts_each_list_once() {
        fn reserve<T>(list: &mut Vec<T>) -> usize {
            list.reserve_exact(3);
            list.capacity() * size_of::<T>()
        }
        let mut selection = InstanceSelection::default();
        let InstanceSelection { matches, instances, runs, classes, tiers, pools, .. } = &mut selection;
        let lists =
            [reserve(matches), reserve(instances), reserve(runs), reserve(classes), reserve(tiers), reserve(pools)];
        assert_eq!(selection.heap_bytes(), size_of::<InstanceSelection>() + lists.iter().sum::<usize>());
    }

    #[test]
    fn only_an_equal_run_is_taken_from_the_former_version() {
        let InstanceSelection { instances, runs, .. } = selection(&[(0b101, 2)]);
        let (same, former) = (runs[0], FormerList { instances, runs });
        let reweighted = InstanceRun { rank: SrvRank { weight: 3, ..same.rank }, ..same };
        let runs = [same, reweighted, InstanceRun { members: 0b011, ..same }];
        assert_eq!(runs.map(|run| former.instances_of(&run).map(<[_]>::len)), [Some(2), None, None]);
    }

    #[test]
    fn distances_keep_their_order_as_integers() {
        let sorted = [f64::NEG_INFINITY, -2.0, -1.0, 0.0, 0.001, 1.0, f64::INFINITY].map(sortable);
        assert!(sorted.is_sorted_by(|one, next| one < next), "{sorted:?}");
    }

    #[test]
    fn only_a_single_class_of_equal_weights_is_uniform() {
        assert!(selection(&[(0b01, 2), (0b10, 2)]).is_uniform());
        assert!(!selection(&[(0b01, 2), (0b10, 3)]).is_uniform() && !InstanceSelection::default().is_uniform());
    }
}
