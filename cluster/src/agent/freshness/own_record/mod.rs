//! Compares this host's instances with the catalog's, and makes the record that it gossips. Pure.
//!
//! The record begins in an outage, and ends when the catalog has everything. An instance stays in it until then, even if it
//! is as before again: a reader's copy may be older than this host's.

use std::{collections::BTreeMap, time::Duration};

use tokio::time::Instant;
use usher_catalog::{
    NodeEntry,
    unreported::{ChangeLists, ChecksumList, HostRecord, InstanceHealth, InstanceLoss, InstanceState, NameChecksum},
};
use usher_model::{CONSUL_SERVICE, SERF_HEALTH, Service};

use super::reported_node::ReportedNode;

/// Instances in the lists of losses together.
const MAX_LOSSES: usize = 64;
/// Services that are listed as recovered.
const MAX_RECOVERED: usize = 16;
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
            let is_in = entry.check(SERF_HEALTH).is_none_or(|check| !check.counts_as_critical());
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

    /// The record that follows the `published` one. Its states get what the lists leave of `max_bytes`. `has_successor` tells
    /// whether another host lists a service as recovered.
    pub(super) fn into_record(
        mut self,
        published: &HostRecord,
        max_bytes: usize,
        has_successor: impl Fn(NameChecksum) -> bool,
    ) -> HostRecord {
        let lists = self.lists(has_successor);
        for (id, state) in &published.states {
            self.instances.entry(*id).or_insert_with(|| ComparedInstance::new(state.to_gone())).is_named = true;
        }
        let mut named: Vec<_> = self.instances.into_iter().filter(|(_, it)| it.is_named || it.differs()).collect();
        // Removals come first, unless the lists have them already.
        named.sort_by_cached_key(|(id, it)| (!it.differs(), lists.unusable.contains(*id), it.loss().is_none()));
        let mut room = max_bytes.saturating_sub(lists.to_tags().iter().flatten().map(String::len).sum());
        let mut states = BTreeMap::new();
        for (id, ComparedInstance { state, .. }) in named {
            if let Some(rest) = room.checked_sub(state.encoded_length()) {
                room = rest;
                states.insert(id, state);
            }
        }
        HostRecord { states, lists }
    }

    fn lists(&self, has_successor: impl Fn(NameChecksum) -> bool) -> ChangeLists {
        if self.node_health.has_failed() {
            return ChangeLists { unusable: ChecksumList::all(), ..ChangeLists::default() };
        }
        let recovered = self.instances.values().filter(|it| it.has_recovered()).map(|it| it.state.service);
        let mut recovered = Vec::from_iter(recovered);
        recovered.sort_unstable();
        recovered.dedup();
        let [mut unusable, mut retagged, mut excused] = [const { Vec::new() }; 3];
        for (id, instance) in &self.instances {
            let InstanceState { service, health, .. } = instance.state;
            // Agents up to 0.6.0 do not return a successor, so that it cannot outrank this instance.
            let is_succeeded = health.is_excused() && (recovered.contains(&service) || has_successor(service));
            match instance.loss() {
                Some(loss) if loss <= InstanceLoss::Failed => unusable.push(*id),
                _ if is_succeeded => unusable.push(*id),
                loss => {
                    retagged.extend((loss == Some(InstanceLoss::Retagged)).then_some(*id));
                    excused.extend(health.is_excused().then_some(*id));
                }
            }
        }
        let mut room = MAX_LOSSES;
        let [unusable, retagged, excused] = [unusable, retagged, excused].map(|mut ids| {
            ids.truncate(room);
            room -= ids.len();
            ChecksumList::from_iter(ids)
        });
        ChangeLists {
            unusable,
            retagged,
            excused: if self.node_health.is_excused() { ChecksumList::all() } else { excused },
            recovered: recovered.into_iter().take(MAX_RECOVERED).collect(),
        }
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

    /// Its worst loss against a version that readers may return. Without a version, a failure is news, too.
    fn loss(&self) -> Option<InstanceLoss> {
        if self.versions.is_empty() {
            return self.state.health.has_failed().then_some(InstanceLoss::Failed);
        }
        let returned = self.versions.iter().filter(|(_, health)| !health.is_some_and(InstanceHealth::has_failed));
        returned.filter_map(|(known, _)| self.state.loss(known)).min()
    }

    /// Whether it is healthy, and is new, has new tags, or has failed in the catalog.
    fn has_recovered(&self) -> bool {
        let is_known_as_healthy = |(known, health): &(&Service, Option<InstanceHealth>)| {
            !self.state.is_retagged(known) && !health.is_some_and(InstanceHealth::has_failed)
        };
        self.state.health.is_healthy() && !self.versions.first().is_some_and(is_known_as_healthy)
    }
}

#[cfg(test)]
mod tests;
