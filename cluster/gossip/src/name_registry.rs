//! Owners of member names that something else than gossip knows: in a cluster with access control the catalog, where a
//! node is written only by those who may.

use std::{fmt, sync::Arc};

type OwnerLookup = dyn Fn(&str) -> Option<String> + Send + Sync;

/// Finds the node id that owns a name. Knows no owner by default: then the first member with a name has it.
#[derive(Clone, Default)]
pub struct NameRegistry(Option<Arc<OwnerLookup>>);

impl NameRegistry {
    /// A registry that calls `owner_of` with a member name.
    pub fn new(owner_of: impl Fn(&str) -> Option<String> + Send + Sync + 'static) -> Self {
        Self(Some(Arc::new(owner_of)))
    }

    /// Whether the name is registered for the node with that id.
    pub(super) fn is_owner(&self, name: &str, node_id: &str) -> bool {
        let owner = self.0.as_ref().filter(|_| !node_id.is_empty()).and_then(|owner_of| owner_of(name));
        owner.is_some_and(|owner| owner.eq_ignore_ascii_case(node_id))
    }
}

impl fmt::Debug for NameRegistry {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.debug_tuple("NameRegistry").field(&self.0.is_some()).finish()
    }
}
