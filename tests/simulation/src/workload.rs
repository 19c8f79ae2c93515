//! Workload of a simulation: concurrent writes, removals, reads and watches of registers through all agents.
//!
//! A register is either a service on a node without an agent, with its value in the metadata, or a key. One more key is
//! a lock, which sessions acquire, and release or lose when they end.

use std::{collections::BTreeMap, sync::Arc, time::Duration};

use futures_util::{FutureExt, future::BoxFuture};
use usher_catalog::{
    CatalogState, Lookup, SubscriptionKey, Topic,
    command::{Command, CommandRefusal, Deregistration, Registration},
    kv::{KvOperation, KvVerb},
    proposal::{AppliedCommand, ClusterError},
    session::{Session, SessionChange},
};
use usher_cluster::agent::{Agent, AgentStartError, ApiHandler, Destination, Options, ServerRole};
use usher_model::Service;
use usher_raft::LeaderProof;
use usher_rpc::message::{ApiRequest, ApiResponse};
use usher_tests::linearizability::{CallResult, RegisterKey, RegisterOperation, RegisterValue};
use uuid::Uuid;

use super::{board::SimulationBoard, faults::Host, renewals, shared_names};
use crate::closed_cluster::AsManagement as _;

/// Number of registers: few, so that operations collide.
pub(super) const KEYS: RegisterKey = 5;
/// Registers below this number are services, the others keys.
pub(super) const SERVICES: RegisterKey = 3;
/// Register of the lock.
const LOCK: RegisterKey = KEYS;
/// Concurrent callers for each agent.
const ASKERS: usize = 2;

/// Starts the agent of a host, with the API that its callers use.
pub(super) async fn start_agent(host: Host, options: Options) -> Result<Agent, AgentStartError> {
    let (agent, server_port) = Agent::start(options).await?;
    server_port.serve(Arc::new(RegisterApi { host }));
    Ok(agent)
}

/// Starts the callers and watchers of a host. They run as long as the host, and callers pause while the board is quiet.
pub(super) fn begin(shared: &SimulationBoard, host: Host, agent: &Agent) {
    for _ in 0..ASKERS {
        tokio::task::spawn_local(run_caller(shared.clone(), host, agent.clone()));
    }
    tokio::task::spawn_local(shared_names::run(shared.clone(), agent.clone()));
    // A client agent can subscribe to services, but not to keys.
    for key in 0..if agent.is_server() { KEYS } else { SERVICES } {
        tokio::task::spawn_local(watch(shared.clone(), host, key, agent.clone()));
    }
}

async fn run_caller(shared: SimulationBoard, host: Host, agent: Agent) {
    loop {
        tokio::time::sleep(Duration::from_millis(rand::random_range(20..400))).await;
        if shared.is_quiet() {
            continue;
        }
        let key = rand::random_range(0..=LOCK);
        match rand::random_range(0..10) {
            _ if key == LOCK => lock(&shared, host, &agent).await,
            0..3 if key >= SERVICES => swap(&shared, host, &agent, key).await,
            0..5 => write(&shared, host, &agent, key, Some(shared.fresh_value())).await,
            5 => write(&shared, host, &agent, key, None).await,
            _ => read(&shared, host, &agent, key).await,
        };
    }
}

/// Writes a register and records the result. Returns whether it was acknowledged.
pub(super) async fn write(
    shared: &SimulationBoard,
    host: Host,
    agent: &Agent,
    key: RegisterKey,
    value: RegisterValue,
) -> bool {
    let call = shared.begin_call(host, key, RegisterOperation::Write(value));
    let applied = match agent.local_datacenter().write(command(key, value)).await {
        Ok(applied) => applied,
        // These errors promise that nothing was done, and the check holds them to that.
        Err(error @ (ClusterError::NoLeader | ClusterError::Unreachable(_) | ClusterError::Denied(_))) => {
            shared.end_call(host, call, CallResult::NotDone, &error.to_string());
            return false;
        }
        Err(error) => {
            shared.end_call(host, call, CallResult::Unknown, &error.to_string());
            return false;
        }
    };
    match applied.outcome {
        Ok(_) => {
            shared.acknowledge(applied.index, key, value);
            shared.end_call(host, call, CallResult::Value(value), &format!("at {}", applied.index));
        }
        Err(refusal) => shared.violate(format_args!("a register could not be written: {refusal}")),
    }
    true
}

/// Reads a key, and writes it with check-and-set.
async fn swap(shared: &SimulationBoard, host: Host, agent: &Agent, key: RegisterKey) -> bool {
    let (from, index) = {
        let pair = agent.catalog().load().key(&name(key)).value;
        (pair.as_ref().and_then(|pair| value_in(&pair.value)), pair.map_or(0, |pair| pair.modify_index))
    };
    let to = Some(shared.fresh_value());
    let operation = KvOperation { verb: KvVerb::Cas, index, ..set(key, to) };
    try_swap(shared, host, agent, key, (from, to), operation).await
}

