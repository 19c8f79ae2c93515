//! Tickets, revocations and rotations, as operators ask a server for them. The caller is authorized already.

use std::{
    collections::BTreeSet,
    time::{Duration, UNIX_EPOCH},
};

use futures_util::{FutureExt as _, future::BoxFuture};
use tokio::sync::watch;
use usher_catalog::{
    acl::{AclChange, AclToken, Secret},
    command::{Command, CommandRefusal},
    proposal::ClusterError,
    rotation::{GossipKeys, RotationChange, RotationPhase, RunningRotation},
};
use usher_gossip::membership::{Member, MemberStatus};
use usher_model::api::{RevokedHost, RotationPlan, RotationStatus, format_time};
use usher_net::tls::pem;
use usher_platform::{
    backoff::{Backoff, Retries},
    clock,
};
use uuid::Uuid;

use crate::{
    role::{AgentRole, CommandCaller},
    secure::{
        JoinTicket, MemberSecurity, SecureDirectory, SecureError,
        agent_secrets::AgentSecrets,
        member_security::{ask_members, authority_hash},
        own_secrets::OwnSecrets,
        rotation_steps,
    },
    server_member::ServerMember,
};

/// Shortest time for which a revocation is on record, in milliseconds: as long as a failed host is a member.
const MIN_REVOCATION_MS: u64 = 72 * 60 * 60 * 1000;
/// Time for the servers to drop the former authority, after which a rotation is reported as ended all the same.
const SETTLE_TIME: Duration = Duration::from_secs(3);

/// This server cannot admit hosts by a ticket.
#[derive(Debug, thiserror::Error)]
#[error(
    "tickets need encrypted connections between agents, with certificates that servers sign (auto_encrypt.allow_tls, \
     auto_encrypt.ca_key_file): see docs/security.md"
)]
pub struct TicketsUnavailable;

