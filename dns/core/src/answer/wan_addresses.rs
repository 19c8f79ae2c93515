//! Replaces the addresses of nodes and instances by their WAN addresses (`translate_wan_addrs`).

use usher_model::{LAN_IPV4, LAN_IPV6, Node, Service, ServiceAddress};

/// Tags of the WAN address, and of the WAN addresses by family.
const WAN: &str = "wan";
const WAN_IPV4: &str = "wan_ipv4";
const WAN_IPV6: &str = "wan_ipv6";

/// The node with its WAN address, if it has one.
pub(super) fn node_at_wan(node: &Node) -> Node {
    let mut translated = node.clone();
    let tagged = |tag: &str| node.tagged_addresses.get(tag).cloned();
    let Some(address) = tagged(WAN) else { return translated };
    translated.address = address;
    for (tag, from) in [(LAN_IPV4, WAN_IPV4), (LAN_IPV6, WAN_IPV6)] {
        match tagged(from) {
            Some(address) => _ = translated.tagged_addresses.insert(tag.to_owned(), address),
            None => _ = translated.tagged_addresses.remove(tag),
        }
    }
    translated
}

/// Whether an instance has a WAN address of its own.
pub(super) fn has_own(service: &Service) -> bool {
    service.tagged_addresses.contains_key(WAN)
}

/// The instance with its WAN address and port, if it has one. An instance without an address of its own, or at its
/// node's address, has its node's.
pub(super) fn service_at_wan(service: &Service, node: &Node) -> Service {
    let mut translated = service.clone();
    let tagged = |tag: &str| service.tagged_addresses.get(tag).cloned();
    if let Some(ServiceAddress { address, port }) = tagged(WAN) {
        (translated.address, translated.port) = (address, port);
        for (tag, from) in [(LAN_IPV4, WAN_IPV4), (LAN_IPV6, WAN_IPV6)] {
            match tagged(from) {
                Some(address) => _ = translated.tagged_addresses.insert(tag.to_owned(), address),
                None => _ = translated.tagged_addresses.remove(tag),
            }
        }
        return translated;
    }
    let Some(wan) = node.tagged_addresses.get(WAN) else { return translated };
    if service.address.is_empty() || (service.address == node.address && *wan != node.address) {
        // Agents tag an instance's address with its family, and that tag would win over the WAN address.
        translated.tagged_addresses.retain(|_, tagged| tagged.address != node.address);
        let node_at_wan = node_at_wan(node);
        let tagged_node_address = |tag: &str| node_at_wan.tagged_addresses.get(tag).cloned();
        for tag in [LAN_IPV4, LAN_IPV6] {
            if let Some(address) = tagged_node_address(tag) {
                translated.tagged_addresses.insert(tag.to_owned(), ServiceAddress { address, port: service.port });
            }
        }
        translated.address = node_at_wan.address;
    }
    translated
}
