//! Clusters of agents, each on its own address with the default ports.
//!
//! ```text
//!   TestCluster::loopback    127.x.y.1, 127.x.y.2, …   one kernel: only processes can fail
//!   TestCluster::namespaces  10.213.x.1, …             one network namespace per host: packets can be lost (see `network`)
//!   TestCluster::routed      10.214.0.1, …             the same for thousands of hosts, without faults
//! ```
//!
//! Hosts have names (`s1`, `c1`), by which they are indexed: `cluster["s1"]`. Every wait has a deadline. A failed test
//! prints the end of all logs, and dropping the cluster ends every process. The binary may be another implementation,
//! so this module relies only on what Consul supports too.

mod host;
pub mod network;
pub mod routed_network;
mod waiting;

use std::{
    collections::BTreeSet,
    net::Ipv4Addr,
    ops::{Index, IndexMut},
    path::{Path, PathBuf},
    sync::{Mutex, PoisonError},
    thread,
};

use rand::RngExt as _;
use serde_json::{Value, json};
use tempfile::TempDir;

pub use self::host::{ClusterHost, HostRole};
use self::{network::NamespaceNetwork, routed_network::RoutedNetwork};
use crate::{agent::merge, ports::is_free};

/// Lines of each log that a failed test prints.
const LOG_LINES: usize = 40;
const TRIES: usize = 1_000;

/// Loopback networks in use by this process.
static TAKEN: Mutex<BTreeSet<(u8, u8)>> = Mutex::new(BTreeSet::new());

/// A cluster of agents.
#[derive(Debug)]
pub struct TestCluster {
    hosts: Vec<ClusterHost>,
    network: HostNetwork,
    net: [u8; 3],
    settings: Value,
    binary: Option<PathBuf>,
    directory: TempDir,
}

/// How the hosts are connected.
#[derive(Debug)]
enum HostNetwork {
    Loopback,
    Bridged(NamespaceNetwork),
    Routed(RoutedNetwork),
}

impl TestCluster {
    /// An empty cluster on loopback addresses.
    pub fn loopback() -> Self {
        Self::on(free_net(), HostNetwork::Loopback)
    }

    /// An empty cluster in network namespaces. Needs root, `ip` and `nft`.
    pub fn namespaces() -> Self {
        Self::try_namespaces().unwrap_or_else(|reason| panic!("no network to break: {reason}"))
    }

    /// Like [`Self::namespaces`]. `Err` has the reason if this machine does not support them.
    pub fn try_namespaces() -> Result<Self, String> {
        let network = NamespaceNetwork::new()?;
        Ok(Self::on(network.net(), HostNetwork::Bridged(network)))
    }

    /// An empty cluster in network namespaces around a router. `Err` has the reason if this machine does not support them.
    pub fn routed() -> Result<Self, String> {
        Ok(Self::on(routed_network::NET, HostNetwork::Routed(RoutedNetwork::new()?)))
    }

    fn on(net: [u8; 3], network: HostNetwork) -> Self {
        let directory = tempfile::Builder::new().prefix("usher-cluster-").tempdir().expect("a directory can be made");
        let settings = json!({
            "disable_update_check": true, "log_level": "debug", "ports": {"grpc": -1},
            // Short timers. A test of one of them sets its own. Those of Raft are long: short ones cause endless
            // elections on a busy host.
            "performance": {"raft_multiplier": 10, "leave_drain_time": "1s"}, "retry_interval": "1s",
            "autopilot": {"server_stabilization_time": "1s"},
        });
        Self { hosts: Vec::new(), network, net, settings, binary: None, directory }
    }

    /// Merges settings into the configuration of hosts added later; `null` removes one.
    #[must_use]
    pub fn with(mut self, settings: Value) -> Self {
        merge(&mut self.settings, settings);
        self
    }

    /// Uses this binary instead of the one under test.
    #[must_use]
    pub fn with_binary(mut self, binary: &Path) -> Self {
        self.binary = Some(binary.to_path_buf());
        self
    }

    /// Adds and starts `count` servers that bootstrap a cluster.
    #[must_use]
    pub fn servers(mut self, count: usize) -> Self {
        for _ in 0..count {
            let name = self.next_name("s");
            self.add(&name, HostRole::Server { bootstrap_expect: count }, json!({}));
        }
        self
    }

    /// Adds and starts `count` client agents.
    #[must_use]
    pub fn clients(mut self, count: usize) -> Self {
        for _ in 0..count {
            let name = self.next_name("c");
            self.add(&name, HostRole::Client, json!({}));
        }
        self
    }

    fn next_name(&self, kind: &str) -> String {
        format!("{kind}{}", self.hosts.iter().filter(|host| host.name.starts_with(kind)).count() + 1)
    }

    /// Adds and starts a host, which joins the first three.
    pub fn add(&mut self, name: &str, role: HostRole, settings: Value) -> &mut ClusterHost {
        self.prepare(name, role, settings);
        let host = self.hosts.last_mut().expect("it was just added");
        host.start();
        host
    }

