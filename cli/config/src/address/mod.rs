//! Addresses in the configuration: IP addresses, lists of them, unix sockets and go-sockaddr templates.
//!
//! The host's interfaces are parameters, so everything here can be tested. The platform layer reads them.

mod reachable;
mod select;
mod special_purpose;
mod template;

use std::{
    net::{IpAddr, Ipv4Addr, Ipv6Addr},
    path::PathBuf,
};

use ipnet::IpNet;
pub(crate) use usher_platform::net::HostInterface;
use usher_platform::net::{InterfaceFlags, RESOLVER_LINK, is_private};

pub(crate) use self::{reachable::address_for_joining, template::expand_and_check};
use super::{ConfigError, invalid};

/// Address of a client listener.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum ClientAddress {
    Ip(IpAddr),
    /// A unix socket (`unix:///path`).
    Unix(PathBuf),
}

/// Addresses that take the place of those that templates or the default select.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct OwnAddresses {
    pub bind: Option<IpAddr>,
    pub advertise: Option<IpAddr>,
}

/// Error for an address in the configuration that cannot be used.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum AddressError {
    /// Neither an IP address nor a template.
    #[error("invalid ip address: {0}")]
    Invalid(String),
    #[error("this host has no interface {0:?}")]
    NoInterface(String),
    #[error("template \"{template}\": {problem}")]
    Template {
        /// The whole text of the setting.
        template: String,
        problem: String,
    },
    #[error("template \"{0}\" matches no address of this host")]
    NoMatch(String),
    /// Several private IPv4 addresses, and none is configured.
    #[error("Multiple private IPv4 addresses found. Please configure one with 'bind' and/or 'advertise': {0}")]
    ManyPrivate(String),
    /// No private IPv4 address, and none is configured.
    #[error("No private IPv4 address found. Please configure the one to use with 'bind' (-bind, bind_addr).")]
    NoPrivate,
    /// Several public IPv6 addresses, and none is configured.
    #[error("Multiple public IPv6 addresses found. Please configure one with 'bind' and/or 'advertise': {0}")]
    ManyPublicV6(String),
    /// No public IPv6 address, and none is configured.
    #[error("No public IPv6 address found. Please configure the one to use with 'bind' (-bind, bind_addr).")]
    NoPublicV6,
}

/// Parses addresses separated by white space, after expanding templates. Empty if the templates match nothing.
pub(crate) fn client_addresses(text: &str, host: &[HostInterface]) -> Result<Vec<ClientAddress>, AddressError> {
    let text = template::expand(text, host)?;
    let mut addresses = Vec::new();
    for word in text.split_whitespace() {
        let address = match word.strip_prefix("unix://") {
            Some(path) => ClientAddress::Unix(PathBuf::from(path)),
            None => ClientAddress::Ip(ip(word)?),
        };
        if !addresses.contains(&address) {
            addresses.push(address);
        }
    }
    Ok(addresses)
}

/// Whether a text contains a template.
pub(crate) fn is_template(text: &str) -> bool {
    text.contains("{{")
}

/// Expands the templates in a list that may hold host names. One template may give several addresses or none.
pub(crate) fn expand_list(list: &[String], host: &[HostInterface]) -> Result<Vec<String>, AddressError> {
    let mut filled = Vec::with_capacity(list.len());
    for text in list {
        if is_template(text) {
            filled.extend(template::expand(text, host)?.split_whitespace().map(str::to_owned));
        } else {
            filled.push(text.clone());
        }
    }
    Ok(filled)
}

/// Parses an IP address. An IPv6 address may be in brackets.
pub(crate) fn ip(text: &str) -> Result<IpAddr, AddressError> {
    let bare = text.strip_circumfix('[', ']').unwrap_or(text);
    bare.parse().map_err(|_| AddressError::Invalid(text.to_owned()))
}

