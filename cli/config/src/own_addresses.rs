//! The settings that select the agent's own addresses. The agent evaluates them whenever its host's interfaces change,
//! and builds its configuration with the addresses on which it has decided. Pure.

use std::{net::IpAddr, path::PathBuf};

use usher_platform::net::{HostInterface, own_address::AddressChoice};

use super::{
    ConfigError, MergedConfig, address,
    keys::Settings,
    listen::{AddressSelection, enabled_port, is_selected},
    sources,
};

/// A use of an address.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum AddressRole {
    Bind,
    Advertise,
}

/// Settings from all sources, as far as they matter for the agent's own addresses.
#[derive(Clone, Debug)]
pub struct AddressSettings {
    /// `None` if the agent keeps its state in memory.
    pub data_dir: Option<PathBuf>,
    bind_addr: String,
    advertise_addr: Option<String>,
    /// With their templates.
    join_targets: Vec<String>,
    /// The other settings with templates.
    pub templates: Vec<AddressTemplate>,
}

/// A setting whose addresses are selected at the start.
#[derive(Clone, Debug)]
pub struct AddressTemplate {
    pub key: &'static str,
    /// Whether the agent listens for clients there.
    pub is_listener: bool,
    text: String,
}

/// The result of an [`AddressTemplate`] on a host.
#[derive(Clone, Debug)]
pub struct TemplateMatch {
    pub addresses: Vec<IpAddr>,
    /// Whether each part of the template has matched.
    pub is_complete: bool,
}

impl AddressTemplate {
    fn all_in(settings: &Settings) -> Vec<Self> {
        let Settings { addresses, ports, .. } = settings;
        let all = [
            ("client_addr", true, Some(&settings.client_addr)),
            ("addresses.dns", true, enabled_port(ports.dns).and(addresses.dns.as_ref())),
            ("addresses.http", true, enabled_port(ports.http).and(addresses.http.as_ref())),
            ("addresses.https", true, enabled_port(ports.https).and(addresses.https.as_ref())),
            ("serf_lan", false, settings.serf_lan.as_ref()),
            ("serf_wan", false, settings.serf_wan.as_ref()),
            ("advertise_addr_wan", false, settings.advertise_addr_wan.as_ref()),
            ("advertise_addr_ipv4", false, settings.advertise_addr_ipv4.as_ref()),
            ("advertise_addr_ipv6", false, settings.advertise_addr_ipv6.as_ref()),
            ("advertise_addr_wan_ipv4", false, settings.advertise_addr_wan_ipv4.as_ref()),
            ("advertise_addr_wan_ipv6", false, settings.advertise_addr_wan_ipv6.as_ref()),
        ];
        let set =
            all.into_iter().filter_map(|(key, is_listener, text)| Some(Self { key, is_listener, text: text?.clone() }));
        set.filter(|setting| address::is_template(&setting.text)).collect()
    }

    /// An invalid template matches nothing. The configuration reports its error when it is built.
    pub fn evaluate(&self, host: &[HostInterface]) -> TemplateMatch {
        let (text, is_complete) = address::expand_and_check(&self.text, host).unwrap_or_default();
        TemplateMatch { addresses: text.split_whitespace().flat_map(address::ip).collect(), is_complete }
    }
}

impl AddressSettings {
    /// Finds these settings among all.
    pub fn of(merged: &MergedConfig, dev: bool) -> Result<Self, ConfigError> {
        let settings = sources::parse_settings(&merged.value)?;
        Ok(Self {
            templates: AddressTemplate::all_in(&settings),
            data_dir: (!dev && !settings.data_dir.is_empty()).then(|| PathBuf::from(&settings.data_dir)),
            bind_addr: settings.bind_addr,
            advertise_addr: settings.advertise_addr.filter(|text| !text.is_empty()),
            join_targets: [settings.retry_join, settings.start_join].concat(),
        })
    }

    /// The roles that have an address of their own. By default an agent advertises the address that it binds.
    pub fn roles(&self, host: &[HostInterface]) -> Vec<AddressRole> {
        let binds_all = self.selection(&[]).bind(host).is_ok_and(|address| address.is_unspecified());
        let roles =
            [(AddressRole::Bind, !binds_all), (AddressRole::Advertise, binds_all || self.advertise_addr.is_some())];
        roles.into_iter().filter_map(|(role, has_address)| has_address.then_some(role)).collect()
    }

