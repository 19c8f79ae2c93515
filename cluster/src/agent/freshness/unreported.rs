//! Compares this host's registrations with its copy of the catalog, for the gossip tags that list the differences.

use std::{collections::BTreeSet, sync::Arc};

use usher_catalog::{
    Lookup, NodeEntry, SubscriptionKey,
    unreported::{InstanceSet, UnreportedChanges},
};
use usher_model::{CONSUL_SERVICE, Check, HealthStatus, Service, UNREPORTED_PREFIX};

use crate::{agent::Inner, role::AgentRole};

/// Instances that both tags list together. With them a member's record still fits into a datagram.
const MAX_LISTED: usize = 64;
/// Services that are listed as recovered besides. Further ones are left out.
const MAX_RECOVERED: usize = 16;

/// This agent's node as the catalog has it.
pub(super) struct ReportedNode {
    /// The entry in the copy.
    pub(super) copied: Option<Arc<NodeEntry>>,
    /// The services that the catalog has accepted since.
    pub(super) written: Vec<Arc<Service>>,
}

impl ReportedNode {
    pub(super) fn of(agent: &Inner) -> Self {
        let state = agent.node.catalog.state();
        let name = &agent.node.options.node_name;
        let index = match agent.role {
            AgentRole::Server(_) => state.applied_index(),
            AgentRole::Client(_) => state.subscription_index(&SubscriptionKey::node(name)).unwrap_or(0),
        };
        let copied = if let Lookup::Found(entry) = state.node_entry(name) { Some(entry.clone()) } else { None };
        Self { copied, written: agent.local.services_written_after(index) }
    }

    /// All its services; `None` if the copy lacks the node.
    pub(super) fn services(self) -> Option<Vec<Arc<Service>>> {
        Some(self.copied?.services.iter().cloned().chain(self.written).collect())
    }
}

/// The instances that others may return wrongly. `copied` is the catalog's entry of the `own` node, as far as it is known.
/// `written` are the services that the catalog has accepted since.
pub(super) fn find_changes(own: &NodeEntry, copied: Option<&NodeEntry>, written: &[Arc<Service>]) -> UnreportedChanges {
    let is_critical = |check: &Arc<Check>| check.counts_as_critical() && !check.id.starts_with(UNREPORTED_PREFIX);
    if own.checks_of("").any(is_critical) {
        return UnreportedChanges { unusable: InstanceSet::all(), ..UnreportedChanges::default() };
    }
    let failed = own.services.iter().filter(|service| own.checks_of(&service.id).any(is_critical));
    let mut unusable: BTreeSet<&str> = failed.map(|service| service.id.as_str()).collect();
    let mut retagged = BTreeSet::new();
    for known in copied
        .iter()
        .flat_map(|entry| &entry.services)
        .chain(written)
        .filter(|known| !known.id.is_spelled(CONSUL_SERVICE))
    {
        match own.service(&known.id).filter(|service| has_endpoint_of(service, known)) {
            None => _ = unusable.insert(&known.id),
            Some(service) if is_retagged(service, known) => {
                retagged.insert(known.id.as_str());
            }
            Some(_) => {}
        }
    }
    let written: BTreeSet<&str> = written.iter().map(|service| service.id.as_str()).collect();
    let is_news = |id: &&str| written.contains(id) || !copied.is_some_and(|entry| entry.checks_of(id).any(is_critical));
    let unusable: Vec<&str> = unusable.into_iter().filter(is_news).take(MAX_LISTED).collect();
    let room = MAX_LISTED - unusable.len();
    let retagged: Vec<&str> = retagged.into_iter().filter(is_news).take(room).collect();
    UnreportedChanges {
        excused: find_excused(own, room - retagged.len()),
        retagged: InstanceSet::of(retagged.into_iter()),
        unusable: InstanceSet::of(unusable.into_iter()),
    }
}

/// The services of which the `own` node has a healthy instance that others do not know as such: it is new, has new tags, or is
/// critical in the catalog. Without the `copied` entry, those that the catalog has accepted are taken for healthy.
pub(super) fn find_recovered(own: &NodeEntry, copied: Option<&NodeEntry>, written: &[Arc<Service>]) -> InstanceSet {
    let is_known_as_healthy = |service: &Service| {
        let is_same = |known: &Arc<Service>| known.id == service.id && !is_retagged(service, known);
        match copied {
            Some(entry) => {
                entry.service(&service.id).is_some_and(is_same)
                    && checks_of(entry, service).all(|it| !it.counts_as_critical())
            }
            None => written.iter().any(is_same),
        }
    };
    let is_healthy = |service: &Service| {
        checks_of(own, service).all(|check| check.status != HealthStatus::Critical && !check.is_excused)
    };
    let recovered = own.services.iter().filter(|service| is_healthy(service) && !is_known_as_healthy(service));
    let names: BTreeSet<&str> = recovered.map(|service| service.name.as_str()).collect();
    InstanceSet::of(names.into_iter().take(MAX_RECOVERED))
}

