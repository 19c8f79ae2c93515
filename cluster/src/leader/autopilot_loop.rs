//! Autopilot's loop on the leader: evaluates the servers, reports their health to operators, and applies autopilot's
//! steps.

use std::{collections::HashMap, net::SocketAddr, sync::Arc, time::Duration};

use tokio::time::Instant;
use usher_gossip::membership::MemberStatus;
use usher_raft::{RaftPeer, ServerIdentity};
use usher_rpc::message::{Identity, RpcRequest, RpcResponse};

use super::{
    LeaderContext,
    autopilot::{AutopilotInput, AutopilotStep, HealthTracker},
    duty_error::DutyError,
    health_report::ClusterHealth,
};
use crate::server_member::ServerMember;

/// Interval between two evaluations.
const POLL_INTERVAL: Duration = Duration::from_millis(500);
/// Deadline for a server to identify itself.
const IDENTIFY_DEADLINE: Duration = Duration::from_secs(2);
/// Pause before a server is identified again.
const IDENTIFY_AGAIN: Duration = Duration::from_secs(10);

/// Keeps the Raft configuration in line with the live servers until it is dropped.
pub(super) async fn run_autopilot(context: &LeaderContext) {
    let mut health = HealthTracker::default();
    let mut attempts = IdentifyAttempts::default();
    let mut members = context.node.members.clone();
    loop {
        if let Err(error) = context.consensus.finish_change().await {
            tracing::debug!(
                target: "agent.server.autopilot", %error,
                "cannot complete a change of the Raft configuration yet, retrying"
            );
        }
        let step = evaluate(context, &mut health, &attempts);
        let taken = match step {
            None => false,
            Some(step) => apply_step(context, step, &mut attempts).await,
        };
        if taken {
            continue;
        }
        tokio::select! {
            changed = members.changed() => if changed.is_err() { return std::future::pending().await },
            () = tokio::time::sleep(POLL_INTERVAL) => {}
        }
    }
}

/// Evaluates the servers once: updates the report for operators and returns the next step.
fn evaluate(context: &LeaderContext, health: &mut HealthTracker, attempts: &IdentifyAttempts) -> Option<AutopilotStep> {
    let status = context.consensus.status();
    if !status.is_leader {
        return None;
    }
    let servers = servers_of(context);
    let members = context.node.members.borrow().clone();
    let progress = context.consensus.peer_progress();
    for contact in progress.iter().filter_map(|peer| peer.last_contact) {
        metrics::histogram!("raft.leader.lastContact").record(contact.as_secs_f64() * 1e3);
    }
    let mut config = context.node.catalog.state().autopilot().config.clone();
    // A server at rest has no contact between two heartbeats, which are far apart with a high multiplier.
    config.last_contact_threshold = config.last_contact_threshold.max(2 * context.consensus.heartbeat_interval());
    let input = AutopilotInput {
        config: &config,
        members: &servers,
        has_client: &|id| {
            members
                .iter()
                .any(|it| it.status == MemberStatus::Alive && !it.is_server() && it.id().eq_ignore_ascii_case(id))
        },
        peers: &status.peers,
        progress: &progress,
        last_index: status.last_log_index,
        term: status.term,
        now: Instant::now(),
        wall: usher_platform::clock::now(),
    };
    let report = health.observe(&input);
    log_health_changes(context.health_report.0.load().as_deref(), &report);
    context.health_report.0.store(Some(Arc::new(report)));
    health.next_step(&input, |member| attempts.may_identify(member, input.now))
}

/// Logs the servers whose health has changed.
fn log_health_changes(before: Option<&ClusterHealth>, now: &ClusterHealth) {
    for server in &now.servers {
        let known = before.and_then(|before| before.servers.iter().find(|it| it.id == server.id));
        match (known.map(|it| it.healthy), server.healthy) {
            (Some(true), false) => tracing::warn!(
                target: "agent.server.autopilot",
                "server is unhealthy: name={} address={} gossip={} last_contact={}",
                server.name, server.address, server.status.as_str(),
                server.last_contact.map_or_else(|| "never".to_owned(), usher_syntax::duration::format)
            ),
            (Some(false), true) => tracing::info!(
                target: "agent.server.autopilot",
                "server is healthy again: name={} address={}",
                server.name, server.address
            ),
            _ => {}
        }
    }
}

/// The servers of this datacenter.
fn servers_of(context: &LeaderContext) -> Vec<ServerMember> {
    let members = context.node.members.borrow();
    let servers = members.servers().iter().filter_map(ServerMember::of);
    servers.filter(|server| server.datacenter == context.local_server.datacenter).collect()
}

/// Applies a step. Returns whether it succeeded, so that the next evaluation is due at once.
async fn apply_step(context: &LeaderContext, step: AutopilotStep, attempts: &mut IdentifyAttempts) -> bool {
    let result = match &step {
        AutopilotStep::Identify(server) => {
            attempts.note(server, Instant::now());
            admit_server(context, server).await
        }
        AutopilotStep::Promote(raft_id) => context.consensus.promote(*raft_id).await.map_err(DutyError::from),
        AutopilotStep::Remove { raft_id, reason } => {
            tracing::info!(target: "agent.server.autopilot", raft_id, "removing a server: {reason}");
            context.consensus.remove_server(*raft_id).await.map_err(DutyError::from)
        }
    };
    match result {
        Ok(()) => true,
        Err(error) => {
            let change = match step {
                AutopilotStep::Identify(server) => format!("add or update {}", server.name),
                AutopilotStep::Promote(raft_id) => format!("promote {raft_id}"),
                AutopilotStep::Remove { raft_id, .. } => format!("remove {raft_id}"),
            };
            tracing::warn!(
                target: "agent.server.autopilot", %error,
                "cannot change the Raft configuration yet, retrying: {change}"
            );
            false
        }
    }
}

