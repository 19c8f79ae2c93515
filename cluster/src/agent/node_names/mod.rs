//! Looks up the names of nodes that instances have registered as their address, and stores the results in the catalog. So
//! every agent and every secondary has the same addresses for them, and no query waits for a resolver.
//!
//! ```text
//!   catalog ─► names in use ─► schedule ─► resolver ─► choice ─► the node's `resolved_names`, if they change
//! ```
//!
//! Each agent looks up the name of its own node. So does a server on another host, because a node may have no agent, or a
//! resolver with a private view of it: one follower for the leader's node, and the leader for all others. Servers look up a
//! single label only to check a result of the node's agent.

mod choice;
mod schedule;

use std::{
    collections::BTreeSet,
    net::{IpAddr, SocketAddr},
    sync::Arc,
    time::Duration,
};

use futures_util::{StreamExt as _, future::BoxFuture, stream::FuturesUnordered};
use tokio::time::{Instant, sleep, sleep_until};
use usher_catalog::{
    CatalogState, Lookup, NodeEntry, Topic,
    command::{Command, CommandRefusal, Registration},
    proposal::ClusterError,
    transaction::TxnOp,
};
use usher_gossip::membership::MemberStatus;
use usher_local::Proposer as _;
use usher_model::{
    NodeName,
    node_name::{NodeNameForm, ResolvedName},
};
use usher_platform::{net::interfaces, supervisor::restarting};
use usher_raft::Consensus;

use self::{choice::LookupResult, schedule::LookupSchedule};
use super::{Agent, Inner};
use crate::server_member::ServerMember;

/// Maximum number of lookups in progress.
const MAX_LOOKUPS: usize = 16;
/// Attempts to store a result while its node changes.
const MAX_WRITES: usize = 4;
/// Pause after a search for the names in use: at least the first, and the second for each node and instance that was read.
const MIN_SEARCH_PAUSE: Duration = Duration::from_millis(10);
const SEARCH_PAUSE_PER_ITEM: Duration = Duration::from_micros(20);
/// Pause of a follower whose leader is not among the members.
const UNKNOWN_LEADER_PAUSE: Duration = Duration::from_secs(1);

/// Returns the IPv4 and the IPv6 addresses of a host name, each `None` if the lookup has failed.
pub type HostNameResolver = Arc<dyn Fn(String) -> BoxFuture<'static, [Option<Vec<IpAddr>>; 2]> + Send + Sync>;

/// The name of a node that an instance has registered. If any field changes, it is looked up again at once.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
struct UsedName {
    node: NodeName,
    form: NodeNameForm,
    node_address: String,
    /// Whether the other of agent and servers has stored a result.
    has_result_of_other: bool,
}

