//! The names in a fleet: which host runs which services, uses which others, and has which tokens. Pure.

use std::net::Ipv4Addr;

use usher_gossip::membership::MemberStatus;

pub(crate) const INSTANCES_PER_HOST: u32 = 20;
pub(crate) const NAMES_PER_HOST: u32 = 30;
/// Number of applications. Each has a policy, a token and a prepared query, and every host uses those of one.
pub(crate) const APPLICATIONS: u32 = 20;

pub(crate) const MANAGEMENT_TOKEN: &str = "00000000-0000-4000-8000-000000000001";
pub(crate) const EUREKA_TOKEN: &str = "00000000-0000-4000-8000-000000000002";

/// A fleet has as many services as hosts, and so each service has 20 instances and 30 users.
#[derive(Clone, Copy, Debug)]
pub(crate) struct FleetLayout {
    pub(crate) hosts: u32,
}

impl FleetLayout {
    /// The service of one of a host's instances.
    pub(crate) fn service_on(self, host: u32, instance: u32) -> String {
        service_name((host + instance * (self.hosts / INSTANCES_PER_HOST)) % self.hosts)
    }

    /// One of the services that a host asks for.
    pub(crate) fn service_used_by(self, host: u32, name: u32) -> String {
        service_name((host + 1 + name * (self.hosts / NAMES_PER_HOST)) % self.hosts)
    }
}

pub(crate) fn service_name(number: u32) -> String {
    format!("shop-service-{number}")
}

pub fn node_name(host: u32) -> String {
    format!("host-{host}")
}

pub(crate) fn node_id(host: u32) -> String {
    format!("{host:08}-0000-4000-8000-000000000003")
}

/// Agents remember failed hosts for longer than those that left, so these are a fifth of the terminated ones.
pub(crate) fn terminated_status(host: u32) -> MemberStatus {
    if host.is_multiple_of(5) { MemberStatus::Left } else { MemberStatus::Failed }
}

pub fn host_address(host: u32) -> Ipv4Addr {
    Ipv4Addr::from_bits(Ipv4Addr::new(127, 252, 0, 1).to_bits() + host)
}

pub(crate) fn agent_token(host: u32) -> String {
    format!("00000001-0000-4000-8000-{host:012}")
}

/// The name of an application's policy and prepared query.
pub(crate) fn application_name(application: u32) -> String {
    format!("application-{application}")
}

pub(crate) fn application_token(application: u32) -> String {
    format!("00000002-0000-4000-8000-{application:012}")
}
