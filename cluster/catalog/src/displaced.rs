//! Instances whose address and port a stranger has taken. Their stable names would lead to another program. Pure.
//!
//! A stranger is a [successor](Endpoint::is_successor) that is not the same program:
//!
//! | the successor is | it is a stranger if | found by |
//! |---|---|---|
//! | on the same node | it is of the same service, with another label | each reader of the service |
//! | on another node | it came when the host may have been dead, and is not the same member | the leader, which adds a check |
//!
//! Two services on one node may share a program, and a database may be registered at several agents. While one of their hosts
//! lives, the catalog cannot tell these from strangers. So the check stays when the host returns, whose own checks may then
//! pass at the stranger, until the two have different endpoints.

use std::{collections::HashMap, net::IpAddr, sync::Arc};

use usher_model::{Check, DISPLACED_PREFIX, HealthStatus, Node, SERF_HEALTH, Service};

use crate::{CatalogState, NodeEntry, ServiceInstance, endpoint::Endpoint};

/// The instance that has last registered each endpoint, among those of one service on one node.
pub struct LastMembers<'a>(HashMap<(&'a str, Endpoint), &'a ServiceInstance>);

impl<'a> LastMembers<'a> {
    /// `instances` are those of one service.
    pub fn new(instances: impl Iterator<Item = &'a ServiceInstance>) -> Self {
        let mut members = HashMap::new();
        for instance in instances {
            let Some(endpoint) = Self::endpoint_of(instance) else { continue };
            let last: &mut &ServiceInstance = members.entry(endpoint).or_insert(instance);
            if instance.service.endpoint_index() > last.service.endpoint_index() {
                *last = instance;
            }
        }
        Self(members)
    }

    /// The node and the endpoint of an instance. Only instances with equal ones displace each other.
    pub fn endpoint_of(instance: &ServiceInstance) -> Option<(&str, Endpoint)> {
        Some((instance.node.name.as_str(), Endpoint::of(&instance.service, &instance.node.address)?))
    }

    /// Whether another member on its node has taken the endpoint of an instance.
    pub fn displace(&self, instance: &'a ServiceInstance) -> bool {
        let ServiceInstance { node, service, .. } = instance;
        let Some(endpoint) = Endpoint::of(service, &node.address) else { return false };
        let Some(last) = self.0.get(&(node.name.as_str(), endpoint.clone())) else { return false };
        endpoint.is_successor(&node.name, service.endpoint_index(), (&last.node.name, &last.service))
            && !last.label_source().eq_ignore_ascii_case(instance.label_source())
    }
}

/// A change of the check that takes the stable name of an instance.
#[derive(Debug)]
pub enum DisplacementChange<'a> {
    Begins { check: Box<Check>, stranger: (&'a Node, &'a Service) },
    Ends { check: &'a Check },
}

impl NodeEntry {
    /// Whether one of its instances has the check of a displacement.
    pub fn has_displaced_instance(&self) -> bool {
        self.checks.iter().any(|check| check.id.starts_with(DISPLACED_PREFIX))
    }

    /// The index from which a `service` is known to fail; `None` while the host is alive.
    fn failure_index(&self, service: &Service) -> Option<u64> {
        let is_critical = |check: &&Arc<Check>| check.status == HealthStatus::Critical;
        let of_host = self.check(SERF_HEALTH).filter(is_critical)?.modify_index;
        Some(self.checks_of(&service.id).filter(is_critical).map(|check| check.modify_index).fold(of_host, u64::min))
    }
}

impl CatalogState {
    /// The nodes whose agents have failed.
    pub fn failed_nodes(&self) -> impl Iterator<Item = &NodeEntry> {
        let is_failure = |check: &Check| check.id.is_spelled(SERF_HEALTH) && check.status == HealthStatus::Critical;
        let failures = self.failing_checks.iter().filter(move |(_, check)| is_failure(check));
        failures.filter_map(|((node, _), _)| self.nodes.get(node)).map(|entry| &**entry)
    }

