//! Functions of address templates that filter, sort and transform addresses, as in go-sockaddr. Pure.

use std::{
    cmp::Ordering,
    net::{IpAddr, Ipv4Addr, Ipv6Addr},
};

use ipnet::IpNet;
use regex::Regex;
use usher_platform::net::InterfaceFlags;

use super::{HostInterface, special_purpose};

type Interfaces = Vec<HostInterface>;

/// Keeps the addresses that match a selector (`include`), or the others (`exclude`). Several values are separated by
/// `|`: `"eth0|eth1"`.
pub(super) fn filter(from: Interfaces, selector: &str, value: &str, include: bool) -> Result<Interfaces, String> {
    let wanted = matcher(selector, value)?;
    Ok(from.into_iter().filter(|each| wanted(each) == include).collect())
}

type Matcher = Box<dyn Fn(&HostInterface) -> bool>;

fn matcher(selector: &str, value: &str) -> Result<Matcher, String> {
    let pattern = || Regex::new(value).map_err(|_| format!("\"{value}\" is not a valid regular expression"));
    Ok(match selector.to_ascii_lowercase().as_str() {
        "address" => {
            let pattern = pattern()?;
            Box::new(move |each| pattern.is_match(&format_address(each.address)))
        }
        "name" => {
            let pattern = pattern()?;
            Box::new(move |each| pattern.is_match(&each.name))
        }
        "flag" | "flags" => flags(value)?,
        "network" => {
            let networks = each_of(value, |text| {
                text.parse::<IpNet>().ok().or_else(|| Some(text.parse::<IpAddr>().ok()?.into()))
            })?;
            Box::new(move |each| networks.iter().any(|network| network.contains(&each.address)))
        }
        "rfc" | "rfcs" => {
            let networks = each_of(value, |text| special_purpose::networks_of_rfc(text.parse().ok()?))?.concat();
            Box::new(move |each| networks.iter().any(|network| network.contains(&each.address)))
        }
        "size" => {
            let sizes = each_of(value, |text| text.parse::<u8>().ok())?;
            Box::new(move |each| sizes.contains(&each.address.prefix_len()))
        }
        "type" => {
            let types = each_of(value, |text| match text.to_ascii_lowercase().as_str() {
                "ip" => Some((true, true)),
                "ipv4" => Some((true, false)),
                "ipv6" => Some((false, true)),
                "unix" => Some((false, false)),
                _ => None,
            })?;
            Box::new(move |each| types.iter().any(|(v4, v6)| if each.address.addr().is_ipv4() { *v4 } else { *v6 }))
        }
        _ => return Err(format!("\"{selector}\" is not a selector")),
    })
}

fn each_of<T>(value: &str, read: impl Fn(&str) -> Option<T>) -> Result<Vec<T>, String> {
    value
        .split('|')
        .map(|text| read(text).ok_or_else(|| format!("\"{text}\" is not a value of this selector")))
        .collect()
}

/// Matches interfaces with all of the named flags, and addresses with any of the named properties.
fn flags(value: &str) -> Result<Matcher, String> {
    let mut wanted = InterfaceFlags::empty();
    let mut down = false;
    let mut properties: Vec<fn(&IpAddr) -> bool> = Vec::new();
    for name in value.to_ascii_lowercase().split('|') {
        match name {
            "broadcast" => wanted |= InterfaceFlags::BROADCAST,
            "down" => down = true,
            "forwardable" => properties.push(is_forwardable),
            "global unicast" => properties.push(is_global_unicast),
            "link-local unicast" => properties.push(is_link_local),
            "loopback" => wanted |= InterfaceFlags::LOOPBACK,
            "multicast" => wanted |= InterfaceFlags::MULTICAST,
            "point-to-point" => wanted |= InterfaceFlags::POINT_TO_POINT,
            "up" => wanted |= InterfaceFlags::UP,
            _ => return Err(format!("\"{name}\" is not a flag")),
        }
    }
    Ok(Box::new(move |each| {
        let has_flags = !wanted.is_empty() && each.flags.contains(wanted);
        let is_down = down && !each.flags.contains(InterfaceFlags::UP);
        has_flags || is_down || properties.iter().any(|property| property(&each.address.addr()))
    }))
}

