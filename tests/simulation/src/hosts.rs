//! Processes on the hosts of a simulated cluster: agents, or gossip alone. They do what the driver commands.

use std::{
    cell::RefCell,
    net::{IpAddr, SocketAddr},
    rc::Rc,
    sync::Arc,
    time::Duration,
};

use tokio_util::sync::CancellationToken;
use usher_cluster::agent::{Agent, Options, PoolOptions};
use usher_gossip::{Gossip, GossipPool};
use usher_model::ServiceDefinition;
use usher_platform::{
    net::{TcpListener, UdpSocket},
    tasks::TaskSet,
};

use super::{
    ClusterSetup, anonymous, application,
    board::{HostCommand, SimulationBoard},
    closed_cluster::{self, AsManagement as _, MANAGEMENT},
    faults::{FaultIntensity, Host},
    key_holder,
    layout::{address, both_addresses, directory, name, own_service},
    renewals, replacement, routine, workload,
};

/// Options for the next start of each host's agent. An address belongs to the host whose options have it.
pub(super) type HostOptions = Rc<[RefCell<Options>]>;

/// Options of a host's agent.
pub(super) fn options(setup: &ClusterSetup, host: Host) -> Options {
    let server = host < setup.servers;
    let others = (0..setup.servers).filter(|other| *other != host);
    Options {
        node_name: name(host),
        node_id: Some(node_id(host)),
        data_dir: Some(directory(host)),
        server,
        bootstrap_expect: if server { u32::try_from(setup.servers).unwrap() } else { 0 },
        // Like a DNS name that has both addresses of each server.
        lan: PoolOptions::joining(others.flat_map(both_addresses).collect(), Duration::from_secs(2)),
        bind: address(host),
        advertise: address(host),
        advertise_wan: address(host),
        serf_wan_port: None,
        raft: usher_cluster::agent::RaftTuning {
            multiplier: setup.multiplier,
            snapshot_threshold: setup.snapshot_threshold,
            trailing_logs: setup.snapshot_threshold / 4,
        },
        version: "0.1.0".to_owned(),
        boot_id: "0".to_owned(),
        ..Options::default()
    }
}

/// Id of a host's node when the simulation begins.
pub(super) fn node_id(host: Host) -> String {
    format!("00000000-0000-4000-8000-{host:012}")
}

/// Process at an address: the agent of the host that has it, or nothing.
pub(super) async fn run_agent_at(
    location: IpAddr,
    shared: SimulationBoard,
    options: HostOptions,
    setup: ClusterSetup,
) -> turmoil::Result {
    let Some(host) = options.iter().position(|it| it.borrow().bind == location) else {
        return std::future::pending().await;
    };
    let own = options[host].borrow().clone();
    run_agent(shared, host, own, setup).await
}

async fn run_agent(shared: SimulationBoard, host: Host, options: Options, setup: ClusterSetup) -> turmoil::Result {
    let is_closed = setup.is_closed;
    let agent = match workload::start_agent(host, options).await {
        Ok(agent) => agent,
        Err(error) => {
            shared.agent_ended(host, error.to_string());
            return Ok(());
        }
    };
    shared.agent_started(host, agent.clone());
    tokio::task::spawn_local(watch_for_failure(shared.clone(), host, agent.clone()));
    match shared.application(host) {
        Some(_) => tokio::task::spawn_local(application::run(shared.clone(), host, agent.clone())),
        None => tokio::task::spawn_local(register_own(shared.clone(), agent.clone())),
    };
    workload::begin(&shared, host, &agent);
    if setup.intensity == FaultIntensity::Outages {
        for other in 0..setup.servers + setup.clients {
            tokio::task::spawn_local(workload::follow(agent.clone(), own_service(&name(other))));
        }
    }
    if is_closed {
        tokio::task::spawn_local(anonymous::run(shared.clone(), host, agent.clone()));
        tokio::task::spawn_local(key_holder::listen(shared.clone(), host, agent.clone()));
    }
    loop {
        tokio::time::sleep(Duration::from_millis(20)).await;
        match shared.next_command(host) {
            Some(HostCommand::Jump(by)) => tokio::time::advance(by).await,
            Some(HostCommand::Leave) => {
                agent.leave().await;
                agent.shutdown().await;
                shared.note(format_args!("host {host} has left"));
                return Ok(());
            }
            Some(command @ (HostCommand::Stop | HostCommand::Shutdown)) => {
                agent.announce_stop(matches!(command, HostCommand::Shutdown)).await;
                agent.shutdown().await;
                shared.note(format_args!("host {host} has stopped"));
                return Ok(());
            }
            Some(HostCommand::Restore) => {
                drop(tokio::task::spawn_local(routine::restore(shared.clone(), agent.clone())))
            }
            Some(HostCommand::Probe) => {
                let (shared, agent) = (shared.clone(), agent.clone());
                tokio::task::spawn_local(async move {
                    if is_closed {
                        key_holder::fire_until_delivered(&shared, host, &agent).await;
                    }
                    probe(shared, host, agent).await;
                });
            }
            Some(HostCommand::Renew) => drop(tokio::task::spawn_local(renewals::run(shared.clone(), agent.clone()))),
            Some(HostCommand::Write) => {
                let (shared, agent, value) = (shared.clone(), agent.clone(), Some(shared.fresh_value()));
                tokio::task::spawn_local(async move { workload::write(&shared, host, &agent, 0, value).await });
            }
            Some(HostCommand::RegisterLate) => {
                tokio::task::spawn_local(renewals::register_late(shared.clone(), agent.clone()));
            }
            Some(HostCommand::Replace) => drop(tokio::task::spawn_local(replacement::run(agent.clone()))),
            Some(HostCommand::RotateKey) => {
                tokio::task::spawn_local(closed_cluster::rotate_key(shared.clone(), agent.clone()));
            }
            Some(HostCommand::Maintenance(enable)) => {
                let (agent, id) = (agent.clone(), own_service(&name(host)));
                tokio::task::spawn_local(async move {
                    agent.local().set_maintenance(Some(&id), enable, "", MANAGEMENT).await.unwrap();
                });
            }
            Some(HostCommand::StartOver) => agent.local_datacenter().start_over().await.unwrap(),
            Some(HostCommand::AcceptRenamed) | None => {}
        }
    }
}