/// Parses the networks in a setting.
pub(crate) fn networks(setting: &str, texts: &[String]) -> Result<Vec<IpNet>, ConfigError> {
    let network = |text: &String| {
        let parsed = text.trim().parse();
        parsed.map_err(|_| invalid(format!("{setting}: invalid cidr: {text}")))
    };
    texts.iter().map(network).collect()
}

/// The address to advertise when bound to all addresses: the only private IPv4 address, or the only public, or else
/// unique local, IPv6 address. A host without other addresses advertises its loopback address.
pub(crate) fn default_advertise_address(bind: IpAddr, host: &[HostInterface]) -> Result<IpAddr, AddressError> {
    let up = host.iter().filter(|each| each.flags.contains(InterfaceFlags::UP));
    let up = up.filter(|each| each.name != RESOLVER_LINK).map(|each| each.address.addr());
    let is_reachable =
        |address: &IpAddr| !(address.is_loopback() || address.is_ipv6() && select::is_link_local(address));
    let loopback_only = !up.clone().any(|address| is_reachable(&address));
    let candidates: Vec<IpAddr> = up.filter(|address| address.is_ipv4() == bind.is_ipv4()).collect();
    let matching = |kind: fn(&IpAddr) -> bool| -> Vec<IpAddr> { candidates.iter().copied().filter(kind).collect() };
    let (found, none, many): (_, _, fn(String) -> AddressError) = if bind.is_ipv4() {
        let link_local = matching(select::is_link_local);
        // A public or link-local IPv4 address is taken only if it is the only candidate.
        let found = [matching(is_private), matching(is_public), link_local].into_iter().find(|found| !found.is_empty());
        (found.unwrap_or_default(), AddressError::NoPrivate, AddressError::ManyPrivate)
    } else {
        let found = [matching(is_public), matching(is_private)].into_iter().find(|found| !found.is_empty());
        (found.unwrap_or_default(), AddressError::NoPublicV6, AddressError::ManyPublicV6)
    };
    match found.as_slice() {
        [one] => Ok(*one),
        [] => matching(IpAddr::is_loopback).first().copied().filter(|_| loopback_only).ok_or(none),
        [first, ..] if is_private(first) || bind.is_ipv6() || select::is_link_local(first) => {
            Err(many(with_interfaces(&found, host)))
        }
        _ => Err(none),
    }
}

/// Lists addresses with their interfaces: `10.0.0.1 (eth0), 172.17.0.1 (docker0)`.
fn with_interfaces(addresses: &[IpAddr], host: &[HostInterface]) -> String {
    let of = |address: &IpAddr| {
        let interface = host.iter().find(|each| each.address.addr() == *address).map_or("", |each| each.name.as_str());
        format!("{address} ({interface})")
    };
    addresses.iter().map(of).collect::<Vec<_>>().join(", ")
}

fn is_public(address: &IpAddr) -> bool {
    !is_private(address)
        && !select::is_link_local(address)
        && !address.is_loopback()
        && !address.is_multicast()
        && *address != IpAddr::V4(Ipv4Addr::UNSPECIFIED)
        && *address != IpAddr::V6(Ipv6Addr::UNSPECIFIED)
}

/// Interfaces for tests, all of them up. `eth1` has the default route.
#[cfg(test)]
pub(crate) fn test_interfaces(addresses: &[(&str, &str)]) -> Vec<HostInterface> {
    let interface = |(name, address): &(&str, &str)| HostInterface {
        name: (*name).into(),
        address: address.parse().unwrap_or_else(|_| address.parse::<IpAddr>().unwrap().into()),
        flags: InterfaceFlags::UP,
        default: *name == "eth1",
    };
    addresses.iter().map(interface).collect()
}

#[cfg(test)]
mod tests {
    use super::{test_interfaces as host, *};

