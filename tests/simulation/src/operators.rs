//! Actions of operators: they reinstall, copy, move and restore hosts, start them with wrong flags, write recovery
//! files, join two clusters, and follow the instructions of agents that stopped with an error.
//!
//! No acknowledged write may be lost through them while a majority of the servers that have it remains. Actions that no
//! software could survive are skipped.

use std::{
    collections::BTreeSet,
    fs, io,
    path::{Path, PathBuf},
    sync::Arc,
    time::Duration,
};

use futures_util::future::BoxFuture;
use tempfile::TempDir;
use usher_catalog::proposal::ClusterError;
use usher_cluster::agent::{Agent, ApiHandler, Options, PoolOptions};
use usher_net::tls::TlsConfigurator;
use usher_raft::simulated::SimulatedDisk;
use usher_rpc::message::{ApiRequest, ApiResponse};

use super::{
    Software,
    board::SimulationBoard,
    closed_cluster::MissingGuard,
    cluster::ClusterSimulation,
    faults::{Host, RestartFlags},
    invariants::convergence,
    layout::both_addresses,
};

/// Node name of a server of another cluster.
pub(super) const STRANGER: &str = "stranger";
/// Backup of a host's data.
pub(super) struct Backup {
    disk: SimulatedDisk,
    /// The agent's files other than Raft's.
    directory: TempDir,
    /// Name and id of the node.
    node: (String, Option<String>),
}

/// Settings of a guard that one host's configuration lacks for now.
pub(super) struct ForgottenGuard {
    host: Host,
    acl: usher_cluster::agent::acl::Options,
    tls: TlsConfigurator,
}

/// Time that an operator needs to follow an agent's instructions.
pub(super) const PUTTING_RIGHT: Duration = Duration::from_secs(1);

impl ClusterSimulation {
    /// Stops a host's agent and erases its data, unless the cluster needs it.
    pub(super) fn wipe(&mut self, host: Host, flags: RestartFlags) {
        if self.setup.software == Software::Agents && !self.may_lose(host) {
            return self.shared.note(format_args!("host {host} is not wiped: the others need it"));
        }
        self.erase(host);
        self.wiped.insert(host);
        let mut options = self.options[host].borrow_mut();
        if options.server && flags == RestartFlags::Alone {
            options.bootstrap_expect = 1;
        }
    }

    /// Stops a host's agent and erases its data.
    pub(super) fn erase(&mut self, host: Host) {
        self.crash(host);
        self.disks[host].wipe();
        self.forget_registered(host);
        let mut options = self.options[host].borrow_mut();
        if let Some(directory) = &options.data_dir {
            // Fails if there is no data yet.
            let _ = fs::remove_dir_all(directory);
        }
        options.node_id = Some(format!("00000000-0000-4000-9{:03}-{host:012}", rand::random_range(0..1000)));
    }

    /// Stops a server's agent and replaces its data by a copy of another host's, unless the cluster needs it.
    pub(super) fn clone_onto(&mut self, host: Host, original: Host) {
        if host == original || !self.may_lose(host) {
            return self.shared.note(format_args!("host {host} is no copy of {original}: the others need it"));
        }
        self.crash(host);
        self.disks[host].copy(&self.disks[original]);
        self.forget_registered(host);
        let (from, to) = (self.directory(original), self.directory(host));
        fs::remove_dir_all(&to).unwrap();
        copy_directory(&from, &to).unwrap();
    }

    /// Backs up a host's data as it is now.
    pub(super) fn back_up(&mut self, host: Host) {
        if self.setup.software == Software::Gossip || self.is_down(host) {
            return self.shared.note(format_args!("host {host} is not backed up"));
        }
        let directory = tempfile::tempdir().unwrap();
        copy_directory(&self.directory(host), directory.path()).unwrap();
        self.backups.insert(host, Backup { disk: self.disks[host].duplicate(), directory, node: self.node(host) });
    }

