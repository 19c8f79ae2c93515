//! Regions and availability zones, in a form that is cheap to store and compare.

use std::{
    hash::{BuildHasher, RandomState},
    sync::LazyLock,
};

/// Hashes of the names of a region and of a zone in it. 0 stands for an empty name.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub(crate) struct LocalityId {
    region: u32,
    zone: u32,
}

/// Where an instance is, seen from an agent. The nearest comes first.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum ZoneProximity {
    SameZone = 0,
    /// Another zone of the same region.
    SameRegion = 1,
    /// Another region, or an unknown place.
    Elsewhere = 2,
}

impl ZoneProximity {
    pub(crate) const ALL: [Self; 3] = [Self::SameZone, Self::SameRegion, Self::Elsewhere];
}

impl LocalityId {
    pub(crate) fn new(region: &str, zone: &str) -> Self {
        static HASHER: LazyLock<RandomState> = LazyLock::new(RandomState::new);
        let hash = |name: &str| if name.is_empty() { 0 } else { (HASHER.hash_one(name) >> 32) as u32 | 1 };
        Self { region: hash(region), zone: hash(zone) }
    }

    pub(crate) fn is_known(self) -> bool {
        self != Self::default()
    }

    /// Where `other` is, seen from this zone. A zone without a region is in any region.
    pub(crate) fn proximity_of(self, other: Self) -> ZoneProximity {
        let may_share_region = self.region == other.region || self.region == 0 || other.region == 0;
        if self.zone == other.zone && may_share_region {
            ZoneProximity::SameZone
        } else if self.region == other.region && self.region != 0 {
            ZoneProximity::SameRegion
        } else {
            ZoneProximity::Elsewhere
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn equal_zone_names_in_other_regions_are_other_zones() {
        let own = LocalityId::new("eu", "a");
        for (region, zone, expected) in [
            ("eu", "a", ZoneProximity::SameZone),
            ("", "a", ZoneProximity::SameZone),
            ("eu", "b", ZoneProximity::SameRegion),
            ("eu", "", ZoneProximity::SameRegion),
            ("us", "a", ZoneProximity::Elsewhere),
            ("", "b", ZoneProximity::Elsewhere),
            ("", "", ZoneProximity::Elsewhere),
        ] {
            assert_eq!(own.proximity_of(LocalityId::new(region, zone)), expected, "{region}/{zone}");
        }
    }
}