/// Whether routers forward packets to this address (RFC 6890).
pub(super) fn is_forwardable(address: &IpAddr) -> bool {
    !special_purpose::NOT_FORWARDED.iter().any(|network| special_purpose::net(network).contains(address))
}

pub(super) fn is_link_local(address: &IpAddr) -> bool {
    match address {
        IpAddr::V4(v4) => v4.is_link_local(),
        IpAddr::V6(v6) => v6.is_unicast_link_local(),
    }
}

fn is_global_unicast(address: &IpAddr) -> bool {
    let broadcast = *address == IpAddr::V4(Ipv4Addr::BROADCAST);
    !address.is_unspecified()
        && !address.is_loopback()
        && !address.is_multicast()
        && !is_link_local(address)
        && !broadcast
}

/// Whether an address is in a special-purpose network (RFC 6890). Private networks are among them.
pub(super) fn is_special(address: &IpNet) -> bool {
    special_purpose::networks_of_rfc(6890).unwrap_or_default().iter().any(|network| network.contains(address))
}

/// Sorts by keys such as `default,-size`. Addresses that cannot be compared keep their order.
pub(super) fn sort(from: Interfaces, keys: &str) -> Result<Interfaces, String> {
    type Compare = fn(&HostInterface, &HostInterface) -> Ordering;
    let mut compares: Vec<(Compare, bool)> = Vec::new();
    for key in keys.split(',') {
        let name = key.trim().to_ascii_lowercase();
        let compare: Compare = match name.trim_start_matches(['+', '-']) {
            "address" => |a, b| same_type(a, b, |each| each.address.addr()),
            "default" => |a, b| b.default.cmp(&a.default),
            "name" => |a, b| a.name.cmp(&b.name),
            "port" => |_, _| Ordering::Equal,
            "private" => |a, b| is_special(&b.address).cmp(&is_special(&a.address)),
            "size" => |a, b| same_type(a, b, |each| each.address.prefix_len()),
            "type" => |a, b| a.address.addr().is_ipv6().cmp(&b.address.addr().is_ipv6()),
            _ => return Err(format!("\"{key}\" is not a key to sort by")),
        };
        compares.push((compare, name.starts_with('-')));
    }
    let before = |a: &HostInterface, b: &HostInterface| {
        let mut orders = compares.iter().map(|(compare, down)| if *down { compare(b, a) } else { compare(a, b) });
        orders.find(|order| order.is_ne()) == Some(Ordering::Less)
    };
    // Some keys do not order addresses of different types. `slice::sort` needs a total order, insertion does not.
    let mut sorted: Interfaces = Vec::with_capacity(from.len());
    for each in from {
        let after = sorted.iter().rposition(|earlier| !before(&each, earlier));
        sorted.insert(after.map_or(0, |index| index + 1), each);
    }
    Ok(sorted)
}

fn same_type<T: Ord>(a: &HostInterface, b: &HostInterface, key: fn(&HostInterface) -> T) -> Ordering {
    let comparable = a.address.addr().is_ipv4() == b.address.addr().is_ipv4();
    if comparable { key(a).cmp(&key(b)) } else { Ordering::Equal }
}

/// Removes entries equal to their predecessor.
pub(super) fn unique(mut from: Interfaces, by: &str) -> Result<Interfaces, String> {
    match by.to_ascii_lowercase().as_str() {
        "address" => from.dedup_by_key(|each| each.address),
        "name" => from.dedup_by(|a, b| a.name == b.name),
        _ => return Err(format!("\"{by}\" is not supported: use \"address\" or \"name\"")),
    }
    Ok(from)
}

