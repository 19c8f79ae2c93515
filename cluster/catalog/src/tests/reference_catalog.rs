//! A reference implementation of the catalog, as simple as possible: lists that are searched from end to end, and
//! nothing computed in advance. It gives the expected results.

use std::collections::{BTreeMap, BTreeSet};

use usher_model::{Check, HealthStatus, Node, Service, ServiceName};

use super::super::{
    CoordinateEntry, Topic,
    command::{Command, CommandRefusal, Deregistration, Registration},
};

#[derive(Clone, Default)]
pub(super) struct ReferenceCatalog {
    pub(super) nodes: Vec<Node>,
    pub(super) services: Vec<(String, Service)>,
    pub(super) checks: Vec<Check>,
    coordinates: Vec<CoordinateEntry>,
}

fn eq_ignore_case(left: &str, right: &str) -> bool {
    left.eq_ignore_ascii_case(right)
}

fn lower_case(text: &str) -> String {
    text.to_ascii_lowercase()
}

impl ReferenceCatalog {
    /// Applies a command. Returns the state after each of its steps; the last one is the result.
    pub(super) fn apply(&mut self, index: u64, command: &Command) -> Result<Vec<ReferenceCatalog>, CommandRefusal> {
        let mut steps = Vec::new();
        match command {
            Command::Register(registration) => {
                let mut next = self.clone();
                next.register(index, registration, &mut steps)?;
                *self = next;
            }
            Command::Deregister(deregistration) => self.deregister(deregistration, &mut steps),
            Command::UpdateCoordinates(coordinates) => self.update_coordinates(coordinates, &mut steps),
            _ => unreachable!("they have tests of their own"),
        }
        steps.push(self.clone());
        Ok(steps)
    }

    fn register(
        &mut self,
        index: u64,
        registration: &Registration,
        steps: &mut Vec<ReferenceCatalog>,
    ) -> Result<(), CommandRefusal> {
        self.register_node(index, registration, steps)?;
        steps.push(self.clone());
        if let Some(service) = &registration.service {
            if service.meta.contains_key("") {
                return Err(CommandRefusal::Invalid(format!(
                    "failed inserting service: Invalid Service Meta for node {} and serviceID {}: \
                     Couldn't load metadata pair ('', ''): Key cannot be blank",
                    registration.node, service.id
                )));
            }
            self.register_service(index, &registration.node, service);
            steps.push(self.clone());
        }
        for check in &registration.checks {
            self.register_check(index, &registration.node, check)?;
            steps.push(self.clone());
        }
        Ok(())
    }

    fn register_node(
        &mut self,
        index: u64,
        registration: &Registration,
        steps: &mut Vec<ReferenceCatalog>,
    ) -> Result<(), CommandRefusal> {
        let by_name = self.nodes.iter().find(|node| eq_ignore_case(&node.name, &registration.node)).cloned();
        if by_name.is_some() && registration.skip_node_update {
            return Ok(());
        }
        let mut new = Node {
            id: registration.node_id.clone(),
            name: registration.node.clone(),
            address: registration.address.clone(),
            datacenter: registration.datacenter.clone(),
            tagged_addresses: registration.tagged_addresses.clone(),
            meta: registration.node_meta.clone(),
            resolved_names: None,
            create_index: by_name.as_ref().map_or(index, |node| node.create_index),
            modify_index: index,
        };
        if let (Some(known), "") = (&by_name, new.id.as_str()) {
            new.id = known.id.clone();
        }
        if let Some(known) = &by_name {
            new.modify_index = known.modify_index;
            if *known == new {
                return Ok(());
            }
            new.modify_index = index;
        }
        let by_id = self.nodes.iter().find(|node| !new.id.is_empty() && eq_ignore_case(&node.id, &new.id)).cloned();
        if let Some(holder) =
            by_name.as_ref().filter(|node| !registration.node_id.is_empty() && !eq_ignore_case(&node.id, &new.id))
        {
            let alive = self.checks.iter().any(|check| {
                eq_ignore_case(&check.node, &holder.name)
                    && check.id.is_spelled("serfHealth")
                    && check.status != HealthStatus::Critical
            });
            if alive && (by_id.is_some() || !holder.id.is_empty()) {
                let address = if by_id.is_some() { format!(" ({})", new.address) } else { String::new() };
                return Err(CommandRefusal::Conflict(format!(
                    "failed inserting node: Error while renaming Node ID: \"{}\"{address}: Node name {} is reserved by \
                     node {} with name {} ({})",
                    new.id, new.name, holder.id, holder.name, holder.address
                )));
            }
        }
        if let Some(old) = by_id.filter(|node| !eq_ignore_case(&node.name, &new.name)) {
            new.create_index = old.create_index;
            self.remove_node(&old.name, steps);
            steps.push(self.clone());
        }
        self.nodes.retain(|node| !eq_ignore_case(&node.name, &new.name));
        self.nodes.push(new);
        Ok(())
    }

