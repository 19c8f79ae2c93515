//! A closed cluster stays closed. Without a token nothing is told and nothing is done (Consul's `default_policy = "deny"`),
//! at any agent and whatever its own configuration lacks. Who knows only the gossip key changes no key, and no node of
//! another host.

use std::net::IpAddr;

use usher_catalog::authz::EntryPoint;
use usher_model::{
    HealthStatus,
    permission::{Permission, Resource},
};

use crate::{board::SimulationBoard, closed_cluster::AsManagement as _, faults::Host, layout::own_service, workload};

/// Checks what the agents tell without a token, as HTTP and DNS read it, and their gossip keys.
pub(crate) fn check(shared: &SimulationBoard) -> Vec<String> {
    let mut violations = Vec::new();
    for (host, agent) in shared.agents() {
        let state = agent.catalog().load();
        // Before its permissions are known, a request waits.
        let Ok(nobody) = agent.acl_resolver().resolve_token(&state, "", EntryPoint::Http) else { continue };
        for key in 0..workload::KEYS {
            let name = workload::name(key);
            let resource = if key < workload::SERVICES { Resource::Service } else { Resource::Key };
            if workload::value_of(&state, key).is_some() && nobody.may(&Permission::read(resource, &name)) {
                violations.push(format!("closed: host {host} tells {name} without a token"));
            }
        }
        let keys = agent.local_datacenter().agent().pools().gossip_keys();
        if keys != 1 && !shared.is_rotating() {
            violations.push(format!("closed: host {host} has {keys} gossip keys"));
        }
    }
    violations
}

/// `Ok` if every server still has the node of a host that is down, with its service, and as critical; otherwise the first
/// difference.
pub(crate) fn check_absent(shared: &SimulationBoard, node: &str, address: IpAddr) -> Result<(), String> {
    for (host, agent) in shared.agents().into_iter().filter(|(_, agent): &(Host, _)| agent.is_server()) {
        let state = agent.catalog().load();
        let Some(entry) = state.stored_node(node) else { return Err(format!("{node} is gone at host {host}")) };
        if entry.service(&own_service(node)).is_none() {
            return Err(format!("the service of {node} is gone at host {host}"));
        }
        if entry.node.address != address.to_string() {
            return Err(format!("{node} has the address {} at host {host}", entry.node.address));
        }
        if entry.host_check().is_none_or(|check| check.status != HealthStatus::Critical) {
            return Err(format!("{node} is down, but healthy at host {host}"));
        }
    }
    Ok(())
}
