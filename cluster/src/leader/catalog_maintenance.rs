//! The leader's duty of keeping the catalog in line with the members.
//!
//! ```text
//!   members ─► host_census (whom to doubt) ─► reconcile (pure) ─► commands ─► catalog
//! ```

use std::{sync::Arc, time::Duration};

use futures_util::{StreamExt, stream};
use tokio::{sync::watch, time::Instant};
use usher_catalog::{
    NodeEntry, Topic,
    autopilot::AutopilotChange,
    command::{Command, CommandRefusal},
};
use usher_gossip::membership::{Member, MemberList};
use usher_model::{CONSUL_SERVICE, HealthStatus, SERF_HEALTH};
use usher_raft::RaftPeer;

use super::duty_error::DutyError;
use super::{
    LeaderContext, RETRY_PAUSES, first_seen::FirstSeen, host_census::HostCensus, reconcile,
    serf_health::RESTORED_OUTPUT, session_grace::SessionGrace,
};
use crate::server_member::ServerMember;

/// Interval at which the catalog is compared with the members again, as in Consul.
const RECONCILE_INTERVAL: Duration = Duration::from_secs(60);
/// The same while a member has to register its node, or the decision about a host is open. Also the delay after a change
/// of the catalog's nodes.
const SHORT_INTERVAL: Duration = Duration::from_secs(1);
/// Time that a node may be in the catalog without being a member before it counts as failed: a new leader may not know
/// all members yet.
const ABSENT_AFTER: Duration = Duration::from_secs(30);
/// The same before it is removed. With access control its name stays taken for as long as that of a failed member.
const REMOVED_AFTER: Duration = Duration::from_secs(60);
/// Commands in flight at once.
const MAX_WRITES: usize = 32;