/// Why the catalog may lack the current result.
#[derive(Debug, thiserror::Error)]
enum RenewalError {
    #[error("no resolver has answered")]
    NoAnswer,
    #[error(transparent)]
    Cluster(#[from] ClusterError),
    #[error(transparent)]
    Refused(#[from] CommandRefusal),
}

/// The lookups of an agent for its own node, or those of a server for other nodes.
#[derive(Clone)]
struct NodeNameLookups {
    agent: Arc<Inner>,
    resolver: HostNameResolver,
    is_from_outside: bool,
}

impl Agent {
    /// Looks up the names of nodes that instances have registered, until the agent stops.
    pub fn start_node_name_lookups(&self, resolver: HostNameResolver) {
        let own = NodeNameLookups { agent: self.inner.clone(), resolver, is_from_outside: false };
        if let Some(consensus) = self.inner.role.consensus() {
            let state = (NodeNameLookups { is_from_outside: true, ..own.clone() }, consensus.clone());
            self.inner.node.spawn(restarting("node-names", state, |(lookups, raft)| lookups.run_at_server(raft)));
        }
        let run = |lookups: NodeNameLookups| async move { lookups.run(Some(lookups.own_node())).await };
        self.inner.node.spawn(restarting("own-name", own, run));
    }
}

impl NodeNameLookups {
    async fn run_at_server(self, consensus: Consensus) {
        let (mut leads, mut leader) = (false, None);
        loop {
            tokio::select! {
                changed = consensus.leadership_changed(leads) => leads = changed,
                other = consensus.wait_for_other_leader(leader), if !leads => leader = Some(other),
                () = self.run(None), if leads => {}
                () = self.run_for_server(leader), if !leads => {}
            }
        }
    }

    /// Runs for the node of another server, once gossip knows its name.
    async fn run_for_server(&self, address: Option<SocketAddr>) {
        let server = self.agent.node.servers.all().into_iter().find(|server| Some(server.address) == address);
        match server.filter(|server| server.name != self.own_node()) {
            Some(server) => self.run(Some(&server.name)).await,
            None => sleep(UNKNOWN_LEADER_PAUSE).await,
        }
    }

    /// Runs until it is dropped, for `only` one node, or else for all but this agent's.
    async fn run(&self, only: Option<&str>) {
        let catalog = &self.agent.node.catalog;
        let topic = only.map_or(Topic::InstancesAtNodeNames, |node| Topic::NodeServices(node.into()));
        let mut changes = catalog.watch(topic);
        let mut schedule = LookupSchedule::default();
        let mut lookups = FuturesUnordered::new();
        // The names whose last write has failed.
        let mut unwritten = BTreeSet::new();
        let mut next_search = self.search(&catalog.state(), only, &mut schedule);
        loop {
            let due = schedule.next_due(Instant::now()).filter(|_| lookups.len() < MAX_LOOKUPS);
            let changed = async {
                sleep_until(next_search).await;
                changes.changed().await;
            };
            tokio::select! {
                () = changed => {
                    next_search = self.search(&catalog.state(), only, &mut schedule);
                    unwritten.retain(|name| schedule.is_in_use(name));
                }
                () = sleep_until(due.unwrap_or(next_search)), if due.is_some() => {
                    let next = schedule.begin_next().map(|name| (unwritten.remove(&name), name));
                    lookups.extend(next.map(async |(must_write, name)| (self.renew(&name, must_write).await, name)));
                }
                Some((outcome, name)) = lookups.next() => {
                    let node = name.node.as_str();
                    match &outcome {
                        Ok(()) => {}
                        Err(error @ RenewalError::NoAnswer) => {
                            tracing::debug!(target: "agent", node, %error, "cannot look up the name of a node");
                        }
                        Err(error) => {
                            tracing::warn!(target: "agent", node, %error, "cannot store the addresses of a node's name yet");
                            unwritten.insert(name.clone());
                        }
                    }
                    schedule.end(name, outcome.is_ok(), Instant::now());
                }
            }
        }
    }

    fn own_node(&self) -> &str {
        &self.agent.node.options.node_name
    }

    /// Gives the schedule the names in use. Returns the earliest time of the next search.
    fn search(&self, state: &CatalogState, only: Option<&str>, schedule: &mut LookupSchedule<UsedName>) -> Instant {
        let entries: Vec<&Arc<NodeEntry>> = match only {
            Some(node) => held_node(state, node).into_iter().collect(),
            None => state.node_entries().filter(|entry| entry.node.name != self.own_node()).collect(),
        };
        schedule.set_names(entries.iter().flat_map(|entry| used_names(entry, self.is_from_outside)).collect());
        let items: usize = entries.iter().map(|entry| 1 + entry.services.len()).sum();
        Instant::now() + MIN_SEARCH_PAUSE.max(SEARCH_PAUSE_PER_ITEM.mul_f64(items as f64))
    }

    /// Looks up a name, and stores the result if it has changed, or if it `must_write`.
    async fn renew(&self, name: &UsedName, must_write: bool) -> Result<(), RenewalError> {
        let Some(entry) = self.entry_of(name).filter(|_| !self.is_left_to_other_follower(name)) else { return Ok(()) };
        let found = (self.resolver)(entry.node.name_in(name.form).to_owned()).await;
        let result =
            LookupResult { form: name.form, found, interfaces: interfaces(), is_from_outside: self.is_from_outside };
        self.store(name, &result, must_write).await?;
        if result.found == [None, None] { Err(RenewalError::NoAnswer) } else { Ok(()) }
    }

    /// Only the first follower looks up the leader's node, since two whose resolvers differ would overwrite each other.
    fn is_left_to_other_follower(&self, name: &UsedName) -> bool {
        let is_follower = self.agent.role.consensus().is_some_and(|consensus| !consensus.status().is_leader);
        let comes_first = |server: &ServerMember| {
            server.status == MemberStatus::Alive && name.node != *server.name && *server.name < *self.own_node()
        };
        self.is_from_outside && is_follower && self.agent.node.servers.all().iter().any(comes_first)
    }

    async fn store(&self, name: &UsedName, result: &LookupResult, must_write: bool) -> Result<(), RenewalError> {
        let forwarder = self.agent.role.node_forwarder();
        for _ in 0..MAX_WRITES {
            let Some(entry) = self.entry_of(name) else { return Ok(()) };
            let next = result.choose(&entry.node);
            if next.as_ref() == entry.node.resolved_name(name.form) && !(must_write && next.is_some()) {
                return Ok(());
            }
            let applied = forwarder.propose(replacement(&entry, name.form, next.clone())).await?;
            match applied.outcome {
                Err(refusal) if refusal.is_stale() => forwarder.refresh_own_node(applied.index).await?,
                Err(refusal) => return Err(refusal.into()),
                Ok(_) => {
                    let addresses: Vec<_> = next.iter().flat_map(|next| next.addresses.iter()).collect();
                    let host_name = entry.node.name_in(name.form);
                    tracing::info!(target: "agent", host_name, ?addresses, "Stored the addresses of a node's name");
                    return Ok(());
                }
            }
        }
        Err(CommandRefusal::Stale.into())
    }

    /// The node of a name, unless it has gone or moved.
    fn entry_of(&self, name: &UsedName) -> Option<Arc<NodeEntry>> {
        let state = self.agent.node.catalog.load();
        held_node(&state, &name.node).filter(|entry| entry.node.address == name.node_address).cloned()
    }
}

fn held_node<'s>(state: &'s CatalogState, name: &str) -> Option<&'s Arc<NodeEntry>> {
    match state.node_entry(name) {
        Lookup::Found(entry) => Some(entry),
        Lookup::Absent | Lookup::NotLoaded(_) => None,
    }
}

