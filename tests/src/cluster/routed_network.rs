//! Network namespaces around a router, for more hosts than a bridge can carry: there each ARP request goes to every host,
//! and each pair of hosts takes an entry of the kernel's one neighbour table.
//!
//! ```text
//!   test 10.214.255.254 ── router ──┬── lan0 10.214.0.1  (namespace of the first host)
//!                                   └── lan0 10.214.0.2  …
//! ```
//!
//! All links have one hardware address and need no ARP. Needs root and `ip`. One such network can exist at a time.

use std::{collections::HashMap, net::Ipv4Addr};

use serde_json::Value;

use super::network::{new_network_id, output, run};

/// First three bytes of the first host's address.
pub(super) const NET: [u8; 3] = [10, 214, 0];
const ALL_HOSTS: &str = "10.214.0.0/16";
const ROUTER: &str = "10.214.255.253";
const TEST: Ipv4Addr = Ipv4Addr::new(10, 214, 255, 254);
/// Settings of both ends of a link.
const LINK: &str = "address 02:00:00:00:00:01 arp off addrgenmode none";

/// A router and its hosts' namespaces, removed on drop.
#[derive(Debug)]
pub struct RoutedNetwork {
    /// Name of the router's namespace and of the test's link, and prefix of the hosts' namespaces.
    id: String,
    namespaces: Vec<String>,
}

impl RoutedNetwork {
    /// Creates a network without hosts. `Err` has the reason if this machine does not support it.
    pub(super) fn new() -> Result<Self, String> {
        let id = new_network_id()?;
        let network = Self { id: id.clone(), namespaces: vec![id.clone()] };
        ip(&format!("netns add {id}"))?;
        run("ip", &["netns", "exec", &id, "sh", "-c", "echo 1 > /proc/sys/net/ipv4/ip_forward"])?;
        ip(&format!("link add {id} type veth peer name {TEST} netns {id}"))?;
        network.connect("", &id, TEST)?;
        Ok(network)
    }

    /// Creates the namespace of a host and returns its name.
    pub(super) fn add_host(&mut self, address: Ipv4Addr) -> String {
        let (router, namespace) = (&self.id, format!("{}h{}", self.id, self.namespaces.len()));
        self.namespaces.push(namespace.clone());
        let steps = [
            format!("netns add {namespace}"),
            format!("-n {namespace} link set lo up"),
            format!("-n {namespace} link add lan0 type veth peer name {address} netns {router}"),
        ];
        let created = steps.iter().try_for_each(|step| ip(step));
        let connected = created.and_then(|()| self.connect(&format!("-n {namespace}"), "lan0", address));
        connected.unwrap_or_else(|error| panic!("{error}"));
        namespace
    }

    /// Configures a link, whose end at the router has the address as its name. `place` are the options of `ip` for the
    /// other end.
    fn connect(&self, place: &str, link: &str, address: Ipv4Addr) -> Result<(), String> {
        let router = &self.id;
        let steps = [
            format!("-n {router} link set {address} {LINK}"),
            format!("-n {router} link set {address} up"),
            format!("-n {router} route add {address} dev {address}"),
            format!("{place} link set {link} {LINK}"),
            format!("{place} link set {link} up"),
            format!("{place} addr add {address} dev {link}"),
            format!("{place} route add {ALL_HOSTS} via {ROUTER} dev {link} onlink"),
        ];
        steps.iter().try_for_each(|step| ip(step))
    }

    /// The number of bytes that each host has sent.
    pub fn bytes_sent(&self) -> HashMap<Ipv4Addr, u64> {
        self.bytes_at_router("rx")
    }

    /// The number of bytes that each host has received.
    pub fn bytes_received(&self) -> HashMap<Ipv4Addr, u64> {
        self.bytes_at_router("tx")
    }

    fn bytes_at_router(&self, direction: &str) -> HashMap<Ipv4Addr, u64> {
        let links =
            output("ip", &["-n", &self.id, "-json", "-stats", "link"]).unwrap_or_else(|error| panic!("{error}"));
        let links: Vec<Value> = serde_json::from_str(&links).expect("ip prints a list");
        let bytes = |link: &Value| {
            Some((link["ifname"].as_str()?.parse().ok()?, link["stats64"][direction]["bytes"].as_u64()?))
        };
        links.iter().filter_map(bytes).collect()
    }
}

impl Drop for RoutedNetwork {
    fn drop(&mut self) {
        // At once, with its route: namespaces end in the background.
        let _ = ip(&format!("link del {}", self.id));
        for namespace in &self.namespaces {
            let _ = ip(&format!("netns del {namespace}"));
        }
    }
}

fn ip(words: &str) -> Result<(), String> {
    run("ip", &words.split_whitespace().collect::<Vec<_>>())
}
