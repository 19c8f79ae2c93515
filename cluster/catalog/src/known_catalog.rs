//! The view from which an agent routes traffic: its copy of the catalog, corrected during an outage.

use std::{net::IpAddr, ops::Deref, sync::Arc, time::Duration};

use arc_swap::Guard;
use usher_model::AnyCase;

use super::{
    host_knowledge::{CopyCorrections, network_of},
    state::CatalogState,
    unreported::NameChecksum,
};

/// The catalog as the agent knows it, from [`Catalog::known`](crate::Catalog::known). Code that decides or shows where
/// requests go takes this type, so that it cannot be given the uncorrected copy by accident.
pub struct KnownCatalog {
    pub(crate) state: Guard<Arc<CatalogState>>,
    /// The differences between `state` and the copy, if the copy may be stale.
    pub(crate) corrections: Option<Arc<CopyCorrections>>,
    pub(crate) age: Option<Duration>,
}

impl Deref for KnownCatalog {
    type Target = CatalogState;

    fn deref(&self) -> &CatalogState {
        &self.state
    }
}

impl KnownCatalog {
    /// A state to which this agent's checks and gossip do not apply: that of another datacenter, or a zone's revision.
    pub fn uncorrected(state: impl Into<Arc<CatalogState>>) -> Self {
        Self { state: Guard::from_inner(state.into()), corrections: None, age: None }
    }

    /// The view after a planned change. `next` must be derived from this view, whose corrections it keeps.
    #[must_use]
    pub fn with_state(&self, next: impl Into<Arc<CatalogState>>) -> Self {
        Self { corrections: self.corrections.clone(), age: self.age, ..Self::uncorrected(next) }
    }

    /// The corrected tables. Views that have the same pointer have the same data and corrections.
    pub fn shared_state(&self) -> &Arc<CatalogState> {
        &self.state
    }

    /// Time since the copy was last known to be current; `None` if it is.
    pub fn age(&self) -> Option<Duration> {
        self.age
    }

    /// Whether no server is reachable to fetch missing data from.
    pub fn is_cut_off(&self) -> bool {
        self.corrections.as_ref().is_some_and(|it| it.knowledge.is_cut_off || it.is_too_old)
    }

    /// Whether the copy of the catalog is left out, because it is older than the reader allows.
    pub fn is_too_old(&self) -> bool {
        self.corrections.as_ref().is_some_and(|it| it.is_too_old)
    }

    /// Whether the leader suspects a network partition, and so does not mark unreachable hosts as failed.
    pub fn is_held_back(&self) -> bool {
        self.corrections.as_ref().is_some_and(|it| it.knowledge.is_held_back)
    }

    /// Whether this agent's own checks or gossip have changed the service with that name.
    pub fn is_overruled(&self, service: &str) -> bool {
        self.corrections.as_ref().is_some_and(|it| it.overruled.contains(&AnyCase(service)))
    }

    /// Whether only this host's instances are known of the service with that name.
    pub fn has_only_own_instances(&self, service: &str) -> bool {
        self.corrections.as_ref().is_some_and(|it| it.incomplete.contains(&AnyCase(service)))
    }

    /// Whether a query may match instances of the service with that name although it matches none here.
    pub fn may_lack_instances(&self, service: &str) -> bool {
        let is_uncertain = |it: &Arc<CopyCorrections>| {
            it.knowledge.is_old_file
                || it.uncertain.contains(&AnyCase(service))
                || it.with_unknown_instances.contains(&NameChecksum::of(service))
        };
        self.has_only_own_instances(service) || self.corrections.as_ref().is_some_and(is_uncertain)
    }

    /// Whether no server can be asked for an address, and no member is in its network.
    pub fn is_in_other_network(&self, address: IpAddr) -> bool {
        let has_member = |it: &Arc<CopyCorrections>| it.knowledge.networks.contains(&network_of(address));
        self.is_cut_off() && !self.corrections.as_ref().is_some_and(has_member)
    }
}
