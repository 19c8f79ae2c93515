//! Simulation of several datacenters with long delays, cut links and crashes, from a seed.
//!
//! ```text
//!   each datacenter writes numbers to one service ─► agents of the others subscribe to it, and write across datacenters
//!   meet ─► storm (links cut and slow, servers crash) ─► heal ─► all agents have the newest number within two seconds
//! ```
//!
//! Invariants: data of one datacenter never appears as another's or in another's own catalog; numbers never decrease; a
//! write reaches the intended datacenter. Client agents have no connection to other datacenters.
//!
//! Most simulations have access control with one configuration for all datacenters. Then the management token counts
//! everywhere at all times, and `credentials` of the first datacenter soon: also after the catalog of the second one was
//! replaced by an earlier one, and after all servers have restarted.

use std::{cell::RefCell, collections::BTreeMap, net::IpAddr, rc::Rc, sync::Arc, time::Duration};

use futures_util::{FutureExt, future::BoxFuture};
use rand::{RngExt, SeedableRng, rngs::StdRng};
use usher_catalog::{
    CatalogState, RemoteCatalog, SubscriptionKey,
    authz::EntryPoint,
    command::{Command, Registration},
    proposal::ClusterError,
    restore::{RestoreStep, SnapshotPiece},
};
use usher_cluster::agent::{Agent, ApiHandler, Options, PoolOptions, acl};
use usher_model::Service;
use usher_platform::simulation::packet_loss;
use usher_raft::simulated::SimulatedDisk;
use usher_rpc::message::{ApiRequest, ApiResponse};
use uuid::Uuid;

use super::{
    closed_cluster::{self, MANAGEMENT},
    credentials::{self, SPREADING},
    driver::{LinkState, SimulationDriver, TICK},
};
use crate::closed_cluster::AsManagement as _;

/// Deadline for all datacenters to know each other.
const MEETING: Duration = Duration::from_secs(90);
const STORM: Duration = Duration::from_secs(30);
/// Deadline for all agents to be current after the last fault.
const HEALED: Duration = Duration::from_secs(2);
/// Three times the maximum delay between two datacenters in one direction.
const FAR: Duration = Duration::from_millis(300);
/// Time in which the agents check credentials after a change has spread.
const CHECKING: Duration = Duration::from_secs(4);
/// Deadline for a client agent that starts to find the only server that reaches the other datacenters.
const SWITCHING: Duration = Duration::from_secs(20);
/// Name of the service that holds each datacenter's number.
const SERVICE: &str = "numbers";

/// Number of a datacenter, and of a host in it. Servers come first.
type HostPosition = (usize, usize);

/// Shared state of hosts and driver. A simulation has one thread, so plain cells are enough.
#[derive(Default)]
struct DatacenterBoard {
    agents: BTreeMap<HostPosition, Agent>,
    /// Newest acknowledged number of each datacenter.
    written: BTreeMap<usize, u32>,
    /// Last number that each agent saw of each other datacenter.
    seen: BTreeMap<(HostPosition, usize), u32>,
    /// Number of successful writes to other datacenters.
    across: u32,
    /// End of the last fault; `None` as long as one lasts.
    calm_since: Option<Duration>,
    /// A former catalog of the second datacenter that is to replace its current one.
    restore: Option<Arc<CatalogState>>,
    /// Whether numbers of the second datacenter may decrease.
    is_restoring: bool,
    violations: Vec<String>,
}

thread_local! {
    static BOARD: RefCell<DatacenterBoard> = RefCell::default();
}

fn board<T>(look: impl FnOnce(&mut DatacenterBoard) -> T) -> T {
    BOARD.with_borrow_mut(look)
}

fn violate(text: String) {
    board(|board| board.violations.push(text));
}

fn name(datacenter: usize) -> String {
    format!("dc{datacenter}")
}

fn address((datacenter, host): HostPosition) -> IpAddr {
    let byte = |number: usize| u8::try_from(number).unwrap();
    IpAddr::from([10, byte(datacenter + 1), byte(host / 200), byte(host % 200 + 1)])
}

/// Size and workload of a simulation.
#[derive(Clone, Copy, Debug)]
struct DatacenterSetup {
    datacenters: usize,
    servers: usize,
    clients: usize,
    /// Pause between two reads of the other datacenters.
    pause: Duration,
    /// Whether agents write to other datacenters.
    writes: bool,
    /// Whether there is access control.
    is_closed: bool,
}

