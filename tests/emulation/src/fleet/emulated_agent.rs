//! A client agent as its server sees it: one TLS connection with its subscriptions, registrations, check results, requests
//! for the applied index, coordinates and pings. It decodes only its first service, and shares the data with that service's
//! other users, which need it when they move to another server.

use std::{
    collections::{HashMap, HashSet},
    net::SocketAddr,
    sync::{
        Arc, Mutex,
        atomic::{AtomicU32, AtomicU64, Ordering},
    },
    time::Duration,
};

use anyhow::{Result, ensure};
use tokio::{
    sync::mpsc,
    time::{sleep, sleep_until},
};
use tokio_rustls::TlsConnector;
use usher_catalog::{
    RemovedItems, SubscriptionKey, SubscriptionSnapshot,
    command::{Command, Registration},
    transaction::TxnOp,
};
use usher_model::{Check, HealthStatus, Service};
use usher_net::transport::{frame::RpcFrame, link::PONG};
use usher_rpc::{
    message::{RpcRequest, RpcResponse, SubscribeRequest, SubscriptionUpdate},
    subscription::{MOVE_TIME_EACH, registered_texts},
    wire::{self, ANSWER, CHANGES, COMPARE, CREDIT, FAILURE, HELD, UPDATE},
};

use super::{
    periodic_requests::{COORDINATE, PROGRESS, PeriodicRequests},
    rpc_connection::RpcConnection,
};
use crate::layout::{self, APPLICATIONS, FleetLayout, INSTANCES_PER_HOST, NAMES_PER_HOST};

/// The id of the subscription that is decoded.
const FIRST_SERVICE: u64 = 1;
/// The id of the first write. Those below `PROGRESS` are subscriptions.
const FIRST_WRITE: u64 = COORDINATE + 1;

/// The timing of a real agent.
const MIN_MOVE_TIME: Duration = Duration::from_millis(100);

type ServiceData = HashMap<SubscriptionKey, SubscriptionSnapshot>;

/// Shared state of all emulated agents.
pub(super) struct FleetContext {
    pub(super) layout: FleetLayout,
    /// Agents that follow the list of all service names.
    pub(super) name_lists: u32,
    pub(super) servers: Vec<SocketAddr>,
    pub(super) tls: TlsConnector,
    /// Whether the agents subscribe as those of 0.7.0 do.
    pub(super) speaks_as_released: bool,
    pub(super) services: Mutex<ServiceData>,
    /// Agents whose subscriptions all have data from a server that they are connected to.
    pub(super) current_agents: AtomicU32,
    /// Connections that were lost, or given up after a subscription had ended.
    pub(super) moves: AtomicU64,
    pub(super) updates: AtomicU64,
    pub(super) applied_writes: AtomicU64,
}

/// A change of one of the agent's instances.
pub(super) enum InstanceChange {
    /// Its check fails, or passes again.
    Health(u32),
    /// It gets a tag that no instance had before.
    NewTag(u32),
}

pub(super) struct EmulatedAgent {
    context: Arc<FleetContext>,
    host: u32,
    /// Instances whose check fails.
    failing: HashSet<u32>,
    next_write: u64,
    /// Subscriptions without data from the current server; `None` between servers.
    unfilled: Option<HashSet<u64>>,
    first_service: Option<SubscriptionSnapshot>,
    /// Its services when it lost its server, by the id of their subscription, until the next server has responded.
    held: HashMap<u64, SubscriptionSnapshot>,
}

impl EmulatedAgent {
    pub(super) fn new(context: Arc<FleetContext>, host: u32) -> Self {
        Self {
            context,
            host,
            failing: HashSet::new(),
            next_write: FIRST_WRITE,
            unfilled: None,
            first_service: None,
            held: HashMap::new(),
        }
    }

    /// Registers the node and its instances. Returns the connection.
    pub(super) async fn register(&mut self) -> Result<RpcConnection> {
        let mut connection = self.connect(self.host as usize).await?;
        let node = Registration {
            node: layout::node_name(self.host).into(),
            node_id: layout::node_id(self.host).into(),
            address: layout::host_address(self.host).to_string(),
            ..Registration::default()
        };
        let instances = (0..INSTANCES_PER_HOST).map(|instance| self.registration(instance, Some("v1")));
        let operations = [node].into_iter().chain(instances).map(|it| TxnOp::Register(it.into())).collect();
        self.propose(&mut connection, Command::Transaction(operations))?;
        connection.flush().await?;
        loop {
            // While a request arrives slowly, the server sends signs of life.
            if let Some(frame) = connection.receive().await?.into_iter().find(|frame| frame.kind != PONG) {
                ensure!(frame.kind == ANSWER, "a registration has failed: {}", wire::decode_error(&frame.body)?);
                return Ok(connection);
            }
        }
    }

