//! Distributes the answers among the agent's zone, the other zones of its region, and the rest.
//!
//! The zone gets all answers while it has at least 70 % of an even share of the healthy weight, and below that proportionally
//! fewer. So no instance gets more than 1/0.7 times the load that it would get without zones, if each zone has the same
//! number of clients. The region gets what is left by the same rule.

use super::{InstanceGroup, draw_weight};
use crate::{
    answer::rendered::SrvRank,
    locality::{LocalityId, ZoneProximity},
};

/// The percentage of an even share of the healthy weight that is enough for all answers.
const MIN_HEALTHY_PERCENT: f64 = 70.0;
/// The highest SRV weight while answers are shared.
const MAX_SHARED_WEIGHT: f64 = 1000.0;

/// The shares of one name.
#[derive(Clone, Debug)]
pub(crate) struct ZoneShares {
    own: LocalityId,
    areas: [ZoneArea; 3],
}

/// The instances of one [`ZoneProximity`].
#[derive(Clone, Copy, Debug, Default)]
struct ZoneArea {
    /// The number of zones with registered instances.
    zones: u32,
    /// The sum of the healthy instances' [`draw_weight`]s, and the highest one.
    weight: f64,
    max_weight: f64,
    share: f64,
}

impl ZoneShares {
    /// The shares for an agent in the zone `own`; `None` without healthy instances. `localities` is a buffer.
    pub(super) fn new<'g>(
        own: LocalityId,
        registered: impl Iterator<Item = &'g InstanceGroup>,
        healthy: impl Iterator<Item = &'g InstanceGroup>,
        localities: &mut Vec<LocalityId>,
    ) -> Option<Self> {
        let mut shares = Self { own, areas: Default::default() };
        localities.clear();
        localities.extend(registered.map(|group| group.traits.locality).filter(|locality| locality.is_known()));
        localities.sort_unstable();
        localities.dedup();
        for locality in localities {
            shares.area_mut(own.proximity_of(*locality)).zones += 1;
        }
        // The own zone may be spelled with and without its region.
        shares.areas[0].zones = shares.areas[0].zones.min(1);
        for group in healthy {
            let area = shares.area_mut(own.proximity_of(group.traits.locality));
            let weight = draw_weight(group.traits.rank(false).weight) as f64;
            area.weight += weight * group.len() as f64;
            area.max_weight = area.max_weight.max(weight);
        }
        let [zone, region, elsewhere] = &mut shares.areas;
        zone.share = zone.share_among(&[*zone, *region, *elsewhere]);
        region.share = (1.0 - zone.share) * region.share_among(&[*region, *elsewhere]);
        elsewhere.share = if elsewhere.weight > 0.0 { 1.0 - zone.share - region.share } else { 0.0 };
        shares.areas.iter().any(|area| area.weight > 0.0).then_some(shares)
    }

    pub(crate) fn proximity_of(&self, locality: LocalityId) -> ZoneProximity {
        self.own.proximity_of(locality)
    }

    /// The share of the answers, 0 to 1.
    pub(crate) fn share(&self, proximity: ZoneProximity) -> f64 {
        self.area(proximity).share
    }

    /// The agent's zone's part of the healthy weight, 0 to 1, and the number of zones.
    pub(crate) fn local_health(&self) -> (f64, u32) {
        let weight: f64 = self.areas.iter().map(|area| area.weight).sum();
        (self.area(ZoneProximity::SameZone).weight / weight, self.areas.iter().map(|area| area.zones).sum())
    }

    /// Puts the preference into an SRV record. Areas with a share keep the `best_priority`, and their weights add up to their
    /// shares. The others follow by proximity, before all instances with another priority.
    pub(super) fn adjust(&self, rank: SrvRank, locality: LocalityId, best_priority: u16) -> SrvRank {
        let proximity = self.proximity_of(locality);
        let behind_reserves_up_to = |last: ZoneProximity| {
            let areas = self.areas.iter().take(last as usize + 1);
            let reserves = areas.map(|area| u16::from(area.weight > 0.0 && area.share == 0.0));
            SrvRank { priority: rank.priority.saturating_add(reserves.sum()), ..rank }
        };
        let area = self.area(proximity);
        match rank.priority.cmp(&best_priority) {
            std::cmp::Ordering::Less => rank,
            std::cmp::Ordering::Greater => behind_reserves_up_to(ZoneProximity::Elsewhere),
            std::cmp::Ordering::Equal if area.share == 0.0 => behind_reserves_up_to(proximity),
            std::cmp::Ordering::Equal if area.share == 1.0 || rank.weight == 0 => rank,
            std::cmp::Ordering::Equal => {
                let chances = self.areas.iter().filter(|area| area.share > 0.0).map(|it| it.chance_of(it.max_weight));
                let relative = area.chance_of(draw_weight(rank.weight) as f64) / chances.fold(0.0, f64::max);
                SrvRank { weight: (relative * MAX_SHARED_WEIGHT).round().clamp(1.0, MAX_SHARED_WEIGHT) as u16, ..rank }
            }
        }
    }

    fn area(&self, proximity: ZoneProximity) -> &ZoneArea {
        let [zone, region, elsewhere] = &self.areas;
        match proximity {
            ZoneProximity::SameZone => zone,
            ZoneProximity::SameRegion => region,
            ZoneProximity::Elsewhere => elsewhere,
        }
    }

    fn area_mut(&mut self, proximity: ZoneProximity) -> &mut ZoneArea {
        let [zone, region, elsewhere] = &mut self.areas;
        match proximity {
            ZoneProximity::SameZone => zone,
            ZoneProximity::SameRegion => region,
            ZoneProximity::Elsewhere => elsewhere,
        }
    }
}

impl ZoneArea {
    /// Its share of the answers that go to `all`, which include it.
    fn share_among(&self, all: &[Self]) -> f64 {
        if self.weight == 0.0 {
            return 0.0;
        }
        let weight: f64 = all.iter().map(|area| area.weight).sum();
        let zones: u32 = all.iter().map(|area| area.zones).sum();
        // Divide last to avoid rounding errors: exactly 70 % must give exactly 1.
        (100.0 * self.weight * f64::from(zones) / (MIN_HEALTHY_PERCENT * weight * f64::from(self.zones))).min(1.0)
    }

    /// The chance that a client chooses one of its instances, which has this weight.
    fn chance_of(&self, weight: f64) -> f64 {
        self.share * weight / self.weight
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn area(zones: u32, weight: f64) -> ZoneArea {
        ZoneArea { zones, weight, ..ZoneArea::default() }
    }

    /// An even share of two zones among four is 50 of 100.
    #[test]
    fn an_area_of_several_zones_needs_the_weight_for_each() {
        for (weight, share) in [(50.0, 1.0), (35.0, 1.0), (17.5, 0.5), (0.0, 0.0)] {
            let region = area(2, weight);
            assert_eq!(region.share_among(&[region, area(2, 100.0 - weight)]), share, "{weight}");
        }
    }

    #[test]
    fn local_health_is_the_own_part_of_all_zones() {
        let shares = ZoneShares { own: LocalityId::default(), areas: [area(1, 2.0), area(2, 5.0), area(1, 1.0)] };
        assert_eq!(shares.local_health(), (0.25, 4));
    }
}
