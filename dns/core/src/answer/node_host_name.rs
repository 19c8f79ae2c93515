//! Instances that have registered the name of their node, as frameworks do by default. In RFC mode they have the addresses
//! that the catalog has for this name, or else their node's. They are not returned as aliases, so that one answer has
//! several of them.

use usher_catalog::ServiceInstance;
use usher_model::{
    LAN_IPV4, LAN_IPV6,
    node_name::{AddressPair, NodeNameForm},
};

use super::{
    address_style::{AddressStyle, InstanceOrigin},
    wan_addresses,
};

/// The name of a node as the address of an instance.
#[derive(Clone, Copy, Debug)]
pub(crate) struct NodeHostName {
    pub(crate) addresses: AddressPair,
    /// Whether they are from DNS, and not the node's own.
    pub(crate) is_resolved: bool,
}

impl NodeHostName {
    /// `None` for an instance with any other address, with a dotted name in another datacenter, and in Consul mode.
    pub(crate) fn of(instance: &ServiceInstance, style: AddressStyle) -> Option<Self> {
        let ServiceInstance { node, service, .. } = instance;
        if !style.resolves_node_names || (style.uses_wan() && wan_addresses::has_own(service)) {
            return None;
        }
        let form = name_form(instance)?;
        let own = |addresses| Self { addresses, is_resolved: false };
        let name = match (style.origin, node.resolved_name(form)) {
            (InstanceOrigin::Local, Some(resolved)) => Self { addresses: resolved.addresses, is_resolved: true },
            (InstanceOrigin::Local, None) => own(node.ip_addresses()),
            // With split DNS, the name has other addresses for this datacenter than for its own.
            _ if node.name_in(form).contains('.') => return None,
            (InstanceOrigin::Remote, _) => own(node.ip_addresses()),
            (InstanceOrigin::Wan, _) => own(wan_addresses::node_at_wan(node).ip_addresses()),
        };
        name.addresses.iter().next().is_some().then_some(name)
    }

    /// Whether its addresses hold only for clients on the same host.
    pub(super) fn is_loopback(self) -> bool {
        self.addresses.iter().all(|address| address.is_loopback())
    }
}

/// The form in which an instance has registered the name of its node, unless a tagged address overrules that.
pub(super) fn name_form(ServiceInstance { node, service, .. }: &ServiceInstance) -> Option<NodeNameForm> {
    let form = node.name_form_of(&service.address)?;
    let mut tagged = [LAN_IPV4, LAN_IPV6].into_iter().filter_map(|tag| service.tagged_addresses.get(tag));
    tagged.all(|tagged| tagged.address.is_empty() || tagged.address == service.address).then_some(form)
}

#[cfg(test)]
mod tests {
    use std::{net::IpAddr, sync::Arc};

    use usher_catalog::{
        CatalogState, ChangeSet,
        command::{Command, Registration},
    };
    use usher_model::{
        Service,
        node_name::{ResolvedName, ResolvedNames},
    };

    use super::*;

    /// An instance at the name of a node that has the address 10.0.0.1, and 203.0.113.1 for other datacenters.
    fn instance(name: &str, resolved: &[&str]) -> Arc<ServiceInstance> {
        let addresses = resolved.iter().map(|address| address.parse().unwrap()).collect();
        let whole = (!resolved.is_empty()).then_some(ResolvedName { addresses, ..ResolvedName::default() });
        let registration = Registration {
            node: name.into(),
            address: "10.0.0.1".to_owned(),
            tagged_addresses: [("wan".to_owned(), "203.0.113.1".to_owned())].into(),
            service: Some(Service { name: "web".into(), address: name.to_owned(), ..Service::default() }),
            resolved_names: Some(Box::new(ResolvedNames { whole, short: None })),
            ..Registration::default()
        };
        let mut state = CatalogState::default();
        state.apply(1, Command::Register(registration), &mut ChangeSet::default()).unwrap();
        state.stored_service("web").unwrap().instances.iter().next().unwrap().clone()
    }

    #[test]
    fn another_datacenter_gets_the_nodes_address_for_a_bare_name_and_resolves_a_dotted_one_itself() {
        for (name, origin, expected) in [
            ("app1", InstanceOrigin::Local, Some("10.88.0.1")),
            ("app1", InstanceOrigin::Remote, Some("10.0.0.1")),
            ("app1", InstanceOrigin::Wan, Some("203.0.113.1")),
            ("app1.example", InstanceOrigin::Local, Some("10.88.0.1")),
            ("app1.example", InstanceOrigin::Remote, None),
            ("app1.example", InstanceOrigin::Wan, None),
        ] {
            let style = AddressStyle { origin, resolves_node_names: true };
            let found = NodeHostName::of(&instance(name, &["10.88.0.1"]), style);
            let expected = expected.map(|address| vec![address.parse::<IpAddr>().unwrap()]);
            assert_eq!(found.map(|name| Vec::from_iter(name.addresses.iter())), expected, "{name} {origin:?}");
        }
    }
}