    /// Follows the catalog and sends the changes, at one server after the other.
    pub(super) async fn run(mut self, first: RpcConnection, mut changes: mpsc::Receiver<InstanceChange>) {
        let mut server = self.host as usize;
        let mut connection = Ok(first);
        let move_time = (MOVE_TIME_EACH * self.context.layout.hosts).max(MIN_MOVE_TIME).mul_f64(rand::random());
        loop {
            if let Ok(mut connection) = connection {
                // Whatever the reason, the agent moves on.
                let _lost = self.follow(&mut connection, &mut changes).await;
                drop(connection);
                self.held = self.current_services();
                self.first_service = self.held.get(&FIRST_SERVICE).cloned();
                if self.unfilled.take().is_some_and(|unfilled| unfilled.is_empty()) {
                    self.context.current_agents.fetch_sub(1, Ordering::Relaxed);
                }
                self.context.moves.fetch_add(1, Ordering::Relaxed);
                sleep(move_time).await;
            } else {
                sleep(MIN_MOVE_TIME).await;
            }
            server += rand::random_range(1..self.context.servers.len());
            connection = self.connect(server).await;
        }
    }

    async fn connect(&self, server: usize) -> Result<RpcConnection> {
        let FleetContext { tls, servers, .. } = &*self.context;
        RpcConnection::open(Some(tls), self.host, servers[server % servers.len()]).await
    }

    async fn follow(
        &mut self,
        connection: &mut RpcConnection,
        changes: &mut mpsc::Receiver<InstanceChange>,
    ) -> Result<()> {
        self.subscribe(connection)?;
        let (node, token) = (layout::node_name(self.host), layout::agent_token(self.host));
        let mut periodic = PeriodicRequests::new(node, token, self.context.layout.hosts);
        loop {
            connection.flush().await?;
            let mut frames = Vec::new();
            tokio::select! {
                received = connection.receive() => frames = received?,
                Some(change) = changes.recv() => self.send_change(connection, change)?,
                () = sleep_until(periodic.next_due()) => periodic.queue_due(connection)?,
            }
            for frame in frames {
                periodic.note_input();
                if let Some(index) = self.handle(connection, frame)? {
                    periodic.note_progress(index);
                }
            }
        }
    }

    fn subscribe(&mut self, connection: &mut RpcConnection) -> Result<()> {
        let application = self.host % APPLICATIONS;
        let token = layout::agent_token(self.host);
        let always = [
            SubscriptionKey::node(&layout::node_name(self.host)),
            registered_texts(),
            SubscriptionKey::Rights(token.as_str().into()),
            SubscriptionKey::Rights(layout::application_token(application).as_str().into()),
            SubscriptionKey::query(&layout::application_name(application)),
        ];
        let names = (self.host < self.context.name_lists).then_some(SubscriptionKey::Services);
        let keys = Vec::from_iter(self.used_services().chain(always).chain(names));
        let unfilled = self.unfilled.insert(HashSet::new());
        for (id, key) in (FIRST_SERVICE..).zip(keys) {
            let held = self.held.get(&id);
            let mut request = SubscribeRequest { tokens: vec![token.as_str().into()], ..key.into() };
            if self.context.speaks_as_released {
                request.held_digest = held.and_then(SubscriptionSnapshot::instance_digest);
            } else {
                request.waits_for_turn = true;
                request.held_checksum = held.and_then(SubscriptionSnapshot::instance_checksum);
            }
            connection.queue_subscription(id, request)?;
            unfilled.insert(id);
        }
        Ok(())
    }

    fn used_services(&self) -> impl Iterator<Item = SubscriptionKey> {
        (0..NAMES_PER_HOST).map(|name| SubscriptionKey::service(&self.context.layout.service_used_by(self.host, name)))
    }