    /// The checks that a node needs or has to lose. A failure that is marked after `alive_index` may have begun then.
    pub fn displacement_changes<'a>(&'a self, entry: &'a NodeEntry, alive_index: u64) -> Vec<DisplacementChange<'a>> {
        // Most instances of a host have one address, which no other node has.
        let mut on_other_nodes = HashMap::new();
        let mut changes = Vec::new();
        for service in &entry.services {
            let id = format!("{DISPLACED_PREFIX}{}", service.id);
            let check = entry.check(&id);
            // A stranger stays one while the instance stays where it is.
            let Some(failure_index) = check.map(|_| service.endpoint_index()).or_else(|| entry.failure_index(service))
            else {
                continue;
            };
            let seen_index = |other: &Service| {
                // Instances of one service that register together are those of an external database.
                let has_come_with_it = other.name == service.name && service.endpoint_index() > alive_index;
                if has_come_with_it {
                    failure_index
                } else {
                    failure_index.min(alive_index.max(service.endpoint_index()))
                }
            };
            let stranger = Endpoint::of(service, &entry.node.address).and_then(|endpoint| {
                let address = endpoint.ip()?;
                let others = on_other_nodes.entry(address).or_insert_with(|| self.on_other_nodes(&entry.node, address));
                let others = others.iter().copied().filter(|(node, other)| endpoint.is_of(other, &node.address));
                let (later, earlier): (Vec<_>, Vec<_>) = others.partition(|(node, other)| {
                    endpoint.is_successor(&entry.node.name, seen_index(other), (&node.name, other))
                });
                let is_external =
                    earlier.iter().any(|(node, other)| other.name == service.name && self.holds_endpoint(node, other));
                later.into_iter().find(|(_, other)| !is_external && !is_same_member(service, other))
            });
            match (stranger, check) {
                (Some(stranger), None) => {
                    changes.push(DisplacementChange::Begins {
                        check: Box::new(displaced_check(id, entry, service)),
                        stranger,
                    });
                }
                (None, Some(check)) => changes.push(DisplacementChange::Ends { check }),
                (Some(_), Some(_)) | (None, None) => {}
            }
        }
        changes
    }

    /// Whether an instance is on a live host, and no stranger has displaced it.
    fn holds_endpoint(&self, node: &Node, service: &Service) -> bool {
        let is_displaced = |entry: &NodeEntry| entry.check(&format!("{DISPLACED_PREFIX}{}", service.id)).is_some();
        self.stored_node(&node.name).is_some_and(|entry| entry.failure_index(service).is_none() && !is_displaced(entry))
    }

    fn on_other_nodes(&self, own: &Node, address: IpAddr) -> Vec<(&Node, &Service)> {
        let mut found = self.instances_near(address);
        found.retain(|(node, _)| node.name != own.name);
        found
    }
}

/// Whether two registrations on different nodes are those of one member, or of one external database.
fn is_same_member(one: &Service, other: &Service) -> bool {
    let label = |service: &Service| service.chosen_label().unwrap_or(&service.id).to_ascii_lowercase();
    one.name == other.name && label(one) == label(other)
}

