//! Network namespaces on a bridge, with faults such as packet loss and partitions.
//!
//! ```text
//!   test ── bridge 10.213.x.254 ──┬── lan0 10.213.x.1  (namespace of the first host)
//!                                 └── lan0 10.213.x.2  …
//! ```
//!
//! Faults are nftables rules on each host's incoming packets from other hosts. Packets are dropped silently, as in a
//! real network; those of the test itself (from .254) always pass. Needs root, `ip` and `nft`. To simulate distance,
//! packets from and to a host can be delayed between two taps (`vde_switch`, `wirefilter`). Namespaces are named after
//! the test's process; those left by killed tests are removed by the next test.

use std::{
    net::Ipv4Addr,
    path::Path,
    process::{Child, Stdio},
    sync::atomic::{AtomicU32, Ordering},
};

use rand::RngExt as _;
use socket2::{Domain, SockAddr, Socket, Type};
use tempfile::TempDir;

use crate::{
    environment::clean_command,
    poll::{MAX_WAIT, within},
};

/// Prefix of the names of namespaces and bridges.
const PREFIX: &str = "ut";
const GATEWAY: u8 = 254;
const TABLE: &str = "table inet faults";

static COUNT: AtomicU32 = AtomicU32::new(0);

/// A bridge and its hosts' namespaces, removed on drop.
#[derive(Debug)]
pub struct NamespaceNetwork {
    id: String,
    net: [u8; 3],
    hosts: Vec<(String, Ipv4Addr)>,
    delays: Vec<Delay>,
}

/// The processes that delay a host's packets.
#[derive(Debug)]
struct Delay {
    processes: [Child; 2],
    links: [String; 3],
    _sockets: TempDir,
}

impl Drop for Delay {
    fn drop(&mut self) {
        for process in &mut self.processes {
            let _ = process.kill();
            let _ = process.wait();
        }
        for link in &self.links {
            let _ = run("ip", &["link", "del", link]);
        }
    }
}

impl NamespaceNetwork {
    /// Creates a network without hosts. `Err` has the reason if this machine does not support it.
    pub(super) fn new() -> Result<Self, String> {
        let id = new_network_id()?;
        run("nft", &["-V"]).map_err(|error| format!("nft is needed: {error}"))?;
        let net = free_net()?;
        let network = Self { id, net, hosts: Vec::new(), delays: Vec::new() };
        let [a, b, c] = net;
        let bridge = network.bridge();
        run("ip", &["link", "add", &bridge, "type", "bridge"])?;
        run("ip", &["addr", "add", &format!("{a}.{b}.{c}.{GATEWAY}/24"), "dev", &bridge])?;
        run("ip", &["link", "set", &bridge, "up"])?;
        Ok(network)
    }

    pub(super) fn net(&self) -> [u8; 3] {
        self.net
    }

    fn bridge(&self) -> String {
        format!("{}b", self.id)
    }

    /// Creates the namespace of a host and returns its name.
    pub(super) fn add_host(&mut self, address: Ipv4Addr) -> String {
        let namespace = format!("{}h{}", self.id, self.hosts.len() + 1);
        let outer = format!("{}v{}", self.id, self.hosts.len() + 1);
        let (address, bridge) = (format!("{address}/24"), self.bridge());
        let steps: [Vec<&str>; 6] = [
            vec!["netns", "add", &namespace],
            vec!["link", "add", &outer, "type", "veth", "peer", "name", "lan0", "netns", &namespace],
            vec!["link", "set", &outer, "master", &bridge, "up"],
            vec!["-n", &namespace, "addr", "add", &address, "dev", "lan0"],
            vec!["-n", &namespace, "link", "set", "lan0", "up"],
            vec!["-n", &namespace, "link", "set", "lo", "up"],
        ];
        for step in steps {
            run("ip", &step).unwrap_or_else(|error| panic!("{error}"));
        }
        self.hosts
            .push((namespace.clone(), address.split('/').next().and_then(|ip| ip.parse().ok()).expect("as given")));
        namespace
    }

