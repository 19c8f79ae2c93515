//! Takes a rotation of secrets through its phases. Every step can be repeated, so a new leader goes on where the catalog is.
//!
//! The operator's command ends a rotation, and the leader only a minute later: the command's token ends with it, and
//! could not read the result.

use std::{collections::BTreeSet, time::Duration};

use tokio::time::{Instant, sleep, timeout};
use usher_catalog::{
    Topic,
    command::Command,
    rotation::{GossipKeys, RotationChange, RotationPhase, RunningRotation},
};
use usher_gossip::{
    Gossip, KeyringOperation, ServerSigner,
    event::{NewEvent, RENEWAL_EVENT},
    membership::{Member, MemberStatus},
};
use usher_local::Proposer as _;
use usher_platform::{backoff::Backoff, clock};
use usher_raft::Consensus;

use crate::{
    leader::RETRY_PAUSES,
    secure::{
        agent_secrets::AgentSecrets,
        member_security::{ask_members, authority_hash},
        operator::RotationError,
        rotation_steps::{self, WaitingFor},
    },
};

/// Pauses between two looks at the agents that a phase waits for.
const POLL_BACKOFF: Backoff = Backoff::new(Duration::from_millis(50), Duration::from_secs(2));
/// Interval at which hosts are told to renew their secrets.
const REMINDER_INTERVAL: Duration = Duration::from_secs(15);
/// Time in which the operator's command ends a rotation that is ready. That command's own token ends with it, so it could
/// not learn of an end that the leader makes.
const CONFIRMATION_TIME: Duration = Duration::from_secs(60);

/// Drives rotations whenever this server leads, until it is dropped.
pub(super) async fn run(context: AgentSecrets, consensus: Consensus) {
    let mut leads = false;
    loop {
        tokio::select! {
            is_leader = consensus.leadership_changed(leads) => leads = is_leader,
            () = drive_rotations(&context), if leads => {}
        }
    }
}

async fn drive_rotations(context: &AgentSecrets) {
    let mut changes = context.node.catalog.watch(Topic::Rotation);
    let mut pauses = RETRY_PAUSES;
    loop {
        context.rotation_report.set(WaitingFor::new());
        let Some(rotation) = context.node.catalog.state().rotations().current.clone() else {
            changes.changed().await;
            continue;
        };
        tokio::select! {
            () = changes.changed() => pauses.reset(),
            done = complete_phase(context, &rotation) => {
                if let Err(error) = done {
                    tracing::warn!(target: "agent.server", %error, "cannot continue the rotation yet, retrying");
                }
                let _unchanged = timeout(pauses.next_pause(), changes.changed()).await;
            }
        }
    }
}

async fn complete_phase(context: &AgentSecrets, rotation: &RunningRotation) -> Result<(), RotationError> {
    let advance = |phase| RotationChange::Advance { id: rotation.id, phase };
    let finish = || rotation_steps::finish(rotation, &context.lan.members(), clock::unix_millis());
    let change = match rotation.phase {
        RotationPhase::Servers => {
            await_agents(context, rotation).await;
            advance(RotationPhase::Hosts)
        }
        RotationPhase::Hosts => {
            await_agents(context, rotation).await;
            advance(RotationPhase::Gossip)
        }
        RotationPhase::Gossip => {
            let mut pauses = RETRY_PAUSES;
            while let Some(keys) = &rotation.gossip_keys
                && !context.rotation_report.set(replace_gossip_keys(context, keys).await)
            {
                pauses.wait().await;
            }
            if rotation.secrets.is_some() { advance(RotationPhase::Ready) } else { finish() }
        }
        RotationPhase::Ready => {
            sleep(CONFIRMATION_TIME).await;
            finish()
        }
    };
    tracing::info!(target: "agent.server", phase = ?rotation.phase, "A phase of the rotation is complete");
    Ok(context.role.forwarder().propose(Command::Rotation(change)).await?.outcome.map(drop)?)
}

