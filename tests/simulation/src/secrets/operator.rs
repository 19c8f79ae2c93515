//! An operator's actions in a secured cluster, at one of its servers.

use std::{error::Error, time::Duration};

use rand::seq::IteratorRandom as _;
use usher_catalog::{
    acl::{AclChange, AclToken, Secret, ServiceIdentity},
    authz::EntryPoint,
    command::Command,
};
use usher_cluster::{
    agent::Agent,
    secure::{JoinString, RotationError},
};
use usher_platform::clock;
use uuid::Uuid;

use super::{
    board::{HOSTS, SERVERS, board, name},
    hosts::{first_token, registers_with_first_token, secure_directory},
};
use crate::{faults::Host, layout::own_service};

/// Longer than a simulation lasts.
const GRACE: Duration = Duration::from_secs(3600);

/// A host that misses more rotations than this needs a ticket, as the manual says.
const MAX_ROTATIONS: u32 = 4;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum OperatorAction {
    /// Gives a ticket to a host that has not joined, or was revoked.
    Admit,
    Revoke,
    /// Begins a rotation, and ends it when it is ready.
    Rotate,
    /// Begins one with a command that is interrupted.
    RotateAndLeave,
    RotateGossip,
    Save,
    Restore,
}

impl OperatorAction {
    pub(super) fn draw() -> Self {
        use OperatorAction::{Admit, Restore, Revoke, Rotate, RotateAndLeave, RotateGossip, Save};
        let all = [
            Admit,
            Admit,
            Admit,
            Revoke,
            Rotate,
            Rotate,
            Rotate,
            RotateAndLeave,
            RotateGossip,
            Save,
            Save,
            Restore,
            Restore,
        ];
        all[rand::random_range(0..all.len())]
    }
}

/// `Ok(false)` if there was nothing to do.
type ActionResult = Result<bool, Box<dyn Error>>;

pub(super) async fn act(server: Host, agent: Agent, action: OperatorAction) {
    let result: ActionResult = match action {
        OperatorAction::Admit => admit(server, &agent).await,
        OperatorAction::Revoke => revoke(&agent).await,
        OperatorAction::Rotate | OperatorAction::RotateAndLeave => {
            rotate(&agent, action == OperatorAction::Rotate).await
        }
        OperatorAction::RotateGossip => agent.secrets().rotate_gossip_key().await.map(|()| true).map_err(Into::into),
        OperatorAction::Save => {
            let state = agent.catalog().state();
            board(|board| board.snapshots.extend(agent.catalog().is_ready().then(|| state.portable())));
            Ok(true)
        }
        OperatorAction::Restore => restore(server, &agent).await,
    };
    board(|board| match result {
        Ok(false) => {}
        Ok(true) => {
            board.note(format_args!("{action:?} at server {server} is done"));
            *board.done.entry(format!("{action:?}")).or_default() += 1;
        }
        Err(error) => board.note(format_args!("{action:?} at server {server} fails: {error}")),
    });
}

async fn write(server: Host, agent: &Agent, command: Command) -> ActionResult {
    let authorizer = agent.resolve_token(&first_token(server), EntryPoint::Http).await;
    agent.datacenter("", &authorizer)?.write(command).await?.outcome?;
    Ok(true)
}

async fn admit(server: Host, agent: &Agent) -> ActionResult {
    agent.linearize().await?;
    let state = agent.catalog().state();
    let needs_ticket = |host: &Host| {
        let known = state.tokens_about_host(&name(*host));
        let has_valid = known.iter().any(|token| token.as_ticket().is_some_and(|ticket| !ticket.is_for_return));
        let (is_suspect, was_refused) =
            board(|board| (board.suspects.contains(host), !board.tickets.contains_key(host)));
        match secure_directory(*host).exists().unwrap() {
            true => {
                is_suspect
                    && known.iter().all(|token| token.host().is_none())
                    && (!has_valid || rand::random_ratio(1, 10))
            }
            false => was_refused,
        }
    };
    let Some(host) = (SERVERS..HOSTS).filter(needs_ticket).choose(&mut rand::rng()) else { return Ok(false) };
    // Once a host was refused, only a ticket for its name is sure to help.
    let is_for_image = board(|board| board.now < Duration::from_secs(10)) && rand::random();
    let mut ticket =
        if is_for_image { AclToken::new_ticket("", true) } else { AclToken::new_ticket(&name(host), false) };
    let may_register = !registers_with_first_token(host) || board(|board| board.suspects.contains(&host));
    ticket
        .services
        .extend(may_register.then(|| ServiceIdentity { name: own_service(&name(host)), datacenters: Vec::new() }));
    (ticket.accessor, ticket.secret) = (Uuid::new_v4(), Secret::new(Uuid::new_v4().to_string()));
    ticket.until = Some(clock::unix_millis() + u64::try_from(GRACE.as_millis())?);
    let text = JoinString::Ticket(Box::new(agent.secrets().join_ticket(ticket.secret.clone())?)).to_text();
    board(|board| {
        board.revoked.remove(&host);
        board.admissions += 1;
    });
    write(server, agent, Command::Access(AclChange::CreateToken(Box::new(ticket)))).await?;
    board(|board| {
        board.note(format_args!("host {host} gets a ticket"));
        board.revoked.remove(&host);
        board.admissions += 1;
        board.tickets.insert(host, text);
        board.restarts.push(host);
    });
    Ok(true)
}

async fn revoke(agent: &Agent) -> ActionResult {
    let host = rand::random_range(SERVERS..HOSTS);
    let admissions = board(|board| {
        board.note(format_args!("host {host} is to be revoked"));
        board.suspects.insert(host);
        board.admissions
    });
    agent.secrets().revoke_host(&name(host)).await?;
    let index = agent.catalog().state().applied_index();
    board(|board| {
        if board.admissions == admissions {
            board.revoked.insert(host, index);
        }
    });
    Ok(true)
}

async fn rotate(agent: &Agent, stays: bool) -> ActionResult {
    if board(|board| board.rotations == MAX_ROTATIONS) {
        return Ok(false);
    }
    board(|board| board.rotations += 1);
    let begun = agent.secrets().rotate_secrets(GRACE, true, false).await;
    board(|board| board.rotations -= u32::from(matches!(begun, Err(RotationError::Blocked(_)))));
    begun?;
    while stays && !agent.secrets().finish_rotation().await? {
        tokio::time::sleep(Duration::from_millis(200)).await;
    }
    Ok(true)
}

async fn restore(server: Host, agent: &Agent) -> ActionResult {
    let Some(former) = board(|board| board.snapshots.iter().choose(&mut rand::rng()).cloned()) else {
        return Ok(false);
    };
    for step in crate::routine::restore_steps(&former)? {
        write(server, agent, Command::Restore(step)).await?;
    }
    Ok(true)
}