/// Identifies a server, and adds it or updates its entry in the configuration.
async fn admit_server(context: &LeaderContext, server: &ServerMember) -> Result<(), DutyError> {
    let answer = context.node.connections.call(server.address, &RpcRequest::Identify, IDENTIFY_DEADLINE).await;
    let RpcResponse::Identity(identity) = answer? else {
        return Err(DutyError::Blocked(format!(
            "server {} at {} does not report its identity",
            server.name, server.address
        )));
    };
    let peers = context.consensus.status().peers;
    check_admissible(server, &identity, &peers)?;
    let Identity { server: found, .. } = identity;
    if let Some(known) = peers.iter().find(|peer| peer.raft_id == found.raft_id) {
        return update_known_server(context, server, &found, known).await;
    }
    check_access_control(context, server)?;
    // A wiped server joins as a new one. Its old id cannot come back, and would only count against the quorum.
    let is_old = |peer: &&RaftPeer| peer.raft_id != found.raft_id && peer.node_id == found.node_id;
    for old in peers.iter().filter(is_old) {
        if old.address != found.address && context.consensus.is_reachable(old).await {
            return Err(DutyError::Blocked(format!(
                "server {} at {} has the node id of {} at {}: it is added once the file node-id in its data directory \
                 is removed",
                found.name, found.address, old.node_name, old.address
            )));
        }
        context.consensus.remove_server(old.raft_id).await?;
    }
    tracing::info!(
        target: "agent.server",
        "adding server: name={} address={} raft_id={}",
        found.name, found.address, found.raft_id
    );
    context.consensus.add_learner(&found).await.map_err(DutyError::from)
}

/// Gives the entry `known` the name and address of the server that has its Raft id, unless that is a copy.
async fn update_known_server(
    context: &LeaderContext,
    server: &ServerMember,
    found: &ServerIdentity,
    known: &RaftPeer,
) -> Result<(), DutyError> {
    if is_listed_as(known, found) {
        return Ok(());
    }
    if server.name != context.local_server.name && found.address != known.address {
        if context.consensus.refuse_if_copy(found).await {
            return Err(DutyError::Blocked(format!(
                "server {} at {} has a copy of the data directory of {} at {}: it is added once raft/ is removed from \
                 its data directory",
                found.name, found.address, known.node_name, known.address
            )));
        }
        if found.node_id != known.node_id {
            check_access_control(context, server)?;
            if is_alive_at_address(context, known) {
                return Err(DutyError::Blocked(format!(
                    "server {} at {} has the data directory of {} at {}, which does not respond, but was alive a moment \
                     ago: it is added once that one has failed",
                    found.name, found.address, known.node_name, known.address
                )));
            }
        }
    }
    context.consensus.update_server(found).await.map_err(DutyError::from)
}

/// Checks that a server protects the data as this cluster does.
fn check_access_control(context: &LeaderContext, server: &ServerMember) -> Result<(), DutyError> {
    let settings = context.node.acl_resolver.settings();
    let is_closed = settings.enabled && !context.node.catalog.state().server_secret().is_empty();
    if is_closed && !server.has_acl {
        return Err(DutyError::Blocked(format!(
            "server {} at {} has no access control, but this cluster has: it is added once acl.enabled is set there",
            server.name, server.address
        )));
    }
    if is_closed && server.acl_allows && settings.denies_by_default() {
        return Err(DutyError::Blocked(format!(
            "server {} at {} allows requests without a token, but this cluster does not: it is added once \
             acl.default_policy is \"deny\" there, and acl.enforce is not false",
            server.name, server.address
        )));
    }
    Ok(())
}

/// Whether gossip reports a server as alive at the address that the configuration has.
fn is_alive_at_address(context: &LeaderContext, peer: &RaftPeer) -> bool {
    servers_of(context)
        .iter()
        .any(|server| server.is_alive() && server.node_id == peer.node_id && peer.address.parse() == Ok(server.address))
}

/// Checks that a server may be added.
fn check_admissible(server: &ServerMember, identity: &Identity, peers: &[RaftPeer]) -> Result<(), DutyError> {
    let found = &identity.server;
    if found.node_id != server.node_id {
        return Err(DutyError::Blocked(format!(
            "at {} there is node {} ({}), but {} ({}) is expected",
            server.address, found.name, found.node_id, server.name, server.node_id
        )));
    }
    let related = identity.peers.iter().any(|id| peers.iter().any(|peer| peer.raft_id == *id));
    if !identity.pristine && !identity.peers.is_empty() && !related {
        return Err(DutyError::Blocked(format!(
            "server {} at {} belongs to another cluster; to add it to this one, stop it and remove raft/ from its data \
             directory",
            found.name, server.address
        )));
    }
    Ok(())
}

fn is_listed_as(known: &RaftPeer, found: &ServerIdentity) -> bool {
    known.node_id == found.node_id && known.node_name == found.name && known.address == found.address
}

/// Time of the last attempt to identify each server, by address and name, to limit repeated attempts.
#[derive(Debug, Default)]
struct IdentifyAttempts(HashMap<(SocketAddr, String), Instant>);

impl IdentifyAttempts {
    fn may_identify(&self, server: &ServerMember, now: Instant) -> bool {
        self.0
            .get(&(server.address, server.name.clone()))
            .is_none_or(|last| now.duration_since(*last) >= IDENTIFY_AGAIN)
    }

    /// Records an attempt, and drops expired ones to bound the map.
    fn note(&mut self, server: &ServerMember, now: Instant) {
        self.0.retain(|_, last| now.duration_since(*last) < IDENTIFY_AGAIN);
        self.0.insert((server.address, server.name.clone()), now);
    }
}
