//! All instances of the service that a name is about, each with the reason for excluding it, if any.

use std::net::SocketAddr;

use usher_catalog::ServiceInstance;
use usher_model::{
    Check, HealthStatus,
    api::{ListedInstance, UnlistedReason},
};

use super::{
    DatacenterResult, RenderedInstance,
    read_scope::ReadScope,
    rendered::{AddressFamily, RenderedAddress, low_word},
};
use crate::wire::name::display_name;

/// An instance that DNS clients may see.
pub(crate) struct RegisteredInstance {
    /// Its IP addresses; none if it has a host name.
    pub(crate) addresses: Vec<SocketAddr>,
    /// `HOST:PORT`, in lower case, if it has a host name.
    pub(crate) host: Option<String>,
    pub(crate) is_critical: bool,
    /// The reason if the name does not return it.
    pub(crate) reason: UnlistedReason,
    /// The instance with the weight 0, if it is healthy, but drains or has no share of the traffic.
    pub(crate) last_resort: Option<ListedInstance>,
    pub(crate) traffic_group: Option<usize>,
}

impl RegisteredInstance {
    /// Each `HOST:PORT` that identifies it.
    pub(crate) fn names(&self) -> impl Iterator<Item = String> {
        self.addresses.iter().map(SocketAddr::to_string).chain(self.host.clone())
    }
}

/// The instances in one datacenter that `read_scope` has. With `port_name` their port is the one with that name.
pub(crate) fn registered_instances(
    found: &DatacenterResult<'_>,
    read_scope: ReadScope<'_>,
    port_name: Option<&str>,
    ignored_checks: &[String],
) -> Vec<RegisteredInstance> {
    let Some(service) = &found.service else { return Vec::new() };
    let registered = |rendered: RenderedInstance<'_>| {
        let instance = Some(&rendered.instance).filter(|instance| read_scope.may_read_node(&instance.node.name))?;
        let port = match port_name {
            Some(name) => low_word(instance.service.port_named(name)?),
            None => rendered.port,
        };
        let host = match rendered.address(AddressFamily::Any) {
            RenderedAddress::HostName(host) => Some(display_name(&rendered.bytes(host).to_ascii_lowercase())),
            _ => None,
        };
        let host = host.as_deref().map(|host| host.trim_end_matches('.'));
        let group = service.selection.group_of(rendered);
        let rules = &service.selection.rules;
        let traffic_group = group.map(|it| it.traffic_group).filter(|_| rules.traffic_groups.len() > 1);
        let reachable = group.filter(|it| it.facts().is_reachable() && port != 0);
        let is_passed_over = reachable.is_some_and(|it| it.readiness.is_last_resort() || rules.judge(&it).is_err());
        let last_resort = is_passed_over.then(|| ListedInstance {
            addresses: rendered.ip_addresses().collect(),
            host: host.unwrap_or(instance.dns_address()).to_owned(),
            has_host_name: host.is_some(),
            port,
            priority: instance.service.srv_priority(),
            weight: 0,
            traffic_group,
        });
        Some(RegisteredInstance {
            addresses: rendered.ip_addresses().map(|address| SocketAddr::new(address, port)).collect(),
            host: host.map(|host| format!("{host}:{port}")),
            is_critical: instance.status == HealthStatus::Critical,
            reason: reason(group.map(|group| group.is_healthy), instance, ignored_checks),
            last_resort,
            traffic_group,
        })
    };
    service.rendered.iter().filter_map(registered).collect()
}

/// `health` is whether the instance is healthy for this name, or `None` if the name does not select it.
fn reason(health: Option<bool>, instance: &ServiceInstance, ignored_checks: &[String]) -> UnlistedReason {
    let critical = || {
        instance
            .checks
            .iter()
            .filter(|check| check.is_critical() && !ignored_checks.iter().any(|id| check.id.is_spelled(id)))
    };
    match health {
        None => UnlistedReason::Left,
        Some(true) => UnlistedReason::Spare,
        Some(false) if critical().any(|check| check.is_maintenance()) => UnlistedReason::Left,
        Some(false) if critical().next().is_some() && critical().all(|check| has_not_run(check)) => {
            UnlistedReason::Unchecked
        }
        Some(false) => UnlistedReason::Failing,
    }
}

/// Whether a check that an agent runs is still as it was registered. The catalog has no other sign of that.
fn has_not_run(check: &Check) -> bool {
    !check.kind.is_empty() && check.output.is_empty() && check.modify_index == check.create_index
}
