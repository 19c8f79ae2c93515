//! The agent's identity, from its options: its node in the catalog, and its gossip tags.

use std::{
    collections::BTreeMap,
    net::{IpAddr, SocketAddr},
};

use usher_catalog::command::Command;
use usher_gossip::membership::{API_VERSION, MemberTags, protocol};
use usher_local::node::{OwnNode, with_segment};
use usher_model::{MemberRole, TagKey};
use usher_raft::ServerIdentity;
use usher_syntax::duration;

use super::Options;

/// The catalog node of an agent with these options.
pub(super) fn own_node(options: &Options, id: &str) -> OwnNode {
    let mut tagged_addresses = options.tagged_addresses.clone();
    tag(&mut tagged_addresses, "lan", options.advertise);
    tag(&mut tagged_addresses, "wan", options.advertise_wan);
    OwnNode {
        name: options.node_name.as_str().into(),
        id: id.into(),
        address: options.advertise.to_string(),
        datacenter: options.datacenter.clone(),
        tagged_addresses,
        meta: with_segment(options.node_meta.clone()),
        region: options.region.clone(),
        zone: options.zone.clone(),
    }
}

/// This server as others identify it.
pub(super) fn own_server(options: &Options, node_id: &str, raft_id: u64) -> ServerIdentity {
    ServerIdentity {
        raft_id,
        node_id: node_id.into(),
        name: options.node_name.clone(),
        address: SocketAddr::new(options.advertise, options.server_port).to_string(),
    }
}

/// Adds an address as `<purpose>` and `<purpose>_<family>`.
fn tag(addresses: &mut BTreeMap<String, String>, purpose: &str, address: IpAddr) {
    let family = if address.is_ipv4() { "ipv4" } else { "ipv6" };
    addresses.insert(purpose.to_owned(), address.to_string());
    addresses.insert(format!("{purpose}_{family}"), address.to_string());
}

/// Gossip tags in the datacenter's own pool. `options` has the ports that are in use.
pub(super) fn lan_tags(options: &Options, node_id: &str) -> MemberTags {
    let mut tags = wan_tags(options, node_id);
    // Servers of 0.7.0 believe any leave of a member without this tag.
    tags.insert(TagKey::SignedLeave, "1");
    tags.insert(TagKey::Starting, &duration::format(options.restart_grace));
    if !options.boot_id.is_empty() {
        tags.insert(TagKey::Boot, &options.boot_id);
    }
    if let Some(port) = options.serf_wan_port.filter(|_| options.server) {
        tags.insert(TagKey::WanJoinPort, &port.to_string());
    }
    tags.insert(TagKey::Commands, &Command::GENERATION.to_string());
    if options.server {
        if options.acl.settings.enabled && !options.acl.settings.denies_by_default() {
            tags.insert(TagKey::AclAllows, "1");
        }
    } else if let Some(timeout) = options.advertise_reconnect_timeout {
        tags.insert(TagKey::ReconnectTimeout, &duration::format(timeout));
    }
    if options.server && options.dnssec.enabled {
        tags.insert(TagKey::Dnssec, "1");
    }
    tags
}

/// Gossip tags in the pool between datacenters.
pub(super) fn wan_tags(options: &Options, node_id: &str) -> MemberTags {
    let mut tags: MemberTags = [
        (TagKey::Acls, if options.acl.settings.enabled { "1" } else { "0" }),
        (TagKey::Datacenter, &options.datacenter),
        (TagKey::Id, node_id),
        (TagKey::Segment, ""),
        (TagKey::Protocol, protocol::CONSUL),
        (TagKey::ProtocolMax, protocol::CONSUL_MAX),
        (TagKey::ProtocolMin, protocol::CONSUL_MIN),
    ]
    .into_iter()
    .collect();
    // Consul has a Git revision after the colon.
    tags.insert(TagKey::Build, &format!("{API_VERSION}:usher-{}", options.version));
    if !options.server {
        tags.insert(TagKey::Role, MemberRole::Client.as_str());
        return tags;
    }
    tags.insert(TagKey::Role, MemberRole::Server.as_str());
    tags.insert(TagKey::ServerPort, &options.server_port.to_string());
    tags.insert(TagKey::RaftProtocol, protocol::RAFT);
    // As Consul: a server in development mode does not announce its bootstrap.
    if options.bootstrap_expect == 1 && options.data_dir.is_some() {
        tags.insert(TagKey::Bootstrap, "1");
    }
    if options.bootstrap_expect > 1 {
        tags.insert(TagKey::Expect, &options.bootstrap_expect.to_string());
    }
    tags
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::agent::tests::options;

    fn tags_of(change: impl FnOnce(&mut Options)) -> (MemberTags, MemberTags) {
        let mut options =
            Options { server_port: 8300, serf_lan_port: 8301, serf_wan_port: Some(8302), ..options("n1") };
        change(&mut options);
        (lan_tags(&options, "some-id"), wan_tags(&options, "some-id"))
    }

    fn value_of<'a>(tags: &'a MemberTags, key: &str) -> Option<&'a str> {
        tags.iter().find(|(other, _)| *other == key).map(|(_, value)| value)
    }

    #[test]
    fn a_server_has_the_tags_consuls_clients_look_for() {
        let (lan, wan) = tags_of(|_| ());
        let expected = [
            ("role", "consul"),
            ("dc", "dc1"),
            ("id", "some-id"),
            ("port", "8300"),
            ("build", "1.22.0:usher-0.1.0"),
            ("vsn", "2"),
            ("raft_vsn", "3"),
            ("segment", ""),
            ("acls", "0"),
        ];
        for (key, value) in expected {
            assert_eq!((value_of(&lan, key), value_of(&wan, key)), (Some(value), Some(value)), "{key}");
        }
        assert_eq!((value_of(&lan, "wan_join_port"), value_of(&wan, "wan_join_port")), (Some("8302"), None));
    }

    #[test]
    fn a_client_has_fewer_tags() {
        let (lan, _) = tags_of(|it| it.server = false);
        assert_eq!(value_of(&lan, "role"), Some("node"));
        for key in ["port", "raft_vsn", "wan_join_port", "bootstrap", "expect"] {
            assert_eq!(value_of(&lan, key), None, "{key}");
        }
    }

    #[test]
    fn only_servers_with_a_data_directory_have_the_bootstrap_tag() {
        let bootstrap = |change: fn(&mut Options)| value_of(&tags_of(change).0, "bootstrap").map(str::to_owned);
        assert_eq!(bootstrap(|_| ()), None);
        assert_eq!(bootstrap(|it| it.data_dir = Some("/d".into())), Some("1".to_owned()));
        assert_eq!(bootstrap(|it| (it.data_dir, it.bootstrap_expect) = (Some("/d".into()), 0)), None);
    }

    #[test]
    fn the_expect_tag_is_set_for_more_than_one_server() {
        let expect = |count| value_of(&tags_of(|it| it.bootstrap_expect = count).0, "expect").map(str::to_owned);
        assert_eq!((expect(0), expect(1), expect(3)), (None, None, Some("3".to_owned())));
    }

    #[test]
    fn without_a_wan_port_there_is_no_tag_for_it() {
        assert_eq!(value_of(&tags_of(|it| it.serf_wan_port = None).0, "wan_join_port"), None);
    }
}
