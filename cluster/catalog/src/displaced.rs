//! An instance on a failed host has no stable name while a live host has its address and port: the name would lead to another
//! program. Only the leader sees all services, so it marks the instance with a check. Pure.
//!
//! Instances on live hosts keep their names, because they may share an address and port on purpose, as behind a proxy.

use std::collections::HashMap;

use usher_model::{Check, CheckRole, DISPLACED_PREFIX, HealthStatus, Node, Service};

use crate::{CatalogState, NodeEntry, endpoint::Endpoint};

impl NodeEntry {
    /// Whether one of its instances has the check of a displacement.
    pub fn has_displaced_instance(&self) -> bool {
        self.checks.iter().any(|check| check.role() == CheckRole::Displaced)
    }
}

impl CatalogState {
    /// The nodes whose agents have failed.
    pub fn failed_nodes(&self) -> impl Iterator<Item = &NodeEntry> {
        let is_failure = |check: &Check| check.role() == CheckRole::Host && check.status == HealthStatus::Critical;
        let failures = self.failing_checks.iter().filter(move |(_, check)| is_failure(check));
        failures.filter_map(|((node, _), _)| self.nodes.get(node)).map(|entry| &**entry)
    }

    /// The checks that a node needs, each with the stranger that is its reason.
    pub fn displaced_checks(&self, entry: &NodeEntry) -> Vec<(Check, (&Node, &Service))> {
        if !entry.has_failed_host() {
            return Vec::new();
        }
        let is_live = |node: &Node| self.stored_node(&node.name).is_some_and(|other| !other.has_failed_host());
        // Most instances of a host have one address, which no other node has.
        let mut on_live_hosts = HashMap::new();
        let mut find_stranger = |service: &Service| {
            let endpoint = Endpoint::of(service, &entry.node.address)?;
            // Each host has its own loopback addresses.
            let address = endpoint.ip().filter(|address| !address.is_loopback())?;
            let others = on_live_hosts.entry(address).or_insert_with(|| {
                Vec::from_iter(self.instances_near(address).into_iter().filter(|(node, _)| is_live(node)))
            });
            others.iter().copied().find(|(node, other)| endpoint.is_of(other, &node.address))
        };
        entry
            .services
            .iter()
            .filter_map(|service| Some((displaced_check(entry, service), find_stranger(service)?)))
            .collect()
    }
}

/// It passes, because the instance's own checks decide about all other names.
fn displaced_check(entry: &NodeEntry, service: &Service) -> Check {
    Check {
        node: entry.node.name.clone(),
        id: format!("{DISPLACED_PREFIX}{}", service.id).into(),
        name: "Address taken".to_owned(),
        status: HealthStatus::Passing,
        // Readers of this service may have no permission for the other one.
        output: "No stable name: the host has failed, and an instance on another node has this address and port"
            .to_owned(),
        service_id: service.id.clone(),
        ..Check::default()
    }
}

#[cfg(test)]
mod tests {
    use usher_model::SERF_HEALTH;

    use super::*;
    use crate::{
        ChangeSet,
        command::{Command, Registration},
    };

    #[derive(Default)]
    struct CatalogFixture {
        state: CatalogState,
        index: u64,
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

        /// A step is an event on `h1`, `NODE fails`, or `NODE NAME ID ADDRESS PORT [KEY=VALUE]`.
        fn take_step(&mut self, step: &str) {
            let check = |id: &str, service_id: &str, status| {
                vec![Check { id: id.into(), service_id: service_id.into(), status, ..Check::default() }]
            };
            match step.split(' ').collect::<Vec<_>>()[..] {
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
    }

    #[test]
    fn only_a_live_host_displaces_an_instance_and_only_on_a_failed_host() {
        const OWN: &str = "h1 db d1 10.1.0.1 5432";
        const STRANGER: &str = "h2 staging main 10.1.0.1 5432";
        let table: &[(&[&str], bool)] = &[
            (&[OWN, "fail", STRANGER], true),
            (&[STRANGER, OWN, "fail"], true),
            (&[OWN, "fail", "h2 db d2 10.1.0.1 5432"], true),
            (&["h1 db d1  5432", "fail", "h2 staging main 10.0.0.1 5432"], true),
            (&["h1 db d1 10.0.0.2 5432", "fail", "h2 staging main  5432"], true),
            (&[OWN, "fail", STRANGER, "return"], false),
            (&[OWN, "fail", STRANGER, "h2 fails"], false),
            (&[OWN, "fail", STRANGER, "h2 staging main 10.1.0.2 5432"], false),
            (&[OWN, "crash", STRANGER], false),
            (&[OWN, "fail", "h1 metrics m 10.1.0.1 5432"], false),
            (&[OWN, "fail", "h2 staging main 10.1.0.1 5433"], false),
            (&["h1 db d1 10.0.0.2 5432", "fail", "h2 staging main 10.1.0.9 5432"], false),
            (&["h1 db d1 127.0.0.1 5432", "fail", "h2 staging main 127.0.0.1 5432"], false),
            (&["h1 db d1 10.1.0.1 0", "fail", "h2 staging main 10.1.0.1 0"], false),
        ];
        for (steps, is_displaced) in table {
            let mut fixture = CatalogFixture::default();
            steps.iter().for_each(|step| fixture.take_step(step));
            let checks = fixture.state.displaced_checks(fixture.state.stored_node("h1").unwrap());
            let checks = checks.into_iter().map(|(check, _)| check).collect();
            fixture.register("h1", None, checks);
            let instance = fixture.state.stored_service("db").unwrap().instance("h1", "d1").unwrap();
            assert_eq!(instance.standing.is_withdrawn, *is_displaced, "{steps:?}");
        }
    }
}
