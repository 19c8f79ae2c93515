//! Shared state of a simulation's hosts and its driver: call history, trace, running agents.
//!
//! A simulation has one thread, so plain cells are enough. A host's notes survive its crash.

use std::{
    cell::{Cell, RefCell},
    collections::{BTreeMap, BTreeSet, VecDeque},
    fmt::Display,
    rc::Rc,
    time::Duration,
};

use usher_catalog::CatalogState;
use usher_cluster::agent::Agent;
use usher_gossip::{Gossip, membership::Member};
use usher_tests::linearizability::{CallHistory, CallResult, RegisterKey, RegisterOperation, RegisterValue};

use super::{application::Application, faults::Host, shared_names::SharedEntry};

/// The shared state. Clones share it.
#[derive(Clone, Default)]
pub(super) struct SimulationBoard(Rc<BoardState>);

#[derive(Default)]
struct BoardState {
    now: Cell<Duration>,
    /// Whether the workload pauses.
    quiet: Cell<bool>,
    history: RefCell<CallHistory>,
    /// Acknowledged writes by log index.
    acknowledged: RefCell<BTreeMap<u64, (RegisterKey, RegisterValue)>>,
    trace: RefCell<Vec<String>>,
    violations: RefCell<Vec<String>>,
    agents: RefCell<BTreeMap<Host, Agent>>,
    /// Gossip of hosts without an agent.
    pools: RefCell<BTreeMap<Host, Gossip>>,
    /// Last value that each watcher saw.
    seen: RefCell<BTreeMap<(Host, RegisterKey), RegisterValue>>,
    /// All values that each watcher saw, by host, number of its start, and register.
    all_seen: RefCell<BTreeMap<(Host, u32, RegisterKey), Vec<RegisterValue>>>,
    starts: RefCell<BTreeMap<Host, u32>>,
    /// Nodes whose agents have registered their own service.
    registered: RefCell<BTreeSet<String>>,
    commands: RefCell<BTreeMap<Host, VecDeque<HostCommand>>>,
    probed: RefCell<BTreeSet<Host>>,
    /// Entries of shared names whose addition was acknowledged, and those whose removal was.
    kept: RefCell<BTreeSet<SharedEntry>>,
    removed: RefCell<BTreeSet<SharedEntry>>,
    /// The host that a stranger with the gossip key tries to harm; any if there is none.
    target: Cell<Option<Host>>,
    /// Hosts whose agents have delivered an event.
    delivered: RefCell<BTreeSet<Host>>,
    /// Number of successful renewals; `None` once they have ended.
    renewals: Cell<Option<u32>>,
    /// Whether the gossip key is being replaced.
    is_rotating: Cell<bool>,
    /// The catalog that an operator has saved.
    snapshot: RefCell<Option<CatalogState>>,
    /// The applications, in a scenario that has them.
    applications: RefCell<BTreeMap<Host, Application>>,
    /// Agents that ended by themselves, with the reason.
    ended: RefCell<Vec<(Host, String)>>,
}

/// Command of the driver to a host.
#[derive(Clone, Copy, Debug)]
pub(super) enum HostCommand {
    /// Its clock jumps ahead.
    Jump(Duration),
    /// Its agent leaves the cluster and stops.
    Leave,
    /// Its agent stops without leaving.
    Stop,
    /// Its agent stops, and knows that the host shuts down.
    Shutdown,
    /// Its agent restores [`SimulationBoard::snapshot`].
    Restore,
    /// Its agent writes and reads every register.
    Probe,
    /// Its agent creates a session and a leased instance, and renews them.
    Renew,
    /// Its agent writes the first register.
    Write,
    /// Its agent registers a leased instance, and again just before the lease ends.
    RegisterLate,
    /// Its agent registers a service, and replaces it.
    Replace,
    /// Its agent replaces the gossip key of all members.
    RotateKey,
    /// Its agent puts its own service into maintenance, or takes it out.
    Maintenance(bool),
    /// Its agent accepts the servers that have new names.
    AcceptRenamed,
    /// Its agent, the leader of a new cluster, gives up the former one.
    StartOver,
}

thread_local! {
    static BOARD: RefCell<Option<SimulationBoard>> = const { RefCell::new(None) };
}

/// The agent of a host in this thread's simulation, for code that cannot hold the board.
pub(super) fn agent_of(host: Host) -> Option<Agent> {
    BOARD.with_borrow(|board| board.as_ref()?.0.agents.borrow().get(&host).cloned())
}

impl SimulationBoard {
    /// Creates the board of this thread's simulation.
    pub(super) fn begin() -> Self {
        let shared = Self::default();
        shared.0.renewals.set(Some(0));
        BOARD.set(Some(shared.clone()));
        shared
    }

