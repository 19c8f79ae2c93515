//! One forward: admits connections within the limits, and finds an instance for each.

use std::{
    cmp::Reverse,
    collections::{HashMap, HashSet},
    io,
    net::{IpAddr, SocketAddr},
    sync::{
        Arc,
        atomic::{AtomicUsize, Ordering},
    },
    time::{Duration, Instant},
};

use arc_swap::{ArcSwap, Guard};
use metrics::{Counter, Gauge, counter, gauge};
use parking_lot::Mutex;
use tokio::sync::watch;
use tracing::{debug, info, warn};
use usher_model::forward::{ForwardOptions, ForwardSpec, ListenAddress, ProxyVersion};

use crate::{
    ClientStatus, ForwardStatus, Instance, InstanceSet, Traffic,
    balancer::Balancer,
    connections::{Connection, ConnectionTable},
    connector::{is_own_address, is_own_error},
    loops::{ForwardGraph, PeerHosts},
};

/// Maximum number of instances that are tried for one connection.
const MAX_TRIES: usize = 16;
/// Time for which connections wait until the instances are known after a start.
const FIRST_INSTANCES_TIMEOUT: Duration = Duration::from_secs(10);
/// Pause before instances that refused are tried again for a connection that waits.
const RETRY_PAUSE: Duration = Duration::from_millis(250);

/// The reason for refusing a connection by [`PeerHosts::may_loop`].
const LOOP_BETWEEN_HOSTS: &str = "the connection may run in a loop: the forward is registered as an instance, and the \
                                  client is the host of another one; register the service with its own port";

/// State that all forwards share.
#[derive(Default)]
pub(crate) struct SharedState {
    pub(crate) options: ArcSwap<ForwardOptions>,
    open: AtomicUsize,
    /// Connections that the limit of open files has room for.
    pub(crate) affordable: AtomicUsize,
    /// The part of them that one forward may have.
    pub(crate) affordable_each: AtomicUsize,
    graph: Mutex<ForwardGraph>,
}

/// Counts a connection of all forwards until it is dropped.
struct SharedSlot(Arc<SharedState>);

impl SharedSlot {
    /// The error names the limit that is reached.
    fn take(shared: &Arc<SharedState>) -> Result<Self, &'static str> {
        let open = shared.open.fetch_add(1, Ordering::Relaxed);
        let slot = Self(shared.clone());
        if open >= shared.options.load().max_connections {
            return Err("all forwards together have the maximum number of connections");
        }
        if open >= shared.affordable.load(Ordering::Relaxed) {
            return Err("all forwards together use half of the process's file descriptor limit");
        }
        Ok(slot)
    }
}

impl Drop for SharedSlot {
    fn drop(&mut self) {
        self.0.open.fetch_sub(1, Ordering::Relaxed);
    }
}

/// A forward with its instances and connections.
pub(crate) struct Forward {
    address: ListenAddress,
    listen: String,
    target: Mutex<String>,
    proxy_protocol: Mutex<Option<ProxyVersion>>,
    shared: Arc<SharedState>,
    balancer: Mutex<Balancer>,
    peers: ArcSwap<PeerHosts>,
    /// Why there are no instances.
    reason: Mutex<String>,
    /// Whether the instances are known. Sent again whenever they change.
    are_known: watch::Sender<bool>,
    connections: ConnectionTable,
    clients: Mutex<ClientCounts>,
    refusals: Mutex<RefusalLog>,
    metrics: ForwardMetrics,
}

impl Forward {
    pub(crate) fn new(spec: &ForwardSpec, shared: Arc<SharedState>) -> Self {
        let listen = spec.listen.to_string();
        Self {
            address: spec.listen.clone(),
            metrics: ForwardMetrics::new(&listen),
            listen,
            target: Mutex::new(spec.target.clone()),
            proxy_protocol: Mutex::new(spec.proxy_protocol),
            shared,
            balancer: Mutex::new(Balancer::new(rand::random())),
            peers: ArcSwap::default(),
            reason: Mutex::default(),
            are_known: watch::Sender::new(false),
            connections: ConnectionTable::default(),
            clients: Mutex::default(),
            refusals: Mutex::default(),
        }
    }