/// Acquires the lock with a new session, holds it for a while, and releases it or ends the session.
async fn lock(shared: &SimulationBoard, host: Host, agent: &Agent) -> bool {
    let holder = shared.fresh_value();
    let id = Uuid::from_u128(holder.into());
    let session = Session { id, node: super::layout::name(host).into(), ..Session::default() };
    let created = agent.local_datacenter().write(Command::Session(SessionChange::Create(session))).await;
    if !created.is_ok_and(|it| it.outcome.is_ok()) {
        return false;
    }
    // The session may end at any time from here on, since it ends with its node.
    shared.begin_call(host, LOCK, RegisterOperation::Free(holder));
    let take = KvOperation { verb: KvVerb::Lock, session: Some(id), ..set(LOCK, Some(holder)) };
    if !try_swap(shared, host, agent, LOCK, (None, Some(holder)), take).await {
        return false;
    }
    tokio::time::sleep(Duration::from_millis(rand::random_range(1..200))).await;
    if rand::random_range(0..2) == 0 {
        let give_back = KvOperation { verb: KvVerb::Unlock, session: Some(id), ..set(LOCK, None) };
        return try_swap(shared, host, agent, LOCK, (Some(holder), None), give_back).await;
    }
    let call = shared.begin_call(host, LOCK, RegisterOperation::Free(holder));
    let ended = agent.local_datacenter().write(Command::Session(SessionChange::Destroy(id))).await;
    let answer = if ended.is_ok() { CallResult::Value(None) } else { CallResult::Unknown };
    shared.end_call(host, call, answer, "");
    ended.is_ok()
}

/// Changes a key from one value to another by an operation that may be refused.
async fn try_swap(
    shared: &SimulationBoard,
    host: Host,
    agent: &Agent,
    key: RegisterKey,
    (from, to): (RegisterValue, RegisterValue),
    operation: KvOperation,
) -> bool {
    let call = shared.begin_call(host, key, RegisterOperation::Swap(from, to));
    match agent.local_datacenter().write(Command::Key(operation)).await {
        Ok(AppliedCommand { index, outcome: Ok(_) }) => {
            shared.acknowledge(index, key, to);
            shared.end_call(host, call, CallResult::Value(to), &format!("at {index}"));
            true
        }
        Ok(AppliedCommand {
            outcome: Err(CommandRefusal::Unmet(reason) | CommandRefusal::Outdated(reason)), ..
        }) => {
            shared.end_call(host, call, CallResult::Refused, &reason);
            false
        }
        // The session ended before the operation.
        Ok(AppliedCommand { outcome: Err(refusal), .. }) => {
            shared.end_call(host, call, CallResult::NotDone, &refusal.to_string());
            false
        }
        Err(error @ (ClusterError::NoLeader | ClusterError::Unreachable(_) | ClusterError::Denied(_))) => {
            shared.end_call(host, call, CallResult::NotDone, &error.to_string());
            false
        }
        Err(error) => {
            shared.end_call(host, call, CallResult::Unknown, &error.to_string());
            false
        }
    }
}

/// Reads a register with linearizable consistency.
pub(super) async fn read(shared: &SimulationBoard, host: Host, agent: &Agent, key: RegisterKey) -> bool {
    let call = shared.begin_call(host, key, RegisterOperation::Read);
    let read = match agent.server() {
        Some(server) => read_here(server, agent, key).await,
        None => read_elsewhere(agent, key).await,
    };
    match read {
        Ok(value) => {
            shared.end_call(host, call, CallResult::Value(value), "");
            true
        }
        Err(error) => {
            shared.end_call(host, call, CallResult::Unknown, &error);
            false
        }
    }
}

/// Reads a register as a server does by default. Reads through client agents have a quorum's confirmation.
async fn read_here(server: &ServerRole, agent: &Agent, key: RegisterKey) -> Result<RegisterValue, String> {
    match server.catch_up(LeaderProof::Lease, Duration::from_secs(1)).await {
        Ok(true) => Ok(value_of(&agent.catalog().load(), key)),
        Ok(false) => read_elsewhere(agent, key).await,
        Err(error) => Err(error.to_string()),
    }
}

/// Reads a register through a server.
pub(super) async fn read_elsewhere(agent: &Agent, key: RegisterKey) -> Result<RegisterValue, String> {
    let request = ApiRequest { method: "GET".to_owned(), uri: key.to_string(), ..ApiRequest::default() };
    let response = agent.role().forward(request, Destination::Any).await.map_err(|error| error.to_string())?;
    let body = String::from_utf8_lossy(&response.body).into_owned();
    match response.status {
        200 => Ok(body.parse().ok()),
        _ => Err(body),
    }
}

/// Reads registers and renews sessions for other agents. Stands in for the HTTP API, which is in another crate.
struct RegisterApi {
    host: Host,
}

