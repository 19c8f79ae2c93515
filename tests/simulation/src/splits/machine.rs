//! One host: its identity, disk and interfaces, and the options with which its agent starts.

use std::{
    net::{IpAddr, Ipv4Addr},
    time::Duration,
};

use usher_cluster::agent::{Options, PoolOptions, RaftTuning};
use usher_model::ServiceDefinition;
use usher_platform::net::{
    HostInterface, InterfaceFlags,
    own_address::{AddressChoice, AddressTracker},
};
use usher_raft::simulated::SimulatedDisk;

use super::plan::SplitPlan;
use crate::{faults::Host, hosts::node_id, layout::directory, operators::copy_directory};

/// The service that every agent has in its configuration.
pub(crate) const SERVICE: &str = "web";
/// All agents have the same settings for their addresses.
const ADDRESS_SETTINGS: &str = "";

/// The cluster that an agent's configuration names. Both have the same datacenter name.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Home {
    First,
    Second,
}

/// What a host's service manager does.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Process {
    /// The host takes no part yet.
    Absent,
    /// It starts the agent at this time.
    Due(Duration),
    /// The agent runs at this address.
    Running(IpAddr),
}

pub(crate) struct Machine {
    host: Host,
    pub(crate) name: String,
    /// The host that had this one's node id first: another one for a copy.
    pub(crate) original: Host,
    pub(crate) is_server: bool,
    pub(crate) home: Home,
    /// Whether its agent has been in the other cluster before.
    pub(crate) is_transferred: bool,
    pub(super) disk: SimulatedDisk,
    pub(super) process: Process,
    /// Which of its two private addresses the host has, or lacks.
    subnet: u8,
    pub(super) lacks_address: bool,
    tracker: Option<AddressTracker>,
}

/// The addresses that a host can have: two private ones, and a public one that no other host reaches.
pub(super) fn addresses(host: Host) -> [IpAddr; 3] {
    let number = u8::try_from(host + 1).unwrap();
    [[192, 168, 0], [192, 168, 1], [203, 0, 113]].map(|[a, b, c]| Ipv4Addr::new(a, b, c, number).into())
}

impl Machine {
    pub(super) fn new(host: Host, plan: &SplitPlan) -> Self {
        let disk = SimulatedDisk::install(addresses(host)[0]);
        addresses(host).into_iter().for_each(|address| disk.install_at(address));
        let home = if host == plan.second_server() { Home::Second } else { Home::First };
        if home == Home::Second {
            disk.set_apart();
        }
        Self {
            host,
            name: format!("node-{host}"),
            original: host,
            is_server: !plan.clients().contains(&host),
            home,
            is_transferred: false,
            disk,
            process: Process::Absent,
            subnet: 0,
            lacks_address: false,
            tracker: None,
        }
    }

    /// The address at which other hosts reach it, unless it is away.
    pub(crate) fn private_address(&self) -> IpAddr {
        addresses(self.host)[usize::from(self.subnet)]
    }

    pub(super) fn change_subnet(&mut self) {
        self.subnet = 1 - self.subnet;
    }

    /// Takes all that `original` has stored.
    pub(super) fn copy(&mut self, original: &Self) {
        self.disk.copy(&original.disk);
        copy_directory(&directory(original.host), &directory(self.host)).unwrap();
        (self.original, self.tracker) = (original.host, original.tracker.clone());
    }

    /// Has the agent look at the interfaces, and returns its address. Like the default, its settings prefer a private one.
    pub(super) fn follow_address(&mut self, now: Duration) -> IpAddr {
        let interface = |name: &str, address: IpAddr| HostInterface {
            name: name.to_owned(),
            address: format!("{address}/24").parse().unwrap(),
            flags: InterfaceFlags::UP,
            default: false,
        };
        let both = [interface("eth0", self.private_address()), interface("eth1", addresses(self.host)[2])];
        let host = &both[usize::from(self.lacks_address)..];
        let choice = AddressChoice { address: host[0].address.addr(), is_fallback: false };
        let begin = || AddressTracker::begin(choice, ADDRESS_SETTINGS, host).unwrap();
        let tracker = self.tracker.get_or_insert_with(begin);
        tracker.observe(host, Some(choice), now);
        tracker.address()
    }

    /// The options for a start. Of its address, the agent knows only what it has stored.
    pub(super) fn start_options(&mut self, plan: &SplitPlan, now: Duration) -> Options {
        let stored = self.tracker.as_ref().and_then(AddressTracker::remembered).map(ToString::to_string);
        self.tracker = stored.and_then(|text| AddressTracker::resume(text.parse().unwrap(), ADDRESS_SETTINGS));
        let address = self.follow_address(now);
        let servers = match self.home {
            Home::First => 0..plan.servers,
            Home::Second => plan.second_server()..plan.second_server() + 1,
        };
        let is_lone_server = self.is_server && servers.len() == 1;
        // Like a DNS name that has both private addresses of each server.
        let targets = servers.clone().filter(|_| !is_lone_server).flat_map(|host| addresses(host).into_iter().take(2));
        let mut lan = PoolOptions::joining(targets.map(|it| it.to_string()).collect(), plan.retry_interval);
        lan.gossip.reconnect_timeout = plan.reconnect_timeout.unwrap_or(lan.gossip.reconnect_timeout);
        Options {
            node_name: self.name.clone(),
            node_id: Some(node_id(self.original)),
            data_dir: Some(directory(self.host)),
            server: self.is_server,
            bootstrap_expect: if self.is_server { u32::try_from(servers.len()).unwrap() } else { 0 },
            // Stands for the operator's `start-over` after a host was transferred without leaving.
            await_restore: (self.home == Home::Second).then_some(false),
            lan,
            bind: address,
            advertise: address,
            advertise_wan: address,
            serf_wan_port: None,
            raft: RaftTuning {
                multiplier: plan.multiplier,
                snapshot_threshold: plan.snapshot_threshold,
                trailing_logs: plan.snapshot_threshold / 4,
            },
            services: [ServiceDefinition { name: SERVICE.into(), port: 80, ..ServiceDefinition::default() }].into(),
            version: "0.1.0".to_owned(),
            ..Options::default()
        }
    }
}