    #[test]
    fn lists_of_client_addresses() {
        use ClientAddress::{Ip, Unix};
        let v4 = |text: &str| Ip(text.parse().unwrap());
        assert_eq!(
            client_addresses("127.0.0.1 unix:///run/u.sock [::1] 127.0.0.1", &[]),
            Ok(vec![v4("127.0.0.1"), Unix("/run/u.sock".into()), v4("::1")])
        );
        assert_eq!(client_addresses("foo", &[]), Err(AddressError::Invalid("foo".into())));
        assert_eq!(client_addresses(" ", &[]), Ok(vec![]));
        assert_eq!(client_addresses("{{ GetPrivateIPs }} 127.0.0.1", &[]), Ok(vec![v4("127.0.0.1")]));
    }

    #[test]
    fn lists_of_names() {
        let list = ["a b".to_owned(), "{{ GetPrivateIPs }}".to_owned(), "{{ GetPublicIP }}".to_owned()];
        let host = host(&[("eth0", "10.0.0.5/24"), ("eth1", "10.1.0.5/24")]);
        assert_eq!(expand_list(&list, &host), Ok(["a b", "10.0.0.5", "10.1.0.5"].map(str::to_owned).to_vec()));
    }

    #[test]
    fn advertised_address_when_bound_to_all() {
        let (any, any_v6) = ("0.0.0.0", "::");
        let lo = ("lo", "127.0.0.1/8");
        let down = HostInterface { flags: InterfaceFlags::empty(), ..host(&[("eth2", "10.9.9.9")]).remove(0) };
        let mut beside_one_that_is_down = host(&[lo, ("eth0", "10.1.2.3")]);
        beside_one_that_is_down.push(down);
        let public = host(&[("eth0", "8.8.4.4"), ("eth0", "2001:db8::1")]);
        let table = [
            (any, host(&[lo, ("eth0", "10.1.2.3")]), Ok("10.1.2.3")),
            (any, beside_one_that_is_down, Ok("10.1.2.3")),
            (
                any,
                host(&[("eth0", "10.1.2.3"), ("eth1", "172.16.0.1")]),
                Err(AddressError::ManyPrivate("10.1.2.3 (eth0), 172.16.0.1 (eth1)".into())),
            ),
            (any, host(&[lo, ("eth0", "10.1.2.3"), ("eth0", "169.254.1.1")]), Ok("10.1.2.3")),
            (any, host(&[lo, ("eth0", "169.254.1.1")]), Ok("169.254.1.1")),
            (any, host(&[lo, ("lo", "::1")]), Ok("127.0.0.1")),
            (any, host(&[lo, ("usher0", "192.0.0.8")]), Ok("127.0.0.1")),
            (any, host(&[lo, ("eth0", "8.8.4.4"), ("usher0", "203.0.113.1")]), Ok("8.8.4.4")),
            (any, host(&[lo, ("eth0", "fe80::1")]), Ok("127.0.0.1")),
            (any, host(&[lo, ("eth0", "2001:db8::1")]), Err(AddressError::NoPrivate)),
            (any, host(&[lo, ("eth0", "8.8.4.4"), ("eth1", "8.8.8.8")]), Err(AddressError::NoPrivate)),
            (any, public.clone(), Ok("8.8.4.4")),
            (any, vec![], Err(AddressError::NoPrivate)),
            (any_v6, public, Ok("2001:db8::1")),
            (any_v6, host(&[lo, ("eth0", "fd00::2"), ("eth0", "fe80::1")]), Ok("fd00::2")),
            (any_v6, host(&[("eth0", "fd00::2"), ("eth0", "2001:db8::1")]), Ok("2001:db8::1")),
            (any_v6, host(&[lo, ("eth0", "10.1.2.3")]), Err(AddressError::NoPublicV6)),
            (any_v6, host(&[lo, ("lo", "::1")]), Ok("::1")),
        ];
        for (bind, host, expected) in table {
            let expected = expected.map(|address| address.parse().unwrap());
            assert_eq!(default_advertise_address(bind.parse().unwrap(), &host), expected, "{host:?}");
        }
    }
}
