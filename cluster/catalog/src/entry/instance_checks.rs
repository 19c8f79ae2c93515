//! The checks of an instance. Those of its node exist once for all instances there, with their verdict.

use std::{
    hash::{Hash, Hasher},
    sync::Arc,
};

use serde::{Serialize, Serializer, ser::SerializeSeq as _};
use usher_model::{Check, HealthStatus};

use super::Standing;

/// The checks of a node itself, ordered by id.
#[derive(Debug, PartialEq)]
pub(super) struct NodeChecks {
    pub(super) list: Box<[Arc<Check>]>,
    status: HealthStatus,
    standing: Standing,
}

impl NodeChecks {
    pub(super) fn new(list: Box<[Arc<Check>]>) -> Arc<Self> {
        let (status, standing) = (worst_status(&HealthStatus::Passing, &list), Standing::default().with(&list));
        Arc::new(Self { list, status, standing })
    }
}

/// The checks of an instance's node, then its own, each ordered by id.
#[derive(Clone, Debug, PartialEq)]
pub struct InstanceChecks {
    pub(super) of_node: Arc<NodeChecks>,
    pub(super) own: Box<[Arc<Check>]>,
}

impl InstanceChecks {
    pub fn iter(&self) -> impl DoubleEndedIterator<Item = &Arc<Check>> + Clone {
        self.of_node.list.iter().chain(&self.own)
    }

    pub fn len(&self) -> usize {
        self.of_node.list.len() + self.own.len()
    }

    pub fn is_empty(&self) -> bool {
        self.len() == 0
    }

    /// Those of the node, and its own.
    pub fn parts(&self) -> [&[Arc<Check>]; 2] {
        [&self.of_node.list, &self.own]
    }

    pub(super) fn status(&self) -> HealthStatus {
        worst_status(&self.of_node.status, &self.own)
    }

    pub(super) fn standing(&self) -> Standing {
        self.of_node.standing.with(&self.own)
    }
}

/// Keeps the order of the list.
impl From<Vec<Arc<Check>>> for InstanceChecks {
    fn from(mut checks: Vec<Arc<Check>>) -> Self {
        let own = checks.split_off(checks.iter().take_while(|check| check.service_id.is_empty()).count());
        Self { of_node: NodeChecks::new(checks.into()), own: own.into() }
    }
}

/// As one list, since agents of different releases compare digests.
impl Hash for InstanceChecks {
    fn hash<H: Hasher>(&self, hasher: &mut H) {
        hasher.write_usize(self.len());
        self.iter().for_each(|check| check.hash(hasher));
    }
}

/// As one list.
impl Serialize for InstanceChecks {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        let mut list = serializer.serialize_seq(Some(self.len()))?;
        self.iter().try_for_each(|check| list.serialize_element(check))?;
        list.end()
    }
}

fn worst_status(so_far: &HealthStatus, checks: &[Arc<Check>]) -> HealthStatus {
    let rank = |status: &HealthStatus| match status {
        HealthStatus::Passing => 0,
        HealthStatus::Warning => 1,
        HealthStatus::Other(_) => 2,
        HealthStatus::Critical => 3,
    };
    let statuses = checks.iter().map(|check| &check.status);
    statuses.fold(so_far, |worst, status| if rank(status) > rank(worst) { status } else { worst }).clone()
}
