//! Main loop of the leader's duties: waits for leadership, and runs them while it lasts.

use std::{collections::HashMap, sync::Arc, time::Duration};

use futures_util::{StreamExt, stream};
use tokio::time::Instant;
use tokio_util::sync::CancellationToken;

use super::{
    LeaderContext, RETRY_PAUSES, acl, autopilot_loop, disk_full_handover, dnssec_keys, reconcile,
    server_member::ServerMember, sessions, stale_restores,
};
use crate::local::catalog_sync::comparison::CONSUL_SERVICE;
use usher_catalog::{
    NodeEntry, Topic,
    autopilot::AutopilotChange,
    command::{Command, CommandRefusal},
    model::HealthStatus,
};
use usher_gossip::membership::{Member, MemberList};
use usher_raft::RaftPeer;

/// Interval at which the catalog is compared with the members again, as in Consul.
const RECONCILE_INTERVAL: Duration = Duration::from_secs(60);
/// The same while a member has to register its node before that is shown as healthy.
const REGISTRATION_INTERVAL: Duration = Duration::from_secs(1);
/// Time that a node may be in the catalog without being a member before it counts as failed: a new leader may not know
/// all members yet.
const ABSENT_AFTER: Duration = Duration::from_secs(30);
/// Commands in flight at once.
const MAX_WRITES: usize = 32;

/// Runs the duties whenever this server is the leader, until `stop`.
pub(crate) async fn run(context: LeaderContext, stop: CancellationToken) {
    let mut leads = false;
    while !stop.is_cancelled() {
        tokio::select! {
            () = stop.cancelled() => return,
            now = context.consensus.leadership_changed(leads) => {
                leads = now;
                tracing::info!(
                    target: "agent.server",
                    "cluster leadership {}",
                    if leads { "acquired" } else { "lost" }
                );
            }
            () = lead(&context), if leads => {}
        }
        if !leads {
            context.health_report.clear();
        }
    }
}

/// Runs all duties until it is dropped.
async fn lead(context: &LeaderContext) {
    tokio::join!(
        maintain_catalog(context),
        autopilot_loop::run_autopilot(context),
        sessions::expire_sessions(context),
        stale_restores::abandon_stale_restores(context),
        disk_full_handover::hand_over_when_disk_full(context),
        acl::maintain_acl(context),
        dnssec_keys::roll_over_keys(context)
    );
}

/// Keeps the catalog in line with the members.
async fn maintain_catalog(context: &LeaderContext) {
    initialize_autopilot(context).await;
    let mut members = context.members.clone();
    let mut restored = context.catalog.watch(Topic::Restored);
    let mut before: Arc<MemberList> = Arc::default();
    let mut absent = AbsentNodes::default();
    let takeover = reconcile::free_own_name(&context.local_server, &members.borrow(), &context.catalog.state());
    if let Some(command) = takeover
        && let Err(reason) = MemberWrite::new(context.local_server.name.clone(), command).propose(context).await
    {
        tracing::warn!(target: "agent.server", error = %reason, "cannot register this node's name yet, retrying");
    }
    // This agent's own services are written first, so that they are there when its node is shown as healthy.
    if let Err(error) = context.local.sync_full().await {
        tracing::warn!(target: "agent.server", %error, "cannot write this agent's registrations yet, retrying");
        context.local.request_full_sync();
    }
    let mut pauses = RETRY_PAUSES;
    loop {
        let current = members.borrow_and_update().clone();
        let written = reconcile(context, &before, &current, &mut absent).await;
        let pause = match written {
            Ok(ReconcileOutcome::Overtaken) => continue,
            Ok(outcome) => {
                before = current;
                pauses.reset();
                match outcome {
                    ReconcileOutcome::AwaitsRegistration => REGISTRATION_INTERVAL,
                    _ if absent.is_waiting() => ABSENT_AFTER / 4,
                    _ => RECONCILE_INTERVAL,
                }
            }
            Err(reason) => {
                tracing::warn!(
                    target: "agent.server", error = %reason,
                    "cannot write the members to the catalog yet, retrying"
                );
                pauses.next_pause()
            }
        };
        tokio::select! {
            changed = members.changed() => if changed.is_err() { return std::future::pending().await },
            // A restored snapshot has other members, and perhaps no autopilot settings.
            () = restored.changed() => initialize_autopilot(context).await,
            () = tokio::time::sleep(pause) => {}
        }
    }
}

/// Writes the autopilot settings of the first leader's configuration, if the cluster has none.
async fn initialize_autopilot(context: &LeaderContext) {
    let mut pauses = RETRY_PAUSES;
    loop {
        if context.catalog.state().autopilot().modify_index > 0 {
            return;
        }
        let change = AutopilotChange { config: context.autopilot.clone(), cas: None, initial: true };
        match context.proposer.propose(Command::Autopilot(change)).await {
            Ok(_) => return,
            Err(error) => {
                tracing::warn!(target: "agent.server", %error, "cannot initialise autopilot yet, retrying");
                pauses.wait().await;
            }
        }
    }
}

/// Result of a reconciliation. The greatest of its parts is that of the whole.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
enum ReconcileOutcome {
    Done,
    /// A member has to register its node before that is shown as healthy.
    AwaitsRegistration,
    /// A node has changed since it was read, so the commands have to be planned again.
    Overtaken,
}

