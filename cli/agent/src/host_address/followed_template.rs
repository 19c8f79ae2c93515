//! A setting with a template: what it has selected at the start, and what it would select at present. Pure.

use std::net::IpAddr;

use usher_config::{AddressTemplate, OwnAddresses, TemplateMatch};
use usher_platform::net::HostInterface;

#[derive(Clone)]
pub(super) struct FollowedTemplate {
    template: AddressTemplate,
    at_start: TemplateMatch,
}

impl FollowedTemplate {
    pub(super) fn begin(template: &AddressTemplate, host: &[HostInterface]) -> Self {
        Self { template: template.clone(), at_start: template.evaluate(host) }
    }

    /// An address that shows that the agent has started before its network. Others, such as that of each new container
    /// network, are no reason for a restart.
    pub(super) fn late_address(&self, host: &[HostInterface], own: OwnAddresses) -> Option<IpAddr> {
        let is_completed = !self.at_start.is_complete && self.template.evaluate(host).is_complete;
        self.unused(host).find(|address| is_completed || [own.bind, own.advertise].contains(&Some(*address)))
    }

    /// Describes a listener that the agent lacks.
    pub(super) fn missing_listener(&self, host: &[HostInterface]) -> Option<String> {
        let key = self.template.is_listener.then_some(self.template.key)?;
        match self.unused(host).next() {
            Some(address) => Some(format!("{key} selects {address}, at which the agent listens only after a restart")),
            None if self.at_start.is_complete || self.template.evaluate(host).is_complete => None,
            None => Some(format!("A template in {key} matches no address of this host")),
        }
    }

    fn unused(&self, host: &[HostInterface]) -> impl Iterator<Item = IpAddr> {
        let is_usable = |address: &IpAddr| host.iter().any(|it| it.address.addr() == *address && it.is_usable());
        let selected = self.template.evaluate(host).addresses.into_iter();
        selected.filter(is_usable).filter(|address| !self.at_start.addresses.contains(address))
    }
}