    fn current_services(&self) -> HashMap<u64, SubscriptionSnapshot> {
        let services = self.context.services.lock().expect("no agent panics");
        (FIRST_SERVICE..)
            .zip(self.used_services())
            .filter_map(|(id, key)| Some((id, services.get(&key)?.clone())))
            .collect()
    }

    fn update_first_service(&mut self, frame: &RpcFrame) -> Result<()> {
        let (key, content) = if frame.kind == UPDATE {
            let update: SubscriptionUpdate = wire::decode(&frame.body)?;
            (update.key, Some(update.content))
        } else {
            let (update, removed): (SubscriptionUpdate, RemovedItems) = wire::decode(&frame.body)?;
            (update.key, self.first_service.take().and_then(|last| update.content.completed_by(last, &removed)))
        };
        self.context.services.lock().expect("no agent panics").extend(content.clone().map(|content| (key, content)));
        self.first_service = content;
        Ok(())
    }

    /// Returns the server's applied index if the frame ends the request for it.
    fn handle(&mut self, connection: &mut RpcConnection, frame: RpcFrame) -> Result<Option<u64>> {
        match frame.kind {
            COMPARE => {
                let hashes = self.held.get(&frame.id).into_iter().flat_map(SubscriptionSnapshot::instance_hashes);
                connection.queue(RpcFrame::new(HELD, frame.id, wire::encode_hashes(hashes)));
            }
            UPDATE | CHANGES => {
                self.held.remove(&frame.id);
                self.context.updates.fetch_add(1, Ordering::Relaxed);
                if frame.id == FIRST_SERVICE {
                    self.update_first_service(&frame)?;
                }
                if self.unfilled.as_mut().is_some_and(|unfilled| unfilled.remove(&frame.id) && unfilled.is_empty()) {
                    self.context.current_agents.fetch_add(1, Ordering::Relaxed);
                }
                connection.queue(RpcFrame::new(CREDIT, frame.id, 1_u32.to_be_bytes().to_vec()));
            }
            ANSWER => match wire::decode(&frame.body)? {
                RpcResponse::View(update) => return Ok(Some(update.applied_index)),
                RpcResponse::Applied { outcome, .. } => {
                    self.context.applied_writes.fetch_add(outcome.is_ok().into(), Ordering::Relaxed);
                }
                _ => {}
            },
            FAILURE if frame.id == PROGRESS => return Ok(Some(0)),
            // A write fails while there is no leader.
            FAILURE => ensure!(frame.id > PROGRESS, "a subscription has ended"),
            _ => {}
        }
        Ok(None)
    }

    fn send_change(&mut self, connection: &mut RpcConnection, change: InstanceChange) -> Result<()> {
        let registration = match change {
            InstanceChange::Health(instance) => {
                if !self.failing.remove(&instance) {
                    self.failing.insert(instance);
                }
                self.registration(instance, None)
            }
            InstanceChange::NewTag(instance) => {
                self.registration(instance, Some(&format!("build-{}", rand::random::<u32>())))
            }
        };
        self.propose(connection, Command::Register(registration))
    }

    /// The registration of an instance's check. With a tag it has the instance, too.
    fn registration(&self, instance: u32, tag: Option<&str>) -> Registration {
        let name = self.context.layout.service_on(self.host, instance);
        let check = Check {
            id: format!("service:{name}").into(),
            name: format!("Service '{name}' check"),
            service_id: name.as_str().into(),
            kind: "http".to_owned(),
            status: if self.failing.contains(&instance) { HealthStatus::Critical } else { HealthStatus::Passing },
            output: "HTTP GET http://localhost:8080/health: 200 OK".to_owned(),
            ..Check::default()
        };
        let service = tag.map(|tag| Service {
            id: name.as_str().into(),
            name: name.as_str().into(),
            tags: ["http", tag].map(str::to_owned).into(),
            port: (8000 + instance).into(),
            ..Service::default()
        });
        let node = layout::node_name(self.host).into();
        Registration { node, skip_node_update: true, service, checks: vec![check], ..Registration::default() }
    }

    fn propose(&mut self, connection: &mut RpcConnection, command: Command) -> Result<()> {
        let token = layout::agent_token(self.host);
        let request = RpcRequest::Propose {
            command: command.into(),
            hold_ms: 7000,
            forwarded: false,
            token,
            client: None,
            cluster_id: None,
        };
        self.next_write += 1;
        connection.queue_call(self.next_write, &request)
    }
}
