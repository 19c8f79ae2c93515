//! The record in which a host that cannot report to the servers gossips the state of its instances. Pure.
//!
//! ```text
//!   registrations and checks ─► InstanceState ─► HostRecord ─► gossip ─► overlay on a copy ─► the ordinary selection
//! ```
//!
//! A record has checksums in place of names. A reader can use only what its copy has, so gossip admits no address.
//!
//! A state is absolute, so it fits a copy of any age. An instance that the copy lacks makes its service uncertain, so that no
//! name of it is denied. If the states do not fit into the datagram, the tag `unreported` lists the losses in a short form.

pub(crate) mod overlay;
pub(crate) mod roles;
mod state;

use std::{
    collections::{BTreeMap, BTreeSet},
    fmt,
};

use serde::{Deserialize, Serialize};
use usher_model::{Service, TagKey, fold_case};

pub use self::{
    overlay::loss_check,
    state::{InstanceHealth, InstanceState},
};
pub use crate::entry::InstanceLoss;

/// Stands for an ID, a name or a tag, in any case.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct NameChecksum(u32);

/// A host's word on its instances.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct HostRecord {
    /// By the checksums of their IDs.
    #[serde(default, with = "state::as_text")]
    pub states: BTreeMap<NameChecksum, InstanceState>,
    /// A short form for the losses whose states do not fit. It counts for the instances that have no state.
    #[serde(default)]
    pub unusable: ChecksumList,
}

/// The checksums of IDs as text, separated by commas.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct ChecksumList(String);

impl ChecksumList {
    /// The bytes that each checksum takes.
    pub const ITEM_BYTES: usize = 9;
    const ALL: &str = "*";

    /// Stands for all instances of a host.
    pub fn all() -> Self {
        Self(Self::ALL.to_owned())
    }

    pub fn contains(&self, checksum: NameChecksum) -> bool {
        self.items().any(|item| item == Self::ALL || u32::from_str_radix(item, 16) == Ok(checksum.0))
    }

    pub fn encoded_length(&self) -> usize {
        self.0.len()
    }

    fn items(&self) -> impl Iterator<Item = &str> {
        self.0.split(',').filter(|item| !item.is_empty())
    }

    fn union(&self, other: &Self) -> Self {
        let items: BTreeSet<&str> = self.items().chain(other.items()).collect();
        Self(Vec::from_iter(items).join(","))
    }
}

impl FromIterator<NameChecksum> for ChecksumList {
    fn from_iter<I: IntoIterator<Item = NameChecksum>>(checksums: I) -> Self {
        Self(Vec::from_iter(checksums.into_iter().map(|checksum| checksum.to_string())).join(","))
    }
}

impl NameChecksum {
    pub fn of(text: &str) -> Self {
        Self(crc32fast::hash(fold_case(text).as_bytes()))
    }
}

impl fmt::Display for NameChecksum {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{:08x}", self.0)
    }
}

impl HostRecord {
    /// The keys of its gossip tags, in the order of [`Self::to_tags`].
    pub const TAGS: [TagKey; 2] = [TagKey::Instances, TagKey::Unreported];

    /// Parses the values of [`Self::to_tags`]. States in an unknown format are left out.
    pub fn from_tags([states, unusable]: [Option<&str>; 2]) -> Self {
        let unusable = ChecksumList(unusable.unwrap_or_default().to_owned());
        Self { states: states.and_then(state::decode).unwrap_or_default(), unusable }
    }

    /// The values of the tags for its states and its list.
    pub fn to_tags(&self) -> [Option<String>; 2] {
        [state::encode(&self.states), self.unusable.0.clone()].map(|value| (!value.is_empty()).then_some(value))
    }

    pub fn is_empty(&self) -> bool {
        *self == Self::default()
    }

    /// The loss of an instance that the catalog has as `known`.
    pub fn loss(&self, known: &Service) -> Option<InstanceLoss> {
        let id = NameChecksum::of(&known.id);
        match self.states.get(&id) {
            Some(state) => state.loss(known),
            None => self.unusable.contains(id).then_some(InstanceLoss::Unusable),
        }
    }

    /// This record with the word of an `earlier` one on the instances that it does not name.
    #[must_use]
    pub fn over(&self, earlier: &Self) -> Self {
        let mut states = earlier.states.clone();
        states.retain(|id, _| !self.unusable.contains(*id));
        states.extend(self.states.clone());
        Self { states, unusable: self.unusable.union(&earlier.unusable) }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_record_that_0_6_0_has_stored_is_read() {
        let stored = r#"{"unusable": "e8b7be43", "excused": "", "retagged": "71beeff9"}"#;
        let record: HostRecord = serde_json::from_str(stored).unwrap();
        let losses = ["a", "b", "c"].map(|id| record.loss(&Service { id: id.into(), ..Service::default() }));
        assert_eq!(losses, [Some(InstanceLoss::Unusable), None, None]);
    }

    /// The checksums are those of `crc32`.
    #[test]
    fn the_list_is_that_of_0_7_0() {
        let record =
            HostRecord { unusable: ["A", "b"].map(NameChecksum::of).into_iter().collect(), ..HostRecord::default() };
        assert_eq!(record.to_tags(), [None, Some("e8b7be43,71beeff9".to_owned())]);
        assert_eq!(HostRecord::from_tags([None, Some("e8b7be43,71beeff9")]), record);
    }

    #[test]
    fn a_later_list_goes_before_an_earlier_state() {
        let service = Service { id: "a".into(), ..Service::default() };
        let id = NameChecksum::of("a");
        let states = [(id, InstanceState::new(&service, InstanceHealth::Passing))].into();
        let passing = HostRecord { states, ..HostRecord::default() };
        let failed = HostRecord { unusable: ChecksumList::all(), ..HostRecord::default() };
        assert_eq!(failed.over(&passing).loss(&service), Some(InstanceLoss::Unusable));
        assert_eq!(passing.over(&failed).loss(&service), None);
    }
}