/// The checks of an instance, with those of its node.
fn checks_of<'e>(entry: &'e NodeEntry, service: &'e Service) -> impl Iterator<Item = &'e Arc<Check>> {
    entry.checks_of("").chain(entry.checks_of(&service.id))
}

/// Up to `max` instances with an excused check.
fn find_excused(own: &NodeEntry, max: usize) -> InstanceSet {
    let is_excused = |id: &str| own.checks_of(id).any(|check| check.is_excused);
    if is_excused("") {
        return InstanceSet::all();
    }
    InstanceSet::of(own.services.iter().map(|service| service.id.as_str()).filter(|id| is_excused(id)).take(max))
}

fn is_retagged(service: &Service, known: &Service) -> bool {
    service.tags != known.tags && !service.enable_tag_override
}

fn has_endpoint_of(service: &Service, other: &Service) -> bool {
    service.name == other.name && service.address == other.address && service.port == other.port
}

#[cfg(test)]
mod tests {
    use super::*;

    fn node(services: &[(&str, i64, &str)]) -> NodeEntry {
        let service = |(id, port, tag): &(&str, i64, &str)| {
            let tags = vec![(*tag).to_owned()];
            Arc::new(Service { id: (*id).into(), name: "db".into(), port: *port, tags, ..Service::default() })
        };
        NodeEntry::new(Arc::default(), services.iter().map(service), [])
    }

    #[test]
    fn moved_removed_and_retagged_instances_are_listed() {
        let copied = node(&[("gone", 1, "a"), ("moved", 1, "a"), ("retagged", 1, "a"), ("same", 1, "a")]);
        let own = node(&[("moved", 2, "a"), ("new", 1, "a"), ("retagged", 1, "b"), ("same", 1, "a")]);
        let changes = find_changes(&own, Some(&copied), &[]);
        assert_eq!(changes.unusable, InstanceSet::of(["gone", "moved"].into_iter()));
        assert_eq!(changes.retagged, InstanceSet::of(["retagged"].into_iter()));
        assert_eq!(find_changes(&own, None, &[]), UnreportedChanges::default());
    }

    #[test]
    fn writes_count_before_the_copy_has_them() {
        let written = node(&[("gone", 1, "a"), ("retagged", 1, "a"), ("same", 1, "a")]);
        let written: Vec<_> = written.services.iter().cloned().collect();
        let changes = find_changes(&node(&[("retagged", 1, "b"), ("same", 1, "a")]), Some(&node(&[])), &written);
        assert_eq!(changes.unusable, InstanceSet::of(["gone"].into_iter()));
        assert_eq!(changes.retagged, InstanceSet::of(["retagged"].into_iter()));
    }

    #[test]
    fn a_service_has_recovered_if_a_healthy_instance_is_new_retagged_or_critical_in_the_catalog() {
        let passing = node(&[("a", 1, "")]);
        let check =
            Check { id: "c".into(), service_id: "a".into(), status: HealthStatus::Critical, ..Check::default() };
        let failing = NodeEntry::new(Arc::default(), passing.services.iter().cloned(), [Arc::new(check)]);
        let empty = node(&[]);
        let cases = [(&passing, &failing), (&passing, &empty), (&passing, &passing), (&failing, &empty)];
        let listed = cases.map(|(own, copied)| find_recovered(own, Some(copied), &[]).contains("db"));
        assert_eq!(listed, [true, true, false, false]);
        let promoted = node(&[("a", 1, "primary")]);
        assert!(find_recovered(&promoted, Some(&passing), &[]).contains("db"));
        assert!(find_recovered(&promoted, None, &Vec::from_iter(passing.services.iter().cloned())).contains("db"));
    }

    #[test]
    fn only_the_id_of_the_servers_own_service_is_left_out() {
        let listed = |id| find_changes(&node(&[]), Some(&node(&[(id, 1, "a")])), &[]).unusable.contains(id);
        assert_eq!(["consul", "Consul"].map(listed), [false, true]);
    }
}