impl DatacenterSetup {
    fn of(seed: u64) -> Self {
        let datacenters = if seed.is_multiple_of(2) { 2 } else { 3 };
        let servers = if seed.is_multiple_of(3) { 1 } else { 3 };
        let is_closed = seed % 4 != 1;
        Self { datacenters, servers, clients: 1, pause: Duration::from_millis(100), writes: true, is_closed }
    }

    fn positions(self) -> impl Iterator<Item = HostPosition> {
        (0..self.datacenters)
            .flat_map(move |datacenter| (0..self.servers + self.clients).map(move |host| (datacenter, host)))
    }

    fn options(self, position @ (datacenter, host): HostPosition) -> Options {
        let server = host < self.servers;
        let own_servers = (0..self.servers).map(|server| address((datacenter, server)).to_string());
        let first_servers = (0..self.datacenters).map(|other| address((other, 0)).to_string());
        Options {
            node_name: format!("node-{datacenter}-{host}"),
            node_id: Some(format!("00000000-0000-4000-8{datacenter:03}-{host:012}")),
            datacenter: name(datacenter),
            data_dir: Some(format!("./{datacenter}-{host}").into()),
            server,
            bootstrap_expect: if server { u32::try_from(self.servers).unwrap() } else { 0 },
            lan: PoolOptions::joining(own_servers.collect(), Duration::from_secs(2)),
            wan: PoolOptions::joining(
                if server { first_servers.collect() } else { Vec::new() },
                Duration::from_secs(2),
            ),
            serf_wan_port: server.then_some(8302),
            bind: address(position),
            advertise: address(position),
            advertise_wan: address(position),
            raft: usher_cluster::agent::RaftTuning { multiplier: 1, ..Default::default() },
            version: "0.1.0".to_owned(),
            acl: if self.is_closed { access_control() } else { acl::Options::default() },
            ..Options::default()
        }
    }
}

/// Access control of every agent, whatever its datacenter.
fn access_control() -> acl::Options {
    acl::Options {
        agents: Some(credentials::DELETED.into()),
        primary_datacenter: name(0),
        ..closed_cluster::access_control()
    }
}

/// Process of a host.
async fn run_agent(setup: DatacenterSetup, position: HostPosition, options: Options) -> turmoil::Result {
    let (agent, server_port) = Agent::start(options).await?;
    board(|board| board.agents.insert(position, agent.clone()));
    server_port.serve(Arc::new(FakeApi { position }));
    let (datacenter, host) = position;
    if host == 0 {
        tokio::task::spawn_local(count(datacenter, agent.clone()));
    }
    if position == (0, 0) && setup.is_closed {
        // Any change would also mend a restored catalog.
        tokio::task::spawn_local(credentials::run(agent.clone(), || board(|board| board.is_restoring)));
    }
    if setup.is_closed {
        tokio::task::spawn_local(check_credentials(position, setup.pause, agent.clone()));
    }
    let datacenters = agent.remote_datacenters();
    loop {
        tokio::time::sleep(setup.pause).await;
        if let Some((of, _)) = number(&agent.catalog().load()).filter(|(of, _)| *of != name(datacenter)) {
            violate(format!("{position:?} has a number of {of} in its own catalog"));
        }
        if !datacenters.are_discovered() {
            datacenters.discover().await;
        }
        for other in 0..board(|board| board.written.len()) {
            let Some(catalog) = datacenters.catalog(&name(other)) else { continue };
            follow(position, other, &catalog).await;
        }
        if setup.writes && rand::random_range(0..10) == 0 {
            write_across(position, &agent).await;
        }
        if position == (1, 0)
            && let Some(former) = board(|board| board.restore.clone())
        {
            restore(&agent, &former).await;
            board(|board| board.restore = None);
        }
    }
}

/// Asks an agent about credentials as long as no fault is active.
async fn check_credentials(position: HostPosition, pause: Duration, agent: Agent) {
    loop {
        tokio::time::sleep(pause).await;
        let Some(calm_since) = board(|board| board.calm_since) else { continue };
        let mistake = credentials::check(&agent, calm_since).await;
        // Faults may have begun since.
        if let Some(mistake) = mistake.filter(|_| board(|board| board.calm_since) == Some(calm_since)) {
            violate(format!("access control: at {position:?} {mistake}"));
        }
    }
}

