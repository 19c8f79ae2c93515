//! A run in which the servers reach their client agents over narrow uplinks, and all agents need much data at once.
//!
//! The invariant: after a burst, every agent is current within a small multiple of the time that the changed data needs on the
//! uplinks. So nothing is sent again and again, and nothing that an agent has.

use std::{cell::RefCell, collections::VecDeque, ops::Range, time::Duration};

use rand::{RngExt as _, SeedableRng as _, rngs::StdRng, seq::SliceRandom as _};
use tokio::time::sleep;
use usher_catalog::{
    SubscriptionKey, SubscriptionSnapshot,
    command::{Command, Registration},
    transaction::TxnOp,
};
use usher_cluster::agent::{Agent, Options};
use usher_model::{Service, msgpack};
use usher_platform::simulation::path_faults::{self, PathFault};

use crate::{
    ClusterSetup,
    board::{HostCommand, SimulationBoard},
    closed_cluster::AsManagement as _,
    cluster::{ClusterSimulation, SimulationReport, Violated},
    faults::{Fault, Host, PlannedFault},
    layout::address,
    observer, workload,
};

const SERVICE: &str = "large";
const INSTANCES: u32 = 400;
const INSTANCES_OF_TRANSACTION: u32 = 50;
/// Bytes a second from each server to all client agents. One agent alone needs more than 5 s for the service.
const UPLINK_RATE: u32 = 40_000;
/// All agents may have chosen one of the three servers.
const MULTIPLE: u32 = 4;
/// Time that a burst takes without any data: for a start, a change of the server, and an election.
const BASE_TIME: Duration = Duration::from_secs(8);
/// Time in which the cluster forms.
const FORMING: Duration = Duration::from_secs(20);
/// The server that writes. It is never killed.
const WRITER: Host = 0;

#[derive(Clone, Copy, Debug)]
enum BurstKind {
    /// The service appears.
    FirstUse,
    /// Many of its instances change.
    Deploy,
    /// All client agents restart, and a few instances change meanwhile.
    Restart,
    /// A server dies, and a few instances change.
    ServerDeath,
}

thread_local! {
    /// The instances to register, each group with its version.
    static WRITES: RefCell<VecDeque<(Range<u32>, u32)>> = const { RefCell::new(VecDeque::new()) };
}

struct BurstSimulation {
    cluster: ClusterSimulation,
    random: StdRng,
    version: u32,
    /// How long each burst has taken, and might have taken.
    times: Vec<String>,
}

/// Runs one simulation on this thread, whose randomness must be seeded.
pub(super) fn run(setup: &ClusterSetup) -> SimulationReport {
    observer::begin();
    let (cluster, random) = (ClusterSimulation::new(setup), StdRng::seed_from_u64(setup.seed));
    let mut simulation = BurstSimulation { cluster, random, version: 0, times: Vec::new() };
    let _in_report = simulation.run_bursts();
    SimulationReport { summary: simulation.times.join(", "), ..simulation.cluster.report() }
}

impl BurstSimulation {
    fn run_bursts(&mut self) -> Result<(), Violated> {
        self.wait(FORMING)?;
        let paths =
            (0..self.cluster.setup.servers).flat_map(|server| self.clients().map(move |client| (server, client)));
        let narrow = |(server, client)| ((address(server), address(client)), PathFault::SharedUplink(UPLINK_RATE));
        path_faults::set_faults(paths.map(narrow).collect());
        let mut later = [BurstKind::Deploy, BurstKind::Restart, BurstKind::ServerDeath];
        later.shuffle(&mut self.random);
        for burst in [BurstKind::FirstUse].into_iter().chain(later) {
            let changed = self.begin(burst)?;
            self.require_catch_up(burst, changed)?;
        }
        Ok(())
    }

