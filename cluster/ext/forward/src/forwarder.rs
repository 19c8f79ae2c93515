//! All forwards of a process, and their replacement while they run.

use std::{
    collections::BTreeMap,
    io,
    net::{TcpListener, UdpSocket},
    pin::Pin,
    sync::{Arc, Weak, atomic::Ordering},
    thread,
    time::Duration,
};

use parking_lot::Mutex;
use tokio::{
    runtime::{Builder, Runtime},
    task::JoinHandle,
};
use tokio_util::sync::{CancellationToken, DropGuard};
use tracing::debug;
use usher_model::forward::{ForwardOptions, ForwardSpec, ListenAddress};
use usher_platform::supervisor;

use crate::{
    ForwardStatus, InstanceSet,
    connections::Connection,
    connector::connect,
    datagrams::{self, DatagramListener},
    forward::{ConnectionPermit, Forward, InstanceSearch, InstanceUsage, SharedState},
    proxy_protocol::{self, ClientTransport},
    relay::{ClientListener, RelaySocket, relay, set_max_pipes},
};

/// Maximum time between checks for idle and wrong connections, and between reports of the traffic.
const MAINTENANCE_INTERVAL: Duration = Duration::from_secs(5);
const MAINTENANCE_INTERVAL_MIN: Duration = Duration::from_millis(50);

/// Maximum number of threads that relay.
const MAX_THREADS: usize = 16;

/// A bound socket for a forward.
#[derive(Debug)]
pub enum ForwardListener {
    Tcp(TcpListener),
    Udp(UdpSocket),
    Unix(socket2::Socket),
}

/// Serves the clients of a listener.
type ListenerFuture = Pin<Box<dyn Future<Output = ()> + Send>>;

impl ForwardListener {
    fn serve(self, forward: Arc<Forward>) -> io::Result<ListenerFuture> {
        Ok(match self {
            Self::Tcp(listener) => Box::pin(accept(forward, ClientListener::tcp(listener)?)),
            Self::Udp(socket) => Box::pin(datagrams::receive(forward, DatagramListener::new(socket)?)),
            Self::Unix(listener) => Box::pin(accept(forward, ClientListener::unix(listener)?)),
        })
    }
}

/// All forwards of a process.
#[derive(Default)]
pub struct Forwarder {
    shared: Arc<SharedState>,
    forwards: Arc<Mutex<RunningForwards>>,
    /// Started with the first forward.
    runtime: Mutex<Option<Runtime>>,
}

type RunningForwards = BTreeMap<ListenAddress, RunningForward>;

struct RunningForward {
    forward: Arc<Forward>,
    servers: Vec<JoinHandle<()>>,
    /// Ends the feed of the current target.
    feed: DropGuard,
}

impl Drop for RunningForward {
    fn drop(&mut self) {
        self.servers.iter().for_each(JoinHandle::abort);
        self.forward.close();
    }
}

impl Drop for Forwarder {
    fn drop(&mut self) {
        self.forwards.lock().clear();
        if let Some(runtime) = self.runtime.lock().take() {
            runtime.shutdown_background();
        }
    }
}

/// Forwards that can replace the running ones without an error. The default has none.
#[derive(Default)]
pub struct PreparedForwards {
    forwards: Vec<(ForwardSpec, Option<NewForward>)>,
    options: ForwardOptions,
}

/// A forward at a new address, which accepts no connection yet.
struct NewForward {
    forward: Arc<Forward>,
    servers: Vec<ListenerFuture>,
}

/// Tells a forward the instances of its target.
pub struct InstanceFeed {
    forward: Weak<Forward>,
    ended: CancellationToken,
}

impl InstanceFeed {
    /// Replaces the instances.
    pub fn send(&self, instances: InstanceSet) {
        if let Some(forward) = self.forward.upgrade().filter(|_| !self.ended.is_cancelled()) {
            forward.set_instances(instances);
        }
    }

    /// Waits until the forward is removed or has another target.
    pub async fn ended(&self) {
        self.ended.cancelled().await;
    }
}

