//! A client agent as its server sees it: one TLS connection with its subscriptions, registrations, check results, requests
//! for the applied index, coordinates and pings. It does not gossip, and does not keep the data that it receives.

use std::{
    collections::HashSet,
    net::SocketAddr,
    sync::{
        Arc,
        atomic::{AtomicU32, AtomicU64, Ordering},
    },
    time::Duration,
};

use anyhow::{Result, bail, ensure};
use serde_json::{Value, json};
use tokio::{
    sync::mpsc,
    time::{sleep, sleep_until},
};
use tokio_rustls::TlsConnector;

use super::{
    layout::{self, APPLICATIONS, FleetLayout, INSTANCES_PER_HOST, NAMES_PER_HOST},
    periodic_requests::{COORDINATE, CallResponse, PROGRESS, PeriodicRequests},
    rpc_connection::{ANSWER, CALL, CHANGES, CREDIT, FAILURE, ReceivedFrame, RpcConnection, SUBSCRIBE, UPDATE},
};

/// Ids of requests. Those below `PROGRESS` are subscriptions.
const NAMES: u64 = 1;
const FIRST_WRITE: u64 = COORDINATE + 1;

/// The timing of a real agent.
const WINDOW: u32 = 4;
const MOVE_TIME_PER_HOST: Duration = Duration::from_millis(1);
const MIN_MOVE_TIME: Duration = Duration::from_millis(100);

/// Shared state of all emulated agents.
pub(super) struct FleetContext {
    pub(super) layout: FleetLayout,
    pub(super) servers: Vec<SocketAddr>,
    pub(super) tls: TlsConnector,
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
    /// Updates of the names for which the server has no new credit yet.
    owed_credit: u32,
    /// Subscriptions without data from the current server; `None` between servers.
    unfilled: Option<HashSet<u64>>,
}

impl EmulatedAgent {
    pub(super) fn new(context: Arc<FleetContext>, host: u32) -> Self {
        Self { context, host, failing: HashSet::new(), next_write: FIRST_WRITE, owed_credit: 0, unfilled: None }
    }

    /// Registers the node and its instances. Returns the connection.
    pub(super) async fn register(&mut self) -> Result<RpcConnection> {
        let mut connection = self.connect(self.host as usize).await?;
        let node =
            json!({"node": layout::node_name(self.host), "address": layout::host_address(self.host).to_string()});
        let instances = (0..INSTANCES_PER_HOST).map(|instance| self.registration(instance, Some("v1")));
        let operations: Vec<_> = [node].into_iter().chain(instances).map(|it| json!({"Register": it})).collect();
        self.propose(&mut connection, json!({"Transaction": operations}))?;
        connection.flush().await?;
        loop {
            match connection.next_frame() {
                Some(ReceivedFrame { kind: ANSWER, .. }) => return Ok(connection),
                Some(frame) => bail!("a registration has failed: {}", String::from_utf8_lossy(&frame.body)),
                None => connection.receive().await?,
            }
        }
    }

    /// Follows the catalog and sends the changes, at one server after the other.
    pub(super) async fn run(mut self, first: RpcConnection, mut changes: mpsc::Receiver<InstanceChange>) {
        let mut server = self.host as usize;
        let mut connection = Ok(first);
        let move_time = (MOVE_TIME_PER_HOST * self.context.layout.hosts).max(MIN_MOVE_TIME).mul_f64(rand::random());
        loop {
            if let Ok(mut connection) = connection {
                // Whatever the reason, the agent moves on.
                let _lost = self.follow(&mut connection, &mut changes).await;
                drop(connection);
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
        RpcConnection::open(Some(tls), layout::host_address(self.host), servers[server % servers.len()]).await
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
            tokio::select! {
                received = connection.receive() => received.map(|()| periodic.note_input())?,
                Some(change) = changes.recv() => self.send_change(connection, change)?,
                () = sleep_until(periodic.next_due()) => periodic.queue_due(connection)?,
            }
            while let Some(frame) = connection.next_frame() {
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
            json!("Services"),
            json!({"Node": layout::node_name(self.host)}),
            json!({"Node": "_dns-txt"}),
            json!({"Rights": token}),
            json!({"Rights": layout::application_token(application)}),
            json!({"Query": layout::application_name(application)}),
        ];
        let used =
            (0..NAMES_PER_HOST).map(|name| json!({"Service": self.context.layout.service_used_by(self.host, name)}));
        self.owed_credit = 0;
        let unfilled = self.unfilled.insert(HashSet::new());
        for (id, key) in (NAMES..).zip(always.into_iter().chain(used)) {
            let request = json!({"datacenter": "", "interest": key, "tokens": [token], "takes_changes": true});
            connection.queue(SUBSCRIBE, id, &WINDOW.to_be_bytes(), Some(&request))?;
            unfilled.insert(id);
        }
        Ok(())
    }

    /// Returns the server's applied index if the frame ends the request for it.
    fn handle(&mut self, connection: &mut RpcConnection, frame: ReceivedFrame) -> Result<Option<u64>> {
        match frame.kind {
            UPDATE | CHANGES => {
                self.context.updates.fetch_add(1, Ordering::Relaxed);
                if self.unfilled.as_mut().is_some_and(|unfilled| unfilled.remove(&frame.id) && unfilled.is_empty()) {
                    self.context.current_agents.fetch_add(1, Ordering::Relaxed);
                }
                if frame.id != NAMES {
                    connection.queue(CREDIT, frame.id, &1_u32.to_be_bytes(), None)?;
                } else if self.owed_credit + 1 < WINDOW - 1 {
                    self.owed_credit += 1;
                } else {
                    connection.queue(
                        CREDIT,
                        NAMES,
                        &(std::mem::take(&mut self.owed_credit) + 1).to_be_bytes(),
                        None,
                    )?;
                }
            }
            ANSWER => match rmp_serde::from_slice(&frame.body[1..])? {
                CallResponse::View { as_of } => return Ok(Some(as_of)),
                CallResponse::Applied { outcome } => {
                    self.context.applied_writes.fetch_add(outcome.is_ok().into(), Ordering::Relaxed);
                }
                CallResponse::Done => {}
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
        self.propose(connection, json!({"Register": registration}))
    }

    /// The registration of an instance's check. With a tag it has the instance, too.
    fn registration(&self, instance: u32, tag: Option<&str>) -> Value {
        let name = self.context.layout.service_on(self.host, instance);
        let status = if self.failing.contains(&instance) { "critical" } else { "passing" };
        let check = json!({
            "id": format!("service:{name}"), "name": format!("Service '{name}' check"), "service_id": name,
            "kind": "http", "status": status, "output": "HTTP GET http://localhost:8080/health: 200 OK",
        });
        let service = tag.map(|tag| json!({"id": name, "name": name, "tags": ["http", tag], "port": 8000 + instance}));
        json!({"node": layout::node_name(self.host), "skip_node_update": true, "service": service, "checks": [check]})
    }

    fn propose(&mut self, connection: &mut RpcConnection, command: Value) -> Result<()> {
        let token = layout::agent_token(self.host);
        let request = json!({"Propose": {"command": command, "hold_ms": 7000, "forwarded": false, "token": token}});
        self.next_write += 1;
        connection.queue(CALL, self.next_write, &[], Some(&request))
    }
}