/// Replaces the catalog of an agent's datacenter by a former one.
async fn restore(agent: &Agent, former: &CatalogState) {
    let restore = Uuid::new_v4();
    let piece = Arc::new(SnapshotPiece::pack(former.portable().records().collect()).unwrap());
    let (checksum, index) = (piece.extend_checksum(0), former.client_index());
    let steps = [
        RestoreStep::Begin { restore },
        RestoreStep::Piece { restore, number: 0, piece },
        RestoreStep::Finish { restore, pieces: 1, checksum, index, keeps_members: false, wants_notes: false },
    ];
    for step in steps {
        // A step that was done already changes nothing.
        let applied = loop {
            match agent.local_datacenter().write(Command::Restore(step.clone())).await {
                Ok(applied) => break applied,
                Err(_) => tokio::time::sleep(Duration::from_millis(200)).await,
            }
        };
        if let Err(refusal) = applied.outcome {
            violate(format!("a former catalog cannot be restored: {refusal}"));
        }
    }
}

/// Writes increasing numbers.
async fn count(datacenter: usize, agent: Agent) {
    let mut number = board(|board| board.written.get(&datacenter).copied().unwrap_or_default());
    loop {
        tokio::time::sleep(Duration::from_millis(200)).await;
        number += 1;
        match agent.local_datacenter().write(write(datacenter, number)).await {
            Ok(applied) if applied.outcome.is_ok() => drop(board(|board| board.written.insert(datacenter, number))),
            // The first leader creates the token.
            Err(ClusterError::Denied(denied)) if board(|board| board.written[&datacenter]) > 0 => {
                violate(format!("access control: {} refuses the management token: {denied}", name(datacenter)));
            }
            _ => {}
        }
    }
}

fn write(datacenter: usize, number: u32) -> Command {
    let meta = [("of", name(datacenter)), ("number", number.to_string())].map(|(key, value)| (key.to_owned(), value));
    let service = Service { id: SERVICE.into(), name: SERVICE.into(), meta: meta.into(), ..Service::default() };
    Command::Register(Registration {
        node: "elsewhere".into(),
        address: "10.9.9.9".to_owned(),
        datacenter: name(datacenter),
        service: Some(service),
        ..Registration::default()
    })
}

/// The datacenter and the number in a catalog.
fn number(state: &CatalogState) -> Option<(String, u32)> {
    let instance = state.service_entry(SERVICE).loaded().ok().flatten()?.instance("elsewhere", SERVICE)?.clone();
    let meta = |key: &str| instance.service.meta.get(key).cloned();
    Some((meta("of")?, meta("number")?.parse().ok()?))
}

/// Reads another datacenter's number and checks it.
async fn follow(position: HostPosition, other: usize, catalog: &RemoteCatalog) {
    let Ok(_lease) = catalog.source.subscribe(SubscriptionKey::service(SERVICE)).await else { return };
    let Some((of, number)) = number(&catalog.load()) else { return };
    if of != name(other) {
        violate(format!("{position:?} takes a number of {of} for one of {}", name(other)));
    }
    let before = board(|board| board.seen.insert((position, other), number));
    let may_decrease = other == 1 && board(|board| board.is_restoring);
    if before.is_some_and(|before| before > number) && !may_decrease {
        violate(format!("{position:?} saw {before:?} of {} and then {number}", name(other)));
    }
}

/// Writes to another datacenter, whose response must name it.
async fn write_across(position: HostPosition, agent: &Agent) {
    let others = agent.datacenters().await;
    let Some(to) = others.get(rand::random_range(0..others.len())).filter(|to| **to != name(position.0)) else {
        return;
    };
    let (method, uri, token) = ("PUT".to_owned(), to.clone(), MANAGEMENT.to_owned());
    let request = ApiRequest { method, uri, token, ..ApiRequest::default() };
    let Ok(response) = agent.role().forward_to_datacenter(to, request).await else { return };
    match String::from_utf8_lossy(&response.body) {
        datacenter if response.status != 200 => drop(datacenter),
        datacenter if datacenter == *to => board(|board| board.across += 1),
        datacenter => violate(format!("a write of {position:?} for {to} was done by {datacenter}")),
    }
}

/// Stands in for the HTTP API, which is in another crate.
struct FakeApi {
    position: HostPosition,
}