impl Forwarder {
    /// Takes every step of a replacement that can fail, and changes no forward. New forwards come with their sockets.
    pub fn prepare(
        &self,
        forwards: Vec<(ForwardSpec, Vec<ForwardListener>)>,
        options: ForwardOptions,
    ) -> io::Result<PreparedForwards> {
        let mut runtime = self.runtime.lock();
        if runtime.is_none() && !forwards.is_empty() {
            *runtime = Some(self.start_runtime()?);
        }
        let _entered = runtime.as_ref().map(Runtime::enter);
        let running = self.forwards.lock();
        let mut prepared = Vec::with_capacity(forwards.len());
        for (spec, listeners) in forwards {
            let new = if running.contains_key(&spec.listen) { None } else { Some(self.open(&spec, listeners)?) };
            prepared.push((spec, new));
        }
        Ok(PreparedForwards { forwards: prepared, options })
    }

    /// Replaces all forwards. Those at the same address stay, with their connections, even if they have another target.
    /// The others and their connections are closed. Connections to new ones wait until the instances are known.
    ///
    /// Returns a feed for each forward that needs the instances of its target from now on.
    pub fn replace(
        &self,
        PreparedForwards { forwards, options }: PreparedForwards,
    ) -> Vec<(ForwardSpec, InstanceFeed)> {
        self.shared.options.store(Arc::new(options));
        let budget = FileBudget::of_process();
        self.shared.affordable.store(budget.connections, Ordering::Relaxed);
        // No forward takes all from the others, whatever floods it.
        let each = if forwards.len() > 1 { budget.connections - budget.connections / 8 } else { usize::MAX };
        self.shared.affordable_each.store(each, Ordering::Relaxed);
        set_max_pipes(budget.pipes);
        let Some(runtime) = &*self.runtime.lock() else { return Vec::new() };
        let _entered = runtime.enter();
        let mut running = self.forwards.lock();
        let mut previous = std::mem::take(&mut *running);
        let mut feeds = Vec::new();
        for (spec, new) in forwards {
            let ended = CancellationToken::new();
            let feed = ended.clone().drop_guard();
            let next = match (new, previous.remove(&spec.listen)) {
                (Some(NewForward { forward, servers }), _) => {
                    let spawn = |server| tokio::spawn(supervisor::essential("forward", server));
                    RunningForward { forward, servers: servers.into_iter().map(spawn).collect(), feed }
                }
                (None, Some(mut same)) => {
                    same.forward.set_proxy_protocol(spec.proxy_protocol);
                    if !same.forward.set_target(&spec.target) {
                        running.insert(spec.listen, same);
                        continue;
                    }
                    same.feed = feed;
                    same
                }
                // The address is listed twice.
                (None, None) => continue,
            };
            feeds.push((spec.clone(), InstanceFeed { forward: Arc::downgrade(&next.forward), ended }));
            running.insert(spec.listen, next);
        }
        feeds
    }

    fn open(&self, spec: &ForwardSpec, listeners: Vec<ForwardListener>) -> io::Result<NewForward> {
        let forward = Arc::new(Forward::new(spec, self.shared.clone()));
        let servers = listeners.into_iter().map(|listener| listener.serve(forward.clone()));
        Ok(NewForward { servers: servers.collect::<io::Result<_>>()?, forward })
    }

    /// The status of each forward, by address.
    pub fn status(&self) -> Vec<ForwardStatus> {
        self.forwards.lock().values().map(|running| running.forward.status()).collect()
    }

    fn start_runtime(&self) -> io::Result<Runtime> {
        // Half of the CPUs, so that no load on forwards takes all from DNS and from the applications of the host.
        let threads = (thread::available_parallelism().map_or(1, usize::from) / 2).clamp(1, MAX_THREADS);
        let runtime =
            Builder::new_multi_thread().worker_threads(threads).thread_name("forward").enable_all().build()?;
        let state = (Arc::downgrade(&self.forwards), self.shared.clone());
        runtime.spawn(supervisor::restarting("forwards", state, |(forwards, shared)| maintain(forwards, shared)));
        Ok(runtime)
    }
}

