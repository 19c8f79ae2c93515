//! Warnings of registrations that are valid, but that DNS cannot answer as they are meant. Pure.
//!
//! They are not refused: Consul takes them, and clients of the HTTP API may have a use for them.

use std::net::{IpAddr, Ipv6Addr};

use crate::{
    Service,
    service::meta::{LABEL_META_KEY, MAX_LABEL_BYTES, is_stable_label},
};

/// Maximum number of dots in the name of a service that DNS finds. On client agents each try is a subscription.
pub const MAX_SERVICE_DOTS: usize = 8;
/// Maximum number of warnings of one node or instance, since each repeats its name. The others are left out.
const MAX_WARNINGS: usize = 16;
/// Longest DNS name as text, without the final dot.
const MAX_NAME_BYTES: usize = 253;

/// Whether DNS finds services whose names have dots.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum DottedNames {
    /// It does, up to [`MAX_SERVICE_DOTS`].
    #[default]
    Found,
    /// It takes all labels but the last one for a tag, as Consul does.
    NotFound,
}

/// Parses the address of a node or instance. An IPv6 address may be in brackets, as in a URL.
pub fn parse_address(address: &str) -> Option<IpAddr> {
    match address.strip_circumfix('[', ']') {
        Some(bare) => bare.parse::<Ipv6Addr>().ok().map(IpAddr::V6),
        None => address.parse().ok(),
    }
}

/// Whether a client can connect to the address of a node or instance: it is a host's IP address or name.
pub fn is_usable_address(address: &str) -> bool {
    parse_address(address).map_or_else(|| is_host_name(address), is_usable_ip)
}

/// The same for an address that is parsed already.
pub fn is_usable_ip(ip: IpAddr) -> bool {
    !ip.to_canonical().is_unspecified()
}

/// `0.0.0.0` and `::` are addresses to listen on. A client that gets one connects to its own host.
pub fn is_unspecified(address: &str) -> bool {
    parse_address(address).is_some_and(|ip| ip.to_canonical().is_unspecified())
}

/// Whether the port of an instance and its named ones fit into SRV records.
pub fn has_valid_ports(service: &Service) -> bool {
    service.ports.iter().map(|named| named.port).chain([service.port]).all(|port| u16::try_from(port).is_ok())
}

/// The reason why DNS leaves out an instance whose address is not usable.
pub fn describe_unusable(address: &str) -> String {
    format!("its address {address:?} {}", address_mistake(address))
}

/// The same for an address that is a name of Usher's own, and has no records.
pub fn describe_missing_name(address: &str) -> String {
    format!("its address {address:?} is a name that DNS does not resolve")
}

/// Whether resolvers take these labels as the beginning of a host name. Underscores count as letters.
pub fn are_host_labels(labels: &str) -> bool {
    labels.split('.').all(|label| is_host_label(label) && !label.starts_with('-') && !label.ends_with('-'))
}

/// Whether a name can be queried by DNS as one label. Any visible character can, though host names have only letters,
/// digits and dashes.
pub fn is_dns_label(name: &str) -> bool {
    !name.contains('.') && label_problem(name).is_none()
}

/// The reason why the label in the metadata of an instance is ignored.
pub fn describe_invalid_label(service: &Service) -> Option<String> {
    let label = service.meta.get(LABEL_META_KEY).filter(|label| !is_stable_label(label))?;
    Some(format!(
        "{LABEL_META_KEY} {label:?} is ignored: expected 1 to {MAX_LABEL_BYTES} letters, digits and hyphens, with no hyphen \
         at either end"
    ))
}

/// Warnings of an instance's name, label, tags, addresses and ports.
pub fn service_warnings(service: &Service, dotted_names: DottedNames) -> Vec<String> {
    let name = service.name.as_str();
    let of_name = name_problem(name, dotted_names).map(|problem| ("Service name", name, problem));
    // A query may have several labels before the service: together they are one tag.
    let of_tags = service
        .tags
        .iter()
        .filter_map(|tag| Some(("Service tag", tag.as_str(), tag.split('.').find_map(label_problem)?)));
    let labels = of_name.into_iter().chain(of_tags).map(|(subject, label, problem)| {
        format!("{subject} will not be discoverable via DNS due to {problem}: label=\"{label}\"")
    });

    let stable_label =
        describe_invalid_label(service).map(|reason| format!("Service metadata {reason}: service={name}"));
    // Labels come last: there may be many tags that are not meant for DNS.
    endpoint_mistakes(service).into_iter().chain(stable_label).chain(labels).take(MAX_WARNINGS).collect()
}

/// A sentence for each address and port of an instance that no client can use.
pub fn endpoint_mistakes(service: &Service) -> Vec<String> {
    let name = service.name.as_str();
    let tagged = service.tagged_addresses.values();
    let addresses = tagged.clone().map(|tagged| tagged.address.as_str()).chain([service.address.as_str()]);
    let addresses = unusable(addresses).map(|address| address_warning("Service", name, address));

    let named_ports = service.ports.iter().map(|named| named.port);
    let ports = named_ports.chain(tagged.map(|tagged| tagged.port)).chain([service.port]);
    let ports = distinct(ports.filter(|port| u16::try_from(*port).is_err()))
        .map(|port| format!("Service port is not 0 to 65535, so DNS cannot return it: service={name} port={port}"));
    addresses.chain(ports).collect()
}

