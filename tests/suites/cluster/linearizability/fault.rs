//! The faults under which histories are recorded.

use std::{net::Ipv4Addr, thread, time::Duration};

use usher_tests::{cluster::TestCluster, http::Request};

#[derive(Clone, Copy, Debug)]
pub(super) enum Fault {
    Kill,
    KillAllServers,
    KillClient,
    Pause,
    /// The server and a client agent are cut off from the others.
    Partition,
    /// One other server gets none of its packets.
    OneWayCut,
    /// One other server cannot connect to it.
    ClosedPort,
    /// It gets no large packets from the other servers.
    WrongMtu,
    Transfer,
    Snapshot,
}

impl Fault {
    pub(super) const ALL: [Self; 10] = [
        Self::Kill,
        Self::KillAllServers,
        Self::KillClient,
        Self::Pause,
        Self::Partition,
        Self::OneWayCut,
        Self::ClosedPort,
        Self::WrongMtu,
        Self::Transfer,
        Self::Snapshot,
    ];

    /// Begins the fault at this server, or at this client agent. A host that does not run is left alone.
    pub(super) fn begin(self, cluster: &mut TestCluster, server: &str, client: &str) {
        let address = cluster.address(server);
        let other_servers = cluster.hosts().iter().filter(|host| host.is_server() && host.name != server);
        let others: Vec<Ipv4Addr> = other_servers.map(|host| host.address).collect();
        match self {
            Self::Kill => kill(cluster, server),
            Self::KillAllServers => cluster.running_servers().iter().for_each(|name| kill(cluster, name)),
            Self::KillClient => kill(cluster, client),
            Self::Pause if cluster[server].is_running() => cluster[server].freeze(),
            Self::Pause => {}
            Self::Partition => {
                let minority = [address, cluster.address(client)];
                let all = cluster.hosts().iter().map(|host| host.address);
                let rest: Vec<Ipv4Addr> = all.filter(|other| !minority.contains(other)).collect();
                cluster.network().partition(&minority, &rest);
            }
            Self::OneWayCut => cluster.network().cut_one_way(address, others[0]),
            Self::ClosedPort => cluster.network().close_port(others[0], address, 8300),
            Self::WrongMtu => cluster.network().drop_large_packets(&others, address),
            Self::Transfer => send_aside(cluster, server, "POST", "/v1/operator/raft/transfer-leader"),
            Self::Snapshot => send_aside(cluster, server, "GET", "/v1/snapshot"),
        }
    }

    /// Ends all faults.
    pub(super) fn heal(cluster: &mut TestCluster) {
        cluster.network().heal();
        for host in cluster.hosts_mut() {
            if host.is_running() { host.thaw() } else { host.start() }
        }
    }
}

fn kill(cluster: &mut TestCluster, name: &str) {
    if cluster[name].is_running() {
        cluster[name].kill();
    }
}

/// Sends a request without waiting for it. Another fault may make it fail.
fn send_aside(cluster: &TestCluster, server: &str, method: &str, target: &str) {
    let (http, request) = (cluster[server].http(), Request::new(method, target).timeout(Duration::from_secs(10)));
    thread::spawn(move || http.send(&request));
}
