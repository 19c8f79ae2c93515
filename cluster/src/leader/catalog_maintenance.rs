//! The leader's duty of keeping the catalog in line with the members.
//!
//! ```text
//!   members ─► review_scope, host_survey (pure) ─► host_census (probes) ─► unreported_instances, reconcile (pure)
//!           ─► host_sessions ─► catalog
//! ```

use std::{sync::Arc, time::Duration};

use futures_util::{StreamExt, stream};
use tokio::{sync::watch, time::Instant};
use usher_catalog::{
    NodeEntry, Topic,
    autopilot::AutopilotChange,
    command::{Command, CommandRefusal, Registration, StopNotice},
};
use usher_gossip::membership::MemberList;
use usher_model::{CONSUL_SERVICE, HealthStatus, NodeName, SERF_HEALTH};

use super::{
    LeaderContext, RETRY_PAUSES,
    duty_error::DutyError,
    host_census::HostCensus,
    host_sessions::{SessionEnds, is_in_question},
    host_survey::{HostSurvey, SurveyedHost, is_registered_as},
    reconcile::{self, ReconciliationPlanner},
    review_scope::{ReviewSchedule, ReviewScope},
    serf_health::RESTORED_OUTPUT,
    unreported_instances,
};
use crate::liveness::times::{ABSENCE_TIME, REVIEW_INTERVAL};

/// Interval at which the catalog is compared with the members again, as in Consul.
const RECONCILE_INTERVAL: Duration = Duration::from_secs(60);
/// Commands in flight at once.
const MAX_WRITES: usize = 32;

/// Runs until it is dropped. Sets `holds_back` while silent hosts are left unmarked.
pub(super) async fn maintain_catalog(context: &LeaderContext, holds_back: watch::Sender<bool>) {
    initialize_autopilot(context).await;
    let mut members = context.node.members.clone();
    let mut restored = context.node.catalog.watch(Topic::Restored);
    let mut before: Arc<MemberList> = Arc::default();
    let mut nodes = context.node.catalog.watch(Topic::Nodes);
    let mut census = HostCensus::new(context, holds_back);
    let mut schedule = ReviewSchedule::default();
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
        let scope = schedule.begin(&before, &current, Instant::now());
        let pause = match reconcile(context, &scope, &before, &current, &mut census).await {
            Ok((ReconcileOutcome::Overtaken, _)) => continue,
            Ok((outcome, unsettled)) => {
                schedule.complete(&scope, unsettled.iter(), current.len(), Instant::now());
                before = current;
                pauses.reset();
                schedule.max_pause(&scope, Instant::now()).min(match outcome {
                    ReconcileOutcome::Pending => REVIEW_INTERVAL,
                    ReconcileOutcome::HasAbsent => ABSENCE_TIME / 4,
                    _ => RECONCILE_INTERVAL,
                })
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
                schedule = ReviewSchedule::default();
            }
            changed = members.changed() => if changed.is_err() { return std::future::pending().await },
            // Somebody may have removed the node of a live member.
            () = async { nodes.changed().await; tokio::time::sleep(REVIEW_INTERVAL).await } => {}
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
        let hosts = HostSurvey::default().survey(&ReviewScope::All, &members, &state, |_| false, Instant::now());
        let mark = |host: &SurveyedHost| {
            let command = reconcile::mark_restored(&context.local_server, host.entry.as_ref()?)?;
            Some(MemberWrite::new(host.name.to_string(), command))
        };
        let writes = hosts.iter().filter(|host| host.member.is_none()).filter_map(mark).collect();
        let Err(error) = propose_all(context, writes).await else { return };
        tracing::warn!(target: "agent.server", %error, "cannot mark the restored nodes yet, retrying");
        pauses.wait().await;
    }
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
    /// A node is no member.
    HasAbsent,
    /// A member has to register its node before that is shown as healthy, or the decision about a host is open.
    Pending,
    /// A node has changed since it was read, so the commands have to be planned again.
    Overtaken,
}

/// Writes the differences between members and catalog. `before` are the members of the last successful run. Also returns
/// the hosts that the next run has to look at again.
async fn reconcile(
    context: &LeaderContext,
    scope: &ReviewScope,
    before: &MemberList,
    members: &MemberList,
    census: &mut HostCensus<'_>,
) -> Result<(ReconcileOutcome, Vec<NodeName>), DutyError> {
    let (hosts, state) = census.review(scope, members).await?;
    let with_index = |host: &SurveyedHost| Some((host.name.clone(), host.entry.as_ref()?.host_check()?.modify_index));
    context
        .absent_nodes
        .lock()
        .observe(hosts.iter().filter(|it| it.member.is_none()).filter_map(with_index), Instant::now());
    let planner = ReconciliationPlanner {
        own: &context.local_server,
        state: &state,
        consul_is_taken: context.local.has_service(CONSUL_SERVICE),
    };
    let mut marks = Vec::new();
    let mut writes = Vec::new();
    for host in &hosts {
        let commands = unreported_instances::plan(planner.own, host).into_iter();
        marks.extend(commands.map(|command| MemberWrite::new(host.name.to_string(), command)));
        let absent = host.entry.as_deref().filter(|_| host.member.is_none() && !census.is_holding());
        let gone = absent.filter(|entry| is_gone(context, host, entry, before));
        let commands = match gone.and_then(|entry| reconcile::deregister(planner.own, entry)) {
            Some(removal) => vec![removal],
            None => planner.plan(host),
        };
        writes.extend(commands.into_iter().map(|command| {
            let write = MemberWrite::new(host.name.to_string(), command);
            MemberWrite { command: reconcile::with_conditions(write.command, &state), ..write }
        }));
    }
    let written = propose_all(context, marks).await?.max(propose_all(context, writes).await?);
    let ends = SessionEnds::find(&hosts, &context.node.catalog.state(), &context.gossip).await;
    let writes = ends.commands.into_iter().map(|(node, command)| MemberWrite::new(node.to_string(), command));
    let written = written.max(propose_all(context, writes.collect()).await?);
    let outcome =
        written.max(if census.is_holding() || ends.is_open || hosts.iter().any(|host| host.evidence.is_open()) {
            ReconcileOutcome::Pending
        } else if hosts.iter().any(|host| host.member.is_none()) {
            ReconcileOutcome::HasAbsent
        } else {
            ReconcileOutcome::Done
        });
    let unsettled = hosts.into_iter().filter(|host| !host.is_settled() || is_in_question(host, &state));
    Ok((outcome, unsettled.map(|host| host.name).collect()))
}

/// Whether a node that is no member is removed: gossip has just reaped it, or it has been out for a whole
/// interval. With access control its name stays taken for as long as that of a failed member.
fn is_gone(context: &LeaderContext, host: &SurveyedHost, entry: &NodeEntry, before: &MemberList) -> bool {
    let is_closed = context.node.has_closed_catalog();
    let reserved = if is_closed { context.node.options.lan.gossip.reconnect_timeout } else { Duration::ZERO };
    let absent_for = context.absent_nodes.lock().absent_for(&host.name, Instant::now()).max(host.evidence.lasted);
    before.named(&host.name).is_some_and(|old| !is_closed || is_registered_as(old, entry))
        || !host.is_in() && host.evidence.lasted >= RECONCILE_INTERVAL && absent_for >= reserved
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
            Command::Session(_) => "member is gone or has rebooted, ending its session",
            Command::Register(Registration { stop: Some(StopNotice::Announced(_)), .. }) => "member is restarting",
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
                None if registration.stop.is_some() => "member has returned",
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