/// Options of a member of the gossip pool that is no agent.
pub(super) fn gossip_options(name: &str, node_id: &str, advertise: SocketAddr) -> usher_gossip::Options {
    usher_gossip::Options {
        pool: GossipPool::Lan,
        cluster: "dc1".to_owned(),
        name: name.to_owned(),
        node_id: node_id.to_owned(),
        advertise,
        tags: Default::default(),
        admission: usher_gossip::PoolAdmission::default(),
        settings: usher_gossip::PoolSettings::default(),
        keyring: Arc::default(),
        snapshot: None,
        names: usher_gossip::NameRegistry::default(),
        keyring_guard: usher_gossip::KeyringGuard::default(),
        security: usher_gossip::SecurityReporter::default(),
        leave_guard: usher_gossip::LeaveGuard::default(),
    }
}

/// Process of a host that runs gossip only.
pub(super) async fn run_gossip(shared: SimulationBoard, host: Host) -> turmoil::Result {
    let advertise = SocketAddr::new(address(host), 8301);
    let options = usher_gossip::Options {
        snapshot: Some(directory(host)),
        ..gossip_options(&name(host), &node_id(host), advertise)
    };
    let (udp, tcp) = (UdpSocket::bind(advertise).await?, TcpListener::bind(advertise).await?);
    let gossip = Gossip::start(options, udp, tcp, &TaskSet::default(), CancellationToken::new());
    shared.gossip_started(host, gossip.clone());
    let mut joined = host == 0;
    loop {
        tokio::time::sleep(Duration::from_millis(20)).await;
        if let Some(HostCommand::Jump(by)) = shared.next_command(host) {
            tokio::time::advance(by).await;
        }
        joined = joined || gossip.join(SocketAddr::new(address(0), 8301)).await.is_ok();
    }
}

async fn watch_for_failure(shared: SimulationBoard, host: Host, agent: Agent) {
    shared.agent_ended(host, agent.wait_for_failure().await);
}

/// Registers this agent's own service. Only once: after a restart it must still exist.
async fn register_own(shared: SimulationBoard, agent: Agent) {
    let node = &agent.options().node_name;
    if !shared.registers_first(node) {
        return;
    }
    let (name, token) = (own_service(node), MANAGEMENT.to_owned());
    let definition = ServiceDefinition { name: name.into(), token, port: 80, ..ServiceDefinition::default() };
    if let Err(error) = agent.registrations().register_service(definition, false).await {
        shared.violate(format_args!("{node} cannot register its service: {error}"));
    }
}

/// Writes and reads every register, with retries.
async fn probe(shared: SimulationBoard, host: Host, agent: Agent) {
    for key in 0..workload::KEYS {
        while !workload::write(&shared, host, &agent, key, Some(shared.fresh_value())).await {
            tokio::time::sleep(Duration::from_millis(100)).await;
        }
        while !workload::read(&shared, host, &agent, key).await {
            tokio::time::sleep(Duration::from_millis(100)).await;
        }
    }
    shared.probe_done(host);
}