/// Writes the differences between members and catalog. `before` are the members of the last successful run.
async fn reconcile(
    context: &LeaderContext,
    before: &[Member],
    members: &MemberList,
    absent: &mut AbsentNodes,
) -> Result<ReconcileOutcome, String> {
    let mut commands = Vec::new();
    let mut outcome = ReconcileOutcome::Done;
    let commands: Vec<MemberWrite> = {
        let state = context.catalog.state();
        let consul_is_taken = context.local.has_service(CONSUL_SERVICE);
        let is_closed = context.acl_resolver.settings().enabled && !state.server_secret().is_empty();
        let peers = context.consensus.status().peers;
        // With access control gossip's word is enough only for servers, which have proved that they are of this
        // cluster.
        let may_take_over = |member: &Member| {
            let is_peer = |server: ServerMember| {
                let address = server.address.to_string();
                peers.iter().any(|peer| peer.node_id.eq_ignore_ascii_case(&server.node_id) && peer.address == address)
            };
            !is_closed || ServerMember::of(member).is_some_and(is_peer)
        };
        let plan =
            reconcile::plan_reconciliation(&context.local_server, members, &state, consul_is_taken, may_take_over);
        commands.extend(plan.commands);
        if plan.awaits_registration {
            outcome = ReconcileOutcome::AwaitsRegistration;
        }
        // Names are compared only with the few members that were reaped since the last run.
        let is_reaped = |old: &&Member| !plan.missing.is_empty() && members.named(&old.name).is_none();
        let reaped: Vec<&Member> = before.iter().filter(is_reaped).collect();
        let was_member = |entry: &NodeEntry| {
            let mut namesakes = reaped.iter().filter(|old| old.name.eq_ignore_ascii_case(&entry.node.name));
            namesakes.any(|old| !is_closed || reconcile::is_registered_as(old, entry))
        };
        for entry in absent.due(&plan.missing, Instant::now()) {
            let name = entry.node.name.clone();
            commands.extend(reconcile::mark_critical(&context.local_server, &entry).map(|command| (name, command)));
        }
        for entry in plan.missing.iter().filter(|entry| was_member(entry)) {
            let name = entry.node.name.clone();
            commands.extend(
                reconcile::deregister_reaped(&context.local_server, &name, &state).map(|command| (name, command)),
            );
        }
        let generation = known_generation(&peers, members);
        let with_conditions = |(name, command)| {
            let write = MemberWrite::new(name, command);
            MemberWrite { command: reconcile::with_conditions(write.command, &state, generation), ..write }
        };
        commands.into_iter().map(with_conditions).collect()
    };
    let mut writes = stream::iter(commands).map(|write| write.propose(context)).buffer_unordered(MAX_WRITES);
    while let Some(written) = writes.next().await {
        outcome = outcome.max(written?);
    }
    Ok(outcome)
}

/// The generation of commands that all servers know. One that gossip does not show may be of the first version.
fn known_generation(peers: &[RaftPeer], members: &MemberList) -> u32 {
    let servers: Vec<ServerMember> = members.servers().iter().filter_map(ServerMember::of).collect();
    let is_known = |peer: &RaftPeer| servers.iter().any(|server| server.node_id.eq_ignore_ascii_case(&peer.node_id));
    let oldest = servers.iter().map(|server| server.command_generation).min();
    oldest.filter(|_| peers.iter().all(is_known)).unwrap_or(1)
}

/// A command for the node of a member.
struct MemberWrite {
    member: String,
    command: Command,
    /// Log message for its success.
    message: &'static str,
}

impl MemberWrite {
    fn new(member: String, command: Command) -> Self {
        let message = match &command {
            Command::Transaction(_) => {
                "member is a different host than the previous one with this name, replacing its node"
            }
            Command::Deregister(_) => "member is gone, deregistering",
            Command::Register(registration)
                if registration.checks.iter().any(|check| check.status == HealthStatus::Critical) =>
            {
                "member failed, marking health critical"
            }
            _ => "member joined, marking health alive",
        };
        Self { member, command, message }
    }

    async fn propose(self, context: &LeaderContext) -> Result<ReconcileOutcome, String> {
        let Self { member, command, message } = self;
        let applied = context.proposer.propose(command).await.map_err(|error| error.to_string())?;
        match applied.outcome {
            Ok(_) => tracing::info!(target: "agent.server", "{message}: member={member}"),
            Err(refusal) if refusal.is_stale() => {
                context.catalog.wait_for_index(applied.index).await;
                return Ok(ReconcileOutcome::Overtaken);
            }
            Err(CommandRefusal::Transaction(_)) => return Err(format!("the node of {member} is changing")),
            // An immediate retry would be refused again; the next run repeats it.
            Err(refusal) => {
                tracing::error!(target: "agent.server", error = %refusal, "cannot reconcile member {member}")
            }
        }
        Ok(ReconcileOutcome::Done)
    }
}

/// Nodes of the catalog that are not members, with the time of the first observation.
#[derive(Debug, Default)]
struct AbsentNodes {
    since: HashMap<String, Instant>,
}

impl AbsentNodes {
    /// The nodes of `missing` that have been absent for long enough.
    fn due(&mut self, missing: &[Arc<NodeEntry>], now: Instant) -> Vec<Arc<NodeEntry>> {
        let since = |entry: &Arc<NodeEntry>| self.since.get(&entry.node.name).copied().unwrap_or(now);
        let is_due = |entry: &&Arc<NodeEntry>| now.duration_since(since(entry)) >= ABSENT_AFTER;
        let due = missing.iter().filter(is_due).cloned().collect();
        self.since = missing.iter().map(|entry| (entry.node.name.clone(), since(entry))).collect();
        due
    }

    fn is_waiting(&self) -> bool {
        !self.since.is_empty()
    }
}