    /// Its address as text.
    pub(crate) fn name(&self) -> &str {
        &self.listen
    }

    pub(crate) fn options(&self) -> Guard<Arc<ForwardOptions>> {
        self.shared.options.load()
    }

    pub(crate) fn proxy_protocol(&self) -> Option<ProxyVersion> {
        *self.proxy_protocol.lock()
    }

    /// Applies to new connections.
    pub(crate) fn set_proxy_protocol(&self, version: Option<ProxyVersion>) {
        *self.proxy_protocol.lock() = version;
    }

    /// Changes the name that new connections go to. Returns whether it was another one.
    pub(crate) fn set_target(&self, target: &str) -> bool {
        let mut current = self.target.lock();
        let is_new = *current != target;
        if is_new {
            target.clone_into(&mut current);
            self.are_known.send_replace(false);
            self.balancer.lock().clear();
            self.shared.graph.lock().remove(&self.address);
        }
        is_new
    }

    /// Replaces the instances, and closes the connections that are wrong from now on.
    pub(crate) fn set_instances(&self, mut set: InstanceSet) {
        self.peers.store(Arc::new(PeerHosts::new(&self.address, &set.instances, is_own_address)));
        let had_instances = !set.instances.is_empty();
        self.shared.graph.lock().remove_loops(&self.address, &mut set.instances, is_own_address);
        if had_instances && set.instances.is_empty() {
            "its only instance is the forward itself, or a forward that leads to it".clone_into(&mut set.reason);
        }
        // First, so that clients whose connections are closed do not get the same instance again.
        self.balancer.lock().set_instances(&set, Instant::now());
        self.close_wrong();
        *self.reason.lock() = set.reason;
        self.are_known.send_replace(true);
    }

    /// The names of the instances whose connections are to be closed.
    fn wrong_instances(&self) -> HashSet<String> {
        let options = self.options();
        let now = Instant::now();
        let balancer = self.balancer.lock();
        let wrong = balancer.unlisted().filter(|(_, standing)| {
            options.close_failed && standing.is_wrong(self.address.is_udp(), options.close_failed_after, now)
        });
        wrong.map(|(instance, _)| instance.name.clone()).collect()
    }

    fn close_wrong(&self) {
        let instances = self.wrong_instances();
        if instances.is_empty() {
            return;
        }
        let closed =
            self.connections.close(|it| it.instance.lock().as_ref().is_some_and(|it| instances.contains(&it.name)));
        if closed > 0 {
            info!(
                forward = self.listen,
                closed,
                ?instances,
                "Closed connections to instances that are unhealthy or deregistered"
            );
        }
    }

    /// Counts a new connection. `None` if a limit refuses it.
    pub(crate) fn admit(self: &Arc<Self>, client: Option<SocketAddr>) -> Option<ConnectionPermit> {
        self.clients.lock().count(client.map(|client| client.ip()));
        let slot = SharedSlot::take(&self.shared).inspect_err(|reason| self.refuse(reason)).ok()?;
        let connection = Arc::new(Connection { client, ..Connection::default() });
        let max = self.options().max_connections_each.min(self.shared.affordable_each.load(Ordering::Relaxed));
        let Some(id) = self.connections.insert(connection.clone(), max) else {
            self.refuse("it has the maximum number of connections");
            return None;
        };
        Some(ConnectionPermit { forward: self.clone(), connection, id, _slot: slot })
    }