    /// Stops a host's agent and restores its last backup, unless the cluster needs the newer data.
    pub(super) fn set_back(&mut self, host: Host) {
        let Some(backup) = self.backups.remove(&host) else { return };
        let is_needed = host < self.setup.servers && !self.is_on_every_disk(host);
        if is_needed || !self.may_lose(host) || backup.node != self.node(host) {
            return self.shared.note(format_args!("host {host} is not set back: the others need it, or it is another"));
        }
        self.crash(host);
        self.disks[host].copy(&backup.disk);
        self.forget_registered(host);
        let directory = self.directory(host);
        fs::remove_dir_all(&directory).unwrap();
        copy_directory(backup.directory.path(), &directory).unwrap();
        self.starts.push((self.sim.elapsed() + PUTTING_RIGHT, host));
    }

    /// Name and id of a host's node.
    fn node(&self, host: Host) -> (String, Option<String>) {
        let options = self.options[host].borrow();
        (options.node_name.clone(), options.node_id.clone())
    }

    /// Data directory of a host's agent.
    pub(super) fn directory(&self, host: Host) -> PathBuf {
        self.options[host].borrow().data_dir.clone().unwrap()
    }

    fn forget_registered(&self, host: Host) {
        self.shared.forget_registered(&self.options[host].borrow().node_name);
    }

    /// Whether every server's log reaches the last entry of this one, so that none depends on it.
    fn is_on_every_disk(&self, host: Host) -> bool {
        let last = self.disks[host].last();
        self.disks[..self.setup.servers].iter().all(|disk| disk.last() >= last)
    }

    /// Restarts a host's agent without that guard. One host at a time: where no server has access control, it is switched
    /// off rightly.
    pub(super) fn forget_guard(&mut self, host: Host, guard: MissingGuard) {
        self.restore_guard();
        self.crash(host);
        let mut options = self.options[host].borrow_mut();
        self.forgotten = Some(ForgottenGuard { host, acl: options.acl.clone(), tls: options.tls.clone() });
        match guard {
            MissingGuard::AccessControl => options.acl = usher_cluster::agent::acl::Options::default(),
            MissingGuard::Tls => options.tls = TlsConfigurator::default(),
        }
        self.starts.push((self.sim.elapsed() + PUTTING_RIGHT, host));
    }

    /// Restarts the host that lacks a guard with all of them.
    pub(super) fn restore_guard(&mut self) {
        let Some(ForgottenGuard { host, acl, tls }) = self.forgotten.take() else { return };
        self.crash(host);
        let mut options = self.options[host].borrow_mut();
        (options.acl, options.tls) = (acl, tls);
        self.starts.push((self.sim.elapsed() + PUTTING_RIGHT, host));
    }

    /// Stops all servers and recovers them by `peers.json`, if all are in the configuration.
    pub(super) fn recover_by_file(&mut self) {
        let servers = 0..self.setup.servers;
        if self.setup.software == Software::Gossip || !self.is_whole() {
            return self.shared.note("no recovery: a server is not in the configuration yet");
        }
        servers.clone().for_each(|host| self.crash(host));
        let named = servers.clone().map(|host| {
            let id = self.disks[host].raft_id().unwrap().to_string();
            serde_json::json!({"id": id, "address": format!("{}:8300", self.address(host))})
        });
        let peers = Path::new("peers.json");
        fs::write(peers, serde_json::Value::from_iter(named).to_string()).unwrap();
        for host in servers {
            self.disks[host].recover(peers, self.options[host].borrow().node_id.as_deref().unwrap());
        }
    }

    /// Schedules the start of all servers, in random order.
    pub(super) fn start_servers(&mut self) {
        let now = self.sim.elapsed();
        for host in 0..self.setup.servers {
            self.starts.push((now + Duration::from_millis(rand::random_range(0..8_000)), host));
        }
    }

