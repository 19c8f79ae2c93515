//! Looks up the names of nodes that instances have registered as their address, and stores the results in the catalog. So
//! every agent and every secondary has the same addresses for them, and no query waits for a resolver.
//!
//! ```text
//!   catalog ─► names in use ─► schedule ─► resolver ─► choice ─► the node's `resolved_names`, if they change
//! ```
//!
//! Each agent looks up the name of its own node. The leader looks up the others for which no agent has stored a result:
//! a node may have no agent, or an old one, or a resolver that knows it only as 127.0.1.1. It skips single labels, which
//! only their own host can verify.

mod choice;
mod schedule;

use std::{collections::BTreeSet, net::IpAddr, sync::Arc, time::Duration};

use futures_util::{StreamExt as _, future::BoxFuture, stream::FuturesUnordered};
use tokio::time::{Instant, sleep_until};
use usher_catalog::{
    CatalogState, Lookup, NodeEntry, Topic,
    command::{Command, CommandRefusal, Registration},
    proposal::ClusterError,
    transaction::TxnOp,
};
use usher_local::Proposer as _;
use usher_model::{
    NodeName,
    node_name::{NodeNameForm, ResolvedName},
};
use usher_platform::{net::interfaces, supervisor::restarting};
use usher_raft::Consensus;

use self::{choice::LookupResult, schedule::LookupSchedule};
use super::{Agent, Inner};

/// Maximum number of lookups in progress.
const MAX_LOOKUPS: usize = 16;
/// Attempts to store a result while its node changes.
const MAX_WRITES: usize = 4;
/// Pause after a search for the names in use: at least the first, and the second for each node and instance that was read.
const MIN_SEARCH_PAUSE: Duration = Duration::from_millis(10);
const SEARCH_PAUSE_PER_ITEM: Duration = Duration::from_micros(20);

/// Returns the IPv4 and the IPv6 addresses of a host name, each `None` if the lookup has failed.
pub type HostNameResolver = Arc<dyn Fn(String) -> BoxFuture<'static, [Option<Vec<IpAddr>>; 2]> + Send + Sync>;

/// The name of a node that an instance has registered. If any field changes, it is looked up again at once.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
struct UsedName {
    node: NodeName,
    form: NodeNameForm,
    node_address: String,
    has_result_of_leader: bool,
}