/// Reason why a rotation or a revocation has not begun or ended.
#[derive(Debug, thiserror::Error)]
pub enum RotationError {
    /// The operator has to do something first.
    #[error("{0}")]
    Blocked(String),
    #[error(transparent)]
    Files(#[from] SecureError),
    #[error(transparent)]
    Cluster(#[from] ClusterError),
}

impl From<CommandRefusal> for RotationError {
    fn from(refusal: CommandRefusal) -> Self {
        Self::Blocked(refusal.to_string())
    }
}

fn new_secret() -> Secret {
    Secret::new(Uuid::new_v4().to_string())
}

fn time_text(millis: u64) -> String {
    format_time(UNIX_EPOCH + Duration::from_millis(millis))
}

impl AgentSecrets {
    /// Signals changes of the files in `secure/`.
    pub fn watch_secrets(&self) -> watch::Receiver<()> {
        self.node.secrets_changed.subscribe()
    }

    /// Asks every member of this datacenter that has not left how it is secured. Ordered by name.
    pub fn security_of_members(&self) -> BoxFuture<'_, Vec<MemberSecurity>> {
        self.security_of(|_| true).boxed()
    }

    async fn security_of(&self, includes: impl Fn(&Member) -> bool) -> Vec<MemberSecurity> {
        let members = self.lan.members();
        let members = members.iter().filter(|it| it.status != MemberStatus::Left && includes(it));
        ask_members(&self.lan, members.cloned().collect()).await
    }

    /// The ticket with that secret, for hosts of this datacenter.
    pub fn join_ticket(&self, ticket: Secret) -> Result<JoinTicket, TicketsUnavailable> {
        let tls = self.node.connections.transport().current();
        if tls.signing_authority().is_none() {
            return Err(TicketsUnavailable);
        }
        let members = self.lan.members();
        let servers = members.iter().filter_map(ServerMember::of).filter(ServerMember::is_alive);
        Ok(JoinTicket {
            ticket,
            servers: servers.map(|server| server.address).collect(),
            ca: tls.authorities().iter().map(pem::to_text).collect(),
            datacenter: self.node.options.datacenter.clone(),
            domain: tls.options().domain.clone(),
        })
    }

    /// Where a rotation is. Only the leader knows whom it waits for.
    pub fn rotation_status(&self) -> RotationStatus {
        let state = self.node.catalog.state();
        let table = state.rotations();
        let tokens = state.tokens().value;
        let away = tokens.iter().filter_map(|token| {
            let ticket = token.as_ticket().filter(|ticket| ticket.is_for_return)?;
            Some((ticket.node.to_owned(), time_text(token.until?)))
        });
        let phase = table.current.as_ref().map(|rotation| match rotation.phase {
            RotationPhase::Servers => "servers",
            RotationPhase::Hosts => "hosts",
            RotationPhase::Gossip => "gossip",
            RotationPhase::Ready => "ready",
        });
        RotationStatus {
            phase: phase.unwrap_or_default().to_owned(),
            gossip_only: table.current.as_ref().is_some_and(|rotation| rotation.secrets.is_none()),
            started: table.current.as_ref().map_or_default(|rotation| time_text(rotation.started)),
            waiting: phase.map_or_default(|_| self.rotation_report.get()),
            last_ended: table.last.as_ref().map_or_default(|last| time_text(last.ended)),
            away: away.collect(),
            revoked: tokens.iter().filter_map(|token| token.revoked_host()).map(str::to_owned).collect(),
        }
    }

    /// Begins to replace all secrets, unless that is in progress or `is_dry_run`. Hosts that are down may return within
    /// `grace`. Without `replaces_gossip_keys` the caller does that.
    pub fn rotate_secrets(
        &self,
        grace: Duration,
        replaces_gossip_keys: bool,
        is_dry_run: bool,
    ) -> BoxFuture<'_, Result<RotationPlan, RotationError>> {
        Box::pin(async move {
            let own = self.own_secrets()?;
            self.role.linearize().await?;
            let state = self.node.catalog.state();
            let under_way = state.rotations().current.as_ref().filter(|rotation| rotation.secrets.is_some());
            let grace_ms = u64::try_from(grace.as_millis()).unwrap_or(u64::MAX);
            let grace_ms = under_way.map_or(grace_ms, |rotation| rotation.grace_ms.min(grace_ms));
            let secrets = match under_way.and_then(|rotation| rotation.secrets.clone()) {
                Some(secrets) => secrets,
                None => {
                    let servers = self.security_of(|member| member.is_server()).await;
                    let datacenters = self.node.router.discovered_datacenters().await;
                    rotation_steps::require_all_servers(&servers, datacenters.len()).map_err(RotationError::Blocked)?;
                    own.with_directory(SecureDirectory::make_secrets).await?
                }
            };
            let own_tokens = secrets.former_tokens.iter().chain([&secrets.management, &secrets.agents]);
            let own_tokens: BTreeSet<String> = own_tokens.map(Secret::fingerprint).collect();
            let other_tokens = rotation_steps::other_tokens(&state, &own_tokens);
            let plan = RotationPlan { other_tokens, ..rotation_steps::plan(&state, &self.lan.members(), grace_ms > 0) };
            let gossip_keys = if replaces_gossip_keys { self.next_gossip_keys(true) } else { None };
            let rotation = RunningRotation { grace_ms, secrets: Some(secrets), gossip_keys, ..new_rotation() };
            let command = Command::Rotation(RotationChange::Begin(Box::new(rotation)));
            if !is_dry_run {
                self.commit(command).await?;
            }
            Ok(plan)
        })
    }

