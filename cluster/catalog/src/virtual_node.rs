//! Virtual nodes: they hold instances without an agent, each of which has an address of its own.
//!
//! Their names begin with an underscore, which no host name does (RFC 952): a host that is called `dns` would take the
//! place of the node, and its agent would remove the instances on it. Earlier versions used names without one. Instances
//! registered by them are changed and renewed where they are, and move when they register again after their removal.

use std::sync::Arc;

use super::{entry::NodeEntry, state::CatalogState};

/// A virtual node.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct VirtualNode {
    name: &'static str,
    former_name: Option<&'static str>,
}

impl VirtualNode {
    /// Address of every virtual node: from the discard prefix (RFC 6666).
    pub const ADDRESS: &'static str = "100::";
    /// The node of instances that are registered by DNS UPDATE.
    pub const DNS: Self = Self { name: "_dns", former_name: Some("dns") };
    /// The node of TXT records that are registered by DNS UPDATE.
    pub const DNS_TXT: Self = Self { name: "_dns-txt", former_name: None };
    /// The node of instances that are registered by Eureka's protocol.
    pub const EUREKA: Self = Self { name: "_eureka", former_name: Some("eureka") };

    /// Whether the node with this name and address is a virtual one.
    pub fn is_one(name: &str, address: &str) -> bool {
        let has_name = |node: &Self| node.name == name || (node.former_name == Some(name) && address == Self::ADDRESS);
        [Self::DNS, Self::DNS_TXT, Self::EUREKA].iter().any(has_name)
    }

    /// Its name, where new instances are registered.
    pub const fn name(self) -> &'static str {
        self.name
    }

    /// Name of the node that an instance is on, or is to be registered on.
    pub fn node_of(self, service_id: &str, state: &CatalogState) -> &'static str {
        let is_on = |name: &str| state.stored_node(name).is_some_and(|entry| entry.service(service_id).is_some());
        self.former_name.filter(|former_name| is_on(former_name) && !is_on(self.name)).unwrap_or(self.name)
    }

    /// The nodes that may have its instances. The second may be a host by now, with instances of its own.
    pub fn entries(self, state: &CatalogState) -> impl Iterator<Item = &Arc<NodeEntry>> {
        [self.name].into_iter().chain(self.former_name).filter_map(|name| state.stored_node(name))
    }
}

#[cfg(test)]
mod tests {
    use usher_model::Service;

    use super::*;
    use crate::{
        ChangeSet,
        command::{Command, Registration},
    };

    #[test]
    fn instances_stay_where_an_earlier_version_registered_them() {
        let mut state = CatalogState::default();
        for (index, (node, id)) in (1..).zip([("dns", "a"), ("dns", "b"), ("_dns", "b"), ("_dns", "c")]) {
            let service = Some(Service { id: id.into(), name: "web".into(), ..Service::default() });
            let registration = Registration { node: node.into(), service, ..Registration::default() };
            state.apply(index, Command::Register(registration), &mut ChangeSet::default()).unwrap();
        }
        assert_eq!(
            ["a", "b", "c", "d"].map(|id| VirtualNode::DNS.node_of(id, &state)),
            ["dns", "_dns", "_dns", "_dns"]
        );
        assert_eq!(VirtualNode::DNS.entries(&state).count(), 2);
        assert_eq!(VirtualNode::EUREKA.node_of("a", &state), "_eureka");
    }
}