/// Closes idle and wrong connections and reports the traffic until the forwarder is dropped.
async fn maintain(forwards: Weak<Mutex<RunningForwards>>, shared: Arc<SharedState>) {
    loop {
        let ForwardOptions { idle_timeout, close_failed_after, .. } = **shared.options.load();
        let times = idle_timeout.into_iter().chain([close_failed_after]).filter(|time| !time.is_zero());
        let pause = times.min().map_or(MAINTENANCE_INTERVAL, |time| time / 4);
        tokio::time::sleep(pause.clamp(MAINTENANCE_INTERVAL_MIN, MAINTENANCE_INTERVAL)).await;
        let Some(forwards) = forwards.upgrade() else { return };
        forwards.lock().values().for_each(|running| running.forward.maintain(idle_timeout));
    }
}

/// Maximum number of pipes. Each holds up to 256 KiB, and the system shrinks a user's pipes beyond 64 MiB in all.
const MAX_PIPES: usize = 128;

/// The numbers of connections and pipes that fit. Each of them has two files.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
struct FileBudget {
    /// They have half of the files.
    connections: usize,
    /// They have up to 1/32 of the files.
    pipes: usize,
}

impl FileBudget {
    /// The budget for the current limit of this process.
    fn of_process() -> Self {
        let files =
            usher_platform::process::open_file_limit().and_then(|it| usize::try_from(it).ok()).unwrap_or(usize::MAX);
        Self { connections: files / 4, pipes: MAX_PIPES.min(files / 64) }
    }
}

/// Pause after the system could not accept a connection, mostly because the process has too many open files.
const ACCEPT_PAUSE: Duration = Duration::from_millis(50);

/// Accepts connections until the future is dropped.
async fn accept(forward: Arc<Forward>, listener: ClientListener) {
    loop {
        match listener.accept().await {
            Ok((client, address)) => {
                if let Some(admission) = forward.admit(address) {
                    admission.spawn(|admission| serve(admission, client));
                }
            }
            // The client has given up.
            Err(error) if error.kind() == io::ErrorKind::ConnectionAborted => {}
            Err(error) => {
                forward.refuse(&format!("cannot accept a connection: {error}"));
                tokio::time::sleep(ACCEPT_PAUSE).await;
            }
        }
    }
}

#[expect(clippy::manual_async_fn, reason = "an async fn has its arguments twice, in the memory of each connection")]
fn serve(admission: ConnectionPermit, mut client: RelaySocket) -> impl Future<Output = ()> {
    async move {
        let ConnectionPermit { forward, connection, .. } = &admission;
        // Boxed, because it is larger than everything that an open connection needs.
        let (usage, mut instance) = match Box::pin(connect_to_best(forward, connection)).await {
            Ok(connected) => connected,
            Err(reason) => return forward.refuse(&reason),
        };
        let header = forward.proxy_protocol().map_or_else(Vec::new, |version| {
            proxy_protocol::header(
                version,
                ClientTransport::Stream,
                connection.client.zip(client.local_address()).map(Into::into),
            )
        });
        if let Err(error) = relay(&mut client, &mut instance, header, &connection.traffic, &connection.keepalive).await
        {
            debug!(forward = forward.name(), instance = usage.instance.name, %error, "A connection was reset");
        }
    }
}

/// Connects to the best instance that accepts. The error is the reason why there is none.
async fn connect_to_best<'f>(
    forward: &'f Forward,
    connection: &'f Connection,
) -> Result<(InstanceUsage<'f>, RelaySocket), String> {
    let mut attempts = InstanceSearch::new();
    loop {
        let usage = forward.next_instance(&mut attempts, connection).await?;
        let timeout = forward.options().connect_timeout;
        match connect(&usage.instance, timeout, |address| forward.check_destination(address)).await {
            Ok(socket) => {
                usage.record_success();
                if usage.record_connection() {
                    return Ok((usage, socket));
                }
            }
            Err(error) => usage.record_error(&error, &mut attempts)?,
        }
    }
}
