//! A setting with a template: what it has selected at the start, and what it would select at present. Pure.

use std::{net::IpAddr, time::Duration};

use usher_config::{AddressTemplate, OwnAddresses, TemplateMatch};
use usher_platform::net::{
    HostInterface,
    own_address::{ADDRESS_WAIT, AddressChoice, AddressDecision, AddressTracker, WaitReason},
};

#[derive(Clone)]
pub(super) struct FollowedTemplate {
    template: AddressTemplate,
    at_start: TemplateMatch,
    /// Follows an address that other hosts are given.
    tracker: Option<AddressTracker>,
    /// The time since which the template has selected nothing in place of that address.
    unmatched_since: Option<Duration>,
}

/// The state of the address that a template has selected for other hosts.
#[derive(Debug, PartialEq, Eq)]
pub(super) enum TemplateAddress {
    Kept,
    /// The host has lost it, and may get it back.
    Awaited(IpAddr),
    /// The host has another one in its place.
    Replaced(IpAddr),
    /// The agent has to do without it.
    Gone(IpAddr),
}

fn choice_in(matched: &TemplateMatch) -> Option<AddressChoice> {
    matched.addresses.first().map(|&address| AddressChoice { address, is_fallback: false })
}

impl FollowedTemplate {
    pub(super) fn begin(template: &AddressTemplate, host: &[HostInterface]) -> Self {
        let at_start = template.evaluate(host);
        let choice = choice_in(&at_start).filter(|_| !template.is_listener);
        let tracker = choice.and_then(|choice| AddressTracker::begin(choice, template.key, host));
        Self { template: template.clone(), at_start, tracker, unmatched_since: None }
    }

    /// Decides by the host's addresses at the time `now`, which has any origin.
    pub(super) fn observe(&mut self, host: &[HostInterface], now: Duration) -> TemplateAddress {
        let Some(tracker) = &mut self.tracker else { return TemplateAddress::Kept };
        let unmatched_since = self.unmatched_since.take().unwrap_or(now);
        match tracker.observe(host, choice_in(&self.template.evaluate(host)), now) {
            AddressDecision::Keep => TemplateAddress::Kept,
            AddressDecision::Move(address) => TemplateAddress::Replaced(address),
            AddressDecision::Wait(WaitReason::NoCandidate) => {
                self.unmatched_since = Some(unmatched_since);
                let state =
                    if now < unmatched_since + ADDRESS_WAIT { TemplateAddress::Awaited } else { TemplateAddress::Gone };
                state(tracker.address())
            }
            AddressDecision::Wait(_) => TemplateAddress::Awaited(tracker.address()),
        }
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

#[cfg(test)]
mod tests {
    use usher_config::{AddressSettings, AgentFlags, ConfigFiles, merge};
    use usher_platform::net::InterfaceFlags;

    use super::{TemplateAddress::*, *};

    #[test]
    fn each_loss_of_an_address_has_its_own_time() {
        let hcl = vec![r#"advertise_addr_wan = "{{ GetInterfaceIP `wan0` }}""#.to_owned()];
        let flags = AgentFlags { hcl, ..AgentFlags::default() };
        let settings = AddressSettings::of(&merge(&flags, &ConfigFiles::of(&flags).unwrap()).unwrap(), false).unwrap();
        let (name, address) = ("wan0".to_owned(), "203.0.113.7/24".parse().unwrap());
        let host = [HostInterface { name, address, flags: InterfaceFlags::UP, default: false }];
        let (mut template, own) = (FollowedTemplate::begin(&settings.templates[0], &host), host[0].address.addr());
        for (seconds, has_it, expected) in
            [(0, false, Awaited(own)), (1, true, Kept), (100, false, Awaited(own)), (130, false, Gone(own))]
        {
            let present = if has_it { &host[..] } else { &[] };
            assert_eq!(template.observe(present, Duration::from_secs(seconds)), expected, "{seconds}");
        }
    }
}