    /// Causes a burst. Returns the number of instances that it has changed.
    fn begin(&mut self, burst: BurstKind) -> Result<u32, Violated> {
        self.cluster.shared.note(format_args!("burst: {burst:?}"));
        let changed = match burst {
            BurstKind::FirstUse => INSTANCES,
            BurstKind::Deploy => self.random.random_range(INSTANCES / 4..=INSTANCES),
            BurstKind::Restart | BurstKind::ServerDeath => self.random.random_range(1..10),
        };
        let downtime = Duration::from_secs(8);
        let (faults, lasting) = match burst {
            BurstKind::FirstUse | BurstKind::Deploy => (Vec::new(), Duration::ZERO),
            BurstKind::Restart => (self.clients().map(Fault::Stop).collect(), downtime),
            BurstKind::ServerDeath => {
                (vec![Fault::Kill(self.random.random_range(1..self.cluster.setup.servers))], Duration::from_hours(1))
            }
        };
        let from = self.cluster.sim.elapsed();
        let plan = |fault| PlannedFault { from, until: from + lasting, fault, at_leader: false };
        self.cluster.plan.extend(faults.into_iter().map(plan));
        let is_restart = matches!(burst, BurstKind::Restart);
        self.wait(if is_restart { downtime / 2 } else { Duration::ZERO })?;
        self.version += 1;
        let first = self.random.random_range(0..=INSTANCES - changed);
        let groups = (first..first + changed).step_by(INSTANCES_OF_TRANSACTION as usize);
        let write = |start: u32| (start..(start + INSTANCES_OF_TRANSACTION).min(first + changed), self.version);
        WRITES.with_borrow_mut(|writes| writes.extend(groups.map(write)));
        while !WRITES.with_borrow(VecDeque::is_empty) || is_restart && self.cluster.sim.elapsed() < from + downtime {
            self.cluster.step()?;
        }
        Ok(changed)
    }

    fn require_catch_up(&mut self, burst: BurstKind, changed: u32) -> Result<(), Violated> {
        let began = self.cluster.sim.elapsed();
        // A follower applies a write shortly after it is acknowledged.
        self.wait(Duration::from_secs(1))?;
        let truth = self.snapshot_at(WRITER).unwrap();
        let bytes = msgpack::encoded_length(&truth) * self.clients().len() * changed as usize / INSTANCES as usize;
        let uplinks = (0..self.cluster.setup.servers).filter(|server| !self.cluster.is_down(*server)).count();
        let on_uplinks = Duration::from_secs((bytes / uplinks) as u64) / UPLINK_RATE;
        let limit = BASE_TIME + MULTIPLE * on_uplinks;
        loop {
            self.wait(Duration::from_millis(250))?;
            let taken = self.cluster.sim.elapsed() - began;
            let is_current =
                |host| self.snapshot_at(host).is_some_and(|it| it.instance_checksum() == truth.instance_checksum());
            let behind = Vec::from_iter(self.clients().filter(|host| !is_current(*host)));
            if behind.is_empty() {
                self.times.push(format!("{burst:?} {taken:.1?} for {on_uplinks:.1?} of data"));
                return Ok(());
            }
            if taken > limit {
                self.cluster.shared.violate(format_args!(
                    "catching up: {taken:?} after {burst:?} the hosts {behind:?} are behind, although its data takes {on_uplinks:?}"
                ));
                return Err(Violated);
            }
        }
    }

    fn snapshot_at(&self, host: Host) -> Option<SubscriptionSnapshot> {
        Some(
            self.cluster
                .shared
                .agents()
                .get(&host)?
                .catalog()
                .load()
                .subscription_snapshot(&SubscriptionKey::service(SERVICE)),
        )
    }

    fn clients(&self) -> Range<Host> {
        self.cluster.setup.servers..self.cluster.hosts()
    }

    fn wait(&mut self, time: Duration) -> Result<(), Violated> {
        let until = self.cluster.sim.elapsed() + time;
        while self.cluster.sim.elapsed() < until {
            self.cluster.step()?;
        }
        Ok(())
    }
}

/// The process on a host: an agent that uses the service.
pub(super) async fn run_host(shared: SimulationBoard, host: Host, options: Options) -> turmoil::Result {
    let agent = workload::start_agent(host, options).await?;
    shared.agent_started(host, agent.clone());
    tokio::task::spawn_local(workload::follow(agent.clone(), SERVICE.to_owned()));
    if host == WRITER {
        tokio::task::spawn_local(write_instances(agent.clone()));
    }
    while !matches!(shared.next_command(host), Some(HostCommand::Stop)) {
        sleep(Duration::from_millis(20)).await;
    }
    agent.announce_stop(false).await;
    agent.shutdown().await;
    Ok(())
}

async fn write_instances(agent: Agent) {
    loop {
        sleep(Duration::from_millis(20)).await;
        let Some((numbers, version)) = WRITES.with_borrow(|writes| writes.front().cloned()) else { continue };
        let operations = numbers.map(|number| TxnOp::Register(registration(number, version).into())).collect();
        if let Ok(applied) = agent.local_datacenter().write(Command::Transaction(operations)).await {
            applied.outcome.unwrap();
            WRITES.with_borrow_mut(VecDeque::pop_front);
        }
    }
}

fn registration(number: u32, version: u32) -> Registration {
    let tags = vec![format!("{version:0300}")];
    let service = Service { id: format!("i{number}").into(), name: SERVICE.into(), tags, ..Service::default() };
    Registration {
        node: "outside".into(),
        address: "192.0.2.1".to_owned(),
        service: Some(service),
        ..Registration::default()
    }
}
