//! The short form of a host's record: lists that only take instances away. Agents up to 0.6.0 have nothing else, and newer
//! ones use them for the instances whose states do not fit into the record.

use std::collections::BTreeSet;

use serde::{Deserialize, Serialize};

use super::{InstanceLoss, NameChecksum};

/// Stands for all instances of a host.
const ALL: &str = "*";
/// Divides the unusable instances in a tag from the excused ones. Agents up to 0.4.0 take it for a checksum that matches
/// nothing, and so take both kinds for unusable.
const DIVIDER: &str = ",?,";

/// Instances of one host, by the checksums of their ids; or services, by those of their names.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct ChecksumList(String);

impl ChecksumList {
    pub fn all() -> Self {
        Self(ALL.to_owned())
    }

    pub fn contains(&self, checksum: NameChecksum) -> bool {
        self.items().any(|item| item == ALL || NameChecksum::parse(item) == Some(checksum))
    }

    pub fn checksums(&self) -> impl Iterator<Item = NameChecksum> {
        self.items().filter_map(NameChecksum::parse)
    }

    fn items(&self) -> impl Iterator<Item = &str> {
        self.0.split(',').filter(|item| !item.is_empty())
    }

    /// The value of its tag; `None` if it is empty.
    fn to_tag(&self) -> Option<String> {
        Some(self.0.clone()).filter(|value| !value.is_empty())
    }

    fn union(&self, other: &Self) -> Self {
        let items: BTreeSet<&str> = self.items().chain(other.items()).collect();
        Self(Vec::from_iter(items).join(","))
    }
}

impl FromIterator<NameChecksum> for ChecksumList {
    fn from_iter<I: IntoIterator<Item = NameChecksum>>(checksums: I) -> Self {
        let items: Vec<String> = checksums.into_iter().map(|checksum| checksum.to_string()).collect();
        Self(items.join(","))
    }
}

/// The instances of one host that the catalog has wrong.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct ChangeLists {
    /// Those that have failed, are gone, or have another name, address or port.
    pub unusable: ChecksumList,
    /// Those with a check that has failed in the outage.
    pub excused: ChecksumList,
    /// Those that have other tags.
    pub retagged: ChecksumList,
    /// The services with a healthy instance that the catalog does not have as such.
    pub recovered: ChecksumList,
}

impl ChangeLists {
    /// Parses the values of [`Self::to_tags`].
    pub fn from_tags(values: [Option<&str>; 3]) -> Self {
        let [failed, retagged, recovered] = values.map(Option::unwrap_or_default);
        let (unusable, excused) = failed.split_once(DIVIDER).unwrap_or((failed, ""));
        let [unusable, excused, retagged, recovered] =
            [unusable, excused, retagged, recovered].map(|value| ChecksumList(value.to_owned()));
        Self { unusable, excused, retagged, recovered }
    }

    /// The values of the tags for failed instances, retagged instances and recovered services.
    pub fn to_tags(&self) -> [Option<String>; 3] {
        let failed = match self.excused.to_tag() {
            Some(excused) => Some(format!("{}{DIVIDER}{excused}", self.unusable.0)),
            None => self.unusable.to_tag(),
        };
        [failed, self.retagged.to_tag(), self.recovered.to_tag()]
    }

    /// The worst loss that they list for the instance with this id.
    pub fn loss(&self, id: NameChecksum) -> Option<InstanceLoss> {
        let lists = [
            (&self.unusable, InstanceLoss::Unusable),
            (&self.retagged, InstanceLoss::Retagged),
            (&self.excused, InstanceLoss::Excused),
        ];
        lists.into_iter().find(|(list, _)| list.contains(id)).map(|(_, loss)| loss)
    }

    /// These lists with the losses of `earlier` ones.
    #[must_use]
    pub fn with_losses_of(&self, earlier: &Self) -> Self {
        Self {
            unusable: self.unusable.union(&earlier.unusable),
            excused: self.excused.union(&earlier.excused),
            retagged: self.retagged.union(&earlier.retagged),
            recovered: self.recovered.clone(),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn agents_up_to_0_4_0_take_excused_instances_for_unusable() {
        let [a, b, c, d] = ["a", "b", "c", "d"].map(NameChecksum::of);
        for unusable in [ChecksumList::default(), ChecksumList::from_iter([a])] {
            let lists = ChangeLists { unusable, excused: ChecksumList::from_iter([b, c]), ..ChangeLists::default() };
            let tags = lists.to_tags();
            assert_eq!(ChangeLists::from_tags(tags.each_ref().map(Option::as_deref)), lists);
            let undivided = ChecksumList(tags[0].clone().unwrap());
            assert_eq!([b, c, d].map(|id| undivided.contains(id)), [true, true, false]);
        }
    }

    /// The checksums are those of `crc32`.
    #[test]
    fn the_tags_are_those_of_0_6_0() {
        let list = |text| ChecksumList::from_iter([NameChecksum::of(text)]);
        let lists = ChangeLists { unusable: list("A"), excused: list("b"), retagged: list("c"), recovered: list("d") };
        assert_eq!(lists.to_tags().map(Option::unwrap), ["e8b7be43,?,71beeff9", "06b9df6f", "98dd4acc"]);
    }
}