/// The forms of a node's name that its instances have registered, and that its agent or a server looks up.
fn used_names(entry: &NodeEntry, is_from_outside: bool) -> BTreeSet<UsedName> {
    let node = &entry.node;
    let is_for_servers = |form| node.name_in(form).contains('.') || node.resolved_name(form).is_some();
    let forms: BTreeSet<_> = entry.services.iter().filter_map(|service| node.name_form_of(&service.address)).collect();
    let used = |form| UsedName {
        node: node.name.clone(),
        form,
        node_address: node.address.clone(),
        has_result_of_other: node.resolved_name(form).is_some_and(|it| it.is_from_outside != is_from_outside),
    };
    forms.into_iter().filter(|form| !is_from_outside || is_for_servers(*form)).map(used).collect()
}

/// Replaces the result for one form of a node's name, unless the node has changed since it was read.
fn replacement(entry: &NodeEntry, form: NodeNameForm, result: Option<ResolvedName>) -> Command {
    let node = &entry.node;
    let stored = node.resolved_names.as_deref().cloned().unwrap_or_default();
    let registration = Registration {
        node: node.name.clone(),
        skip_node_update: true,
        resolved_names: Some(Box::new(stored.with(form, result))),
        ..Registration::default()
    };
    let since = entry.index.max(entry.checks_index);
    let unchanged = TxnOp::Unchanged { node: node.name.clone(), service: Default::default(), since };
    Command::Transaction(vec![unchanged, TxnOp::Register(Box::new(registration))])
}