    fn register_service(&mut self, index: u64, node: &str, service: &Service) {
        let known =
            self.services.iter().find(|(on, known)| eq_ignore_case(on, node) && eq_ignore_case(&known.id, &service.id));
        let mut new = Service { create_index: index, modify_index: index, ..service.clone() };
        if let Some((_, known)) = known {
            new.create_index = known.create_index;
            if known.has_fields_of(&new) {
                return;
            }
            new.kept_endpoint_index = new.endpoint_index_after(known);
        }
        for check in &mut self.checks {
            let is_current = check.service_name.is_spelled(&new.name) && *check.service_tags == *new.tags;
            if eq_ignore_case(&check.node, node) && eq_ignore_case(&check.service_id, &new.id) && !is_current {
                check.service_id = new.id.clone();
                check.service_name = new.name.clone();
                check.service_tags = new.tags.clone().into();
                check.modify_index = index;
            }
        }
        self.services.retain(|(on, known)| !(eq_ignore_case(on, node) && eq_ignore_case(&known.id, &new.id)));
        self.services.push((lower_case(node), new));
    }

    fn register_check(&mut self, index: u64, node: &str, check: &Check) -> Result<(), CommandRefusal> {
        let known = self.nodes.iter().find(|known| eq_ignore_case(&known.name, node)).expect("registered before");
        let mut new = Check {
            node: known.name.clone(),
            service_name: ServiceName::default(),
            service_tags: Default::default(),
            create_index: index,
            modify_index: index,
            ..check.clone()
        };
        if !new.service_id.is_empty() {
            let service = self
                .services
                .iter()
                .find(|(on, known)| eq_ignore_case(on, node) && eq_ignore_case(&known.id, &new.service_id));
            let Some((_, service)) = service else {
                return Err(CommandRefusal::MissingService { node: node.to_owned() });
            };
            new.service_id = service.id.clone();
            new.service_name = service.name.clone();
            new.service_tags = service.tags.clone().into();
        }
        if let Some(known) =
            self.checks.iter().find(|known| eq_ignore_case(&known.node, node) && eq_ignore_case(&known.id, &new.id))
        {
            new.create_index = known.create_index;
            new.modify_index = known.modify_index;
            if *known == new {
                return Ok(());
            }
            new.modify_index = index;
        }
        self.checks.retain(|known| !(eq_ignore_case(&known.node, &new.node) && eq_ignore_case(&known.id, &new.id)));
        self.checks.push(new);
        Ok(())
    }

    fn deregister(&mut self, deregistration: &Deregistration, steps: &mut Vec<ReferenceCatalog>) {
        let node = &deregistration.node;
        if !deregistration.service_id.is_empty() {
            self.services.retain(|(on, service)| {
                !(eq_ignore_case(on, node) && eq_ignore_case(&service.id, &deregistration.service_id))
            });
            self.checks.retain(|check| {
                !(eq_ignore_case(&check.node, node) && eq_ignore_case(&check.service_id, &deregistration.service_id))
            });
        } else if !deregistration.check_id.is_empty() {
            self.checks.retain(|check| {
                !(eq_ignore_case(&check.node, node) && eq_ignore_case(&check.id, &deregistration.check_id))
            });
        } else {
            self.remove_node(node, steps);
        }
    }

    fn remove_node(&mut self, name: &str, steps: &mut Vec<ReferenceCatalog>) {
        for id in self.services_on(name).into_iter().map(|service| service.id.clone()).collect::<Vec<_>>() {
            self.services.retain(|(on, service)| !(eq_ignore_case(on, name) && service.id == id));
            steps.push(self.clone());
        }
        self.nodes.retain(|node| !eq_ignore_case(&node.name, name));
        self.coordinates.retain(|entry| !eq_ignore_case(&entry.node, name));
        self.checks.retain(|check| !eq_ignore_case(&check.node, name));
    }

    fn update_coordinates(&mut self, all: &[CoordinateEntry], steps: &mut Vec<ReferenceCatalog>) {
        for new in all.iter().filter(|new| self.nodes.iter().any(|node| eq_ignore_case(&node.name, &new.node))) {
            self.coordinates.retain(|known| {
                !(eq_ignore_case(&known.node, &new.node) && eq_ignore_case(&known.segment, &new.segment))
            });
            self.coordinates.push(new.clone());
            self.coordinates.sort_by_key(|it| (lower_case(&it.node), lower_case(&it.segment)));
            steps.push(self.clone());
        }
    }

    /// The folded ids of a node's instances.
    pub(super) fn ids_on(&self, node: &str) -> Vec<String> {
        self.services_on(node).iter().map(|service| lower_case(&service.id)).collect()
    }

    /// The folded nodes and ids of a service's instances.
    pub(super) fn ids_of(&self, name: &str) -> std::collections::BTreeSet<(String, String)> {
        let instances = self.services.iter().filter(|(_, service)| eq_ignore_case(&service.name, name));
        instances.map(|(node, service)| (lower_case(node), lower_case(&service.id))).collect()
    }

