//! Compares this host's instances with the catalog's, and makes the record that it gossips. Pure.
//!
//! The record begins in an outage, and ends when the catalog has everything. An instance stays in it until then, even if it
//! is as before again: a reader's copy may be older than this host's.

use std::{collections::BTreeMap, time::Duration};

use tokio::time::Instant;
use usher_catalog::{
    NodeEntry,
    unreported::{ChecksumList, HostRecord, InstanceHealth, InstanceState, NameChecksum},
};
use usher_model::{CONSUL_SERVICE, Service};

use super::reported_node::ReportedNode;

/// Shortest time between two updates, each of which reaches every member.
const MIN_UPDATE_INTERVAL: Duration = Duration::from_secs(1);

/// The record that this agent has published.
#[derive(Default)]
pub(super) struct OwnRecord {
    pub(super) published: HostRecord,
    last_update: Option<Instant>,
}

/// This host's instances beside their versions in the catalog, by the checksums of their IDs.
pub(super) struct InstanceComparisons<'a> {
    instances: BTreeMap<NameChecksum, ComparedInstance<'a>>,
    /// The result of the checks of the node itself.
    node_health: InstanceHealth,
}

struct ComparedInstance<'a> {
    state: InstanceState,
    /// Each version that a copy may have, with its health if that is known.
    versions: Vec<(&'a Service, Option<InstanceHealth>)>,
    /// Whether it gets a state even if it does not differ.
    is_named: bool,
}

impl OwnRecord {
    /// Takes the `next` record, unless the last update is too recent. Returns whether it has to be published.
    pub(super) fn update(&mut self, next: HostRecord, is_urgent: bool, now: Instant) -> bool {
        let is_due = is_urgent || self.last_update.is_none_or(|last| now >= last + MIN_UPDATE_INTERVAL);
        if next == self.published || !is_due {
            return false;
        }
        self.published = next;
        self.last_update = Some(now);
        true
    }
}

impl<'a> InstanceComparisons<'a> {
    pub(super) fn new(own: &NodeEntry, reported: &'a ReportedNode) -> Self {
        let mut instances = BTreeMap::new();
        for service in &own.services {
            let state = InstanceState::new(service, InstanceHealth::on(own, service));
            instances.insert(NameChecksum::of(&service.id), ComparedInstance::new(state));
        }
        let copied = reported.copied.iter().flat_map(|entry| {
            // Readers need a state to return an instance of a host that they have as failed.
            let is_in = !entry.has_failed_host();
            entry.services.iter().map(move |service| (service, is_in.then(|| InstanceHealth::on(entry, service))))
        });
        let written = reported.written.iter().map(|service| (service, Some(InstanceHealth::Passing)));
        let before_start = reported.before_start.iter().map(|service| (service, None));
        let versions = copied.chain(written).chain(before_start);
        for (service, health) in versions.filter(|(service, _)| !service.id.is_spelled(CONSUL_SERVICE)) {
            let gone = || ComparedInstance::new(InstanceState::new(service, InstanceHealth::Passing).to_gone());
            instances.entry(NameChecksum::of(&service.id)).or_insert_with(gone).versions.push((service, health));
        }
        Self { instances, node_health: InstanceHealth::of(own.checks_of("")) }
    }

    /// Gives every instance a state. Readers may hold those of a former process.
    pub(super) fn name_all(&mut self) {
        self.instances.values_mut().for_each(|instance| instance.is_named = true);
    }

    pub(super) fn has_differences(&self) -> bool {
        self.instances.values().any(ComparedInstance::differs)
    }

    /// The record that follows the `published` one, in at most `max_bytes`.
    pub(super) fn into_record(mut self, published: &HostRecord, max_bytes: usize) -> HostRecord {
        for (id, state) in &published.states {
            self.instances.entry(*id).or_insert_with(|| ComparedInstance::new(state.to_gone())).is_named = true;
        }
        self.instances.retain(|_, instance| instance.is_named || instance.differs());
        let all_bytes: usize = self.instances.values().map(|instance| instance.state.encoded_length()).sum();
        let unusable = if all_bytes <= max_bytes {
            ChecksumList::default()
        } else if self.node_health.has_failed() {
            ChecksumList::all()
        } else {
            let losses = self.instances.iter().filter(|(_, instance)| instance.is_lost());
            losses.map(|(id, _)| *id).take(max_bytes / ChecksumList::ITEM_BYTES).collect()
        };
        let mut room = max_bytes.saturating_sub(unusable.encoded_length());
        let mut named = Vec::from_iter(self.instances);
        // The list takes an instance away for any loss, so those that work come first.
        named.sort_by_cached_key(|(_, instance)| (!instance.differs(), instance.state.health as u8));
        let mut states = BTreeMap::new();
        for (id, ComparedInstance { state, .. }) in named {
            if let Some(rest) = room.checked_sub(state.encoded_length()) {
                room = rest;
                states.insert(id, state);
            }
        }
        HostRecord { states, unusable }
    }
}

impl ComparedInstance<'_> {
    fn new(state: InstanceState) -> Self {
        Self { state, versions: Vec::new(), is_named: false }
    }

    fn differs(&self) -> bool {
        let is_same = |(known, health): &(&Service, Option<InstanceHealth>)| {
            *health == Some(self.state.health) && self.state.is_registered_as(known)
        };
        let is_new = self.versions.is_empty() && self.state.health != InstanceHealth::Gone;
        is_new || !self.versions.iter().all(is_same)
    }

    /// Whether it is worse than a version that readers may return. Without a version, a failure is news, too.
    fn is_lost(&self) -> bool {
        let mut returned = self.versions.iter().filter(|(_, health)| !health.is_some_and(InstanceHealth::has_failed));
        returned.any(|(known, _)| self.state.loss(known).is_some())
            || self.versions.is_empty() && self.state.health.has_failed()
    }
}

#[cfg(test)]
mod tests;