impl ApiHandler for FakeApi {
    fn handle(&self, request: ApiRequest) -> BoxFuture<'_, Result<ApiResponse, ClusterError>> {
        // Looked up at each request, since the agent owns this handler.
        let agent = board(|board| board.agents.get(&self.position).cloned());
        let own = name(self.position.0);
        async move {
            let respond = |status, body: Vec<u8>| ApiResponse { status, body, ..ApiResponse::default() };
            let Some(agent) = agent else { return respond(500, Vec::new()) };
            if request.uri == "/v1/catalog/datacenters" {
                return respond(200, serde_json::to_vec(&agent.datacenters().await).unwrap());
            }
            if request.method == "GET" {
                return respond(200, b"[]".to_vec());
            }
            let (target, token) = (request.uri.clone(), request.token.clone());
            if target != own {
                return match agent.role().forward_to_datacenter(&target, request).await {
                    Ok(response) => response,
                    Err(no_path) => respond(500, no_path.to_string().into_bytes()),
                };
            }
            let mark = Command::Register(Registration {
                node: "marked".into(),
                address: "10.9.9.8".to_owned(),
                datacenter: own.clone(),
                ..Registration::default()
            });
            let authorizer = agent.resolve_token(&token, EntryPoint::Http).await;
            match agent.datacenter("", &authorizer).unwrap().write(mark).await {
                Ok(_) => respond(200, own.into_bytes()),
                Err(error) => respond(500, error.to_string().into_bytes()),
            }
        }
        .map(Ok)
        .boxed()
    }
}

struct DatacenterSimulation {
    sim: SimulationDriver,
    setup: DatacenterSetup,
    disks: BTreeMap<HostPosition, SimulatedDisk>,
    random: StdRng,
    /// Pairs of datacenters whose link is cut, with the end of the cut.
    cut: Vec<(usize, usize, Duration)>,
    /// Servers that reach no other datacenter.
    isolated: Vec<HostPosition>,
    /// Crashed servers, with the time of their restart.
    down: Vec<(HostPosition, Duration)>,
}

/// Runs one simulation on this thread, whose randomness must be seeded. Returns a summary, or the violation.
pub(super) fn run(seed: u64, is_short: bool) -> Result<String, String> {
    let setup = DatacenterSetup::of(seed);
    let mut simulation = DatacenterSimulation::new(seed, setup);
    simulation.until("everybody knows everybody", MEETING, |simulation| simulation.lags().is_none())?;
    let former = board(|board| board.agents[&(1, 0)].catalog().state());
    let until = simulation.sim.elapsed() + super::storm_time(if is_short { STORM / 4 } else { STORM });
    while simulation.sim.elapsed() < until {
        simulation.change_weather(until);
        simulation.step()?;
    }
    let newest = board(|board| board.written.clone());
    simulation
        .until("everything is current after the cut", HEALED, |simulation| simulation.behind(&newest).is_none())?;
    if setup.is_closed {
        simulation.restore_second(former)?;
        simulation.restart_all()?;
    }
    simulation.isolate_relays()?;
    let across = board(|board| board.across);
    if across == 0 {
        return Err("no write went across".to_owned());
    }
    Ok(format!("{setup:?} written={newest:?} across={across}"))
}

/// Duration of the measurement.
const MEASURED: Duration = Duration::from_secs(60);

/// Measures the bytes that each host sends, with three datacenters of five servers and `clients` client agents in all.
/// The only load is a number in each datacenter that changes five times a second, and that every agent follows.
pub(super) fn measure(clients: usize) -> Result<String, String> {
    let setup = DatacenterSetup {
        datacenters: 3,
        servers: 5,
        clients: clients / 3,
        pause: Duration::from_secs(5),
        writes: false,
        is_closed: false,
    };
    let mut simulation = DatacenterSimulation::new(0, setup);
    simulation.until("everybody knows everybody", 4 * MEETING, |simulation| simulation.lags().is_none())?;
    packet_loss::take_sent();
    simulation.until("a minute", 2 * MEASURED, {
        let end = simulation.sim.elapsed() + MEASURED;
        move |simulation| simulation.sim.elapsed() >= end
    })?;
    let sent = packet_loss::take_sent();
    let mut lines = vec![format!("{setup:?}: bytes a second that a host sends")];
    for (role, hosts) in [("server", 0..setup.servers), ("client agent", setup.servers..setup.servers + setup.clients)]
    {
        for (scope, is_local) in [("within its datacenter", true), ("to others", false)] {
            for (traffic, stream) in [("gossip", false), ("calls and subscriptions", true)] {
                let bytes = |position: HostPosition| {
                    let own = u8::try_from(position.0 + 1).unwrap();
                    let to = (1..=u8::try_from(setup.datacenters).unwrap()).filter(|to| (*to == own) == is_local);
                    to.filter_map(|to| sent.get(&(address(position), to, stream))).sum::<u64>()
                };
                let positions =
                    (0..setup.datacenters).flat_map(|datacenter| hosts.clone().map(move |host| (datacenter, host)));
                let all: Vec<u64> = positions.map(bytes).collect();
                let mean = all.iter().sum::<u64>() / all.len().max(1) as u64 / MEASURED.as_secs();
                let most = all.iter().max().copied().unwrap_or_default() / MEASURED.as_secs();
                lines.push(format!("{role}, {scope}, {traffic}: {mean} on average, {most} at most"));
            }
        }
    }
    Ok(lines.join("\n"))
}