    /// Begins to replace the gossip key.
    pub fn rotate_gossip_key(&self) -> BoxFuture<'_, Result<(), RotationError>> {
        Box::pin(async move {
            let not_encrypted = || RotationError::Blocked("gossip is not encrypted (encrypt)".to_owned());
            let gossip_keys = Some(self.next_gossip_keys(false).ok_or_else(not_encrypted)?);
            self.commit(Command::Rotation(RotationChange::Begin(Box::new(RunningRotation {
                gossip_keys,
                ..new_rotation()
            }))))
            .await
        })
    }

    /// Ends the former secrets if the rotation is ready for that. Returns whether no rotation is in progress then.
    pub fn finish_rotation(&self) -> BoxFuture<'_, Result<bool, RotationError>> {
        Box::pin(async move {
            let table = self.node.catalog.state().rotations().clone();
            let Some(rotation) = &table.current else { return Ok(true) };
            let (RotationPhase::Ready, Some(secrets)) = (rotation.phase, &rotation.secrets) else {
                return Ok(false);
            };
            let finish = rotation_steps::finish(rotation, &self.lan.members(), clock::unix_millis());
            self.commit(Command::Rotation(finish)).await?;
            let authority = authority_hash(&secrets.ca);
            let has_former = |it: &MemberSecurity| it.settings.as_ref().is_ok_and(|it| it.authorities != authority);
            let mut retries = Retries::within(SETTLE_TIME, Backoff::new(SETTLE_TIME / 100, SETTLE_TIME / 10));
            while self.security_of(|member| member.is_server()).await.iter().any(has_former) && retries.wait().await {}
            Ok(true)
        })
    }

    /// Ends the tokens, tickets and certificates of a host, and begins to replace the gossip key.
    pub fn revoke_host<'a>(&'a self, node: &'a str) -> BoxFuture<'a, Result<RevokedHost, RotationError>> {
        Box::pin(async move {
            self.role.linearize().await?;
            let state = self.node.catalog.state();
            let members = self.lan.members();
            let known = state.tokens_about_host(node);
            match members.iter().find(|member| member.node_name() == node) {
                Some(member) if member.is_server() => {
                    return Err(RotationError::Blocked(format!(
                        "{node} is a server, and knows all secrets. Disconnect it from the network, then run `usher \
                         force-leave {node}` and `usher secure rotate`"
                    )));
                }
                None if known.is_empty() => {
                    return Err(RotationError::Blocked(format!("{node} is not a member, and has no token of its own")));
                }
                _ => {}
            }
            let tokens = state.tokens().value;
            let is_reusable = |token: &AclToken| token.as_ticket().is_some_and(|ticket| ticket.is_reusable);
            let reusable: Vec<_> = tokens.iter().filter(|token| is_reusable(token)).collect();
            let now = clock::unix_millis();
            // It outlasts every ticket for any new host that there is.
            let tickets_end = tokens.iter().filter(|token| token.as_ticket().is_some()).filter_map(|token| token.until);
            let revocation = Box::new(AclToken {
                accessor: Uuid::new_v4(),
                secret: new_secret(),
                created: now,
                until: tickets_end.chain([now + MIN_REVOCATION_MS]).max(),
                local: self.node.options.acl.is_secondary(self.node.router.local()),
                ..AclToken::new_revocation(node)
            });
            self.commit(Command::Access(AclChange::RevokeHost(revocation))).await?;
            let is_own = |token: &AclToken| token.as_ticket().is_none_or(|ticket| ticket.is_for_return);
            Ok(RevokedHost {
                had_token: known.iter().any(|token| is_own(token)),
                tickets: reusable.iter().map(|ticket| ticket.accessor.to_string()).collect(),
                gossip_error: self.rotate_gossip_key().await.err().map_or_default(|error| error.to_string()),
            })
        })
    }

    fn own_secrets(&self) -> Result<OwnSecrets, SecureError> {
        if !self.node.options.server {
            return Err(SecureError::NotSecured);
        }
        OwnSecrets::of(&self.node).ok_or(SecureError::NotSecured)
    }

    /// New keys; `None` if gossip is not encrypted. Pools that share a key go on sharing one. A key of its own between
    /// datacenters, which no host knows, is replaced only with all secrets.
    fn next_gossip_keys(&self, is_all: bool) -> Option<GossipKeys> {
        let current = self.lan.keyring().primary_key()?;
        let lan = Secret::new(usher_gossip::generate_key());
        // This server may have missed the last change in one of its pools.
        let table = self.node.catalog.state().rotations().clone();
        let under_way = table.current.as_ref().and_then(|it| it.gossip_keys.as_ref());
        let newest = under_way.or(Some(&table.gossip_keys).filter(|keys| keys.lan.reveal() == current));
        let wan = match self.wan.as_ref().and_then(|wan| wan.keyring().primary_key()) {
            Some(wan) if wan == current || newest.is_some_and(|keys| keys.lan == keys.wan) => lan.clone(),
            Some(_) if is_all => Secret::new(usher_gossip::generate_key()),
            _ => Secret::default(),
        };
        Some(GossipKeys { lan, wan })
    }

    /// Commits a command, and waits until this server has it.
    async fn commit(&self, command: Command) -> Result<(), RotationError> {
        let AgentRole::Server(server) = &self.role else { return Err(ClusterError::NoLeader.into()) };
        let applied = server.propose(&CommandCaller::Agent, command, self.node.options.rpc_hold).await?;
        applied.outcome?;
        Ok(server.wait_until_applied(applied.index).await?)
    }
}

fn new_rotation() -> RunningRotation {
    RunningRotation {
        id: Uuid::new_v4(),
        started: clock::unix_millis(),
        server_secret: new_secret(),
        ..RunningRotation::default()
    }
}
