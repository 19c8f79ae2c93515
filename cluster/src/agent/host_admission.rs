//! Admits client agents on a server: exchanges tickets for tokens, and ties certificates to the tokens of their agents.
//!
//! ```text
//!   ticket ─► a token for the host's own node ─► a certificate that names the token
//!                        └─ deleted ─► the certificate is refused, and its connections end
//! ```

use std::{net::SocketAddr, sync::Arc, time::Duration};

use futures_util::{FutureExt, future::BoxFuture};
use tokio::sync::Mutex;
use usher_catalog::{
    CatalogState, Topic,
    acl::{AclChange, AclToken},
    authz::EntryPoint,
    command::{Command, CommandRefusal},
    proposal::ClusterError,
};
use usher_gossip::{Keyring, membership::Member};
use usher_model::permission::{Permission, Resource};
use usher_platform::clock;
use uuid::Uuid;

use super::ticket::to_pem;
use crate::{
    role::{CommandCaller, ServerRole},
    rpc::admission::{AgentIdentity, HostAdmission, JoinReply, JoinRequest},
    server_member::ServerMember,
};

/// Time limit for a change of the tokens.
const CHANGE_TIME: Duration = Duration::from_secs(5);
/// Longest node name, in bytes.
const MAX_NAME_BYTES: usize = 512;

/// Admits client agents.
pub(super) struct ServerAdmission {
    pub(super) server: Arc<ServerRole>,
    pub(super) keyring: Arc<Keyring>,
    /// One host at a time, so that two new ones cannot get the same name.
    pub(super) admitting: Mutex<()>,
}

impl HostAdmission for ServerAdmission {
    fn identify(
        &self,
        AgentIdentity { node, token }: AgentIdentity,
    ) -> BoxFuture<'_, Result<Option<Uuid>, ClusterError>> {
        async move {
            if !self.server.node.acl_resolver.settings().enabled {
                return Ok(None);
            }
            let authorizer = self.server.node.acl_resolver.resolve_token(
                &self.server.node.catalog.load(),
                token.reveal(),
                EntryPoint::Rpc,
            );
            let authorizer =
                authorizer.map_err(|_| ClusterError::refused("this server does not know the tokens yet"))?;
            authorizer.require(&Permission::write(Resource::Node, &node))?;
            Ok(authorizer.accessor())
        }
        .boxed()
    }

    fn admit(&self, request: JoinRequest) -> BoxFuture<'_, Result<JoinReply, ClusterError>> {
        async move {
            let _one_at_a_time = self.admitting.lock().await;
            // A ticket may have been used or deleted a moment ago.
            self.server.linearize().await?;
            let now = clock::unix_millis();
            let options = &self.server.node.options;
            let admission = exchange_ticket(&self.server.node.catalog.load(), &request, &options.datacenter, now)
                .map_err(ClusterError::Refused)?;
            if let Admission::New { token, used } = admission {
                let node = request.node.clone();
                // Tokens for all datacenters are written in the primary one.
                let local = !["", options.datacenter.as_str()].contains(&options.acl.primary_datacenter.as_str());
                let token = AclToken { local, ..*token };
                self.change_acl(AclChange::CreateToken(Box::new(token))).await?;
                if !used.is_empty() {
                    self.change_acl(AclChange::DeleteTokens(used)).await?;
                }
                tracing::info!(target: "agent.server", node, "A host has a new token of its own");
            }
            let members = self.server.node.members.borrow().clone();
            let is_server = |member: &&Member| ServerMember::of(member).is_some_and(|server| server.is_alive());
            let servers = members.iter().filter(is_server);
            let tls = self.server.node.transport.current();
            Ok(JoinReply {
                gossip_key: self.keyring.primary_key().unwrap_or_default(),
                join: servers.map(|server| SocketAddr::new(server.address, server.port).to_string()).collect(),
                authority: tls.signing_authority().map(|authority| to_pem(authority)).unwrap_or_default(),
            })
        }
        .boxed()
    }

    fn check_certificate(&self, accessor: Uuid) -> BoxFuture<'_, Result<(), ClusterError>> {
        async move {
            let is_known = || self.server.node.catalog.load().token(&accessor).value.is_some();
            if is_known() {
                return Ok(());
            }
            // This server may be behind: the token may be a moment old.
            self.server
                .linearize()
                .await
                .map_err(|error| ClusterError::Refused(format!("the certificate cannot be checked: {error}")))?;
            let revoked = "the certificate is revoked: its host needs a ticket to join again (usher secure ticket)";
            if is_known() { Ok(()) } else { Err(ClusterError::refused(revoked)) }
        }
        .boxed()
    }

    fn revocation(&self, accessor: Uuid) -> BoxFuture<'static, ()> {
        let catalog = self.server.node.catalog.clone();
        async move {
            while let Some(token) = catalog.load().token(&accessor).value {
                let mut changes = catalog.watch(Topic::AclToken(token.secret.digest()));
                // It may have been deleted before the watch began.
                if catalog.load().token(&accessor).value.is_some() {
                    changes.changed().await;
                }
            }
        }
        .boxed()
    }
}