    /// Delays every packet from and to a host by this many milliseconds, including those of the test.
    pub fn delay(&mut self, address: Ipv4Addr, milliseconds: u32) -> Result<(), String> {
        let number = self.hosts.iter().position(|(_, other)| *other == address).expect("it is one of the hosts") + 1;
        let [near, far, bridge] = ["n", "f", "d"].map(|kind| format!("{}{kind}{number}", self.id));
        let outer = format!("{}v{number}", self.id);
        let steps: [Vec<&str>; 6] = [
            vec!["tuntap", "add", &near, "mode", "tap"],
            vec!["tuntap", "add", &far, "mode", "tap"],
            vec!["link", "add", &bridge, "type", "bridge"],
            vec!["link", "set", &bridge, "up"],
            vec!["link", "set", &near, "master", &bridge, "up"],
            vec!["link", "set", &outer, "master", &bridge],
        ];
        for step in steps {
            run("ip", &step)?;
        }
        let sockets = TempDir::new().map_err(|error| error.to_string())?;
        let switch = sockets.path().join("switch");
        let switch = switch.to_str().ok_or("a directory without a name")?;
        // Both programs end when their standard input closes, so they end with the test.
        let start = |program: &str, words: &[&str]| {
            let mut command = clean_command(program);
            command.args(words).stdin(Stdio::piped()).stdout(Stdio::null()).stderr(Stdio::null());
            command.spawn().map_err(|error| format!("cannot run {program}: {error}"))
        };
        let hub = start("vde_switch", &["--hub", "--tap", &near, "--sock", switch])?;
        // The directory exists before the switch listens in it.
        within(MAX_WAIT, || {
            SockAddr::unix(sockets.path().join("switch/ctl"))
                .and_then(|control| Socket::new(Domain::UNIX, Type::STREAM, None)?.connect(&control))
                .map_err(|it| it.to_string())
        })?;
        let filter =
            start("wirefilter", &["-v", &format!("{switch}:tap://{far}"), "-d", &format!("{milliseconds}+0")])?;
        run("ip", &["link", "set", &far, "master", &self.bridge(), "up"])?;
        self.delays.push(Delay { processes: [filter, hub], links: [near, far, bridge], _sockets: sockets });
        Ok(())
    }

    /// Runs `ip` with these arguments on the host whose first address is `address`.
    pub fn ip(&self, address: Ipv4Addr, arguments: &str) {
        let words: Vec<&str> = ["-n", self.namespace(address)].into_iter().chain(arguments.split(' ')).collect();
        run("ip", &words).unwrap_or_else(|error| panic!("{error}"));
    }

    /// Sets a parameter of a host's network stack, by its path below `/proc/sys`.
    pub fn set_sysctl(&self, address: Ipv4Addr, path: &str, value: &str) {
        let write = format!("echo {value} > /proc/sys/{path}");
        run("ip", &["netns", "exec", self.namespace(address), "sh", "-c", &write])
            .unwrap_or_else(|error| panic!("{error}"));
    }

    /// Puts a host behind NAT: other hosts see and reach it only at `outer`.
    pub fn translate(&self, address: Ipv4Addr, outer: Ipv4Addr) {
        let (namespace, gateway) = (self.namespace(address), self.gateway());
        let alias = format!("{outer}/24");
        run("ip", &["-n", namespace, "addr", "add", &alias, "dev", "lan0"]).unwrap_or_else(|error| panic!("{error}"));
        let chains = [
            ("filter hook prerouting priority -300", format!("ip saddr != {gateway} ip daddr {address} drop")),
            ("nat hook prerouting priority -100", format!("ip daddr {outer} dnat to {address}")),
            ("nat hook postrouting priority 100", format!("ip saddr {address} ip daddr != {gateway} snat to {outer}")),
        ];
        let chains = chains.iter().zip(["entrance", "inwards", "outwards"]);
        let chains = chains.map(|((hook, rule), name)| format!("chain {name} {{\ntype {hook}\n{rule}\n}}\n"));
        let script = format!("table ip router {{\n{}}}", chains.collect::<String>());
        run("ip", &["netns", "exec", namespace, "nft", &script]).unwrap_or_else(|error| panic!("{error}"));
    }