    /// Starts the hosts that are due, and follows the instructions of agents that ended by themselves.
    pub(super) fn restart_due_hosts(&mut self, now: Duration) {
        for (host, reason) in self.shared.take_ended() {
            if reason.contains("is a copy of") && reason.contains("remove") {
                self.crash(host);
                self.disks[host].wipe();
            } else if reason.contains("the sync failed") {
                self.crash(host);
            } else if reason.contains("Set acl.enabled as on the other servers") {
                self.restore_guard();
            } else {
                self.shared.violate(format_args!("host {host} cannot go on: {reason}"));
            }
            self.starts.push((now + PUTTING_RIGHT, host));
        }
        let (due, later) = self.starts.iter().partition(|(at, _)| *at <= now);
        let due: Vec<(Duration, Host)> = due;
        self.starts = later;
        due.into_iter().for_each(|(_, host)| self.restart(host));
    }

    /// Whether the cluster can lose a host's data: it is a client, or all voters run and are in the configuration.
    fn may_lose(&self, host: Host) -> bool {
        let servers = 0..self.setup.servers;
        if !servers.contains(&host) {
            return true;
        }
        self.setup.servers >= 3 && !servers.clone().any(|server| self.is_down(server)) && self.is_whole() && {
            let agents = self.shared.agents();
            let servers: Vec<_> = agents.into_iter().filter(|(host, _)| servers.contains(host)).collect();
            convergence::one_leader(&servers).is_ok()
        }
    }

    /// Whether at least one server runs, and all running ones list exactly the servers' disks as voters.
    fn is_whole(&self) -> bool {
        let own = self.disks[..self.setup.servers].iter().map(SimulatedDisk::raft_id);
        let Some(own) = own.collect::<Option<BTreeSet<u64>>>() else { return false };
        let agents = self.shared.agents();
        let mut servers = agents.values().filter(|agent| agent.is_server()).peekable();
        let voters = |agent: &Agent| -> BTreeSet<u64> {
            agent.status().peers.iter().filter(|peer| peer.voter).map(|peer| peer.raft_id).collect()
        };
        servers.peek().is_some() && servers.all(|agent| voters(agent) == own)
    }
}

pub(super) fn copy_directory(from: &Path, to: &Path) -> io::Result<()> {
    fs::create_dir_all(to)?;
    for entry in fs::read_dir(from)? {
        let entry = entry?;
        let to = to.join(entry.file_name());
        match entry.file_type()?.is_dir() {
            true => copy_directory(&entry.path(), &to)?,
            false => drop(fs::copy(entry.path(), to)?),
        }
    }
    Ok(())
}

/// Options of a server that bootstraps a cluster of its own.
pub(super) fn stranger(options: Options) -> Options {
    Options {
        node_name: STRANGER.to_owned(),
        server: true,
        bootstrap_expect: 1,
        lan: PoolOptions::default(),
        ..options
    }
}

/// The API of a server that nobody asks.
struct NoApi;

impl ApiHandler for NoApi {
    fn handle(&self, _: ApiRequest) -> BoxFuture<'_, Result<ApiResponse, ClusterError>> {
        Box::pin(std::future::ready(Ok(ApiResponse { status: 501, ..ApiResponse::default() })))
    }
}

/// Runs that server once the other cluster exists, and soon joins it to that cluster's gossip pool.
pub(super) async fn run_stranger(shared: SimulationBoard, options: Options) -> turmoil::Result {
    while shared.is_quiet() {
        tokio::time::sleep(Duration::from_millis(100)).await;
    }
    let (agent, server_port) = Agent::start(options).await?;
    server_port.serve(Arc::new(NoApi));
    tokio::time::sleep(Duration::from_millis(rand::random_range(0..5_000))).await;
    while agent.pools().join(&both_addresses(0), false).await.is_err() {
        tokio::time::sleep(Duration::from_millis(500)).await;
    }
    shared.note("another cluster is in the pool");
    std::future::pending().await
}