    /// The best instance that has not been tried. The error is the reason why there is none.
    pub(crate) async fn next_instance<'f>(
        &'f self,
        attempts: &mut InstanceSearch,
        connection: &'f Connection,
    ) -> Result<InstanceUsage<'f>, String> {
        loop {
            let may_try = attempts.tried.len() < MAX_TRIES;
            if let Some(instance) = may_try.then(|| self.choose(attempts, connection)).flatten() {
                return Ok(InstanceUsage { forward: self, instance, connection });
            }
            let wait_timeout = self.options().wait_timeout;
            // Boxed, because few connections wait.
            if !Box::pin(self.wait(attempts.started, wait_timeout)).await {
                return Err(attempts.last_error.take().unwrap_or_else(|| self.reason_without_instance()));
            }
            attempts.tried.clear();
        }
    }

    fn choose(&self, attempts: &mut InstanceSearch, connection: &Connection) -> Option<Arc<Instance>> {
        // Resolving a host name and connecting may each take the whole timeout.
        let peers = self.peers.load();
        let trial_time = self.options().connect_timeout.saturating_mul(2);
        self.balancer.lock().choose(Instant::now(), trial_time, |instance| {
            let may_loop = peers.may_loop(connection.client, instance);
            if may_loop {
                attempts.last_error.get_or_insert_with(|| LOOP_BETWEEN_HOSTS.to_owned());
            }
            may_loop || attempts.tried.iter().any(|tried| tried.name == instance.name)
        })
    }

    /// Fails if the forward itself is at this address, which the host name of an instance may turn out to have.
    pub(crate) fn check_destination(&self, address: SocketAddr) -> io::Result<()> {
        if self.address.receives(address, is_own_address) {
            Err(io::Error::other("it is the forward itself"))
        } else {
            Ok(())
        }
    }

    /// Waits until there may be another instance. Returns `false` if the time of the connection is over.
    async fn wait(&self, started: Instant, wait_timeout: Duration) -> bool {
        let mut are_known = self.are_known.subscribe();
        let is_start = !*are_known.borrow_and_update();
        let timeout = if is_start { wait_timeout.max(FIRST_INSTANCES_TIMEOUT) } else { wait_timeout };
        let Some(left) = timeout.checked_sub(started.elapsed()).filter(|left| !left.is_zero()) else { return false };
        let _same_instances = tokio::time::timeout(left.min(RETRY_PAUSE), are_known.changed()).await;
        true
    }

    fn reason_without_instance(&self) -> String {
        let reason = self.reason.lock();
        if reason.is_empty() { "there is no healthy instance".to_owned() } else { reason.clone() }
    }

    /// Counts a refused connection, and logs the reason from time to time.
    pub(crate) fn refuse(&self, reason: &str) {
        self.metrics.refused.increment(1);
        if let Some(connections) = self.refusals.lock().count(reason, Instant::now()) {
            let target = self.target.lock().clone();
            warn!(forward = self.listen, target, connections, reason, "Refused");
        }
    }

    /// Closes the connections that are wrong or have been idle timeout, has the others look after their hosts, and
    /// reports the traffic.
    pub(crate) fn maintain(&self, idle_timeout: Option<Duration>) {
        let now = Instant::now();
        self.close_wrong();
        // Sessions have a timeout of their own.
        if let Some(idle_timeout) = idle_timeout.filter(|_| !self.address.is_udp()) {
            self.connections.close_idle(now, idle_timeout);
        }
        let mut open = 0_u32;
        let mut traffic = self.balancer.lock().closed_traffic();
        self.connections.for_each(|connection| {
            connection.keepalive.fire(now);
            open += 1;
            traffic += connection.traffic.get();
        });
        self.metrics.report(open, traffic);
    }

    /// Closes all connections.
    pub(crate) fn close(&self) {
        self.connections.close_all();
        self.shared.graph.lock().remove(&self.address);
        self.metrics.open.set(0.0);
    }

    pub(crate) fn status(&self) -> ForwardStatus {
        let mut instances = self.balancer.lock().status(Instant::now());
        instances.sort_by(|one, other| one.name.cmp(&other.name));
        let mut open: HashMap<Option<IpAddr>, u64> = HashMap::new();
        self.connections.for_each(|connection| {
            *open.entry(connection.client.map(|client| client.ip())).or_default() += 1;
            let Some(instance) = &*connection.instance.lock() else { return };
            let position = instances.binary_search_by(|it| it.name.cmp(&instance.name));
            if let Some(used) = position.ok().and_then(|at| instances.get_mut(at)) {
                used.traffic += connection.traffic.get();
            }
        });
        let counts = self.clients.lock().clone();
        let refusals = self.refusals.lock();
        ForwardStatus {
            listen: self.listen.clone(),
            target: self.target.lock().clone(),
            refused: refusals.refused(),
            last_refusal: refusals.last_reason().to_owned(),
            reason: self.reason.lock().clone(),
            instances,
            clients: counts.status(open),
        }
    }
}

