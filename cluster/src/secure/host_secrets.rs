//! Keeps a client agent in its cluster: asks a server whether its token and its authority are current, and gets new ones.
//!
//! ```text
//!   own token ─► a server ─► current ────────────────────────────► the gossip key, and servers to join
//!                   ├─► replaced ─► next token for the own one ──┤
//!                   └─► refused ──► next token for a new ticket ─┘
//! ```

use std::{net::SocketAddr, sync::Arc};

use tokio::sync::{Mutex, Notify};
use usher_catalog::acl::Secret;
use usher_local::LocalRegistry;
use usher_net::{
    tls::{TlsConfig, TlsConfigurator, pem},
    transport::AgentTransport,
};
use usher_platform::clock;
use usher_rpc::{
    admission::{AgentIdentity, JoinReply, JoinRequest},
    certificate_rpc,
};

use super::{
    authority_rules::{is_current_or_later, is_other, is_renewed},
    directory::SecureDirectory,
    error::SecureError,
    join_string::{JoinString, JoinTicket},
    own_secrets::OwnSecrets,
};
use crate::context::NodeContext;

/// An agent's standing with its servers.
pub(crate) struct HostSecrets {
    node: Arc<NodeContext>,
    local: Arc<LocalRegistry>,
    /// `None` on a server, and on an agent that the operator has secured by hand: their tokens stay.
    own: Option<OwnSecrets>,
    /// The ticket of this start.
    ticket: Option<JoinTicket>,
    one_at_a_time: Mutex<()>,
    /// Signals that the certificate of its authority is due for renewal.
    pub(crate) authority_due: Notify,
}

/// Presents a ticket or a token to a server.
pub(crate) async fn ask(
    transport: &AgentTransport,
    server: SocketAddr,
    request: &JoinRequest,
) -> Result<JoinReply, SecureError> {
    match certificate_rpc::join(transport, server, request).await {
        Ok(reply) => Ok(reply),
        Err(error) if error.is_transient() => Err(SecureError::Unanswered(format!("server {server}: {error}"))),
        Err(error) => Err(SecureError::Refused(error.to_string())),
    }
}

impl JoinTicket {
    /// Reaches the servers that its authorities have signed for.
    pub(crate) fn transport(&self) -> Result<AgentTransport, SecureError> {
        let tls = TlsConfigurator::default();
        tls.replace(TlsConfig::trusting(&self.ca, &self.domain)?);
        Ok(AgentTransport::new(tls, &self.datacenter))
    }
}

impl HostSecrets {
    pub(crate) fn new(node: &Arc<NodeContext>, local: Arc<LocalRegistry>) -> Self {
        let given = node.options.secure.as_ref().and_then(|secure| secure.join_string.as_ref());
        let ticket = match given.map(|given| JoinString::parse(given.reveal())) {
            Some(Ok(JoinString::Ticket(ticket))) => Some(*ticket),
            _ => None,
        };
        let own = if node.options.server { None } else { OwnSecrets::of(node) };
        Self { node: node.clone(), local, own, ticket, one_at_a_time: Mutex::default(), authority_due: Notify::new() }
    }

    pub(crate) fn node(&self) -> &NodeContext {
        &self.node
    }

    /// Whether it can get other secrets.
    pub(crate) fn is_renewable(&self) -> bool {
        self.own.is_some()
    }

    /// Whether a renewal was interrupted.
    pub(crate) async fn is_unfinished(&self) -> bool {
        let Some(own) = &self.own else { return false };
        own.with_directory(|directory| directory.requested_token(&Secret::default()))
            .await
            .is_ok_and(|token| token.is_some())
    }

    /// Has a server confirm this agent's secrets, or replace them.
    pub(crate) async fn refresh(&self, server: SocketAddr) -> Result<JoinReply, SecureError> {
        self.refresh_by(&self.node.transport, server).await
    }

    /// The same at the servers of this start's ticket. `None` without one, and if its authority is a former one, whose key
    /// others may have.
    pub(crate) async fn refresh_by_ticket(&self) -> Option<Result<JoinReply, SecureError>> {
        let ticket = self.ticket.as_ref()?;
        let trusted: String = self.node.transport.current().authorities().iter().map(pem::to_text).collect();
        if !self.is_renewable() || !is_current_or_later(&ticket.ca, &trusted) {
            return None;
        }
        let transport = match ticket.transport() {
            Ok(transport) => transport,
            Err(error) => return Some(Err(error)),
        };
        let mut result = None;
        for server in &ticket.servers {
            if result.insert(self.refresh_by(&transport, *server).await).is_ok() {
                break;
            }
        }
        result
    }

