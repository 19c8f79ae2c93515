//! Main loop of the leader's duties: waits for leadership, and runs them while it lasts.

use std::{collections::HashMap, sync::Arc, time::Duration};

use futures_util::{StreamExt, stream};
use tokio::time::Instant;
use tokio_util::sync::CancellationToken;

use super::{
    LeaderContext, RETRY_PAUSES, acl, autopilot_loop, disk_full_handover, dnssec_keys, reconcile,
    server_member::ServerMember, sessions, stale_restores,
};
use crate::{local::catalog_sync::comparison::CONSUL_SERVICE, membership::{Member, MemberList}};
use usher_catalog::{
    NodeEntry, Topic,
    autopilot::AutopilotChange,
    command::{Command, CommandRefusal},
    model::HealthStatus,
};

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
        && let Err(reason) = write(context, context.local_server.name.clone(), command).await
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
            Ok(awaits_registration) => {
                before = current;
                pauses.reset();
                match awaits_registration {
                    true => REGISTRATION_INTERVAL,
                    false if absent.is_waiting() => ABSENT_AFTER / 4,
                    false => RECONCILE_INTERVAL,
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

/// Writes the differences between members and catalog. `before` are the members of the last successful run. Returns whether
/// a member has to register its node before that is shown as healthy.
async fn reconcile(
    context: &LeaderContext,
    before: &[Member],
    members: &MemberList,
    absent: &mut AbsentNodes,
) -> Result<bool, String> {
    let mut commands = Vec::new();
    let awaits_registration;
    {
        let state = context.catalog.state();
        let consul_is_taken = context.local.has_service(CONSUL_SERVICE);
        let is_closed = context.acl_resolver.settings().enabled && !state.server_secret().is_empty();
        let peers = if is_closed { context.consensus.status().peers } else { Vec::new() };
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
        awaits_registration = plan.awaits_registration;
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
    }
    let mut writes = stream::iter(commands)
        .map(|(name, command)| async move { write(context, name, command).await })
        .buffer_unordered(MAX_WRITES);
    while let Some(written) = writes.next().await {
        written?;
    }
    Ok(awaits_registration)
}

async fn write(context: &LeaderContext, name: String, command: Command) -> Result<(), String> {
    let done = match &command {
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
    let applied = context.proposer.propose(command).await.map_err(|error| error.to_string())?;
    match applied.outcome {
        Ok(_) => tracing::info!(target: "agent.server", "{done}: member={name}"),
        // The node has changed since the commands were planned.
        Err(CommandRefusal::Transaction(_)) => return Err(format!("the node of {name} is changing")),
        // An immediate retry would be refused again; the next run repeats it.
        Err(refusal) => tracing::error!(target: "agent.server", error = %refusal, "cannot reconcile member {name}"),
    }
    Ok(())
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
