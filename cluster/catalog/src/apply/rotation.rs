//! Applies the steps of a rotation, each with all its changes of tokens.

use std::{collections::BTreeMap, sync::Arc};

use usher_model::NodeName;
use uuid::Uuid;

use crate::{
    acl::{self, AclChange, AclToken, Secret},
    outcome::CommandRefusal,
    rotation::{ClusterSecrets, FinishedRotation, GossipKeys, RotationChange, RotationPhase, RunningRotation},
    state::CatalogState,
    watch::{ChangeSet, Topic},
};

pub(crate) fn apply(
    state: &mut CatalogState,
    index: u64,
    change: RotationChange,
    changes: &mut ChangeSet,
) -> Result<(), CommandRefusal> {
    let mut table = (*state.rotations).clone();
    let mut acl_changes = Vec::new();
    table.current = match (change, table.current.take()) {
        (RotationChange::Begin(new), Some(current)) if current.secrets.is_some() => Some(continued(current, *new)),
        (RotationChange::Begin(new), _) => {
            if let Some(secrets) = &new.secrets {
                table.replaced.extend(secrets.former_tokens.iter().map(Secret::fingerprint));
                acl_changes = first_changes(state, &new, secrets);
            }
            let phase = if new.secrets.is_some() { RotationPhase::Servers } else { RotationPhase::Gossip };
            Some(RunningRotation { phase, begin_index: index, ..*new })
        }
        (RotationChange::Advance { id, phase }, Some(current)) if current.id == id => {
            Some(RunningRotation { phase: phase.max(current.phase), ..current })
        }
        (RotationChange::Finish { id, now, failed }, Some(current)) if current.id == id => {
            if let Some(secrets) = &current.secrets {
                acl_changes = last_changes(state, &current, secrets, now, &failed);
                let former_server_secret = state.server_secret().clone();
                table.last = Some(FinishedRotation { ended: now, former_server_secret });
            }
            if let Some(GossipKeys { lan, wan }) = current.gossip_keys {
                let wan = if wan.is_empty() { table.gossip_keys.wan } else { wan };
                table.gossip_keys = GossipKeys { lan, wan };
            }
            None
        }
        (RotationChange::Advance { .. } | RotationChange::Finish { .. }, _) => return Err(CommandRefusal::Stale),
    };
    let mut tables = state.acl.clone();
    acl_changes.into_iter().try_for_each(|change| acl::apply(&mut tables, index, change, changes))?;
    (state.acl, state.rotations) = (tables, Arc::new(table));
    changes.add(Topic::Rotation);
    Ok(())
}

/// The rotation of all secrets after another one was asked for.
fn continued(current: RunningRotation, new: RunningRotation) -> RunningRotation {
    if new.secrets.is_some() {
        return RunningRotation { grace_ms: current.grace_ms.min(new.grace_ms), ..current };
    }
    // A host that was just revoked may know the keys of the current one. With another id no step of those counts.
    let wan =
        |keys: &RunningRotation| keys.gossip_keys.as_ref().map(|keys| keys.wan.clone()).filter(|key| !key.is_empty());
    let wan = wan(&new).or_else(|| wan(&current)).unwrap_or_default();
    let gossip_keys = new.gossip_keys.map(|keys| GossipKeys { wan, ..keys });
    RunningRotation { id: new.id, gossip_keys, phase: current.phase.min(RotationPhase::Gossip), ..current }
}

/// Creates the new tokens with the permissions of the former ones, and ends the operators' tickets.
fn first_changes(state: &CatalogState, rotation: &RunningRotation, secrets: &ClusterSecrets) -> Vec<AclChange> {
    let new = [AclToken::first(secrets.management.clone()), AclToken::shared_by_agents(secrets.agents.clone())];
    let created = (1..).zip(new).enumerate().map(|(position, (number, token))| {
        let accessor = Uuid::from_u128(rotation.id.as_u128() ^ number);
        let mut token = AclToken { accessor, created: rotation.started, ..token };
        if let Some(former) = secrets.former_tokens.get(position).and_then(|secret| state.token_by_secret(secret)) {
            token.inherit(&former);
        }
        AclChange::CreateToken(Box::new(token))
    });
    let tokens = state.tokens().value;
    let tickets = tokens.iter().filter(|token| token.as_ticket().is_some_and(|ticket| !ticket.is_for_return));
    created.chain([AclChange::DeleteTokens(tickets.map(|token| token.accessor).collect())]).collect()
}

/// Ends all former tokens and all tickets, and gives return tickets to the hosts that have no new token.
fn last_changes(
    state: &CatalogState,
    rotation: &RunningRotation,
    secrets: &ClusterSecrets,
    now: u64,
    failed: &[String],
) -> Vec<AclChange> {
    let until = now.saturating_add(rotation.grace_ms);
    let mut ended = Vec::new();
    let mut tickets = Vec::new();
    let mut by_host: BTreeMap<NodeName, Vec<Arc<AclToken>>> = BTreeMap::new();
    for token in state.tokens().value {
        if let Some(host) = token.host() {
            by_host.entry(host.into()).or_default().push(token);
        } else if let Some(ticket) = token.as_ticket() {
            ended.push(token.accessor);
            let until = token.until.map(|own| own.min(until));
            tickets.extend(ticket.is_for_return.then(|| AclToken { until, ..AclToken::clone(&token) }));
        }
    }
    for (host, tokens) in &by_host {
        let is_new = |token: &&Arc<AclToken>| token.create_index > rotation.begin_index;
        let newest = tokens.iter().filter(is_new).max_by_key(|token| token.create_index).map(|token| token.accessor);
        ended.extend(tokens.iter().map(|token| token.accessor).filter(|accessor| Some(*accessor) != newest));
        // A host without a new token was away during the rotation.
        if newest.is_none() {
            tickets.extend(tokens.iter().map(|token| token.return_ticket(host, now, until)));
        }
    }
    for former in secrets.former_tokens.iter().filter_map(|secret| state.token_by_secret(secret)) {
        ended.push(former.accessor);
        let shares_it = |host: &&String| {
            former.is_shared_by_agents()
                && !by_host.contains_key(&NodeName::from(host.as_str()))
                && state.revocation(host).is_none()
        };
        tickets.extend(failed.iter().filter(shares_it).map(|host| former.return_ticket(host, now, until)));
    }
    if rotation.grace_ms == 0 {
        tickets.clear();
    }
    let tickets: BTreeMap<Uuid, AclToken> = tickets.into_iter().map(|ticket| (ticket.accessor, ticket)).collect();
    let created = tickets.into_values().map(|ticket| AclChange::CreateToken(Box::new(ticket)));
    let others = [AclChange::DeleteTokens(ended), AclChange::ReplaceServerSecret(rotation.server_secret.clone())];
    others.into_iter().chain(created).collect()
}