    /// Whether the address depends on the host's interfaces. Otherwise a setting names it.
    pub fn is_selected(&self, role: AddressRole) -> bool {
        is_selected(match role {
            AddressRole::Bind => Some(&self.bind_addr),
            AddressRole::Advertise => self.advertise_addr.as_deref(),
        })
    }

    /// A text that changes with the settings.
    pub fn fingerprint(&self) -> String {
        format!("bind_addr={} advertise_addr={}", self.bind_addr, self.advertise_addr.as_deref().unwrap_or_default())
    }

    /// The address that the settings select on `host`. `None` if the host has none with which to join.
    pub fn choose(&self, role: AddressRole, host: &[HostInterface]) -> Result<Option<AddressChoice>, ConfigError> {
        if role == AddressRole::Bind {
            return Ok(Some(AddressChoice { address: self.selection(&[]).bind(host)?, is_fallback: false }));
        }
        let targets = address::expand_list(&self.join_targets, host)
            .map_err(|source| ConfigError::Address { key: "retry_join", source })?;
        self.selection(&targets).advertise(host, &mut Vec::new())
    }

    fn selection<'a>(&'a self, join_targets: &'a [String]) -> AddressSelection<'a> {
        AddressSelection { bind_addr: &self.bind_addr, advertise_addr: self.advertise_addr.as_deref(), join_targets }
    }
}

#[cfg(test)]
mod tests {
    use super::{AddressRole::*, *};
    use crate::{AgentFlags, ConfigFiles, OwnAddresses, address::test_interfaces, load_with_interfaces, merge};

    fn flags(hcl: &str) -> AgentFlags {
        AgentFlags { hcl: vec![format!("data_dir = \"/d\"\n{hcl}")], ..AgentFlags::default() }
    }

    #[test]
    fn roles_and_their_choices() {
        let host = test_interfaces(&[("eth0", "10.0.0.7/24"), ("eth1", "8.8.4.4/24")]);
        for (hcl, expected) in [
            ("", vec![(Advertise, true, "10.0.0.7", false)]),
            ("bind_addr = \"8.8.4.4\"", vec![(Bind, false, "8.8.4.4", false)]),
            ("advertise_addr = \"{{ GetInterfaceIP `wg0` }}\"", vec![(Advertise, true, "10.0.0.7", true)]),
            (
                "bind_addr = \"{{ GetPrivateIP }}\" advertise_addr = \"1.2.3.4\"",
                vec![(Bind, true, "10.0.0.7", false), (Advertise, false, "1.2.3.4", false)],
            ),
        ] {
            let flags = flags(hcl);
            let settings = AddressSettings::of(&merge(&flags, &ConfigFiles::default()).unwrap(), false).unwrap();
            let found = settings.roles(&host).into_iter().map(|role| {
                let choice = settings.choose(role, &host).unwrap().unwrap();
                (role, settings.is_selected(role), choice.address, choice.is_fallback)
            });
            let expected = expected.into_iter().map(|it| (it.0, it.1, it.2.parse::<IpAddr>().unwrap(), it.3));
            assert_eq!(found.collect::<Vec<_>>(), expected.collect::<Vec<_>>(), "{hcl}");
        }
    }

    #[test]
    fn own_addresses_replace_only_what_is_selected() {
        let host = test_interfaces(&[("eth1", "8.8.4.4/24")]);
        let own = Some("10.0.0.7".parse().unwrap());
        for (hcl, addresses, expected) in [
            ("", OwnAddresses { bind: None, advertise: own }, ["0.0.0.0", "10.0.0.7", "10.0.0.7"]),
            (
                "bind_addr = \"{{ GetPrivateIP }}\" advertise_addr_wan = \"{{ GetPublicIP }}\"",
                OwnAddresses { bind: own, advertise: None },
                ["10.0.0.7", "10.0.0.7", "8.8.4.4"],
            ),
            (
                "bind_addr = \"8.8.4.4\" advertise_addr = \"1.2.3.4\"",
                OwnAddresses { bind: own, advertise: own },
                ["8.8.4.4", "1.2.3.4", "1.2.3.4"],
            ),
        ] {
            let agent = load_with_interfaces(&AgentFlags { addresses, ..flags(hcl) }, &host).unwrap().agent;
            assert_eq!([agent.bind, agent.advertise, agent.advertise_wan].map(|it| it.to_string()), expected, "{hcl}");
        }
    }
}