/// A connection that counts against the limits until this is dropped.
pub(crate) struct ConnectionPermit {
    pub(crate) forward: Arc<Forward>,
    pub(crate) connection: Arc<Connection>,
    id: u64,
    _slot: SharedSlot,
}

impl ConnectionPermit {
    /// Serves the connection in a task of its own, which the forward aborts to close it.
    pub(crate) fn spawn<F: Future<Output = ()> + Send + 'static>(self, serve: impl FnOnce(Self) -> F) {
        let forward = self.forward.clone();
        let id = self.id;
        forward.connections.set_task(id, tokio::spawn(serve(self)).abort_handle());
    }
}

impl Drop for ConnectionPermit {
    fn drop(&mut self) {
        self.forward.connections.remove(self.id);
    }
}

/// The search for an instance for one connection.
pub(crate) struct InstanceSearch {
    started: Instant,
    tried: Vec<Arc<Instance>>,
    last_error: Option<String>,
}

impl InstanceSearch {
    pub(crate) fn new() -> Self {
        Self { started: Instant::now(), tried: Vec::new(), last_error: None }
    }
}

/// A connection to an instance, made or in the making, which counts until this is dropped.
pub(crate) struct InstanceUsage<'f> {
    forward: &'f Forward,
    pub(crate) instance: Arc<Instance>,
    connection: &'f Connection,
}

impl InstanceUsage<'_> {
    /// Records that the connection goes to the instance. Returns `false` if that has become wrong while it was made.
    pub(crate) fn record_connection(&self) -> bool {
        // First, so that a later change finds the connection.
        *self.connection.instance.lock() = Some(self.instance.clone());
        if self.forward.wrong_instances().contains(&self.instance.name) {
            *self.connection.instance.lock() = None;
            return false;
        }
        self.forward.balancer.lock().record_connection(&self.instance);
        self.forward.metrics.opened.increment(1);
        true
    }

    /// Records that the instance has responded.
    pub(crate) fn record_success(&self) {
        self.forward.balancer.lock().record_success(&self.instance);
    }

    /// Records that the instance cannot be reached. Returns an error if no other one can be reached either.
    pub(crate) fn record_error(self, error: &io::Error, attempts: &mut InstanceSearch) -> Result<(), String> {
        if is_own_error(error) {
            return Err(format!("this host cannot connect: {error}"));
        }
        debug!(forward = self.forward.name(), instance = self.instance.name, %error, "Cannot connect");
        *self.connection.instance.lock() = None;
        self.forward.balancer.lock().record_refusal(&self.instance, Instant::now());
        self.forward.metrics.errors.increment(1);
        attempts.last_error = Some(format!("no instance accepts it; {}: {error}", self.instance.name));
        attempts.tried.push(self.instance.clone());
        Ok(())
    }
}

impl Drop for InstanceUsage<'_> {
    fn drop(&mut self) {
        let mut balancer = self.forward.balancer.lock();
        balancer.release(&self.instance, self.connection.traffic.take());
    }
}

/// Maximum number of clients that are counted. Then the half with the fewest connections is forgotten.
const MAX_COUNTED: usize = 1024;
/// Maximum number of clients in the status.
const MAX_LISTED: usize = 16;

/// Connections by the address of their client, which is `None` over a unix socket.
#[derive(Clone, Default)]
struct ClientCounts(HashMap<Option<IpAddr>, u64>);

impl ClientCounts {
    /// Counts a new connection.
    fn count(&mut self, client: Option<IpAddr>) {
        if self.0.len() >= MAX_COUNTED && !self.0.contains_key(&client) {
            let mut all: Vec<_> = self.0.drain().collect();
            all.sort_unstable_by_key(|(_, count)| Reverse(*count));
            self.0.extend(all.into_iter().take(MAX_COUNTED / 2));
        }
        *self.0.entry(client).or_default() += 1;
    }

