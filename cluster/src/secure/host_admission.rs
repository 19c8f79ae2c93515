//! Admits client agents on a server: exchanges tickets for tokens, and ties certificates to the tokens of their agents.
//!
//! ```text
//!   ticket ─► a token for the host's own node ─► a certificate that names the token
//!                        └─ deleted ─► the certificate is refused, and its connections end
//! ```

use std::{
    net::{IpAddr, SocketAddr},
    sync::Arc,
    time::Duration,
};

use futures_util::{FutureExt, future::BoxFuture};
use tokio::sync::Mutex;
use usher_catalog::{
    Topic,
    acl::AclToken,
    authz::EntryPoint,
    command::{Command, CommandRefusal},
    proposal::ClusterError,
};
use usher_gossip::{Keyring, membership::Member};
use usher_model::permission::{Permission, Resource};
use usher_net::tls::pem;
use usher_platform::clock;
use usher_rpc::admission::{AgentIdentity, HostAdmission, JoinReply, JoinRequest};
use uuid::Uuid;

use crate::{
    api_handler::{ApiHandler, HostJoin},
    role::{CommandCaller, ServerRole},
    secure::{
        admission_rules,
        admission_rules::{AdmissionDecision, TokenExchange, UNKNOWN_TICKET},
    },
    server_member::ServerMember,
};

/// Time limit for a change of the tokens.
const CHANGE_TIME: Duration = Duration::from_secs(5);
/// Replaced tokens that a reply names: those of 16 rotations.
const MAX_REPLACED: usize = 32;

/// Admits client agents.
pub(crate) struct ServerAdmission {
    pub(crate) server: Arc<ServerRole>,
    pub(crate) keyring: Arc<Keyring>,
    /// Has the audit log.
    pub(crate) api: Arc<dyn ApiHandler>,
    /// One host at a time, so that two new ones cannot get the same name.
    pub(crate) admitting: Mutex<()>,
}

impl HostAdmission for ServerAdmission {
    fn identify(
        &self,
        AgentIdentity { node, token, can_return }: AgentIdentity,
        caller: IpAddr,
    ) -> BoxFuture<'_, Result<Option<Uuid>, ClusterError>> {
        async move {
            if !self.server.node.acl_resolver.settings().enabled {
                return Ok(None);
            }
            let is_away =
                self.server.node.catalog.load().token_by_secret(&AclToken::return_secret(&node, &token)).is_some();
            if is_away && !can_return {
                self.admit(JoinRequest { can_return, ..JoinRequest::new(&node, token.clone(), token.clone()) }, caller)
                    .await?;
            }
            let authorizer = self.server.node.acl_resolver.resolve_token(
                &self.server.node.catalog.load(),
                token.reveal(),
                EntryPoint::Rpc,
            );
            let authorizer =
                authorizer.map_err(|_| ClusterError::refused("this server does not know the tokens yet"))?;
            authorizer.require(&Permission::write(Resource::Node, &node))?;
            if self.server.node.catalog.load().revocation(&node).is_some() {
                return Err(ClusterError::Refused(format!("{node} was revoked")));
            }
            Ok(authorizer.accessor())
        }
        .boxed()
    }

    fn admit(&self, request: JoinRequest, caller: IpAddr) -> BoxFuture<'_, Result<JoinReply, ClusterError>> {
        async move {
            let node = &self.server.node;
            // A ticket may have been used or deleted a moment ago.
            self.server.linearize().await?;
            let _one_at_a_time = self.admitting.lock().await;
            let members = node.members.borrow().clone();
            let member = members.iter().find(|it| it.node_name() == request.node).map(|it| it.status);
            let state = node.catalog.state();
            let now = clock::unix_millis();
            let record = |proof, error| self.api.record_join(HostJoin { node: &request.node, caller, proof, error });
            let admission = admission_rules::admit(&state, &request, member, &node.options.datacenter, now);
            let admission = admission.inspect_err(|reason| record(None, Some(reason.clone())));
            let must_renew = match admission.map_err(ClusterError::Refused)? {
                AdmissionDecision::Known => false,
                AdmissionDecision::MustRenew => true,
                AdmissionDecision::New(exchange) => {
                    let proof = exchange.proof.clone();
                    let exchanged = self.exchange(exchange).await;
                    record(Some(proof), exchanged.as_ref().err().map(ToString::to_string));
                    exchanged?;
                    tracing::info!(target: "agent.server", node = request.node, "A host has a new token of its own");
                    false
                }
            };
            let is_server = |member: &&Member| ServerMember::of(member).is_some_and(|server| server.is_alive());
            let servers = members.servers().iter().filter(is_server);
            let tls = node.transport.current();
            // A host gets the current key only with a current token.
            let gossip_key = if must_renew { None } else { self.keyring.primary_key() };
            Ok(JoinReply {
                gossip_key: gossip_key.unwrap_or_default(),
                join: servers.map(|server| SocketAddr::new(server.address, server.port).to_string()).collect(),
                authority: tls.signing_authority().map_or_default(pem::to_text),
                must_renew,
                replaced: state.rotations().replaced.iter().rev().take(MAX_REPLACED).cloned().collect(),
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
            if is_known() {
                return Ok(());
            }
            Err(ClusterError::refused(
                admission_rules::awaited_restore(&self.server.node.catalog.load()).unwrap_or(revoked),
            ))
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
    /// Commits the exchange, and waits until this server has it: the host asks it for a certificate next.
    async fn exchange(&self, mut exchange: TokenExchange) -> Result<(), ClusterError> {
        let options = &self.server.node.options;
        exchange.created.local = options.acl.is_secondary(&options.datacenter);
        let command = Command::Access(exchange.into_change());
        let applied = self.server.propose(&CommandCaller::Agent, command, CHANGE_TIME).await;
        // A rotation may have replaced the servers' secret just now.
        let applied = applied.map_err(|it| if let ClusterError::Denied(_) = it { ClusterError::Busy } else { it })?;
        self.server.wait_until_applied(applied.index).await?;
        match applied.outcome {
            Ok(_) => Ok(()),
            // The token's id follows from that of the ticket.
            Err(CommandRefusal::AccessorInUse) => Err(ClusterError::refused(UNKNOWN_TICKET)),
            // The next attempt is judged by what has changed.
            Err(CommandRefusal::Stale) => Err(ClusterError::Busy),
            Err(refusal) => Err(ClusterError::refused(refusal)),
        }
    }
}