    /// Drops this percentage of the packets from other hosts at every host; 0 stops it.
    pub fn drop_packets(&self, percent: u32) {
        for (namespace, _) in &self.hosts {
            let rule = match percent {
                0 => String::new(),
                some => format!("ip saddr != {} numgen random mod 100 < {some} drop", self.gateway()),
            };
            rules(namespace, &rule);
        }
    }

    /// Cuts the connection between two hosts, in both directions.
    pub fn cut(&self, one: Ipv4Addr, other: Ipv4Addr) {
        self.partition(&[one], &[other]);
    }

    /// Separates two groups of hosts. Replaces earlier faults of these hosts.
    pub fn partition(&self, one: &[Ipv4Addr], other: &[Ipv4Addr]) {
        for (here, there) in [(one, other), (other, one)] {
            for address in here {
                let there: Vec<String> = there.iter().map(ToString::to_string).collect();
                rules(self.namespace(*address), &format!("ip saddr {{ {} }} drop", there.join(", ")));
            }
        }
    }

    /// Cuts a host off from all other hosts, in both directions.
    pub fn isolate(&self, address: Ipv4Addr) {
        let others: Vec<Ipv4Addr> =
            self.hosts.iter().map(|(_, other)| *other).filter(|other| *other != address).collect();
        self.partition(&[address], &others);
    }

    /// Drops the packets from `one` to `other`, but not those in the other direction.
    pub fn cut_one_way(&self, one: Ipv4Addr, other: Ipv4Addr) {
        rules(self.namespace(other), &format!("ip saddr {one} drop"));
    }

    /// Drops the packets from `one` to a TCP port of `other`.
    pub fn close_port(&self, one: Ipv4Addr, other: Ipv4Addr, port: u16) {
        self.close_port_to_all(&[one], other, port);
    }

    /// The same for several senders. Each call replaces the rules of the receiver.
    pub fn close_port_to_all(&self, senders: &[Ipv4Addr], receiver: Ipv4Addr, port: u16) {
        let each = Vec::from_iter(senders.iter().map(|sender| format!("ip saddr {sender} tcp dport {port} drop")));
        rules(self.namespace(receiver), &each.join("\n"));
    }

    /// Drops the large packets from `senders` to a host, as a tunnel with a wrong MTU does.
    pub fn drop_large_packets(&self, senders: &[Ipv4Addr], receiver: Ipv4Addr) {
        let each: Vec<_> = senders.iter().map(|sender| format!("ip saddr {sender} meta length > 1450 drop")).collect();
        rules(self.namespace(receiver), &each.join("\n"));
    }

    /// Limits the traffic to a host to a rate such as `2mbit`, for as long as the network exists.
    pub fn limit_rate(&self, address: Ipv4Addr, rate: &str) {
        let number = self.hosts.iter().position(|(_, other)| *other == address).expect("it is one of the hosts") + 1;
        let words = format!("qdisc replace dev {}v{number} root tbf rate {rate} burst 32k latency 30ms", self.id);
        run("tc", &Vec::from_iter(words.split(' '))).unwrap_or_else(|error| panic!("{error}"));
    }

    /// Removes all faults that drop packets.
    pub fn heal(&self) {
        self.drop_packets(0);
    }

    fn gateway(&self) -> String {
        let [a, b, c] = self.net;
        format!("{a}.{b}.{c}.{GATEWAY}")
    }

    fn namespace(&self, address: Ipv4Addr) -> &str {
        let host = self.hosts.iter().find(|(_, other)| *other == address);
        host.map(|(namespace, _)| namespace.as_str()).unwrap_or_else(|| panic!("no host has the address {address}"))
    }