/// Warnings of a node's addresses.
pub fn node_warnings<'a>(node: &str, addresses: impl Iterator<Item = &'a str>) -> Vec<String> {
    unusable(addresses).map(|address| address_warning("Node", node, address)).take(MAX_WARNINGS).collect()
}

fn distinct<T: Ord>(items: impl Iterator<Item = T>) -> impl Iterator<Item = T> {
    items.collect::<std::collections::BTreeSet<T>>().into_iter()
}

/// The addresses that are set, but to which no client can connect.
fn unusable<'a>(addresses: impl Iterator<Item = &'a str>) -> impl Iterator<Item = &'a str> {
    distinct(addresses.filter(|address| !address.is_empty() && !is_usable_address(address)))
}

fn address_mistake(address: &str) -> &'static str {
    if parse_address(address).is_some() {
        "is one to listen on, not to connect to"
    } else if address.contains(['{', '$', '<']) {
        "looks like a template that was not filled in"
    } else if address.contains("://") {
        "is a URL, not only its host"
    } else {
        "is neither an IP address nor a host name"
    }
}

fn address_warning(kind: &str, name: &str, address: &str) -> String {
    let mistake = address_mistake(address);
    let key = kind.to_ascii_lowercase();
    format!("{kind} address {mistake}, so DNS returns no usable one: {key}={name} address={address:?}")
}

/// Underscores count as letters, since containers have such names. The last label is no number (RFC 1123 section 2.1).
fn is_host_name(address: &str) -> bool {
    let name = address.trim_suffix('.');
    let ends_in_number = name.rsplit_once('.').is_some_and(|(_, last)| last.bytes().all(|it| it.is_ascii_digit()));
    name.len() <= MAX_NAME_BYTES && name.split('.').all(is_host_label) && !ends_in_number
}

fn is_host_label(label: &str) -> bool {
    (1..=MAX_LABEL_BYTES).contains(&label.len())
        && label.bytes().all(|byte| byte.is_ascii_alphanumeric() || matches!(byte, b'-' | b'_'))
}

/// The reason why DNS does not find a service with this name.
pub fn name_problem(name: &str, dotted_names: DottedNames) -> Option<String> {
    match name.matches('.').count() {
        1.. if dotted_names == DottedNames::NotFound => {
            Some("a dot, which separates a tag with dns_config.compat = \"consul\".".to_owned())
        }
        dots if dots > MAX_SERVICE_DOTS => Some(format!("more than {MAX_SERVICE_DOTS} dots.")),
        _ => name.split('.').find_map(label_problem),
    }
}

fn label_problem(label: &str) -> Option<String> {
    if label.len() > MAX_LABEL_BYTES {
        return Some(format!("it being too long. Valid lengths are between 1 and {MAX_LABEL_BYTES} bytes."));
    }
    let is_valid = !label.is_empty() && label.bytes().all(|byte| byte.is_ascii_graphic());
    (!is_valid)
        .then(|| "invalid characters. Valid characters include all alpha-numerics, dashes and underscores.".to_owned())
}

#[cfg(test)]
mod tests {
    use super::*;

    fn count(dotted_names: DottedNames, change: impl FnOnce(&mut Service)) -> usize {
        let mut service = Service { name: "x".into(), ..Service::default() };
        change(&mut service);
        service_warnings(&service, dotted_names).len()
    }

    #[test]
    fn an_invalid_stable_label_is_warned_of() {
        let warnings =
            |label: &str| count(DottedNames::Found, |it| it.meta = [(LABEL_META_KEY.into(), label.into())].into());
        assert_eq!(["0", "Zk-1", &"a".repeat(63)].map(warnings), [0; 3]);
        assert_eq!(["", "a.b", "a_b", "-a", "a-", "ä", "zk-${INDEX}", &"a".repeat(64)].map(warnings), [1; 8]);
    }

    #[test]
    fn names_dns_cannot_carry_are_warned_of() {
        for name in ["a-1", "redis_test", "a:b/c", "X", "pay.api", "a.b.c.d.e.f.g.h.i"] {
            assert_eq!(count(DottedNames::Found, |it| it.name = name.into()), 0, "{name}");
        }
        for name in ["pay..api", "pay.", "a.b.c.d.e.f.g.h.i.j", "x y", "größe", &"x".repeat(64)] {
            assert_eq!(count(DottedNames::Found, |it| it.name = name.into()), 1, "{name}");
        }
        assert_eq!(count(DottedNames::NotFound, |it| it.name = "pay.api".into()), 1);
        let tags = ["", "a_b", "v1.2", "v1..2", "a b"].map(str::to_owned);
        assert_eq!(count(DottedNames::Found, |it| it.tags = tags.into()), 3);
        assert_eq!(count(DottedNames::Found, |it| it.port = -5), 1);
    }

    #[test]
    fn addresses_are_ip_addresses_or_host_names() {
        let warnings = |address: &str| count(DottedNames::Found, |it| it.address = address.to_owned());
        for address in ["", "10.0.0.1", "fd00::1", "[fd00::1]", "db", "app_db_1", "db.example.", "123456789012"] {
            assert_eq!(warnings(address), 0, "{address}");
        }
        for address in ["http://db", "{{ ip }}", "${IP}", "db:5432", "10.0.0.300", "10.0.0.1 ", "[10.0.0.1]", "a..b"] {
            assert_eq!(warnings(address), 1, "{address}");
        }
        assert_eq!(["0.0.0.0", "[::]", "::ffff:0.0.0.0", "127.0.0.1"].map(warnings), [1, 1, 1, 0]);
    }
}
