//! The changes that a host cannot report to the servers, as it lists them in gossip tags.

use std::collections::BTreeSet;

use serde::{Deserialize, Serialize};
use usher_model::fold_case;

/// Stands for all instances of a host.
const ALL: &str = "*";
/// Divides the unusable instances in a tag from the excused ones. Agents up to 0.4.0 take it for a checksum that matches
/// nothing, and so take both kinds for unusable.
const DIVIDER: &str = ",?,";

/// Instances of one host, by the checksums of their ids; or services, by those of their names.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct InstanceSet(String);

impl InstanceSet {
    pub fn all() -> Self {
        Self(ALL.to_owned())
    }

    pub fn of<'i>(service_ids: impl Iterator<Item = &'i str>) -> Self {
        Self(service_ids.map(checksum).collect::<Vec<_>>().join(","))
    }

    /// Parses the value of [`Self::into_tag`].
    pub fn from_tag(value: &str) -> Self {
        Self(value.to_owned())
    }

    /// The value of its tag; `None` if it is empty.
    pub fn into_tag(self) -> Option<String> {
        Some(self.0).filter(|value| !value.is_empty())
    }

    pub fn contains(&self, service_id: &str) -> bool {
        let checksum = checksum(service_id);
        self.0.split(',').any(|item| item == checksum || item == ALL)
    }

    pub fn checksums(&self) -> impl Iterator<Item = &str> {
        self.0.split(',').filter(|item| !item.is_empty())
    }

    fn union(&self, other: &Self) -> Self {
        let items: BTreeSet<&str> = self.checksums().chain(other.checksums()).collect();
        Self(Vec::from_iter(items).join(","))
    }
}

/// The instances of one host that the catalog has wrong.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct UnreportedChanges {
    /// Those that have failed, are gone, or have another name, address or port.
    pub unusable: InstanceSet,
    /// Those with a check that has failed in the outage.
    #[serde(default)]
    pub excused: InstanceSet,
    /// Those that have other tags.
    pub retagged: InstanceSet,
}

impl UnreportedChanges {
    /// Parses the values of [`Self::into_tags`].
    pub fn from_tags(values: [Option<&str>; 2]) -> Self {
        let [failed, retagged] = values.map(Option::unwrap_or_default);
        let (unusable, excused) = failed.split_once(DIVIDER).unwrap_or((failed, ""));
        let [unusable, excused, retagged] = [unusable, excused, retagged].map(InstanceSet::from_tag);
        Self { unusable, excused, retagged }
    }

    /// The values of the tags for failed and for retagged instances.
    pub fn into_tags(self) -> [Option<String>; 2] {
        let failed = match self.excused.into_tag() {
            Some(excused) => Some([self.unusable.0, excused].join(DIVIDER)),
            None => self.unusable.into_tag(),
        };
        [failed, self.retagged.into_tag()]
    }

    #[must_use]
    pub fn union(&self, other: &Self) -> Self {
        Self {
            unusable: self.unusable.union(&other.unusable),
            excused: self.excused.union(&other.excused),
            retagged: self.retagged.union(&other.retagged),
        }
    }
}

pub fn checksum(service_id: &str) -> String {
    format!("{:08x}", crc32fast::hash(fold_case(service_id).as_bytes()))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_previous_release_takes_excused_instances_for_unusable() {
        for unusable in [InstanceSet::default(), InstanceSet::of(["a"].into_iter())] {
            let excused = InstanceSet::of(["b", "c"].into_iter());
            let changes = UnreportedChanges { unusable, excused, ..UnreportedChanges::default() };
            let [failed, retagged] = changes.clone().into_tags();
            assert_eq!(UnreportedChanges::from_tags([failed.as_deref(), retagged.as_deref()]), changes);
            let undivided = InstanceSet(failed.unwrap());
            assert_eq!(["b", "c", "d"].map(|id| undivided.contains(id)), [true, true, false]);
        }
    }
}