/// Waits until the servers, or the hosts, have the new secrets.
async fn await_agents(context: &AgentSecrets, rotation: &RunningRotation) {
    let authority = rotation.secrets.as_ref().map_or_default(|secrets| authority_hash(&secrets.ca));
    let mut ready = BTreeSet::new();
    let mut pauses = POLL_BACKOFF;
    let mut reminded = None::<Instant>;
    loop {
        if rotation.phase == RotationPhase::Hosts && reminded.is_none_or(|at| at.elapsed() >= REMINDER_INTERVAL) {
            let event = NewEvent { name: RENEWAL_EVENT.to_owned(), ..NewEvent::default() };
            match context.lan.fire(event, signer(context)).await {
                Ok(_) => reminded = Some(Instant::now()),
                Err(error) => tracing::warn!(target: "agent.server", %error, "Cannot announce the rotation, retrying"),
            }
        }
        let state = context.node.catalog.state();
        let members = context.lan.members();
        let is_open =
            |it: &&Member| !ready.contains(&it.name) && rotation_steps::is_awaited(it, rotation.phase, &state);
        let mut waiting = WaitingFor::new();
        for member in ask_members(&context.lan, members.iter().filter(is_open).cloned().collect()).await {
            match rotation_steps::lack_of(&member, &authority) {
                Some(reason) => _ = waiting.insert(member.name, reason),
                None => _ = ready.insert(member.name),
            }
        }
        // Raft may be ahead of gossip on a server that has just started.
        let peers = context.peers().into_iter().filter(|_| rotation.phase == RotationPhase::Servers);
        let unknown = peers.filter(|peer| members.named(&peer.node_name).is_none());
        waiting.extend(unknown.map(|peer| (peer.node_name, "it is not a member".to_owned())));
        if context.rotation_report.set(waiting) {
            return;
        }
        pauses.wait().await;
    }
}

fn signer(context: &AgentSecrets) -> Option<ServerSigner> {
    let signer = ServerSigner::from_secret(context.node.catalog.load().server_secret().reveal());
    signer.filter(|_| context.node.acl_resolver.settings().enabled)
}

/// Returns the members that do not have the new keys alone yet. Revoked hosts do not get them.
async fn replace_gossip_keys(context: &AgentSecrets, keys: &GossipKeys) -> WaitingFor {
    let state = context.node.catalog.state();
    let members = context.lan.members();
    let is_admitted = |member: &Member| member.is_server() || state.revocation(&member.name).is_none();
    let voters = context.peers().into_iter().filter(|peer| peer.voter);
    let voters: Vec<String> = voters.map(|peer| peer.node_name).collect();
    let mut waiting = replace_key(context, &context.lan, keys.lan.reveal(), &is_admitted, &voters).await;
    // A server that was made to leave may seem alive in this pool for a while.
    let suffix = format!(".{}", context.node.options.datacenter);
    let left = members.servers().iter().filter(|server| server.status == MemberStatus::Left);
    let left: BTreeSet<String> = left.map(|server| format!("{}{suffix}", server.name)).collect();
    if let Some(wan) = context.wan.as_ref().filter(|_| !keys.wan.is_empty()) {
        let is_member = |member: &Member| !left.contains(&member.name);
        waiting.extend(replace_key(context, wan, keys.wan.reveal(), &is_member, &[]).await);
    }
    waiting
}

/// Makes `key` the only one in a pool. Returns the members at which a step has failed.
///
/// A member that has missed an earlier change cannot be told, and is left out: once its key is removed, it asks a server.
/// The leader may be that member, so most of the `voters` must confirm the key.
async fn replace_key(
    context: &AgentSecrets,
    pool: &Gossip,
    key: &str,
    includes: &(dyn Fn(&Member) -> bool + Sync),
    voters: &[String],
) -> WaitingFor {
    let signer = signer(context);
    let mut steps =
        vec![KeyringOperation::List, KeyringOperation::Use(key.to_owned()), KeyringOperation::Install(key.to_owned())];
    while let Some(step) = steps.pop() {
        let is_list = matches!(step, KeyringOperation::List);
        let report = pool.apply_keyring_operation_to(includes, step, signer.as_ref()).await;
        if report.errors > report.with_other_keys {
            let is_alive = |name: &str| pool.members().named(name).is_some_and(|it| it.status == MemberStatus::Alive);
            let mut waiting: WaitingFor = report.messages.into_iter().filter(|(name, _)| is_alive(name)).collect();
            if waiting.is_empty() {
                waiting.insert(context.node.options.node_name.clone(), "a member has just failed".to_owned());
            }
            return waiting;
        }
        if is_list {
            let problem = |name: &String| Some((name.clone(), report.messages.get(name)?.clone()));
            let unconfirmed: WaitingFor = voters.iter().filter_map(problem).collect();
            if !unconfirmed.is_empty() && unconfirmed.len() * 2 >= voters.len() {
                return unconfirmed;
            }
            steps.extend(report.keys.into_keys().filter(|former| former != key).map(KeyringOperation::Remove));
        }
    }
    WaitingFor::new()
}
