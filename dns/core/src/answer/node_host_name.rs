//! Instances that have registered the name of their node, as frameworks do by default. In RFC mode they have the addresses
//! that DNS has for this name, and their node's where it has no usable one. They are not returned as aliases, so that one
//! answer has several of them.

use std::net::IpAddr;

use super::{
    chase::is_own_host,
    context::AnswerContext,
    external_names::ExternalRecord,
    rendered::{AddressFamily, InstanceRendering, RenderedAddress, named_node_ip, node_ips},
    response::Answer,
    wan_addresses,
};
use crate::wire::rtype;

/// Maximum number of these names that are looked up for one answer. Further instances get no addresses.
const MAX_NODE_NAMES: usize = 128;

/// Both are needed for either: an address of one family rules out the node's address of the other.
const ADDRESS_TYPES: [u16; 2] = [rtype::A, rtype::AAAA];

/// The name of a node as the address of an instance.
#[derive(Clone, Copy)]
pub(crate) struct NodeHostName<'a> {
    /// Its labels.
    pub(super) host: &'a [u8],
    node_addresses: [Option<IpAddr>; 2],
}

/// The addresses that a [`NodeHostName`] stands for.
#[derive(Clone, Copy)]
pub(crate) enum HostAddresses<'a> {
    /// The records of both families, of which some are usable.
    Resolved([&'a [ExternalRecord]; 2]),
    OfNode([Option<IpAddr>; 2]),
}

impl<'a> NodeHostName<'a> {
    /// `None` for any other address. The loopback address of a node holds only for a client on this host.
    pub(crate) fn of(
        rendering: &'a InstanceRendering,
        context: &AnswerContext<'_>,
        is_from_this_host: bool,
    ) -> Option<Self> {
        let RenderedAddress::HostName(host) = rendering.address(AddressFamily::Any) else { return None };
        let (host, instance) = (rendering.bytes(host), &rendering.instance);
        named_node_ip(instance).filter(|address| is_from_this_host || !address.is_loopback())?;
        let uses_wan = context.address_style().uses_wan;
        // The content of a zone has no lookups, so a name that DNS may know is left to the client there.
        let is_left_to_client = !context.is_for_client && instance.service.address.trim_end_matches('.').contains('.');
        if !context.config.policy.is_rfc_mode()
            || is_left_to_client
            || is_own_host(host, context.config)
            || (uses_wan && wan_addresses::has_own(&instance.service))
        {
            return None;
        }
        let at_wan = uses_wan.then(|| wan_addresses::node_at_wan(&instance.node));
        let mut addresses = node_ips(at_wan.as_ref().unwrap_or(&instance.node));
        Some(Self { host, node_addresses: [addresses.next(), addresses.next()] })
    }

    pub(super) fn node_addresses(self) -> HostAddresses<'a> {
        HostAddresses::OfNode(self.node_addresses)
    }

    /// Its addresses; `None` without the results of its lookup.
    pub(crate) fn addresses(self, context: &AnswerContext<'a>) -> Option<HostAddresses<'a>> {
        if !self.needs_lookup(context) {
            return Some(self.node_addresses());
        }
        let [v4, v6] = ADDRESS_TYPES.map(|qtype| context.external_names.records(self.host, qtype));
        let resolved = HostAddresses::Resolved([v4?, v6?]);
        Some(if resolved.iter().next().is_some() { resolved } else { self.node_addresses() })
    }

    /// The same for an answer, in which it notes a missing lookup. The node's addresses stand in until the query is answered
    /// again, so that no more names are looked up than fit.
    pub(super) fn addresses_for(self, context: &AnswerContext<'a>, out: &mut Answer<'a>) -> Option<HostAddresses<'a>> {
        out.node_names += usize::from(self.needs_lookup(context));
        if out.node_names > MAX_NODE_NAMES {
            return None;
        }
        let known = self.addresses(context);
        if known.is_some() || context.external_names.is_complete() {
            return known;
        }
        out.unresolved_node_names.extend(ADDRESS_TYPES.map(|qtype| (self.host, qtype)));
        Some(self.node_addresses())
    }

    fn needs_lookup(self, context: &AnswerContext<'_>) -> bool {
        context.is_for_client && context.config.can_resolve_host(self.host)
    }
}

impl HostAddresses<'_> {
    pub(crate) fn iter(self) -> impl Iterator<Item = IpAddr> {
        let (records, of_node) = match self {
            Self::Resolved(records) => (records, [None; 2]),
            Self::OfNode(addresses) => ([&[][..]; 2], addresses),
        };
        let resolved = records.into_iter().flatten().filter(|record| record.is_usable());
        resolved.filter_map(ExternalRecord::address).chain(of_node.into_iter().flatten())
    }

    /// The shortest TTL of the external records.
    pub(super) fn external_ttl(self) -> Option<u32> {
        let Self::Resolved(records) = self else { return None };
        records.into_iter().flatten().map(|record| record.ttl).min()
    }
}