impl DatacenterSimulation {
    fn new(seed: u64, setup: DatacenterSetup) -> Self {
        let mut sim = SimulationDriver::new(seed, TICK, TICK);
        let disks = setup.positions().map(|position| (position, SimulatedDisk::install(address(position)))).collect();
        for position in setup.positions() {
            let options = Rc::new(setup.options(position));
            sim.host(address(position), move || run_agent(setup, position, (*options).clone()));
        }
        board(|board| board.written = (0..setup.datacenters).map(|datacenter| (datacenter, 0)).collect());
        let random = StdRng::seed_from_u64(seed);
        let mut simulation =
            Self { sim, setup, disks, random, cut: Vec::new(), isolated: Vec::new(), down: Vec::new() };
        simulation.apply();
        simulation
    }

    fn step(&mut self) -> Result<(), String> {
        self.sim.tick()?;
        match board(|board| board.violations.first().cloned()) {
            Some(violation) => Err(format!("{:?}: {violation}", self.sim.elapsed())),
            None => Ok(()),
        }
    }

    fn until(&mut self, description: &str, limit: Duration, condition: impl Fn(&Self) -> bool) -> Result<(), String> {
        let until = self.sim.elapsed() + limit;
        while !condition(self) {
            if self.sim.elapsed() >= until {
                let seen = board(|board| format!("{:?} of {:?}", board.seen, board.written));
                return Err(format!("{description}: not within {limit:?}: seen {seen}"));
            }
            self.step()?;
        }
        Ok(())
    }

    /// An agent that has not seen a number of every other datacenter.
    fn lags(&self) -> Option<(HostPosition, usize)> {
        self.behind(&(0..self.setup.datacenters).map(|datacenter| (datacenter, 1)).collect())
    }

    /// An agent that has seen an older number of another datacenter than `newest`.
    fn behind(&self, newest: &BTreeMap<usize, u32>) -> Option<(HostPosition, usize)> {
        let pairs = self
            .setup
            .positions()
            .flat_map(|position| newest.iter().map(move |(other, number)| (position, *other, *number)));
        board(|board| {
            let seen = |position, other| board.seen.get(&(position, other)).copied().unwrap_or_default();
            let mut pairs = pairs.filter(|(position, other, _)| position.0 != *other);
            pairs
                .find(|(position, other, number)| seen(*position, *other) < *number)
                .map(|(position, other, _)| (position, other))
        })
    }

    /// Lets the time pass in which changes of access control spread, and in which the agents check them.
    fn pass_calm_time(&mut self) -> Result<(), String> {
        board(|board| board.calm_since = Some(self.sim.elapsed()));
        let until = self.sim.elapsed() + SPREADING + CHECKING;
        while self.sim.elapsed() < until {
            self.step()?;
        }
        Ok(())
    }

    /// Replaces the catalog of the second datacenter by a former one.
    fn restore_second(&mut self, former: Arc<CatalogState>) -> Result<(), String> {
        board(|board| {
            (board.restore, board.is_restoring, board.calm_since) = (Some(former), true, None);
        });
        self.until("a former catalog is restored", MEETING, |_| board(|board| board.restore.is_none()))?;
        self.pass_calm_time()?;
        let newest = board(|board| board.written.clone());
        self.until("everything is current after a restore", HEALED, |simulation| simulation.behind(&newest).is_none())?;
        board(|board| board.is_restoring = false);
        Ok(())
    }