impl ServerAdmission {
    async fn change_acl(&self, change: AclChange) -> Result<(), ClusterError> {
        let applied = self.server.propose(&CommandCaller::Agent, Command::Access(change), CHANGE_TIME).await;
        match applied?.outcome {
            Ok(_) => Ok(()),
            // The token's id follows from that of the ticket.
            Err(CommandRefusal::AccessorInUse) => Err(ClusterError::refused(UNKNOWN_TICKET)),
            Err(refusal) => Err(ClusterError::refused(refusal)),
        }
    }
}

const UNKNOWN_TICKET: &str =
    "the ticket is not valid: it was used, has expired or was deleted. `usher secure ticket` makes a new one";

/// Result of a valid request to join.
#[derive(Debug)]
enum Admission {
    /// The host has its token already.
    Known,
    /// The host gets a token, and others are deleted: the ticket, and tokens that the node had before.
    New { token: Box<AclToken>, used: Vec<Uuid> },
}

/// Checks a request to join, and finds the changes it takes.
fn exchange_ticket(
    state: &CatalogState,
    JoinRequest { node, ticket, token }: &JoinRequest,
    datacenter: &str,
    now: u64,
) -> Result<Admission, String> {
    if node.is_empty() || node.len() > MAX_NAME_BYTES || node.chars().any(char::is_control) {
        return Err("the host has no valid name (node_name)".to_owned());
    }
    if Uuid::try_parse(token.reveal()).is_err() {
        return Err("the secret of a host's token is a UUID".to_owned());
    }
    // It repeats the request, or asks for the gossip key alone.
    if state.token_by_secret(token).is_some_and(|known| known.is_for_host(node) || known.is_shared_by_agents()) {
        return Ok(Admission::Known);
    }
    let given = state.token_by_secret(ticket).filter(|ticket| ticket.until.is_none_or(|until| until > now));
    let former = state.tokens().value.into_iter().filter(|known| known.is_for_host(node));
    let former: Vec<Uuid> = former.map(|known| known.accessor).collect();
    let new_token = |accessor: Option<Uuid>, used| {
        let token = AclToken::for_host(node, datacenter, token.clone());
        let token = AclToken { accessor: accessor.unwrap_or_else(Uuid::new_v4), created: now, ..token };
        Ok(Admission::New { token: Box::new(token), used })
    };
    // The servers' secrets are replaced: the agent keeps its current token until its certificate is for the new one.
    if let Some(current) = given.as_ref().filter(|given| given.is_for_host(node)) {
        return new_token(None, former.into_iter().filter(|accessor| *accessor != current.accessor).collect());
    }
    if former.is_empty() && given.as_ref().is_some_and(|given| given.is_shared_by_agents()) {
        return new_token(None, Vec::new());
    }
    let Some(ticket) = given.as_ref().and_then(|given| given.as_ticket()) else {
        return Err(UNKNOWN_TICKET.to_owned());
    };
    if !ticket.node.is_empty() && !ticket.node.eq_ignore_ascii_case(node) {
        return Err(format!("the ticket is for {}, and this host is {node} (node_name)", ticket.node));
    }
    let is_known = !former.is_empty() || state.node_entry(&node.to_ascii_lowercase()).is_some();
    if ticket.node.is_empty() && is_known {
        return Err(format!(
            "the cluster has a host {node} already. If this is the same one, it needs a ticket for its name: \
             `usher secure ticket -node={node}`"
        ));
    }
    let spent = given.iter().map(|given| given.accessor).filter(|_| !ticket.is_reusable);
    new_token(ticket.host_accessor(), spent.chain(former).collect())
}

