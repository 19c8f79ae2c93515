//! Owners of member names that something else than gossip knows: in a cluster with access control the catalog, where a
//! node is written only by those who may.

use std::{fmt, sync::Arc};

use usher_model::NodeId;

type OwnerLookup = dyn Fn(&str) -> Option<NodeId> + Send + Sync;

/// Finds the node id that owns a name. Knows no owner by default: then the first member with a name has it.
#[derive(Clone, Default)]
pub struct NameRegistry(Option<Arc<OwnerLookup>>);

impl NameRegistry {
    /// A registry that calls `owner_of` with a member name.
    pub fn new(owner_of: impl Fn(&str) -> Option<NodeId> + Send + Sync + 'static) -> Self {
        Self(Some(Arc::new(owner_of)))
    }

    /// Whether the name is registered for the node with that id.
    pub(super) fn is_owner(&self, name: &str, node_id: &str) -> bool {
        let Some(owner_of) = &self.0 else { return false };
        !node_id.is_empty() && owner_of(name).is_some_and(|owner| owner == node_id)
    }
}

impl fmt::Debug for NameRegistry {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.debug_tuple("NameRegistry").field(&self.0.is_some()).finish()
    }
}