    /// Restarts all servers at about the same time.
    fn restart_all(&mut self) -> Result<(), String> {
        let (now, setup) = (self.sim.elapsed(), self.setup);
        for position in setup.positions().filter(|(_, host)| *host < setup.servers) {
            let time = Duration::from_millis(self.random.random_range(500..3_000));
            self.crash(position, now + time);
        }
        self.apply();
        while !self.down.is_empty() {
            self.end_faults(false);
            self.step()?;
        }
        let newest = board(|board| board.written.clone());
        self.until("everything is current after restarts", MEETING, |simulation| simulation.behind(&newest).is_none())?;
        self.pass_calm_time()
    }

    /// Cuts all servers of the first datacenter but one off from the others, and restarts its client agent, which then
    /// asks any of them.
    fn isolate_relays(&mut self) -> Result<(), String> {
        let (servers, last) = (self.setup.servers, self.setup.datacenters - 1);
        let (client, connected) = ((0, servers), self.random.random_range(0..servers));
        self.isolated = (0..servers).filter(|host| *host != connected).map(|host| (0, host)).collect();
        self.crash(client, self.sim.elapsed());
        self.end_faults(true);
        board(|board| board.calm_since = None);
        // The isolated servers cannot have a number that is written a second later.
        let later = board(|board| board.written[&last]) + 5;
        let is_current = |_: &Self| board(|board| board.seen.get(&(client, last)).is_some_and(|seen| *seen >= later));
        self.until("a client agent is current beside a server that is cut off", SWITCHING, is_current)
    }

    /// Crashes a host until a time.
    fn crash(&mut self, position: HostPosition, end: Duration) {
        self.disks[&position].crash(self.random.random());
        board(|board| {
            board.agents.remove(&position);
            // After a restart the agent may see older numbers.
            board.seen.retain(|(observer, _), _| *observer != position);
            board.calm_since = None;
        });
        self.sim.crash(address(position));
        self.down.push((position, end));
    }

    /// Ends the faults that are due, or all.
    fn end_faults(&mut self, all: bool) {
        let now = self.sim.elapsed();
        let is_over = |end: &Duration| all || *end <= now;
        let before = self.cut.len();
        self.cut.retain(|(.., end)| !is_over(end));
        let mut changed = self.cut.len() != before;
        for (position, _) in self.down.extract_if(.., |(_, end)| is_over(end)).collect::<Vec<_>>() {
            self.sim.bounce(address(position));
            changed = true;
        }
        if changed {
            board(|board| board.calm_since = (self.cut.is_empty() && self.down.is_empty()).then_some(now));
            self.apply();
        }
    }

    /// Ends and begins faults; none lasts longer than `until`.
    fn change_weather(&mut self, until: Duration) {
        let now = self.sim.elapsed();
        let is_last = now + TICK >= until;
        self.end_faults(is_last);
        if !is_last && self.random.random_bool(0.003) {
            let end = now + Duration::from_millis(self.random.random_range(500..12_000));
            let (one, other) = (self.random.random_range(0..self.setup.datacenters), self.setup.datacenters - 1);
            if self.random.random_bool(0.7) && one != other {
                self.cut.push((one, other, end));
                board(|board| board.calm_since = None);
            } else if self.setup.servers > 1 && self.down.is_empty() && end + Duration::from_secs(8) < until {
                let server = self.random.random_range(0..self.setup.servers);
                self.crash((one, server), end);
            }
            self.apply();
        }
    }

    /// Applies the active faults to the network.
    fn apply(&mut self) {
        let positions: Vec<HostPosition> = self.setup.positions().collect();
        let mut links = Vec::new();
        for (at, one) in positions.iter().enumerate() {
            for other in positions.iter().skip(at + 1).filter(|other| other.0 != one.0) {
                let pair = [address(*one), address(*other)];
                let [from, to] = pair;
                if one.1 >= self.setup.servers || other.1 >= self.setup.servers {
                    // Client agents have no connection to other datacenters.
                    links.push((from, to, LinkState::Dead));
                    continue;
                }
                self.sim.set_link_max_message_latency(from, to, FAR / 3);
                let is_cut =
                    |(a, b, _): &(usize, usize, Duration)| [one.0, other.0] == [*a, *b] || [other.0, one.0] == [*a, *b];
                let is_open = !self.cut.iter().any(is_cut) && !self.isolated.contains(one);
                links.push((from, to, if is_open { LinkState::Open } else { LinkState::Cut }));
            }
        }
        self.sim.set_links(links);
    }
}