#[cfg(test)]
mod tests {
    use usher_catalog::{
        ChangeSet,
        acl::{AclTemplatedPolicy, Secret},
        command::Registration,
    };

    use super::*;

    const TOKEN: &str = "aaaaaaaa-1111-4222-8333-444455556666";

    fn state() -> CatalogState {
        let mut state = CatalogState::default();
        let ticket = |number, node, until, is_reusable| AclToken {
            accessor: Uuid::from_u128(number),
            secret: Secret::new(number.to_string()),
            until,
            ..AclToken::new_ticket(node, is_reusable)
        };
        let former = AclToken { accessor: Uuid::from_u128(32), ..AclToken::for_host("Db1", "dc1", "32".into()) };
        let templates = vec![AclTemplatedPolicy { template: "builtin/agents".into(), ..AclTemplatedPolicy::default() }];
        let tokens = [
            ticket(10, "", None, false),
            ticket(4, "db1", Some(1000), false),
            ticket(6, "", Some(1000), true),
            ticket(8, "", Some(1), false),
            AclToken { accessor: Uuid::from_u128(16), secret: "16".into(), ..AclToken::default() },
            AclToken { accessor: Uuid::from_u128(64), secret: "64".into(), templates, ..AclToken::default() },
            former,
        ];
        let create = |token| Command::Access(AclChange::CreateToken(Box::new(token)));
        let node = Registration { node: "Web1".into(), address: "10.0.0.1".into(), ..Registration::default() };
        for (index, command) in (1..).zip(tokens.map(create).into_iter().chain([Command::Register(node)])) {
            state.apply(index, command, &mut ChangeSet::default()).unwrap();
        }
        state
    }

    #[test]
    fn a_ticket_is_valid_for_its_host_alone() {
        let state = state();
        let ask = |node: &str, ticket: &str| {
            let request = JoinRequest { node: node.into(), ticket: ticket.into(), token: TOKEN.into() };
            exchange_ticket(&state, &request, "dc1", 100)
        };
        for (node, ticket, expected) in [
            ("new", "10", [10].as_slice()),
            ("new", "6", &[]),
            // A reinstalled host replaces its former token.
            ("db1", "4", &[4, 32]),
            // The agent itself renews its token.
            ("db1", "32", &[]),
            ("web1", "64", &[]),
        ] {
            let Admission::New { token, used } = ask(node, ticket).unwrap() else { panic!("{node} is new") };
            assert!(token.is_for_host(node), "{token:?}");
            assert_eq!(used, expected.iter().map(|id| Uuid::from_u128(*id)).collect::<Vec<_>>(), "{node} {ticket}");
        }
        for (node, ticket, problem) in [
            ("new", "8", "expired"),
            ("new", "16", "not valid"),
            ("new", "nothing", "not valid"),
            ("new", "32", "not valid"),
            ("db1", "64", "not valid"),
            ("new", "4", "is for db1"),
            ("db1", "10", "-node=db1"),
            ("WEB1", "6", "-node=WEB1"),
            ("", "10", "no valid name"),
        ] {
            let refused = ask(node, ticket).unwrap_err();
            assert!(refused.contains(problem), "{node} {ticket}: {refused}");
        }
    }

    #[test]
    fn a_request_can_be_repeated() {
        let mut state = state();
        let request = JoinRequest { node: "new".into(), ticket: "10".into(), token: TOKEN.into() };
        let Admission::New { token, used } = exchange_ticket(&state, &request, "dc1", 100).unwrap() else { panic!() };
        for (index, change) in [(90, AclChange::CreateToken(token)), (91, AclChange::DeleteTokens(used))] {
            state.apply(index, Command::Access(change), &mut ChangeSet::default()).unwrap();
        }
        assert!(matches!(exchange_ticket(&state, &request, "dc1", 100), Ok(Admission::Known)));
        let other =
            JoinRequest { node: "other".into(), token: "bbbbbbbb-1111-4222-8333-444455556666".into(), ..request };
        assert!(exchange_ticket(&state, &other, "dc1", 100).is_err());
    }
}