/// Runs until it is dropped. Sets `holds_back` while silent hosts are left unmarked.
pub(super) async fn maintain_catalog(context: &LeaderContext, holds_back: watch::Sender<bool>) {
    initialize_autopilot(context).await;
    let mut members = context.node.members.clone();
    let mut restored = context.node.catalog.watch(Topic::Restored);
    let mut before: Arc<MemberList> = Arc::default();
    let mut nodes = context.node.catalog.watch(Topic::Nodes);
    let mut absent = FirstSeen::default();
    let mut moved = FirstSeen::default();
    let mut census = HostCensus::new(context, holds_back);
    let mut session_grace = SessionGrace::default();
    let takeover = reconcile::free_own_name(&context.local_server, &members.borrow(), &context.node.catalog.state());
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
        let written = reconcile(context, &before, &current, &mut absent, &mut moved, &mut census).await;
        let written = match written {
            Ok(outcome) => end_sessions(context, &mut session_grace).await.map(|ended| outcome.max(ended)),
            Err(error) => Err(error),
        };
        let pause = match written {
            Ok(ReconcileOutcome::Overtaken) => continue,
            Ok(outcome) => {
                before = current;
                pauses.reset();
                match outcome {
                    ReconcileOutcome::Pending => SHORT_INTERVAL,
                    _ if !absent.is_empty() => ABSENT_AFTER / 4,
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
            biased;
            // A restored snapshot has other members, and perhaps no autopilot settings.
            () = restored.changed() => {
                initialize_autopilot(context).await;
                mark_restored_nodes(context).await;
            }
            changed = members.changed() => if changed.is_err() { return std::future::pending().await },
            // Somebody may have removed the node of a live member.
            () = async { nodes.changed().await; tokio::time::sleep(SHORT_INTERVAL).await } => {}
            () = tokio::time::sleep(pause) => {}
        }
    }
}

/// Writes the autopilot settings of the first leader's configuration, if the cluster has none.
async fn initialize_autopilot(context: &LeaderContext) {
    let mut pauses = RETRY_PAUSES;
    loop {
        if context.node.catalog.state().autopilot().modify_index > 0 {
            return;
        }
        let change = AutopilotChange { config: context.node.options.autopilot.clone(), cas: None, initial: true };
        match context.proposer.propose(Command::Autopilot(change)).await {
            Ok(_) => return,
            Err(error) => {
                tracing::warn!(target: "agent.server", %error, "cannot initialise autopilot yet, retrying");
                pauses.wait().await;
            }
        }
    }
}

/// Marks the nodes of a restored snapshot that are no members.
async fn mark_restored_nodes(context: &LeaderContext) {
    let mut pauses = RETRY_PAUSES;
    loop {
        let members = context.node.members.borrow().clone();
        let state = context.node.catalog.state();
        let missing = reconcile::plan_reconciliation(&context.local_server, &members, &state, false, |_| false).missing;
        let mark = |entry: &Arc<NodeEntry>| {
            Some(MemberWrite::new(entry.node.name.to_string(), reconcile::mark_restored(&context.local_server, entry)?))
        };
        let writes = missing.iter().filter_map(mark).collect();
        let Err(error) = propose_all(context, writes).await else { return };
        tracing::warn!(target: "agent.server", %error, "cannot mark the restored nodes yet, retrying");
        pauses.wait().await;
    }
}

/// Ends the sessions of failed hosts whose grace is over.
async fn end_sessions(context: &LeaderContext, grace: &mut SessionGrace) -> Result<ReconcileOutcome, DutyError> {
    let expired = grace.expire(&context.node.catalog.state(), Instant::now());
    propose_all(context, expired.into_iter().map(|(node, command)| MemberWrite::new(node, command)).collect()).await?;
    Ok(if grace.is_running() { ReconcileOutcome::Pending } else { ReconcileOutcome::Done })
}

async fn propose_all(context: &LeaderContext, writes: Vec<MemberWrite>) -> Result<ReconcileOutcome, DutyError> {
    let mut outcome = ReconcileOutcome::Done;
    let mut writes = stream::iter(writes).map(|write| write.propose(context)).buffer_unordered(MAX_WRITES);
    while let Some(written) = writes.next().await {
        outcome = outcome.max(written?);
    }
    Ok(outcome)
}

/// Result of a reconciliation. The greatest of its parts is that of the whole.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
enum ReconcileOutcome {
    Done,
    /// A member has to register its node before that is shown as healthy, or the decision about a host is open.
    Pending,
    /// A node has changed since it was read, so the commands have to be planned again.
    Overtaken,
}

/// Writes the differences between members and catalog. `before` are the members of the last successful run.
async fn reconcile(
    context: &LeaderContext,
    before: &[Member],
    members: &MemberList,
    absent: &mut FirstSeen,
    moved: &mut FirstSeen,
    census: &mut HostCensus<'_>,
) -> Result<ReconcileOutcome, DutyError> {
    let mut commands = Vec::new();
    let review = census.review(members, absent.longest(Instant::now()) >= ABSENT_AFTER).await?;
    let mut outcome = if review.is_pending { ReconcileOutcome::Pending } else { ReconcileOutcome::Done };
    let commands: Vec<MemberWrite> = {
        let state = context.node.catalog.state();
        let consul_is_taken = context.local.has_service(CONSUL_SERVICE);
        let is_closed = context.node.acl_resolver.settings().enabled && !state.server_secret().is_empty();
        let peers = context.consensus.status().peers;
        // With access control gossip's word is enough only for servers, which have proved that they are of this
        // cluster.
        let may_take_over = |member: &Member| {
            let is_peer = |server: ServerMember| {
                let address = server.address.to_string();
                peers.iter().any(|peer| peer.node_id == server.node_id && peer.address == address)
            };
            !is_closed || ServerMember::of(member).is_some_and(is_peer)
        };
        let plan = reconcile::plan_reconciliation(
            &context.local_server,
            &review.members,
            &state,
            consul_is_taken,
            may_take_over,
        );
        let now = Instant::now();
        moved.observe(plan.moved.iter().map(String::as_str), now);
        // With access control only the agent can register its new address, and a pod gets one at each restart.
        let grace = context.node.options.restart_grace;
        let is_moving = |name: &String| plan.moved.contains(name) && moved.elapsed(name, now) < grace;
        commands.extend(plan.commands.into_iter().filter(|(name, _)| review.may_change(name) && !is_moving(name)));
        if plan.awaits_registration {
            outcome = ReconcileOutcome::Pending;
        }
        // Names are compared only with the few members that were reaped since the last run.
        let is_reaped = |old: &&Member| !plan.missing.is_empty() && members.named(&old.name).is_none();
        let reaped: Vec<&Member> = before.iter().filter(is_reaped).collect();
        let was_member = |entry: &NodeEntry| {
            let mut namesakes = reaped.iter().filter(|old| entry.node.name == old.name);
            namesakes.any(|old| !is_closed || reconcile::is_registered_as(old, entry))
        };
        absent.observe(plan.missing.iter().map(|entry| entry.node.name.as_str()), now);
        let removed_after = if is_closed {
            context.node.options.lan.gossip.reconnect_timeout.max(REMOVED_AFTER)
        } else {
            REMOVED_AFTER
        };
        for entry in plan.missing.iter().filter(|_| !review.is_holding) {
            let name = &entry.node.name;
            let command = match absent.elapsed(name, now) {
                time if time >= removed_after || was_member(entry) => {
                    reconcile::deregister_reaped(&context.local_server, name, &state)
                }
                time if time >= ABSENT_AFTER && review.has_counted => {
                    reconcile::mark_critical(&context.local_server, entry)
                }
                _ => None,
            };
            commands.extend(command.map(|command| (name.to_string(), command)));
        }
        let generation = known_generation(&peers, members);
        let with_conditions = |(name, mut command): (String, Command)| {
            // One that has announced its stop has had its grace.
            if !members.named(&name).is_some_and(|member| member.has_announced_stop() && !member.is_restarting()) {
                SessionGrace::grant(&mut command, &state, generation);
            }
            let write = MemberWrite::new(name, command);
            MemberWrite { command: reconcile::with_conditions(write.command, &state, generation), ..write }
        };
        commands.into_iter().map(with_conditions).collect()
    };
    Ok(outcome.max(propose_all(context, commands).await?))
}

/// The generation of commands that all servers know. One that gossip does not show may be of the first version.
fn known_generation(peers: &[RaftPeer], members: &MemberList) -> u32 {
    let servers: Vec<ServerMember> = members.servers().iter().filter_map(ServerMember::of).collect();
    let is_known = |peer: &RaftPeer| servers.iter().any(|server| server.node_id == peer.node_id);
    let oldest = servers.iter().map(|server| server.command_generation).min();
    oldest.filter(|_| peers.iter().all(is_known)).unwrap_or(1)
}

/// A command for the node of a member.
struct MemberWrite {
    member: String,
    command: Command,
    message: &'static str,
}

impl MemberWrite {
    fn new(member: String, command: Command) -> Self {
        let message = match &command {
            Command::Transaction(_) => {
                "member is a different host than the previous one with this name, replacing its node"
            }
            Command::Deregister(removal) if !removal.check_id.is_empty() => "member's instance has recovered",
            Command::Session(_) => "member has not returned, ending its session",
            Command::Deregister(_) => "member is gone, deregistering",
            Command::Register(registration) => match registration.checks.first() {
                Some(check) if check.id != SERF_HEALTH => {
                    "member reaches no server, marking a failed instance critical"
                }
                Some(check) if check.output == RESTORED_OUTPUT => "restored node is not a member",
                Some(check) if check.status == HealthStatus::Critical => "member failed, marking health critical",
                Some(check) if check.status == HealthStatus::Warning => {
                    "member reaches no server, marking health warning"
                }
                _ => "member joined, marking health alive",
            },
            _ => "member joined, marking health alive",
        };
        Self { member, command, message }
    }

    async fn propose(self, context: &LeaderContext) -> Result<ReconcileOutcome, DutyError> {
        let Self { member, command, message } = self;
        let applied = context.proposer.propose(command).await?;
        match applied.outcome {
            Ok(_) => tracing::info!(target: "agent.server", "{message}: member={member}"),
            Err(refusal) if refusal.is_stale() => {
                context.node.catalog.wait_for_index(applied.index).await;
                return Ok(ReconcileOutcome::Overtaken);
            }
            Err(CommandRefusal::Transaction(_)) => {
                return Err(DutyError::Blocked(format!("the node of {member} is changing")));
            }
            // An immediate retry would be refused again; the next run repeats it.
            Err(refusal) => {
                tracing::error!(target: "agent.server", error = %refusal, "cannot reconcile member {member}")
            }
        }
        Ok(ReconcileOutcome::Done)
    }
}