    /// Time since the simulation began.
    pub(super) fn now(&self) -> Duration {
        self.0.now.get()
    }

    pub(super) fn set_now(&self, now: Duration) {
        self.0.now.set(now);
    }

    /// Whether the workload pauses.
    pub(super) fn is_quiet(&self) -> bool {
        self.0.quiet.get()
    }

    pub(super) fn set_quiet(&self, quiet: bool) {
        self.0.quiet.set(quiet);
    }

    /// Adds a line to the trace.
    pub(super) fn note(&self, line: impl Display) {
        let line = format!("{:>9.3} {line}", self.now().as_secs_f64());
        tracing::debug!(target: "simulation", "{line}");
        self.0.trace.borrow_mut().push(line);
    }

    /// Records a violated invariant.
    pub(super) fn violate(&self, violation: impl Display) {
        self.note(format_args!("VIOLATION {violation}"));
        self.0.violations.borrow_mut().push(violation.to_string());
    }

    pub(super) fn violations(&self) -> Vec<String> {
        self.0.violations.borrow().clone()
    }

    pub(super) fn trace(&self) -> Vec<String> {
        self.0.trace.borrow().clone()
    }

    pub(super) fn history(&self) -> std::cell::Ref<'_, CallHistory> {
        self.0.history.borrow()
    }

    /// A value that was never written.
    pub(super) fn fresh_value(&self) -> u32 {
        self.0.history.borrow_mut().fresh_value()
    }

    pub(super) fn begin_call(
        &self,
        host: Host,
        key: RegisterKey,
        operation: RegisterOperation,
    ) -> (RegisterKey, usize) {
        let call = self.0.history.borrow_mut().invoke(key, operation);
        self.note(format_args!("host {host} asks {call:?} {operation:?}"));
        call
    }

    pub(super) fn end_call(&self, host: Host, call: (RegisterKey, usize), answer: CallResult, reason: &str) {
        self.note(format_args!("host {host} told {call:?} {answer:?} {reason}"));
        self.0.history.borrow_mut().complete(call, answer);
    }

    /// Records a write acknowledged with that index.
    pub(super) fn acknowledge(&self, index: u64, key: RegisterKey, value: RegisterValue) {
        if let Some(other) = self.0.acknowledged.borrow_mut().insert(index, (key, value)) {
            self.violate(format_args!("two writes were acknowledged at index {index}: {other:?}, {:?}", (key, value)));
        }
    }

    pub(super) fn acknowledged(&self) -> BTreeMap<u64, (RegisterKey, RegisterValue)> {
        self.0.acknowledged.borrow().clone()
    }

    /// The running agents by host.
    pub(super) fn agents(&self) -> BTreeMap<Host, Agent> {
        self.0.agents.borrow().clone()
    }

    pub(super) fn agent_started(&self, host: Host, agent: Agent) {
        self.note(format_args!("host {host} started"));
        *self.0.starts.borrow_mut().entry(host).or_default() += 1;
        self.0.agents.borrow_mut().insert(host, agent);
    }

    pub(super) fn gossip_started(&self, host: Host, gossip: Gossip) {
        self.note(format_args!("host {host} started"));
        self.0.pools.borrow_mut().insert(host, gossip);
    }

    /// The members that each running host knows.
    pub(super) fn members(&self) -> BTreeMap<Host, Vec<Member>> {
        let agents = self.0.agents.borrow();
        let pools = self.0.pools.borrow();
        let of_agents = agents.iter().map(|(host, agent)| (*host, agent.pools().members_lan()));
        of_agents.chain(pools.iter().map(|(host, gossip)| (*host, gossip.members().to_vec()))).collect()
    }

    /// Removes the agent of a host that is about to stop, and the last values of its watchers.
    pub(super) fn agent_gone(&self, host: Host) {
        self.note(format_args!("host {host} gone"));
        drop(self.0.agents.borrow_mut().remove(&host));
        drop(self.0.pools.borrow_mut().remove(&host));
        self.0.seen.borrow_mut().retain(|(of, _), _| *of != host);
    }

    pub(super) fn watcher_saw(&self, host: Host, key: RegisterKey, value: RegisterValue) {
        self.0.seen.borrow_mut().insert((host, key), value);
        let start = self.0.starts.borrow().get(&host).copied().unwrap_or_default();
        self.0.all_seen.borrow_mut().entry((host, start, key)).or_default().push(value);
    }

    pub(super) fn everything_seen(&self) -> BTreeMap<(Host, u32, RegisterKey), Vec<RegisterValue>> {
        self.0.all_seen.borrow().clone()
    }

    /// Returns `true` at the node's first call, and marks its own service as registered.
    pub(super) fn registers_first(&self, node: &str) -> bool {
        self.0.registered.borrow_mut().insert(node.to_owned())
    }

    /// Forgets the registration of a node that has lost its data.
    pub(super) fn forget_registered(&self, node: &str) {
        self.0.registered.borrow_mut().remove(node);
    }

    pub(super) fn seen_by_watcher(&self, host: Host, key: RegisterKey) -> Option<RegisterValue> {
        self.0.seen.borrow().get(&(host, key)).copied()
    }

    /// Queues a command for a host.
    pub(super) fn send_command(&self, host: Host, command: HostCommand) {
        self.0.commands.borrow_mut().entry(host).or_default().push_back(command);
    }

    /// Drops the queued commands of a host.
    pub(super) fn cancel_commands(&self, host: Host) {
        self.0.commands.borrow_mut().remove(&host);
    }

    pub(super) fn next_command(&self, host: Host) -> Option<HostCommand> {
        self.0.commands.borrow_mut().get_mut(&host)?.pop_front()
    }

    /// Records an agent that does not start, or fails later.
    pub(super) fn agent_ended(&self, host: Host, reason: String) {
        self.note(format_args!("host {host} ends: {reason}"));
        self.0.ended.borrow_mut().push((host, reason));
    }

    /// Takes the agents that ended by themselves since the last call.
    pub(super) fn take_ended(&self) -> Vec<(Host, String)> {
        std::mem::take(&mut self.0.ended.borrow_mut())
    }

    /// Records an entry of a shared name whose addition was acknowledged.
    pub(super) fn entry_added(&self, entry: SharedEntry) {
        self.note(format_args!("{entry:?} is added"));
        self.0.kept.borrow_mut().insert(entry);
    }

    /// Records that an entry of a shared name may be removed from now on.
    pub(super) fn entry_is_leaving(&self, entry: SharedEntry) {
        self.0.kept.borrow_mut().remove(&entry);
    }

    /// Records an entry of a shared name whose removal was acknowledged.
    pub(super) fn entry_removed(&self, entry: SharedEntry) {
        self.note(format_args!("{entry:?} is removed"));
        self.0.removed.borrow_mut().insert(entry);
    }

    /// The entries of shared names that must exist, and those that must not.
    pub(super) fn shared_entries(&self) -> (BTreeSet<SharedEntry>, BTreeSet<SharedEntry>) {
        (self.0.kept.borrow().clone(), self.0.removed.borrow().clone())
    }

    pub(super) fn application(&self, host: Host) -> Option<Application> {
        self.0.applications.borrow().get(&host).copied()
    }

    pub(super) fn set_application(&self, host: Host, application: Application) {
        self.0.applications.borrow_mut().insert(host, application);
    }

    pub(super) fn save_snapshot(&self, state: CatalogState) {
        self.0.snapshot.replace(Some(state));
    }

    /// The catalog that an operator has saved.
    pub(super) fn snapshot(&self) -> CatalogState {
        self.0.snapshot.borrow().clone().unwrap()
    }

    pub(super) fn target(&self) -> Option<Host> {
        self.0.target.get()
    }

    pub(super) fn set_target(&self, target: Option<Host>) {
        self.0.target.set(target);
    }

    /// Records that a host's agent has delivered an event.
    pub(super) fn event_delivered(&self, host: Host) {
        self.0.delivered.borrow_mut().insert(host);
    }

    pub(super) fn has_delivered(&self, host: Host) -> bool {
        self.0.delivered.borrow().contains(&host)
    }

    pub(super) fn is_rotating(&self) -> bool {
        self.0.is_rotating.get()
    }

    pub(super) fn set_rotating(&self, is_rotating: bool) {
        self.0.is_rotating.set(is_rotating);
    }

    pub(super) fn count_renewal(&self) {
        self.0.renewals.update(|renewals| renewals.map(|count| count + 1));
    }

    pub(super) fn renewals(&self) -> Option<u32> {
        self.0.renewals.get()
    }

    pub(super) fn end_renewals(&self) {
        self.0.renewals.set(None);
    }

    pub(super) fn renewals_ended(&self) -> bool {
        self.0.renewals.get().is_none()
    }

    pub(super) fn probe_done(&self, host: Host) {
        self.note(format_args!("host {host} answers again"));
        self.0.probed.borrow_mut().insert(host);
    }

    /// Whether that many hosts have completed their probes.
    pub(super) fn probes_done(&self, hosts: usize) -> bool {
        self.0.probed.borrow().len() == hosts
    }
}