/// Why a result is not in the catalog.
#[derive(Debug, thiserror::Error)]
enum StoreError {
    #[error(transparent)]
    Cluster(#[from] ClusterError),
    #[error(transparent)]
    Refused(#[from] CommandRefusal),
}

/// The lookups of an agent for its own node, or those of the leader for the others.
#[derive(Clone)]
struct NodeNameLookups {
    agent: Arc<Inner>,
    resolver: HostNameResolver,
    is_leader: bool,
}

impl Agent {
    /// Looks up the names of nodes that instances have registered, until the agent stops.
    pub fn start_node_name_lookups(&self, resolver: HostNameResolver) {
        let own = NodeNameLookups { agent: self.inner.clone(), resolver, is_leader: false };
        if let Some(consensus) = self.inner.role.consensus() {
            let state = (NodeNameLookups { is_leader: true, ..own.clone() }, consensus.clone());
            self.inner.node.spawn(restarting("node-names", state, |(lookups, raft)| lookups.run_while_leading(raft)));
        }
        self.inner.node.spawn(restarting("own-name", own, |lookups| async move { lookups.run().await }));
    }
}

impl NodeNameLookups {
    async fn run_while_leading(self, consensus: Consensus) {
        let mut leads = false;
        loop {
            tokio::select! {
                changed = consensus.leadership_changed(leads) => leads = changed,
                () = self.run(), if leads => {}
            }
        }
    }

    /// Runs until it is dropped.
    async fn run(&self) {
        let catalog = &self.agent.node.catalog;
        let topic = if self.is_leader { Topic::Instances } else { Topic::NodeServices(self.own_node().into()) };
        let mut changes = catalog.watch(topic);
        let mut schedule = LookupSchedule::default();
        let mut lookups = FuturesUnordered::new();
        let mut next_search = self.search(&catalog.state(), &mut schedule);
        loop {
            let due = schedule.next_due(Instant::now()).filter(|_| lookups.len() < MAX_LOOKUPS);
            let changed = async {
                sleep_until(next_search).await;
                changes.changed().await;
            };
            tokio::select! {
                () = changed => next_search = self.search(&catalog.state(), &mut schedule),
                () = sleep_until(due.unwrap_or(next_search)), if due.is_some() => {
                    lookups.extend(schedule.begin_next().map(async |name| (self.renew(&name).await, name)));
                }
                Some((has_succeeded, name)) = lookups.next() => schedule.end(name, has_succeeded, Instant::now()),
            }
        }
    }

    fn own_node(&self) -> &str {
        &self.agent.node.options.node_name
    }

    /// Gives the schedule the names in use. Returns the earliest time of the next search.
    fn search(&self, state: &CatalogState, schedule: &mut LookupSchedule<UsedName>) -> Instant {
        let entries: Vec<&Arc<NodeEntry>> = if self.is_leader {
            state.node_entries().filter(|entry| entry.node.name != self.own_node()).collect()
        } else {
            held_node(state, self.own_node()).into_iter().collect()
        };
        schedule.set_names(entries.iter().flat_map(|entry| used_names(entry, self.is_leader)).collect());
        let items: usize = entries.iter().map(|entry| 1 + entry.services.len()).sum();
        Instant::now() + MIN_SEARCH_PAUSE.max(SEARCH_PAUSE_PER_ITEM.mul_f64(items as f64))
    }

    /// Looks up a name, and stores the result if it has changed. Returns whether that has succeeded.
    async fn renew(&self, name: &UsedName) -> bool {
        let Some(entry) = self.entry_of(name) else { return true };
        let host_name = entry.node.name_in(name.form);
        let found = (self.resolver)(host_name.to_owned()).await;
        if found == [None, None] {
            tracing::debug!(target: "agent", host_name, "no resolver has answered for the name of a node");
            return false;
        }
        let result = LookupResult { form: name.form, found, interfaces: interfaces(), is_from_leader: self.is_leader };
        let stored = self.store(name, &result).await;
        if let Err(error) = &stored {
            tracing::warn!(target: "agent", host_name, %error, "cannot store the addresses of a node's name yet");
        }
        stored.is_ok()
    }

    async fn store(&self, name: &UsedName, result: &LookupResult) -> Result<(), StoreError> {
        let forwarder = self.agent.role.node_forwarder();
        for _ in 0..MAX_WRITES {
            let Some(entry) = self.entry_of(name) else { return Ok(()) };
            let next = result.choose(&entry.node);
            if next == entry.node.resolved_name(name.form) {
                return Ok(());
            }
            let applied = forwarder.propose(replacement(&entry, name.form, next)).await?;
            match applied.outcome {
                Err(refusal) if refusal.is_stale() => forwarder.refresh_own_node(applied.index).await?,
                Err(refusal) => return Err(refusal.into()),
                Ok(_) => {
                    let addresses: Vec<_> = next.iter().flat_map(|next| next.addresses.iter()).collect();
                    let host_name = entry.node.name_in(name.form);
                    tracing::info!(target: "agent", host_name, ?addresses, "The name of a node has other addresses");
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

/// The forms of a node's name that its instances have registered, and that its agent or the leader looks up.
fn used_names(entry: &NodeEntry, is_leader: bool) -> BTreeSet<UsedName> {
    let node = &entry.node;
    let is_for_leader =
        |form| node.name_in(form).contains('.') && node.resolved_name(form).is_none_or(|stored| stored.is_from_leader);
    let forms: BTreeSet<_> = entry.services.iter().filter_map(|service| node.name_form_of(&service.address)).collect();
    let used = |form| UsedName {
        node: node.name.clone(),
        form,
        node_address: node.address.clone(),
        has_result_of_leader: node.resolved_name(form).is_some_and(|stored| stored.is_from_leader),
    };
    forms.into_iter().filter(|form| !is_leader || is_for_leader(*form)).map(used).collect()
}

/// Replaces the result for one form of a node's name, unless the node has changed since it was read.
fn replacement(entry: &NodeEntry, form: NodeNameForm, result: Option<ResolvedName>) -> Command {
    let node = &entry.node;
    let stored = node.resolved_names.as_deref().copied().unwrap_or_default();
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