    /// The number of bytes a host has received and sent.
    pub fn traffic(&self, address: Ipv4Addr) -> u64 {
        let namespace = self.namespace(address);
        let text = output("ip", &["netns", "exec", namespace, "cat", "/proc/net/dev"])
            .unwrap_or_else(|error| panic!("{error}"));
        let line = text.lines().find_map(|line| line.trim().strip_prefix("lan0:")).expect("a host has the interface");
        let fields: Vec<u64> = line.split_whitespace().filter_map(|field| field.parse().ok()).collect();
        fields[0] + fields[8]
    }
}

impl Drop for NamespaceNetwork {
    fn drop(&mut self) {
        self.delays.clear();
        for (namespace, _) in &self.hosts {
            let _ = run("ip", &["netns", "del", namespace]);
        }
        let _ = run("ip", &["link", "del", &self.bridge()]);
    }
}

/// Replaces the rules in a host's fault chain.
fn rules(namespace: &str, rule: &str) {
    let chain = format!("chain entrance {{\ntype filter hook input priority 0\n{rule}\n}}");
    let script = format!("add {TABLE}\ndelete {TABLE}\n{TABLE} {{\n{chain}\n}}");
    run("ip", &["netns", "exec", namespace, "nft", &script]).unwrap_or_else(|error| panic!("{error}"));
}

/// Returns the prefix for the names of a new network's namespaces and links, or why this machine does not support them.
pub(super) fn new_network_id() -> Result<String, String> {
    if !crate::programs::is_root() {
        return Err("network namespaces need root".to_owned());
    }
    run("ip", &["-V"]).map_err(|error| format!("ip is needed: {error}"))?;
    remove_leftovers();
    Ok(format!("{PREFIX}{}x{}", std::process::id(), COUNT.fetch_add(1, Ordering::Relaxed)))
}

/// A network without an interface on this machine.
fn free_net() -> Result<[u8; 3], String> {
    let known = output("ip", &["-4", "addr"])?;
    for _ in 0..100 {
        let net = [10, 213, rand::rng().random_range(0..=255)];
        if !known.contains(&format!(" 10.213.{}.", net[2])) {
            return Ok(net);
        }
    }
    Err("no free network in 100 tries".to_owned())
}

/// Removes namespaces and bridges of tests whose process has ended.
fn remove_leftovers() {
    let owner = |name: &str| name.strip_prefix(PREFIX)?.split_once('x')?.0.parse::<u32>().ok();
    let gone = |name: &str| owner(name).is_some_and(|process| !Path::new(&format!("/proc/{process}")).exists());
    let names = output("ip", &["netns", "list"]).unwrap_or_default();
    for name in names.lines().filter_map(|line| line.split_whitespace().next()).filter(|name| gone(name)) {
        let _ = run("ip", &["netns", "del", name]);
    }
    let links = output("ip", &["-o", "link", "show", "type", "bridge"]).unwrap_or_default();
    let taps = output("ip", &["-o", "link", "show", "type", "tun"]).unwrap_or_default();
    let links = links.lines().chain(taps.lines()).filter_map(|line| line.split(": ").nth(1));
    for name in links.filter(|name| gone(name)) {
        let _ = run("ip", &["link", "del", name]);
    }
}

pub(super) fn run(program: &str, words: &[&str]) -> Result<(), String> {
    output(program, words).map(drop)
}

pub(super) fn output(program: &str, words: &[&str]) -> Result<String, String> {
    let output = clean_command(program)
        .args(words)
        .stdin(Stdio::null())
        .output()
        .map_err(|error| format!("cannot run {program}: {error}"))?;
    if output.status.success() {
        return Ok(String::from_utf8_lossy_owned(output.stdout));
    }
    Err(format!("{program} {}: {}", words.join(" "), String::from_utf8_lossy(&output.stderr).trim()))
}