    /// Adds a host without starting it.
    pub fn prepare(&mut self, name: &str, role: HostRole, settings: Value) -> &mut ClusterHost {
        let [a, b, c] = self.net;
        let number = u32::try_from(self.hosts.len() + 1).expect("there is memory for fewer hosts");
        let address = Ipv4Addr::from_bits(Ipv4Addr::new(a, b, c, 0).to_bits() + number);
        let namespace = match &mut self.network {
            HostNetwork::Loopback => None,
            HostNetwork::Bridged(network) => {
                assert!(number < 250, "a bridge has less than 250 hosts");
                Some(network.add_host(address))
            }
            HostNetwork::Routed(network) => Some(network.add_host(address)),
        };
        let first: Vec<String> = (1..=3).map(|number| Ipv4Addr::new(a, b, c, number).to_string()).collect();
        let mut all = self.settings.clone();
        merge(&mut all, json!({ "retry_join": first }));
        merge(&mut all, settings);
        let mut host = ClusterHost::new(name, address, role, all, &self.directory.path().join(name));
        host.run_in(namespace);
        host.run_binary(self.binary.clone());
        self.hosts.push(host);
        self.hosts.last_mut().expect("it was just added")
    }

    /// All hosts.
    pub fn hosts(&self) -> &[ClusterHost] {
        &self.hosts
    }

    /// All hosts, mutable.
    pub fn hosts_mut(&mut self) -> &mut [ClusterHost] {
        &mut self.hosts
    }

    /// The names of all running servers.
    pub fn running_servers(&self) -> Vec<String> {
        let running = |host: &&ClusterHost| host.is_server() && host.is_running();
        self.hosts.iter().filter(running).map(|host| host.name.clone()).collect()
    }

    /// The network between the hosts, in which faults can be injected.
    ///
    /// # Panics
    /// On a cluster without a bridge.
    pub fn network(&self) -> &NamespaceNetwork {
        let HostNetwork::Bridged(network) = &self.network else { panic!("these hosts are not on a bridge") };
        network
    }

    /// The network of a routed cluster.
    ///
    /// # Panics
    /// On any other cluster.
    pub fn routed_network(&self) -> &RoutedNetwork {
        let HostNetwork::Routed(network) = &self.network else { panic!("these hosts have no router") };
        network
    }

    /// Delays every packet from and to a host by this many milliseconds.
    pub fn delay_host(&mut self, name: &str, milliseconds: u32) -> Result<(), String> {
        let address = self.address(name);
        let HostNetwork::Bridged(network) = &mut self.network else { panic!("these hosts are not on a bridge") };
        network.delay(address, milliseconds)
    }

    /// The address of a host.
    pub fn address(&self, name: &str) -> Ipv4Addr {
        self[name].address
    }
}

impl Index<&str> for TestCluster {
    type Output = ClusterHost;

    fn index(&self, name: &str) -> &ClusterHost {
        self.hosts.iter().find(|host| host.name == name).unwrap_or_else(|| panic!("there is no host {name}"))
    }
}

impl IndexMut<&str> for TestCluster {
    fn index_mut(&mut self, name: &str) -> &mut ClusterHost {
        self.hosts.iter_mut().find(|host| host.name == name).unwrap_or_else(|| panic!("there is no host {name}"))
    }
}

impl Drop for TestCluster {
    fn drop(&mut self) {
        if !thread::panicking() {
            return;
        }
        for host in &self.hosts {
            let log = host.log();
            // The polls of a wait that has failed would displace all other lines.
            let lines: Vec<&str> = log.lines().filter(|line| !line.contains("Request finished: method=GET")).collect();
            let tail = lines[lines.len().saturating_sub(LOG_LINES)..].join("\n");
            eprintln!("the end of the log of {} ({}):\n{tail}\n", host.name, host.address);
        }
        if let Some(kept) = std::env::var_os("USHER_TEST_LOGS") {
            self.keep_logs(kept.as_ref());
        }
    }
}

impl TestCluster {
    /// Writes the complete logs into a directory of this test below `directory` (`USHER_TEST_LOGS`).
    fn keep_logs(&self, directory: &Path) {
        let directory = directory.join(thread::current().name().unwrap_or("test").replace("::", "-"));
        let _ = std::fs::create_dir_all(&directory);
        for host in &self.hosts {
            let _ = std::fs::write(directory.join(&host.name), host.log());
        }
    }
}

/// A network `127.x.y` that is not in use.
fn free_net() -> [u8; 3] {
    let mut taken = TAKEN.lock().unwrap_or_else(PoisonError::into_inner);
    for _ in 0..TRIES {
        let (x, y) = (rand::rng().random_range(64..250), rand::rng().random_range(1..250));
        let unused = |port: u16| is_free((Ipv4Addr::new(127, x, y, 1), port).into());
        if !taken.contains(&(x, y)) && unused(8300) && unused(8500) && taken.insert((x, y)) {
            return [127, x, y];
        }
    }
    panic!("no unused network of loopback addresses in {TRIES} tries")
}