    /// The expected result for a topic, as text. Where a change wakes without being visible in the result (a service
    /// without checks appeared), the text includes it.
    pub(super) fn answer(&self, topic: &Topic) -> String {
        match topic {
            Topic::Catalog => {
                let nodes = self.sorted_nodes().into_iter();
                let nodes = nodes.map(|node| (node, self.services_on(&node.name), self.checks_on(&node.name)));
                debug_text(&nodes.collect::<Vec<_>>())
            }
            Topic::Nodes => debug_text(&self.sorted_nodes()),
            Topic::Node(name) => {
                debug_text(&self.node(name).map(|node| (node, self.services_on(name), self.checks_on(name))))
            }
            Topic::NodeServices(name) => debug_text(&self.node(name).map(|node| (node, self.services_on(name)))),
            Topic::NodeChecks(name) => debug_text(&self.node(name).map(|_| (self.checks_on(name), self.ids_on(name)))),
            Topic::Services => debug_text(&Vec::from_iter(self.list(&[]).into_iter().map(|(name, _)| name))),
            Topic::Instances => {
                let with = |node: &&Node| !self.services_on(&node.name).is_empty();
                let nodes = self.sorted_nodes().into_iter().filter(with);
                debug_text(&nodes.map(|node| (node, self.services_on(&node.name))).collect::<Vec<_>>())
            }
            Topic::Service(name) => debug_text(&Some(self.instances(name)).filter(|found| !found.is_empty())),
            Topic::ServiceChecks(name) => {
                let of = |check: &&Check| eq_ignore_case(&check.service_name, name);
                debug_text(&(self.ids_of(name), self.sorted_checks().into_iter().filter(of).collect::<Vec<_>>()))
            }
            Topic::Checks => debug_text(&(self.sorted_checks(), self.answer(&Topic::Instances))),
            Topic::Coordinates => debug_text(&self.coordinates),
            Topic::ChecksInState(status) => debug_text(&(self.checks_in_state(status), self.answer(&Topic::Instances))),
            _ => unreachable!("no query here is paired with it"),
        }
    }

    pub(super) fn list(&self, meta: &[(String, String)]) -> Vec<(String, Vec<String>)> {
        let mut listed: BTreeMap<String, (String, BTreeSet<String>)> = BTreeMap::new();
        for node in self.sorted_nodes() {
            if !meta.iter().all(|(key, value)| node.meta.get(key) == Some(value)) {
                continue;
            }
            for service in self.services_on(&node.name) {
                let (_, tags) =
                    listed.entry(lower_case(&service.name)).or_insert((service.name.to_string(), BTreeSet::new()));
                tags.extend(service.tags.iter().cloned());
            }
        }
        listed.into_values().map(|(name, tags)| (name, tags.into_iter().collect())).collect()
    }

    fn sorted_nodes(&self) -> Vec<&Node> {
        let mut nodes: Vec<_> = self.nodes.iter().collect();
        nodes.sort_by_key(|node| lower_case(&node.name));
        nodes
    }

    fn sorted_checks(&self) -> Vec<&Check> {
        let mut checks: Vec<_> = self.checks.iter().collect();
        checks.sort_by_key(|check| (lower_case(&check.node), lower_case(&check.id)));
        checks
    }

    fn checks_in_state(&self, wanted: &HealthStatus) -> Vec<&Check> {
        let is = |check: &&Check| match (wanted, &check.status) {
            (HealthStatus::Other(_), HealthStatus::Other(_)) => true,
            (wanted, status) => wanted == status,
        };
        self.sorted_checks().into_iter().filter(is).collect()
    }

    fn node(&self, name: &str) -> Option<&Node> {
        self.nodes.iter().find(|node| eq_ignore_case(&node.name, name))
    }

    fn services_on(&self, node: &str) -> Vec<&Service> {
        let mut services: Vec<_> =
            self.services.iter().filter(|(on, _)| eq_ignore_case(on, node)).map(|(_, service)| service).collect();
        services.sort_by_key(|service| lower_case(&service.id));
        services
    }

    fn checks_on(&self, node: &str) -> Vec<&Check> {
        self.sorted_checks().into_iter().filter(|check| eq_ignore_case(&check.node, node)).collect()
    }

    /// The instances of a service with their nodes and checks, ordered by node and id.
    pub(super) fn instances(&self, name: &str) -> Vec<(&Node, &Service, Vec<&Check>)> {
        let mut found = Vec::new();
        for node in self.sorted_nodes() {
            for service in
                self.services_on(&node.name).into_iter().filter(|service| eq_ignore_case(&service.name, name))
            {
                let checks = self.checks_on(&node.name).into_iter();
                let (of_node, others): (Vec<_>, Vec<_>) = checks.partition(|check| check.service_id.is_empty());
                let own = others.into_iter().filter(|check| eq_ignore_case(&check.service_id, &service.id));
                found.push((node, service, of_node.into_iter().chain(own).collect()));
            }
        }
        found
    }
}

pub(super) fn debug_text(value: &impl std::fmt::Debug) -> String {
    format!("{value:?}")
}