impl ApiHandler for RegisterApi {
    fn handle(&self, request: ApiRequest) -> BoxFuture<'_, Result<ApiResponse, ClusterError>> {
        // Looked up at each request, since the agent owns this handler.
        let agent = super::board::agent_of(self.host);
        let key = request.uri.parse();
        let session = request.uri.strip_prefix(renewals::RENEW).and_then(|id| id.parse().ok());
        async move {
            if let (Some(agent), Some(session)) = (&agent, session) {
                let renewed = renewals::renew(agent, session).await;
                let status = if renewed.is_some() { 200 } else { 500 };
                return ApiResponse { status, body: renewed.unwrap_or_default().into(), ..ApiResponse::default() };
            }
            let (Some(agent), Ok(key)) = (agent, key) else {
                return ApiResponse { status: 500, body: b"no agent".to_vec(), ..ApiResponse::default() };
            };
            let (status, body) = match agent.linearize().await {
                Ok(()) => (200, value_of(&agent.catalog().load(), key).map_or(String::new(), |it| it.to_string())),
                Err(error) => (500, error.to_string()),
            };
            ApiResponse { status, body: body.into_bytes(), ..ApiResponse::default() }
        }
        .map(Ok)
        .boxed()
    }

    fn answer_signed_dns(&self, message: Vec<u8>, _is_stream: bool) -> BoxFuture<'_, Option<Vec<u8>>> {
        let agent = super::board::agent_of(self.host);
        async move { Some(shared_names::answer(&agent?, &message).await) }.boxed()
    }
}

/// Subscribes to a service, with retries. A client agent receives updates as long as it holds the result.
async fn subscribe(agent: &Agent, service: &str) -> Option<impl Sized + use<>> {
    let source = agent.role().subscription_source()?;
    loop {
        match source.subscribe(SubscriptionKey::service(service)).await {
            Ok(lease) => return Some(lease),
            Err(_) => tokio::time::sleep(Duration::from_millis(200)).await,
        }
    }
}

/// Has an agent follow a service, as if programs kept asking for it.
pub(super) async fn follow(agent: Agent, service: String) {
    let _lease = subscribe(&agent, &service).await;
    std::future::pending().await
}

async fn watch(shared: SimulationBoard, host: Host, key: RegisterKey, agent: Agent) {
    let _lease = subscribe(&agent, &name(key)).await;
    let topic = if key < SERVICES { Topic::Service(name(key).into()) } else { Topic::Key(name(key).into()) };
    let mut watch = agent.catalog().watch(topic);
    loop {
        let value = value_of(&agent.catalog().load(), key);
        shared.watcher_saw(host, key, value);
        watch.changed().await;
    }
}

/// Value of a register in a catalog.
pub(super) fn value_of(state: &CatalogState, key: RegisterKey) -> RegisterValue {
    if key >= SERVICES {
        return value_in(&state.key(&name(key)).value?.value);
    }
    let Lookup::Found(entry) = state.service_entry(&name(key)) else { return None };
    let instance = entry.instance(&node(key), &name(key))?;
    instance.service.meta.get("value")?.parse().ok()
}

fn value_in(bytes: &[u8]) -> RegisterValue {
    // Values may be long, and are read at every step.
    str::from_utf8(bytes.split(|byte| *byte == b' ').next()?).ok()?.parse().ok()
}

/// Encodes the value of a key. Every sixteenth one is padded, up to half a megabyte.
fn bytes_of(value: u32) -> Vec<u8> {
    let filler = if value.is_multiple_of(16) { value * 7919 % 500_000 } else { 0 };
    let mut bytes = format!("{value} ").into_bytes();
    bytes.resize(bytes.len() + usize::try_from(filler).unwrap(), b'.');
    bytes
}

fn set(key: RegisterKey, value: RegisterValue) -> KvOperation {
    let value = value.map_or_else(Vec::new, bytes_of);
    KvOperation { key: name(key), value, ..KvOperation::default() }
}

/// Name of a register: of its service or key.
pub(super) fn name(key: RegisterKey) -> String {
    format!("register-{key}")
}

fn node(key: RegisterKey) -> String {
    format!("elsewhere-{key}")
}

fn command(key: RegisterKey, value: RegisterValue) -> Command {
    if key >= SERVICES {
        let verb = if value.is_some() { KvVerb::Set } else { KvVerb::Delete };
        return Command::Key(KvOperation { verb, ..set(key, value) });
    }
    let Some(value) = value else {
        return Command::Deregister(Deregistration {
            node: node(key).into(),
            service_id: name(key).into(),
            ..Default::default()
        });
    };
    let service = Service {
        id: name(key).into(),
        name: name(key).into(),
        meta: BTreeMap::from([("value".to_owned(), value.to_string())]),
        ..Service::default()
    };
    Command::Register(Registration {
        node: node(key).into(),
        address: "10.9.9.9".to_owned(),
        datacenter: "dc1".to_owned(),
        service: Some(service),
        ..Registration::default()
    })
}