/// It passes, because the instance's own checks decide about all other names.
fn displaced_check(id: String, entry: &NodeEntry, service: &Service) -> Check {
    Check {
        node: entry.node.name.clone(),
        id: id.into(),
        name: "Address taken".to_owned(),
        status: HealthStatus::Passing,
        // Readers of this service may have no permission for the other one.
        output:
            "No stable name: an instance on another node has registered this address and port while the host was down"
                .to_owned(),
        service_id: service.id.clone(),
        ..Check::default()
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{
        ChangeSet,
        command::{Command, Deregistration, Registration},
    };

    #[derive(Default)]
    struct CatalogFixture {
        state: CatalogState,
        index: u64,
        alive_index: u64,
    }

    impl CatalogFixture {
        fn apply(&mut self, command: Command) {
            self.index += 1;
            self.state.apply(self.index, command, &mut ChangeSet::default()).unwrap();
        }

        fn register(&mut self, node: &str, service: Option<Service>, checks: Vec<Check>) {
            let address = if node == "h1" { "10.0.0.1" } else { "10.0.0.2" }.to_owned();
            self.apply(Command::Register(Registration {
                node: node.into(),
                address,
                service,
                checks,
                ..Registration::default()
            }));
        }

        /// A step is a long time, an event on `h1`, `NODE fails`, or `NODE NAME ID ADDRESS PORT [KEY=VALUE]`.
        fn take_step(&mut self, step: &str) {
            let check = |id: &str, service_id: &str, status| {
                vec![Check { id: id.into(), service_id: service_id.into(), status, ..Check::default() }]
            };
            match step.split(' ').collect::<Vec<_>>()[..] {
                ["wait"] => self.alive_index = self.index,
                ["fail"] => self.register("h1", None, check(SERF_HEALTH, "", HealthStatus::Critical)),
                [node, "fails"] => self.register(node, None, check(SERF_HEALTH, "", HealthStatus::Critical)),
                ["return"] => self.register("h1", None, check(SERF_HEALTH, "", HealthStatus::Passing)),
                ["crash"] => self.register("h1", None, check("tcp", "d1", HealthStatus::Critical)),
                [node, name, id, address, port, ref meta @ ..] => {
                    let meta = meta.iter().filter_map(|pair| pair.split_once('='));
                    let meta = meta.map(|(key, value)| (key.to_owned(), value.to_owned())).collect();
                    let named = Service { name: name.into(), id: id.into(), meta, ..Service::default() };
                    let service = Service { address: address.to_owned(), port: port.parse().unwrap(), ..named };
                    self.register(node, Some(service), Vec::new());
                }
                _ => panic!("{step}"),
            }
        }

        /// Does the leader's work, and returns the number of changes.
        fn review(&mut self) -> usize {
            let state = self.state.clone();
            let changes =
                state.stored_node("h1").map_or_default(|entry| state.displacement_changes(entry, self.alive_index));
            for change in &changes {
                match change {
                    DisplacementChange::Begins { check, .. } => self.register("h1", None, vec![Check::clone(check)]),
                    DisplacementChange::Ends { check } => {
                        let removal = Deregistration {
                            node: "h1".into(),
                            check_id: check.id.clone(),
                            ..Deregistration::default()
                        };
                        self.apply(Command::Deregister(removal));
                    }
                }
            }
            changes.len()
        }
    }

    #[test]
    fn only_a_stranger_displaces_an_instance_of_a_failed_host() {
        const OWN: &str = "h1 db d1 10.1.0.1 5432";
        const STRANGER: &str = "h2 staging main 10.1.0.1 5432";
        let table: &[(&[&str], bool)] = &[
            (&[OWN, "fail", STRANGER], true),
            (&[OWN, "fail", "wait", STRANGER, "wait"], true),
            (&[OWN, "crash", STRANGER, "fail"], true),
            (&[OWN, "fail", "h2 db d2 10.1.0.1 5432"], true),
            (&[OWN, "fail", "h2 db d1 10.1.0.1 5432 dns-label=d2"], true),
            (&["h1 db d1  5432", "fail", "h2 staging main 10.0.0.1 5432"], true),
            (&["h1 db d1 10.0.0.2 5432", "fail", "h2 staging main  5432"], true),
            (&[OWN, "fail", STRANGER, "return", "h1 db d1 10.1.0.1 5432 edited=yes"], true),
            (&[OWN, "fail", STRANGER, "return", "h1 db d1 10.1.0.2 5432"], false),
            (&[OWN, "fail", STRANGER, "h2 staging main 10.1.0.2 5432"], false),
            (&[OWN, "crash", STRANGER], false),
            (&[OWN, STRANGER, "wait", "fail", "h2 staging main 10.1.0.1 5432 edited=yes"], false),
            (&[OWN, STRANGER, "fail"], true),
            (&[STRANGER, OWN, "fail"], false),
            (&[OWN, "wait", "h2 db d2 10.1.0.1 5432", "fail"], true),
            (&[OWN, "h2 db d2 10.1.0.1 5432", "fail"], false),
            (&[OWN, "h3 db d3 10.1.0.1 5432", "wait", "fail", "h2 db d2 10.1.0.1 5432"], false),
            (&["h3 db d3 10.1.0.1 5432", "h3 fails", OWN, "wait", "fail", "h2 db d2 10.1.0.1 5432"], true),
            (&["h3 other o 10.1.0.1 5432", OWN, "wait", "fail", STRANGER], true),
            (&[OWN, "fail", "h2 db d1 10.1.0.1 5432"], false),
            (&[OWN, "fail", "h1 metrics m 10.1.0.1 5432"], false),
            (&[OWN, "fail", "h2 staging main 10.1.0.1 5433"], false),
            (&["h1 db d1 10.0.0.2 5432", "fail", "h2 staging main 10.1.0.9 5432"], false),
            (&["h1 db d1 127.0.0.1 5432", "fail", "h2 staging main 127.0.0.1 5432"], false),
            (&["h1 db d1 10.1.0.1 0", "fail", "h2 staging main 10.1.0.1 0"], false),
        ];
        for (steps, is_displaced) in table {
            let mut fixture = CatalogFixture::default();
            for step in *steps {
                fixture.take_step(step);
                fixture.review();
                assert_eq!(fixture.review(), 0, "{steps:?}");
            }
            let instance = fixture.state.stored_service("db").unwrap().instance("h1", "d1").unwrap();
            assert_eq!(instance.is_withdrawn(), *is_displaced, "{steps:?}");
        }
    }
}