    async fn refresh_by(&self, transport: &AgentTransport, server: SocketAddr) -> Result<JoinReply, SecureError> {
        let _one_at_a_time = self.one_at_a_time.lock().await;
        let current = || self.node.acl_resolver.agent_tokens().agent_token().clone();
        let standing = async |token: Secret| {
            let request = JoinRequest::new(&self.node.options.node_name, token.clone(), token);
            ask(transport, server, &JoinRequest { can_return: self.is_renewable(), ..request }).await
        };
        let Some(own) = &self.own else { return standing(current()).await };
        let ticket = self.ticket.as_ref().map(|ticket| ticket.ticket.clone());
        // The response to a former request may have been lost.
        for proof in [Some(current()), ticket.clone()].into_iter().flatten() {
            let Some(token) = own.with_directory(move |directory| directory.requested_token(&proof)).await? else {
                break;
            };
            match standing(token.clone()).await {
                Ok(reply) => self.use_token(own, transport, server, token, &reply).await?,
                Err(SecureError::Refused(_)) => {}
                Err(error) => return Err(error),
            }
        }
        let trusted = own.with_directory(SecureDirectory::authorities).await?;
        match (standing(current()).await, ticket) {
            (Ok(reply), _) if reply.must_renew || is_other(&reply.authority, &trusted) => {
                self.renew(own, transport, server, current(), &reply.replaced).await
            }
            (Ok(reply), _) if is_renewed(&reply.authority, &trusted, clock::now()) => {
                let authority = reply.authority.clone();
                own.change(move |directory| directory.use_renewed_authority(&authority)).await.map(|()| reply)
            }
            (Err(SecureError::Refused(reason)), Some(ticket)) => {
                match self.renew(own, transport, server, ticket, &[]).await {
                    Err(SecureError::Refused(why)) if why == reason => Err(SecureError::Refused(why)),
                    Err(SecureError::Refused(why)) => {
                        Err(SecureError::Refused(format!("{reason}. As for its ticket, {why}")))
                    }
                    renewed => renewed,
                }
            }
            (standing, _) => standing,
        }
    }

    /// Gets the next token for `proof`, with the right to the services that were registered here with `replaced` tokens.
    async fn renew(
        &self,
        own: &OwnSecrets,
        transport: &AgentTransport,
        server: SocketAddr,
        proof: Secret,
        replaced: &[String],
    ) -> Result<JoinReply, SecureError> {
        let ticket = proof.clone();
        let token = own.with_directory(move |directory| directory.next_token(&proof)).await?;
        let (services, service_tokens) = self.local.services_registered_with(|it| replaced.contains(&it.fingerprint()));
        let request = JoinRequest::new(&self.node.options.node_name, ticket, token.clone());
        let reply = ask(transport, server, &JoinRequest { services, service_tokens, ..request }).await?;
        self.use_token(own, transport, server, token, &reply).await?;
        Ok(reply)
    }

    async fn use_token(
        &self,
        own: &OwnSecrets,
        transport: &AgentTransport,
        server: SocketAddr,
        token: Secret,
        reply: &JoinReply,
    ) -> Result<(), SecureError> {
        let JoinReply { authority, join, replaced, must_renew, .. } = reply.clone();
        // The certificate comes first: once this agent trusts the new authority alone, its former token may end.
        if !must_renew {
            let identity = AgentIdentity { token: token.clone(), ..self.node.identity() };
            let signed = certificate_rpc::obtain_certificate(transport, server, identity).await;
            let signed = signed.map_err(|error| SecureError::Unanswered(format!("server {server}: {error}")))?;
            self.node.transport.set_signed_identity(signed)?;
        }
        own.change(move |directory| directory.use_token(&token, &authority, &join, &replaced)).await?;
        self.node.secrets_problem.lock().clear();
        self.local.request_full_sync();
        tracing::info!(target: "agent.client", "This agent has a new token and a new certificate");
        Ok(())
    }
}
