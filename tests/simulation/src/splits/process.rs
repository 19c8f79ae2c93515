//! The process on a host: an agent, and clients that write keys and take a lock through it.

use std::{cell::RefCell, collections::BTreeMap, rc::Rc, time::Duration};

use tokio::{task::spawn_local, time::sleep};
use usher_catalog::{
    command::{Command, Registration},
    kv::{KvOperation, KvVerb},
    proposal::AppliedCommand,
    session::{Session, SessionChange},
};
use usher_cluster::agent::{Agent, Options};
use uuid::Uuid;

use super::machine::Home;
use crate::{
    board::{HostCommand, SimulationBoard},
    closed_cluster::AsManagement as _,
    faults::Host,
    invariants::{one_holder::OneHolder, one_quorum::OneQuorum},
    workload,
};

/// Name of the lock's key, and of the node without an agent that has its sessions. Only a client ends them.
const LOCK: &str = "lock";
/// Interval at which a process looks for a command of the driver.
const COMMAND_INTERVAL: Duration = Duration::from_millis(250);

/// What the clients of all hosts have seen. It outlives their processes.
#[derive(Default)]
pub(super) struct ClientRecords {
    pub(super) writes: OneQuorum,
    pub(super) lock: OneHolder,
    /// The session that each host's client has asked for, until its end is acknowledged.
    sessions: BTreeMap<Host, Uuid>,
    /// The time at which each host's latest acknowledged write began.
    pub(super) last_writes: BTreeMap<Host, Duration>,
}

/// The clients of one agent.
#[derive(Clone)]
struct Clients {
    shared: SimulationBoard,
    records: Rc<RefCell<ClientRecords>>,
    host: Host,
    agent: Agent,
}

/// Runs an agent until it fails or is told to leave, and reports its end to the board.
pub(super) async fn run(
    shared: SimulationBoard,
    records: Rc<RefCell<ClientRecords>>,
    (host, home): (Host, Home),
    options: Options,
) {
    let agent = match workload::start_agent(host, options).await {
        Ok(agent) => agent,
        Err(error) => return shared.agent_ended(host, error.to_string()),
    };
    shared.agent_started(host, agent.clone());
    let clients = Clients { shared: shared.clone(), records, host, agent: agent.clone() };
    spawn_local(clients.clone().write_keys(home));
    if home == Home::First {
        spawn_local(clients.take_locks());
    }
    let termination = async {
        loop {
            match shared.next_command(host) {
                Some(HostCommand::Leave) => break,
                Some(HostCommand::AcceptRenamed) => {
                    let accepted = agent.local_datacenter().accept_renamed_servers().await;
                    shared.note(format_args!("the operator accepts {accepted:?}"));
                }
                _ => sleep(COMMAND_INTERVAL).await,
            }
        }
    };
    let reason = tokio::select! {
        biased;
        reason = agent.wait_for_failure() => reason,
        () = termination => {
            agent.pools().plan_return(agent.has_leader());
            agent.leave().await;
            "it has left".to_owned()
        }
    };
    agent.shutdown().await;
    shared.agent_ended(host, reason);
}

impl Clients {
    /// The log index of the command, if it was applied with success.
    async fn write(&self, command: Command) -> Option<u64> {
        match self.agent.local_datacenter().write(command).await {
            Ok(AppliedCommand { index, outcome: Ok(_) }) => Some(index),
            Ok(_) | Err(_) => None,
        }
    }

    fn check(&self, result: Result<(), String>) {
        result.unwrap_or_else(|violation| self.shared.violate(violation));
    }

    /// Writes a new key each time.
    async fn write_keys(self, home: Home) {
        loop {
            pause(500..3_000).await;
            let key = format!("{home:?}/{}", self.shared.fresh_value());
            let (begun, floor) = (self.shared.now(), self.records.borrow().writes.last_index());
            let Some(index) =
                self.write(Command::Key(KvOperation { key: key.clone(), ..KvOperation::default() })).await
            else {
                continue;
            };
            self.shared.note(format_args!("host {} has written {key} at {index}", self.host));
            self.records.borrow_mut().last_writes.insert(self.host, begun);
            if home == Home::First {
                self.check(self.records.borrow_mut().writes.acknowledge(key, index, floor));
            }
        }
    }

    /// Takes the lock with a new session, holds it for a while, and ends the session. That of a process before comes first.
    async fn take_locks(self) {
        loop {
            self.end_session().await;
            pause(1_000..6_000).await;
            let id = Uuid::from_u128(self.shared.fresh_value().into());
            self.records.borrow_mut().sessions.insert(self.host, id);
            let Some(index) = self.acquire(id).await else { continue };
            self.shared.note(format_args!("host {} holds the lock from {index}", self.host));
            self.check(self.records.borrow_mut().lock.acquire(self.host, index));
            pause(10..3_000).await;
            self.records.borrow_mut().lock.release(self.host);
        }
    }

    async fn acquire(&self, id: Uuid) -> Option<u64> {
        let (node, address, datacenter) = (LOCK.to_owned(), "10.9.9.9".to_owned(), "dc1".to_owned());
        let session = Session { id, node: node.as_str().into(), ..Session::default() };
        self.write(Command::Register(Registration {
            node: node.into(),
            address,
            datacenter,
            ..Registration::default()
        }))
        .await?;
        self.write(Command::Session(SessionChange::Create(session))).await?;
        let take =
            KvOperation { verb: KvVerb::Lock, key: LOCK.to_owned(), session: Some(id), ..KvOperation::default() };
        self.write(Command::Key(take)).await
    }

    async fn end_session(&self) {
        let Some(id) = self.records.borrow().sessions.get(&self.host).copied() else { return };
        while self.write(Command::Session(SessionChange::Destroy(id))).await.is_none() {
            pause(500..1_000).await;
        }
        self.records.borrow_mut().sessions.remove(&self.host);
    }
}

async fn pause(milliseconds: std::ops::Range<u64>) {
    sleep(Duration::from_millis(rand::random_range(milliseconds))).await;
}