/// Skips `number` addresses. A negative number keeps that many from the end.
pub(super) fn offset(from: &[HostInterface], number: i64) -> Result<Interfaces, String> {
    let count = usize::try_from(number.unsigned_abs()).unwrap_or(usize::MAX);
    let start = if number < 0 { from.len().checked_sub(count) } else { Some(count) };
    let rest = start.and_then(|start| from.get(start..));
    rest.map(<[HostInterface]>::to_vec).ok_or_else(|| format!("there are only {} addresses, not {count}", from.len()))
}

/// Formats an address, with the prefix length if it is shorter than the address.
fn format_address(address: IpNet) -> String {
    if address.prefix_len() == address.max_prefix_len() { address.addr().to_string() } else { address.to_string() }
}

/// Value of an address attribute, for use in a setting.
pub(super) fn attribute(interface: &HostInterface, name: &str) -> Result<String, String> {
    let network = interface.address;
    let (first, last) = match network {
        IpNet::V4(v4) if v4.prefix_len() < 31 => {
            (add_to_address(network.network(), 1), add_to_address(network.broadcast(), -1))
        }
        _ => (network.network(), network.broadcast()),
    };
    let address = match name.to_ascii_lowercase().as_str() {
        "address" | "host" => network.addr(),
        "broadcast" if network.addr().is_ipv4() => network.broadcast(),
        "first_usable" => first,
        "last_usable" => last,
        "netmask" => network.netmask(),
        "network" => network.network(),
        "name" => return Ok(interface.name.clone()),
        "string" => return Ok(format_address(network)),
        _ => return Err(format!("\"{name}\" is not an attribute")),
    };
    Ok(address.to_string())
}

/// Address arithmetic: `address` adds to the address, `network` adds to the first address of its network, `mask` cuts
/// it to a prefix length.
pub(super) fn math(interface: HostInterface, operation: &str, value: &str) -> Result<HostInterface, String> {
    let network = interface.address;
    let bad = || format!("\"{value}\" is not a valid operand");
    let signed = || match value.trim_start().starts_with(['+', '-']) {
        true => value.trim().parse::<i64>().map_err(|_| bad()),
        false => Err(format!("\"{value}\" needs a sign, + or -")),
    };
    let (address, prefix) = match operation.to_ascii_lowercase().as_str() {
        "address" => (add_to_address(network.addr(), signed()?), network.prefix_len()),
        "network" => {
            // A negative number counts from the end of the network. The result stays within the network.
            let host = bits(network.hostmask());
            let steps = signed()?;
            let within = u128::from_ne_bytes(i128::from(steps).to_ne_bytes()) & host;
            (with_bits(network.addr(), bits(network.network()) | within), network.prefix_len())
        }
        "mask" => {
            let prefix = value.parse::<u8>().ok().filter(|bits| *bits <= network.max_prefix_len()).ok_or_else(bad)?;
            let cut = IpNet::new(network.addr(), prefix).map_err(|_| bad())?;
            (cut.network(), prefix.min(network.prefix_len()))
        }
        _ => return Err(format!("\"{operation}\" is not an operation")),
    };
    let address = IpNet::new(address, prefix).map_err(|_| bad())?;
    Ok(HostInterface { address, ..interface })
}

fn bits(address: IpAddr) -> u128 {
    match address {
        IpAddr::V4(v4) => v4.to_bits().into(),
        IpAddr::V6(v6) => v6.to_bits(),
    }
}

/// An address of the same family as `like`. Bits that do not fit are dropped.
fn with_bits(like: IpAddr, bits: u128) -> IpAddr {
    match like {
        #[expect(clippy::cast_possible_truncation, reason = "as said")]
        IpAddr::V4(_) => Ipv4Addr::from_bits(bits as u32).into(),
        IpAddr::V6(_) => Ipv6Addr::from_bits(bits).into(),
    }
}

fn add_to_address(address: IpAddr, steps: i64) -> IpAddr {
    with_bits(address, bits(address).wrapping_add_signed(steps.into()))
}
