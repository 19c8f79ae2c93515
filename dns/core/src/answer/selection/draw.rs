//! Draws the instances of one answer from a selection, which it does not change. Each instance takes constant time.
//!
//! Within a tier each instance comes next with the probability of its weight among those left (RFC 2782). It uses
//! rejection sampling: draw as if all instances had the highest weight of their class, and retry if the point exceeds
//! the true weight. Fewer than half of the draws are rejected.
//!
//! glibc replaces the order of addresses by its own, so a weight also decides how often an address is in an answer at all.
//!
//! A zone has the first instances of a fixed order instead: it is the same on every server, and a change moves no other one.

use std::{iter::Sum, ops::Range};

use rand::{RngExt as _, rngs::SmallRng};
use usher_invariant::DebugUnwrap as _;

use super::{InstanceSelection, SelectedInstance, WeightClass, draw_weight};
use crate::answer::rendered_service::RenderedService;

/// The order of one answer, as far as it is drawn.
#[derive(Debug, Default)]
pub(in crate::answer) struct InstanceDraw {
    drawn: Vec<SelectedInstance>,
    /// The tiers that follow the current one.
    tiers: Range<usize>,
    /// Whether the selection omits the tiers after them.
    is_cut: bool,
    /// Whether the answer has asked for an instance of such a tier.
    pub(in crate::answer) lacks_distant_instances: bool,
    /// The classes of the current tier, with the positions that are left.
    classes: Vec<WeightClass>,
    /// The sum of `max_weight` over these positions.
    weight_left: u64,
    /// Those of the current tier; `None` if they are equal.
    uneven_weights: Option<SampledWeights>,
    /// The instance at each position (Fisher-Yates). It is the position itself, except at those in `moved`.
    positions: Vec<u32>,
    moved: Vec<u32>,
}

impl InstanceDraw {
    /// Starts an answer. Returns the number of instances that it can have.
    pub(in crate::answer) fn start(&mut self, selection: &InstanceSelection, rng: &mut SmallRng) -> usize {
        for position in self.moved.drain(..) {
            if let Some(instance) = self.positions.get_mut(position as usize) {
                *instance = position;
            }
        }
        let missing = selection.instances.len().saturating_sub(self.positions.len());
        self.positions.extend((u32::try_from(self.positions.len()).debug_unwrap_or(u32::MAX)..).take(missing));
        self.drawn.clear();
        self.weight_left = 0;
        let mut point = if selection.pools.len() > 1 { rng.random::<f64>() } else { 0.0 };
        let chosen = selection.pools.iter().find(|pool| {
            point -= pool.share;
            point < 0.0
        });
        let pool = chosen.or(selection.pools.last());
        self.tiers = pool.map_or(0..0, |pool| pool.tiers.clone());
        self.is_cut = pool.is_some_and(|pool| pool.is_cut);
        pool.map_or(0, |pool| pool.len)
    }

    /// The instance at position `at` of the answer, if all before it were taken.
    #[inline]
    pub(in crate::answer) fn get(
        &mut self,
        at: usize,
        selection: &InstanceSelection,
        rng: &mut SmallRng,
    ) -> Option<SelectedInstance> {
        if let Some(instance) = self.drawn.get(at) {
            return Some(*instance);
        }
        if self.weight_left == 0 {
            self.start_tier(selection)?;
        }
        let instance = self.draw(selection, rng)?;
        self.drawn.push(instance);
        Some(instance)
    }

    /// The same in the fixed order. It ignores weights, so that a list that is cut has light instances, too.
    pub(in crate::answer) fn get_in_fixed_order(
        &mut self,
        at: usize,
        selection: &InstanceSelection,
        service: &RenderedService,
    ) -> Option<SelectedInstance> {
        if at == self.drawn.len() {
            self.start_tier(selection)?;
            let positions = self.classes.first()?.instances.start as usize..self.classes.last()?.instances.end as usize;
            self.drawn.extend_from_slice(selection.instances.get(positions)?);
            let key = |it: &SelectedInstance| (it.rank.priority, service.order_key(it.location), it.location);
            self.drawn.get_mut(at..)?.sort_by_cached_key(key);
        }
        self.drawn.get(at).copied()
    }

    fn start_tier(&mut self, selection: &InstanceSelection) -> Option<()> {
        self.lacks_distant_instances |= self.is_cut && self.tiers.is_empty();
        let tier = selection.tiers.get(self.tiers.next()?)?;
        self.classes.clear();
        self.classes.extend_from_slice(selection.classes.get(tier.clone())?);
        self.weight_left = self.classes.iter().map(WeightClass::weight_bound).sum();
        self.uneven_weights = Some(SampledWeights::of_tier(&self.classes)).filter(|weights| weights.is_uneven());
        Some(())
    }

    /// Whether the instance that was drawn last, and not first, stays in a sample. With the answers in which it comes first, it
    /// is in the part of all answers that its weight is of the highest.
    #[inline]
    pub(in crate::answer) fn keeps(&self, srv_weight: u16, rng: &mut SmallRng) -> bool {
        let Some(SampledWeights { highest, total, .. }) = self.uneven_weights else { return true };
        let [weight, highest, total] = [draw_weight(srv_weight), highest, total].map(|weight| weight as f64);
        weight >= highest || rng.random::<f64>() * highest * (total - weight) < weight * (total - highest)
    }

    fn draw(&mut self, selection: &InstanceSelection, rng: &mut SmallRng) -> Option<SelectedInstance> {
        loop {
            let class = match &mut *self.classes {
                [only] => only,
                classes => {
                    let point = rng.random_range(0..self.weight_left);
                    // Branchless, because a branch on a random number would be mispredicted.
                    let (_, before) = classes.iter().fold((0, 0), |(end, before), class| {
                        let end = end + class.weight_bound();
                        (end, before + usize::from(end <= point))
                    });
                    classes.get_mut(before)?
                }
            };
            let position = rng.random_range(class.instances.clone());
            let instance = *selection.instances.get(*self.positions.get(position as usize)? as usize)?;
            if !class.is_even && rng.random_range(0..class.max_weight) >= draw_weight(instance.rank.weight) {
                continue;
            }
            let first = *self.positions.get(class.instances.next()? as usize)?;
            *self.positions.get_mut(position as usize)? = first;
            self.moved.push(position);
            self.weight_left -= class.max_weight;
            return Some(instance);
        }
    }
}

impl WeightClass {
    /// Its total weight, if all instances had the highest.
    fn weight_bound(&self) -> u64 {
        u64::from(self.instances.end - self.instances.start) * self.max_weight
    }
}

/// The weights of those instances that a sample may omit.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct SampledWeights {
    count: u64,
    highest: u64,
    total: u64,
}

impl SampledWeights {
    pub(super) fn equal(weight: u64, count: u32) -> Self {
        Self { count: count.into(), highest: weight, total: weight * u64::from(count) }
    }

    pub(super) fn of_tier(classes: &[WeightClass]) -> Self {
        classes.iter().map(|class| class.sampled).sum()
    }

    pub(super) fn is_uneven(self) -> bool {
        self.total < self.highest * self.count
    }
}

impl Sum for SampledWeights {
    fn sum<I: Iterator<Item = Self>>(parts: I) -> Self {
        parts.fold(Self::default(), |sum, part| Self {
            count: sum.count + part.count,
            highest: sum.highest.max(part.highest),
            total: sum.total + part.total,
        })
    }
}
