//! The record in which a host that cannot report to the servers gossips the state of its instances. Pure.
//!
//! ```text
//!   registrations and checks ─► InstanceState ─► HostRecord ─► gossip ─► overlay on a copy ─► the ordinary selection
//! ```
//!
//! A record has checksums in place of names. A reader can use only what its copy has, so gossip admits no address.

mod lists;
pub(crate) mod overlay;
mod state;

use std::{collections::BTreeMap, fmt};

use serde::{Deserialize, Serialize};
use usher_model::{Service, TagKey, fold_case};

pub use self::{
    lists::{ChangeLists, ChecksumList},
    overlay::{loss_check, without_excuse},
    state::{InstanceHealth, InstanceState, is_run_by_agent},
};

/// Stands for an ID, a name or a tag, in any case.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct NameChecksum(u32);

/// The way in which an instance is worse than the catalog may have it. The worst is the lowest.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum InstanceLoss {
    /// It is gone or has moved.
    Withdrawn,
    InMaintenance,
    /// The lists give no reason.
    Unusable,
    Failed,
    Retagged,
    Excused,
}

/// A host's word on its instances.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct HostRecord {
    /// By the checksums of their IDs.
    #[serde(default, with = "state::as_text")]
    pub states: BTreeMap<NameChecksum, InstanceState>,
    /// They count for the instances that have no state.
    #[serde(flatten)]
    pub lists: ChangeLists,
}

impl NameChecksum {
    pub fn of(text: &str) -> Self {
        Self(crc32fast::hash(fold_case(text).as_bytes()))
    }

    fn parse(text: &str) -> Option<Self> {
        u32::from_str_radix(text, 16).ok().map(Self)
    }
}

impl fmt::Display for NameChecksum {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{:08x}", self.0)
    }
}

impl HostRecord {
    /// The keys of its gossip tags, in the order of [`Self::to_tags`].
    pub const TAGS: [TagKey; 4] = [TagKey::Instances, TagKey::Unreported, TagKey::Retagged, TagKey::Recovered];

    /// Parses the values of [`Self::to_tags`]. States in an unknown format are left out.
    pub fn from_tags([states, lists @ ..]: [Option<&str>; 4]) -> Self {
        Self { states: states.and_then(state::decode).unwrap_or_default(), lists: ChangeLists::from_tags(lists) }
    }

    /// The values of the tags for its states and its lists.
    pub fn to_tags(&self) -> [Option<String>; 4] {
        let [failed, retagged, recovered] = self.lists.to_tags();
        [(!self.states.is_empty()).then(|| state::encode(&self.states)), failed, retagged, recovered]
    }

    pub fn is_empty(&self) -> bool {
        *self == Self::default()
    }

    /// The loss of an instance that the catalog has as `known`.
    pub fn loss(&self, known: &Service) -> Option<InstanceLoss> {
        let id = NameChecksum::of(&known.id);
        match self.states.get(&id) {
            Some(state) => state.loss(known),
            None => self.lists.loss(id),
        }
    }

    /// This record with the word of an `earlier` one on the instances that it does not name.
    #[must_use]
    pub fn over(&self, earlier: &Self) -> Self {
        let mut states = earlier.states.clone();
        states.retain(|id, _| self.lists.loss(*id).is_none());
        states.extend(self.states.clone());
        Self { states, lists: self.lists.with_losses_of(&earlier.lists) }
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
        assert_eq!(losses, [Some(InstanceLoss::Unusable), Some(InstanceLoss::Retagged), None]);
    }

    #[test]
    fn a_later_list_goes_before_an_earlier_state() {
        let service = Service { id: "a".into(), ..Service::default() };
        let id = NameChecksum::of("a");
        let states = [(id, InstanceState::new(&service, InstanceHealth::Passing))].into();
        let passing = HostRecord { states, ..HostRecord::default() };
        let lists = ChangeLists { unusable: ChecksumList::all(), ..ChangeLists::default() };
        let failed = HostRecord { lists, ..HostRecord::default() };
        assert_eq!(failed.over(&passing).loss(&service), Some(InstanceLoss::Unusable));
        assert_eq!(passing.over(&failed).loss(&service), None);
    }
}
