//! The changes that a host cannot report to the servers, as it lists them in gossip tags.

use std::collections::BTreeSet;

use serde::{Deserialize, Serialize};
use usher_model::fold_case;

/// Stands for all instances of a host.
const ALL: &str = "*";

/// Instances of one host, by the checksums of their ids.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct InstanceSet(String);

impl InstanceSet {
    pub fn all() -> Self {
        Self(ALL.to_owned())
    }

    pub fn of<'i>(service_ids: impl Iterator<Item = &'i str>) -> Self {
        Self(service_ids.map(checksum).collect::<Vec<_>>().join(","))
    }

    pub fn from_tag(value: Option<&str>) -> Self {
        Self(value.unwrap_or_default().to_owned())
    }

    /// The value of its tag; `None` if it is empty.
    pub fn into_tag(self) -> Option<String> {
        Some(self.0).filter(|value| !value.is_empty())
    }

    pub fn contains(&self, service_id: &str) -> bool {
        let checksum = checksum(service_id);
        self.0.split(',').any(|item| item == checksum || item == ALL)
    }

    fn union(&self, other: &Self) -> Self {
        let items: BTreeSet<&str> =
            self.0.split(',').chain(other.0.split(',')).filter(|item| !item.is_empty()).collect();
        Self(Vec::from_iter(items).join(","))
    }
}

/// The instances of one host that the catalog has wrong.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct UnreportedChanges {
    /// Those that have failed, are gone, or have another name, address or port.
    pub unusable: InstanceSet,
    /// Those that have other tags.
    pub retagged: InstanceSet,
}

impl UnreportedChanges {
    #[must_use]
    pub fn union(&self, other: &Self) -> Self {
        Self { unusable: self.unusable.union(&other.unusable), retagged: self.retagged.union(&other.retagged) }
    }
}

fn checksum(service_id: &str) -> String {
    format!("{:08x}", crc32fast::hash(fold_case(service_id).as_bytes()))
}