    /// The clients with the most `open` connections, and among equals with the most in all.
    fn status(&self, mut open: HashMap<Option<IpAddr>, u64>) -> Vec<ClientStatus> {
        self.0.keys().for_each(|client| _ = open.entry(*client).or_default());
        let total = |client, open: u64| self.0.get(&client).map_or(open, |total| open.max(*total));
        let mut all: Vec<_> = open.into_iter().map(|(client, open)| (client, open, total(client, open))).collect();
        all.sort_unstable_by_key(|(client, open, total)| (Reverse((*open, *total)), *client));
        let status = |(address, open, connections)| ClientStatus { address, open, connections };
        all.into_iter().take(MAX_LISTED).map(status).collect()
    }
}

/// The metrics of one forward.
struct ForwardMetrics {
    open: Gauge,
    /// Connections made to instances.
    opened: Counter,
    refused: Counter,
    /// Attempts to connect to an instance that failed.
    errors: Counter,
    bytes: Counter,
    reported: Mutex<u64>,
}

impl ForwardMetrics {
    fn new(listen: &str) -> Self {
        let label = || listen.to_owned();
        Self {
            open: gauge!("forward.connections", "forward" => label()),
            opened: counter!("forward.opened", "forward" => label()),
            refused: counter!("forward.refused", "forward" => label()),
            errors: counter!("forward.errors", "forward" => label()),
            bytes: counter!("forward.bytes", "forward" => label()),
            reported: Mutex::default(),
        }
    }

    /// Reports the number of open connections, and the traffic of all since the start.
    fn report(&self, open: u32, traffic: Traffic) {
        self.open.set(f64::from(open));
        let total = traffic.to_instance + traffic.to_client;
        let mut reported = self.reported.lock();
        self.bytes.increment(total.saturating_sub(*reported));
        *reported = total.max(*reported);
    }
}

/// Minimum time between two lines about the same forward.
const LINE_INTERVAL: Duration = Duration::from_secs(10);

/// Counts refused connections, and decides when there is a line about them.
#[derive(Debug, Default)]
struct RefusalLog {
    last_line: Option<Instant>,
    refused: u64,
    last_reason: String,
    /// Refused connections since the last line.
    unlogged: u64,
}

impl RefusalLog {
    /// Counts a refused connection. Returns how many there were since the last line, if there is one now.
    fn count(&mut self, reason: &str, now: Instant) -> Option<u64> {
        reason.clone_into(&mut self.last_reason);
        self.refused += 1;
        self.unlogged += 1;
        if self.last_line.is_some_and(|last| now < last + LINE_INTERVAL) {
            return None;
        }
        self.last_line = Some(now);
        Some(std::mem::take(&mut self.unlogged))
    }

    /// Why the last connection was refused; empty if none was.
    fn last_reason(&self) -> &str {
        &self.last_reason
    }

    /// All refused connections.
    fn refused(&self) -> u64 {
        self.refused
    }
}

#[cfg(test)]
mod tests {
    use std::net::Ipv4Addr;

    use super::*;

    #[test]
    fn frequent_clients_and_those_with_open_connections_are_listed_among_many() {
        let client = |number| Some(IpAddr::V4(Ipv4Addr::from_bits(number)));
        let mut counts = ClientCounts::default();
        (0..3).for_each(|_| counts.count(None));
        (0..10_000).for_each(|number| counts.count(client(number)));
        assert!(counts.0.len() <= MAX_COUNTED);
        let listed = counts.status([(client(7), 1)].into());
        let first: Vec<_> = listed.iter().take(2).map(|it| (it.address, it.open, it.connections)).collect();
        assert_eq!((first, listed.len()), (vec![(client(7), 1, 1), (None, 0, 3)], MAX_LISTED));
    }

    #[test]
    fn there_is_a_line_at_once_and_then_one_for_many() {
        let (mut log, start) = (RefusalLog::default(), Instant::now());
        assert_eq!(log.count("full", start), Some(1));
        assert_eq!(log.count("full", start), None);
        assert_eq!(log.count("full", start + LINE_INTERVAL / 2), None);
        assert_eq!(log.count("full", start + LINE_INTERVAL), Some(3));
        assert_eq!((log.refused(), log.last_reason()), (4, "full"));
    }
}
