//! The name of a node as a host name. Frameworks register it as the address of their instances.

use std::net::{IpAddr, Ipv4Addr, Ipv6Addr};

use serde::{Deserialize, Serialize};

use crate::{
    LAN_IPV4, LAN_IPV6, Node,
    discoverability::{is_unspecified, parse_address},
};

/// A way to write the name of a node.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum NodeNameForm {
    Whole,
    /// The first of several labels.
    Short,
}

/// At most one address of each family.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[serde(default)]
pub struct AddressPair {
    pub v4: Option<Ipv4Addr>,
    pub v6: Option<Ipv6Addr>,
}

impl AddressPair {
    /// IPv4 first.
    pub fn iter(self) -> impl Iterator<Item = IpAddr> {
        self.v4.map(IpAddr::V4).into_iter().chain(self.v6.map(IpAddr::V6))
    }

    pub fn contains(self, address: IpAddr) -> bool {
        self.iter().any(|own| own == address)
    }
}

/// Takes the first address of each family.
impl FromIterator<IpAddr> for AddressPair {
    fn from_iter<I: IntoIterator<Item = IpAddr>>(addresses: I) -> Self {
        addresses.into_iter().fold(Self::default(), |pair, address| match address {
            IpAddr::V4(v4) => Self { v4: pair.v4.or(Some(v4)), ..pair },
            IpAddr::V6(v6) => Self { v6: pair.v6.or(Some(v6)), ..pair },
        })
    }
}

/// The addresses that DNS has for the name of a node.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[serde(default)]
pub struct ResolvedName {
    pub addresses: AddressPair,
    /// Whether a server on another host has looked them up, and not the node's agent.
    pub is_from_outside: bool,
    /// Addresses that servers have found, and at which the node's agent denies that clients reach it.
    pub rejected: Vec<IpAddr>,
}

/// The results for each form of a node's name. A name that has no other addresses than the node's own needs none.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[serde(default)]
pub struct ResolvedNames {
    pub whole: Option<ResolvedName>,
    pub short: Option<ResolvedName>,
}

impl ResolvedNames {
    /// The same with another result for one form.
    #[must_use]
    pub fn with(self, form: NodeNameForm, result: Option<ResolvedName>) -> Self {
        match form {
            NodeNameForm::Whole => Self { whole: result, ..self },
            NodeNameForm::Short => Self { short: result, ..self },
        }
    }
}

impl Node {
    /// The form in which `address` is this node's name. A node without an IP address has no host name of its own.
    pub fn name_form_of(&self, address: &str) -> Option<NodeNameForm> {
        let name = address.trim_suffix('.');
        let mut forms = [NodeNameForm::Whole, NodeNameForm::Short].into_iter();
        let form = forms.find(|form| !name.is_empty() && name.eq_ignore_ascii_case(self.name_in(*form)))?;
        (parse_address(name).is_none() && parse_address(&self.address).is_some()).then_some(form)
    }

    pub fn name_in(&self, form: NodeNameForm) -> &str {
        match form {
            NodeNameForm::Whole => &self.name,
            NodeNameForm::Short => self.name.split('.').next().unwrap_or_default(),
        }
    }

    pub fn resolved_name(&self, form: NodeNameForm) -> Option<&ResolvedName> {
        let names = self.resolved_names.as_deref()?;
        match form {
            NodeNameForm::Whole => names.whole.as_ref(),
            NodeNameForm::Short => names.short.as_ref(),
        }
    }

    /// Its own IP addresses: for each family the tagged one, or else the untagged one.
    pub fn ip_addresses(&self) -> AddressPair {
        let address_for = |tag| {
            let tagged = self.tagged_addresses.get(tag).filter(|tagged| !tagged.is_empty() && !is_unspecified(tagged));
            Some(parse_address(tagged.unwrap_or(&self.address))?.to_canonical()).filter(|ip| !ip.is_unspecified())
        };
        let v4 = address_for(LAN_IPV4).filter(IpAddr::is_ipv4);
        v4.into_iter().chain(address_for(LAN_IPV6).filter(IpAddr::is_ipv6)).collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_address_names_its_node_in_whole_or_by_the_first_label() {
        for (name, node_address, address, expected) in [
            ("app1.corp", "10.0.0.1", "APP1.corp.", Some(NodeNameForm::Whole)),
            ("app1.corp", "10.0.0.1", "app1", Some(NodeNameForm::Short)),
            ("app1", "10.0.0.1", "app1", Some(NodeNameForm::Whole)),
            ("app1", "10.0.0.1", "app1.corp", None),
            ("app1", "db.example", "app1", None),
            ("10.0.0.2", "10.0.0.1", "10.0.0.2", None),
            (".corp", "10.0.0.1", "", None),
        ] {
            let node = Node { name: name.into(), address: node_address.to_owned(), ..Node::default() };
            assert_eq!(node.name_form_of(address), expected, "{address} on {name}");
        }
    }
}
